/*
 * prepare.h: the raft worker's part in running schema changes before their commit (preparation.h).
 */
#ifndef NODEDB_RAFT_WORKER_PREPARE_H
#define NODEDB_RAFT_WORKER_PREPARE_H

#include "bulk.h"
#include "node/node.h"

/* ---- prepare_origin.c ---- */

/* Whether the log still keeps the chunks of the transaction, or without chunks its reservation. */
extern bool prepare_is_open(TxnId txn, bool has_chunks);
/* Call this in each iteration of the loop, before node_work(). */
extern void prepare_origin_turn(uint64 now_ms);
extern void prepare_origin_take_answer(NdNodeId from, uint64 counter, NdReader *message);

/* ---- prepare_replica.c ---- */

/* Like prepare_origin_turn(). Returns true if it must be called again in a moment. */
extern bool prepare_replica_turn(uint64 now_ms);
extern void prepare_replica_take_question(NdNodeId from, uint64 counter, NdReader *message);
/* For bulk_delivered(). */
extern void prepare_replica_delivered(const NodeDelivery *d);
/* This transaction commits. Returns the bulk applier that has prepared it, or NULL. */
extern NodedbBulk *prepare_replica_hand_over(TxnId txn);

#endif
