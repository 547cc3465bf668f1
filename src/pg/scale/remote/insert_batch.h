/*
 * insert_batch.h: sends the rows of a multi-row INSERT to the branches in batches.
 */
#ifndef NODEDB_REMOTE_INSERT_BATCH_H
#define NODEDB_REMOTE_INSERT_BATCH_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "utils/rel.h"

/*
 * Keep a new row of a remote table for a later request, and give it a placeholder tuple ID. Returns
 * false if the caller must send the row itself. Can raise the error of an earlier row.
 */
extern bool insert_batch_add(Relation rel, TupleTableSlot *row, CommandId command);

#endif
