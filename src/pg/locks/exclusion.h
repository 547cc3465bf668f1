/*
 * exclusion.h: locks for constraints that no hash of a value expresses.
 */
#ifndef NODEDB_LOCKS_EXCLUSION_H
#define NODEDB_LOCKS_EXCLUSION_H

#include "capture/writeset_internal.h"

/*
 * The locks, as a list of LockSpec, that a change needs for the table's exclusion constraints and
 * for its unique indexes on types without a hash function. `values` is NULL for an insertion, and
 * `next` for a deletion.
 */
extern List *exclusion_locks(Relation rel, const RelationEntry *entry, const RelationInfo *info,
							 Datum *values, bool *nulls, TupleTableSlot *next);
/* The same for the values that ON CONFLICT looks for in one such index. */
extern List *exclusion_search_locks(Relation rel, uint64 table, Relation index, const Datum *values,
									const bool *nulls);

#endif
