/*
 * bulk_pool.h: shares this node's bulk appliers among the transactions of the other nodes.
 *
 * A transaction that gets none waits before its commit (preparation.h). Meanwhile it keeps its bulk
 * appliers on other nodes, so two transactions could wait for each other. All nodes therefore rank
 * the transactions alike, and a waiting one takes the bulk applier of a lower one that is itself
 * waiting on some node. A transaction that waits for a lock ranks below the others, because the
 * lock's holder may be the one that needs a bulk applier. Otherwise the older question ranks higher.
 *
 * Invariants:
 * 1. A committing transaction that waits on no node keeps its bulk applier.
 * 2. A transaction that has only early chunks never delays one that is committing.
 * 3. At most nodedb.bulk_appliers work on transactions that are not being prepared.
 * 4. One database cannot take the last few, so its long commands do not delay other databases.
 * 5. A process is started only where none is left.
 */
#ifndef NODEDB_RAFT_WORKER_BULK_POOL_H
#define NODEDB_RAFT_WORKER_BULK_POOL_H

#include "bulk.h"

#include "lib/ilist.h"

typedef enum BulkUse
{
	BULK_USE_PREPARATION,
	BULK_USE_COMMIT, /* a large transaction that is committing; it ranks like a preparation */
	BULK_USE_EARLY
} BulkUse;

/* A transaction's place in the pool. It starts zeroed, and must be released before it is freed. */
typedef struct BulkClaim
{
	/* The owner sets these. */
	TxnId txn;
	Oid database;
	BulkUse use;
	uint64 asked_at;  /* the time of the origin's question; 0: there is none */
	PrepareWait wait; /* on any node, according to the origin */

	/* The pool sets these. `bulk` can become NULL whenever another claim asks for one. */
	NodedbBulk *bulk;
	bool was_evicted;
	bool is_hopeless; /* no worker slot is free, and no bulk applier has one to pass on */

	dlist_node node;
	uint64 listed_ms; /* 0: it neither waits nor has a bulk applier */
	bool is_reported;
	uint64 evicted_ms; /* when it last made another claim give way */
} BulkClaim;

/*
 * Returns true if claim->bulk is now a bulk applier without pieces, which the caller fills and
 * opens. Otherwise the claim waits, and the caller repeats this in each iteration of the loop until
 * it releases the claim.
 */
extern bool bulk_pool_acquire(BulkClaim *claim, uint64 now_ms);
extern void bulk_pool_open(BulkClaim *claim);
/* Stop waiting, or roll the bulk applier back. */
extern void bulk_pool_release(BulkClaim *claim);
/* Release the claim, but let its bulk applier continue. Returns it, or NULL. */
extern NodedbBulk *bulk_pool_hand_over(BulkClaim *claim);
/* Give the bulk applier of `from` to `to`, which has none. */
extern void bulk_pool_transfer(BulkClaim *from, BulkClaim *to);
/* Call this regularly. It notices processes that are gone, and starts their successors. */
extern void bulk_mind(void);

#endif
