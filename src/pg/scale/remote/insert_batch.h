/*
 * insert_batch.h: sends the rows of a multi-row INSERT to the branches in batches.
 */
#ifndef NODEDB_REMOTE_INSERT_BATCH_H
#define NODEDB_REMOTE_INSERT_BATCH_H

#include "nodedb.h"

#include "access/genam.h"
#include "executor/tuptable.h"
#include "utils/rel.h"

/*
 * Keep a new row of a remote table for a later request, and give it a placeholder tuple ID. Returns
 * false if the caller must send the row itself. Can raise the error of an earlier row.
 */
extern bool insert_batch_add(Relation rel, TupleTableSlot *row, CommandId command);
/* Whether the executor needs the real tuple ID of each new row of the table. */
extern bool insert_batch_needs_tuple_ids(Relation rel);
/* Send the running statement's batch, if it has one, and all its later rows at once. */
extern void insert_batch_stop(void);

/*
 * Call this for each search of ON CONFLICT. If it returns true, *row is the result or NULL. Otherwise
 * the branch must be asked, and has all the rows that could conflict.
 */
extern bool insert_batch_search(IndexScanDesc scan, HeapTuple *row);
/* The size of the running upsert's window (upsert.h), or 0. */
extern int insert_batch_rows_ahead(void);

#endif
