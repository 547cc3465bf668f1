/*
 * chunks.h: the raft worker's part in replaying large transactions ahead of their turn (apply/bulk.c).
 */
#ifndef NODEDB_RAFT_WORKER_BULK_H
#define NODEDB_RAFT_WORKER_BULK_H

#include "bulk_pool.h"
#include "node/node.h"

/* Call this when the node has been created. */
extern void bulk_start(void);
/* An entry was delivered, and is not one of those whose effects the tables hold since before the start: take a piece, drop what has ended without a ticket. */
extern void bulk_delivered(const NodeDelivery *d);
/* This entry commits: the bulk applier that works on it, + 1; 0: none does. It is the applier's from now on. */
extern uint32 bulk_of(const NodeDelivery *d);
/* Call this in each iteration of the loop, before node_work(). */
extern void bulk_turn(void);
/* For node_prepared(). */
extern uint64 bulk_prepared(NdGroupId group);

/* ---- for prepare_replica.c ---- */

/*
 * From now on, the claim's transaction is not replayed as a large one. If a bulk applier already works on exactly these chunks of group 1, the claim gets it.
 */
extern void bulk_take_over(BulkClaim *claim, const uint64 *chunks, uint32 count);
/* The claim of a large transaction, or NULL. */
extern BulkClaim *bulk_find_claim(TxnId txn);
/* The same, but only if it has pieces left to replay before its turn. */
extern BulkClaim *bulk_find_unfinished(TxnId txn);

#endif
