/*
 * lock_chain.h: makes sure that a KEY SHARE lock covers all newer versions of its row.
 */
#ifndef NODEDB_LOCK_CHAIN_H
#define NODEDB_LOCK_CHAIN_H

#include "compat.h"

#include "executor/tuptable.h"
#include "utils/rel.h"

/*
 * Call this after heap has granted KEY SHARE on the version in the slot. It locks the newer
 * versions that heap missed, after waiting for the transactions that created them.
 *
 * Returns false if the row was deleted or has another key, although heap has granted the lock.
 */
extern bool lock_chain_complete(Relation rel, TupleTableSlot *slot);

#endif
