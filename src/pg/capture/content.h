/*
 * content.h: a number for the values of a row that is the same on all nodes that have the same row,
 * whatever their oids, their pages and the way in which they store long values.
 */
#ifndef NODEDB_CONTENT_H
#define NODEDB_CONTENT_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"

typedef struct ContentRow ContentRow;

/* Around everything: what output functions listen to. */
extern int content_settings_begin(void);
extern void content_settings_end(int level);

extern ContentRow *content_begin(TupleDesc desc);
/* *bytes grows by the length of the values. */
extern uint64 content_digest(ContentRow *row, TupleTableSlot *slot, uint64 *bytes);

/*
 * Append the row's values to `out`: their total length, then each value's length and bytes. Lengths
 * are 4 bytes in network byte order.
 */
#define CONTENT_NULL_LENGTH PG_UINT32_MAX
extern void content_append(ContentRow *row, TupleTableSlot *slot, StringInfo out);

extern void content_end(ContentRow *row);

#endif
