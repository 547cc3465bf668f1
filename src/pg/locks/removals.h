/*
 * removals.h: makes an insertion wait for a transaction that removes unique values without locking
 * them, because it has too many locks.
 */
#ifndef NODEDB_LOCKS_REMOVALS_H
#define NODEDB_LOCKS_REMOVALS_H

#include "nodedb.h"

#include "utils/relcache.h"

/* Call this after the request for a value's lock, and before heap removes the value. */
extern void removals_announce(Relation rel);
/* Whether another transaction may have done so in the table with this hash. It sends no message. */
extern bool removals_are_announced(uint64 table);
/* Waits for such a transaction, unless this node's heap shows its changes. */
extern void removals_await(Relation rel);
/* For a search of a global key, which never waits in heap. Returns false if none is announced. */
extern bool removals_await_in_shard(Oid shard);

#endif
