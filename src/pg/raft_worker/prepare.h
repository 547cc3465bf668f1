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

/* ---- prepare_progress.c ---- */

/* Both times start as the time at which the bulk applier gets its work. */
typedef struct PrepareProgress
{
	uint64 sampled_ms;
	uint64 advanced_ms;
	uint64 used_ns; /* CPU time at the last sample */
	bool is_locked; /* it had been waiting for a lock for a while then */
} PrepareProgress;

/* The CPU time that a process has used, or 0 if it is not known. */
extern uint64 prepare_progress_cpu_ns(int pid);
/* For how long the bulk applier has made no progress. Call this regularly while it works. */
extern uint64 prepare_progress_idle_ms(PrepareProgress *progress, const NodedbBulk *bulk,
									   uint64 now_ms);

/* ---- prepare_replica.c ---- */

/* Like prepare_origin_turn(). Returns true if it must be called again in a moment. */
extern bool prepare_replica_turn(uint64 now_ms);
extern void prepare_replica_take_question(NdNodeId from, PrepareMessage kind, uint64 counter,
										  NdReader *message);
/* For bulk_delivered(). */
extern void prepare_replica_delivered(const NodeDelivery *d);
/* This transaction commits. Returns the bulk applier that has prepared it, or NULL. */
extern NodedbBulk *prepare_replica_hand_over(TxnId txn);

#endif
