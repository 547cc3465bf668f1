/*
 * copy_line.h: which line of COPY FROM a row has come from.
 *
 * Loaders such as pgloader reject the line that an error names, and load the others again.
 * PostgreSQL names a buffered row's line only while it inserts the row's index entries. nodedb checks
 * rows before that, and after it.
 */
#ifndef NODEDB_COPY_LINE_H
#define NODEDB_COPY_LINE_H

#include "compat.h"

#include "access/heapam.h"
#include "commands/copy.h"

typedef struct CopyLines
{
	ErrorContextCallback context;
	const uint64 *numbers; /* NULL if the rows do not come from COPY */
	int count;
	int row; /* -1: none */
} CopyLines;

/* Enclose the work of table_multi_insert(), with its arguments. An error needs no cleanup. */
extern void copy_lines_begin(CopyLines *lines, TupleTableSlot **slots, int count,
							 BulkInsertState state);
extern void copy_lines_end(const CopyLines *lines);
/* In between, make errors name the line of this row. Otherwise this does nothing. */
extern void copy_lines_select(int row);

/* The COPY FROM that is calling the table directly, or NULL. */
extern CopyFromState copy_line_calling_copy(void);

/* The line of the row that COPY is storing, or 0 if another statement is storing a row. */
extern uint64 copy_line_current(void);

#endif
