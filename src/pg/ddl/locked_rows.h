/*
 * locked_rows.h: reads all rows of a locked table, sets them aside, and writes them to a new file.
 *
 * Sharding, gathering, rewrites, conversions and the validation of constraints all use these.
 */
#ifndef NODEDB_DDL_LOCKED_ROWS_H
#define NODEDB_DDL_LOCKED_ROWS_H

#include "nodedb.h"

#include "access/attmap.h"
#include "access/heapam.h"
#include "utils/tuplestore.h"

/* ---- the source ---- */

/* It runs in a memory context that is reset after each row. */
typedef void (*RowVisitor)(TupleTableSlot *row, void *arg);

/* Visit every row that the latest snapshot shows. The table may be remote. */
extern void locked_rows_read(Relation rel, RowVisitor visit, void *arg);
/* The same under a given snapshot, which needs no lock against writers. */
extern void locked_rows_read_under(Relation rel, Snapshot snapshot, RowVisitor visit, void *arg);
/* The same for a local table whose rows are described by the columns of another one. */
extern void locked_rows_read_as(Relation rel, TupleDesc columns, RowVisitor visit, void *arg);

/* A copy of a table's rows, which stays valid if the table is emptied or dropped. */
typedef struct SavedRows
{
	TupleDesc columns; /* without dropped ones */
	Tuplestorestate *store;
} SavedRows;

extern SavedRows locked_rows_save(Relation rel);
/* Visit the saved rows, and release them. */
extern void locked_rows_read_saved(const SavedRows *rows, RowVisitor visit, void *arg);

/* ---- the sink ---- */

/*
 * Writes to this node's file of a table, for rows that the cluster already has. Nothing is captured
 * or decoded, no trigger fires and no constraint is checked. The caller rebuilds the indexes.
 */
typedef struct RowSink
{
	Relation rel;
	AttrMap *sources; /* for each of its columns, the one with the same name in a given row */
	BulkInsertState bulk;
	CommandId command;
	int options; /* TABLE_INSERT_* */
	int64 row_count;
} RowSink;

/* `columns` describes the rows that locked_rows_put() receives. */
extern RowSink locked_rows_open_sink(Oid relid, TupleDesc columns);
/* Call it in a memory context that is reset after each row. */
extern void locked_rows_put(RowSink *sink, const Datum *values, const bool *nulls);
extern void locked_rows_close_sink(RowSink *sink);

#endif
