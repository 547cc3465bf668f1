/*
 * chunks.h: the raft worker's part in replaying large transactions ahead of their turn (apply/bulk.c).
 */
#ifndef NODEDB_RAFT_WORKER_BULK_H
#define NODEDB_RAFT_WORKER_BULK_H

#include "bulk.h"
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
/* Now and then: processes that are gone. */
extern void bulk_mind(void);

/* ---- for prepare_replica.c ---- */

/*
 * From now on, the transaction is not replayed as a large one. If a bulk applier already works on exactly these chunks of group 1, it gets the request and is returned.
 */
extern NodedbBulk *bulk_take_over(TxnId txn, const uint64 *chunks, uint32 count, const BulkRequest *request);
/* Returns a bulk applier that has no pieces yet, or NULL if none is available or, with may_wait, a better one will be. Sets *lacks_process if no worker slot is free. */
extern NodedbBulk *bulk_open_prepared(TxnId txn, Oid database, const BulkRequest *request, bool may_wait, bool *lacks_process);
/* Stop a bulk applier that no ticket will name. */
extern void bulk_release(NodedbBulk *b);

#endif
