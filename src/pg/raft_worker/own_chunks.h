/*
 * own_chunks.h: the raft worker's part in the early chunks of this node's transactions.
 */
#ifndef NODEDB_RAFT_WORKER_OWN_CHUNKS_H
#define NODEDB_RAFT_WORKER_OWN_CHUNKS_H

#include "node/node.h"

/* Call this for each delivered entry that has a header. */
extern void own_chunks_delivered(const NodeDelivery *d);
/* Call this in each iteration of the loop, before node_work(). */
extern void own_chunks_turn(void);
/* On any other node: tells the transaction's origin that its replay is advancing here. */
extern void own_chunks_report_progress(TxnId txn);
/* Such a report has arrived for the transaction with this counter. */
extern void own_chunks_take_progress(uint64 counter);

#endif
