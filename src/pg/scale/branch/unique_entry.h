/*
 * unique_entry.h: inserts a row into a unique index, unless its value is taken.
 *
 * The coordinator reports a duplicate one or more requests later. An entry that stayed in the index
 * until then would block the writers of the existing row. If one of them is the applier, the client
 * would get 40001 instead of 23505.
 *
 * Invariants:
 * 1. An entry is stored only if the B-tree's own check has found no other row with the value.
 * 2. A row whose entry is withheld never commits (../remote/conflicts.h).
 */
#ifndef NODEDB_BRANCH_UNIQUE_ENTRY_H
#define NODEDB_BRANCH_UNIQUE_ENTRY_H

#include "nodedb.h"

#include "nodes/execnodes.h"

/*
 * `target` has only that index, for which index_is_checked_at_once() holds. This waits for a
 * transaction that adds or removes the value. Returns false if it has withheld the entry.
 */
extern bool unique_entry_insert(ResultRelInfo *target, TupleTableSlot *row, EState *estate);

#endif
