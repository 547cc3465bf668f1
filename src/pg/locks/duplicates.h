/*
 * duplicates.h: looks for a duplicate in a unique index before the row is inserted.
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
/* Whether a committed row has these values of the index's columns. */
extern bool duplicates_exist(Relation rel, Oid index_oid, const Datum *values, const bool *nulls);

#endif
