/*
 * duplicates.h: reports a duplicate in one unique index before an INSERT waits for another index.
 */
#ifndef NODEDB_LOCKS_DUPLICATES_H
#define NODEDB_LOCKS_DUPLICATES_H

#include "nodedb.h"

#include "executor/tuptable.h"

/*
 * Raises 23505 if the row, which is not stored yet, has a certain duplicate in the index. The
 * transaction holds the lock on that value.
 */
extern void duplicates_check(Relation rel, Oid index_oid, TupleTableSlot *row);

#endif
