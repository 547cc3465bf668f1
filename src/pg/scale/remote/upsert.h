/*
 * upsert.h: answers the searches of a multi-row INSERT ... ON CONFLICT from probes.
 *
 * The statement's input is read one *window* ahead. The first search in a shard's index probes the
 * keys of all later rows of the window. The executor still locks and handles one row after another.
 * A value whose cluster lock is held cannot be inserted by another transaction, so a row without a
 * conflict needs no speculation, and joins the statement's batch (insert_batch.h).
 *
 * Invariants:
 * 1. An answer is used only under the value's lock, and only if the replica had applied the lock's
 *    index before it looked.
 * 2. An answer is used once. A second search for a value with the same hash sends the batch and asks
 *    the branch. The batch is also sent after each window, so no search misses a row of the batch.
 * 3. Once the statement has changed a unique value or run code that could, no answer is used.
 * 4. If a lock was lost and a row has a duplicate in a searched index, the statement fails with 40001.
 */
#ifndef NODEDB_REMOTE_UPSERT_H
#define NODEDB_REMOTE_UPSERT_H

#include "nodedb.h"

#include "util/node_wrapper.h"

#include "access/genam.h"
#include "access/relscan.h"
#include "nodes/execnodes.h"

typedef struct Upsert Upsert;

/* Whether it could be noticed if this function were called for a later row too early. */
extern bool upsert_function_needs_order(Oid function, void *context);
/* Returns NULL if the input cannot be read ahead. The result is in the query's memory. */
extern Upsert *upsert_create(ModifyTableState *insert);
/* Returns the input's next row in place of its own function, or NULL at the end of a window. */
extern TupleTableSlot *upsert_next_row(Upsert *upsert);
/* Returns false at the end of the input. */
extern bool upsert_read_window(Upsert *upsert, const NodeWrapper *input);
extern int upsert_window_rows(const Upsert *upsert);

typedef enum UpsertAnswer
{
	UPSERT_KNOWN,	/* *row is the conflicting row or NULL */
	UPSERT_UNKNOWN, /* the branch must be asked */
	UPSERT_REPEATED /* likewise, after the batch has been sent */
} UpsertAnswer;

/* The scan has its keys, and their value is locked. */
extern UpsertAnswer upsert_search(Upsert *upsert, IndexScanDesc scan, HeapTuple *row);
extern bool upsert_has_searched(const Upsert *upsert, Relation index);

#endif
