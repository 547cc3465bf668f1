/*
 * lock_model.h: a toy database that uses the lock service as PostgreSQL does, and its checkers.
 *
 * Each node has a few processes. A process takes row locks and table locks, waits until their index
 * is applied, waits for conflicting processes of its own node as in heap, and commits or aborts.
 * The simulator runs the model on real nodes (row_locks.c), and test_locks_random on a fake log.
 *
 * Invariants:
 * 1. The checkers judge by what the processes were told, never by the state of a lock table.
 * 2. Only lock_model_suspect() excuses a lost lock. Nothing excuses a false deadlock victim.
 */
#ifndef ND_LOCK_MODEL_H
#define ND_LOCK_MODEL_H

#include "../../src/core/locks/locks.h"

#define MODEL_NODES_MAX 20
#define MODEL_GROUPS 2
#define MODEL_LOCKS_MAX 8					  /* of one transaction */
#define MODEL_COUNTER_BIT (UINT64_C(2) << 40) /* marks the ids of the model's transactions */

typedef struct LockModel LockModel;

/* What a transaction commits in one group. */
typedef struct ModelPart
{
	NdGroupId group;
	uint64_t base;
	uint32_t key_count;
	EntryKey keys[MODEL_LOCKS_MAX];
} ModelPart;

typedef struct ModelDriver
{
	uint64_t (*now_us)(void *ctx);
	uint64_t (*applied)(void *ctx, NdNodeId node, NdGroupId group);
	/* Returns false if nothing was proposed. */
	bool (*propose)(void *ctx, NdNodeId node, uint64_t counter, ModelPart *parts, uint32_t count);
	void (*fail)(void *ctx, const char *checker, const char *message);
	void *ctx;
	bool several; /* a transaction may use several groups */
	bool print;
} ModelDriver;

typedef struct ModelTotals
{
	uint64_t locks;	  /* that were granted on request */
	uint64_t noted;	  /* ... and under a table grant */
	uint64_t checked; /* of both, those for which no fault was an excuse */
	uint64_t table_locks;
	uint64_t commits;
	uint64_t victims;
	uint64_t soft_cycles;
} ModelTotals;

LockModel *lock_model_create(const ModelDriver *driver, uint64_t seed);
/* Adds what happened to *totals. */
void lock_model_destroy(LockModel *model, ModelTotals *totals);
LockHost lock_model_host(LockModel *model, NdNodeId node);
/* The node starts with this service, or crashes if it is NULL. */
void lock_model_attach(LockModel *model, NdNodeId node, Locks *locks);
/* Runs the node's processes. They begin transactions in the first group_count groups. */
void lock_model_step(LockModel *model, NdNodeId node, uint32_t group_count);
/* No transaction begins and no wait times out from now on, so only the service can end a wait. */
void lock_model_drain(LockModel *model);
/* True if all transactions have ended and the services have nothing left. */
bool lock_model_settled(const LockModel *model, char *why, size_t why_len);

/* A fault may cost this node its locks until the given time. */
void lock_model_suspect(LockModel *model, NdNodeId node, uint64_t until_us);
/* Call these at the first delivery on any node. `winner` is the counter in a conflict, or 0. */
void lock_model_committed(LockModel *model, uint64_t counter, NdGroupId group, uint64_t index);
void lock_model_aborted(LockModel *model, uint64_t counter, uint64_t winner);
/* The node does not know whether the proposal will commit. */
void lock_model_unknown(LockModel *model, uint64_t counter);

#endif
