/*
 * parallel_internal.h: what the applier and the parallel appliers share.
 */
#ifndef NODEDB_APPLY_PARALLEL_INTERNAL_H
#define NODEDB_APPLY_PARALLEL_INTERNAL_H

#include "parallel.h"

#include "shmem.h"

#define PARALLEL_SLOTS (2 * PARALLEL_WORKERS_MAX)
#define RUN_TICKETS_MAX 128
#define NO_LIMIT PG_UINT64_MAX

typedef struct RunStep
{
	uint64 ticket;
	uint64 dependency; /* this ticket must have passed the turnstile first; 0 if there is none */
} RunStep;

/* Consecutive tickets that are replayed in one transaction. */
typedef struct Run
{
	uint64 first;
	uint64 previous_first; /* the first ticket of the transaction that commits before this one */
	uint32 n;
	RunStep steps[RUN_TICKETS_MAX]; /* in the order of replay */
} Run;

typedef struct ParallelWorker
{
	int pid; /* 0 if the slot is free */
	Oid database;
	Latch *latch;
	bool busy; /* it has taken a run, and its transaction has not ended */
} ParallelWorker;

typedef struct ParallelShared
{
	slock_t lock; /* a leaf; protects the next four fields, except as noted */
	ParallelWorker workers[PARALLEL_SLOTS]; /* each worker writes its own */
	Oid database;							/* applier: the database ID of the queued runs */
	uint64 queued;							/* applier: counts the runs that it has queued */
	uint64 taken;							/* workers; the applier discards runs by raising it */
	/* The applier writes a place before `queued` covers it. A worker copies it under the lock. */
	Run queue[PARALLEL_WORKERS_MAX];

	/* Runs that begin at or after this ticket roll back. It only decreases during a round. */
	pg_atomic_uint64 limit;
	ParallelCounters counters;
} ParallelShared;

extern ParallelShared *parallel_shared;

/* ---- parallel_pool.c ---- */

/* The number of parallel appliers that a backlog should get, or 0. */
extern int parallel__workers_wanted(void);
/* Whether nodedb.appliers asks for them even if the applier could keep up alone. */
extern bool parallel__is_forced(void);
/* Start the missing workers, and return the number that are ready. */
extern int parallel__start_workers(Oid database);
/* Make the runs from this ticket on roll back. */
extern void parallel__lower_limit(uint64 ticket);

/* ---- parallel_plan.c ---- */

typedef enum PlanResult
{
	PLAN_RUN,	  /* *run is filled */
	PLAN_SKIPPED, /* the ticket belongs to a backend, or has passed the turnstile */
	PLAN_BARRIER  /* only the applier may handle the ticket */
} PlanResult;

/*
 * Plan a run of at most n_max tickets from `first` on, which must exist. The calls of one round
 * cover consecutive tickets. This raises no error: an unreadable entry is a barrier.
 */
extern PlanResult parallel__plan_run(Oid database, uint64 first, uint32 n_max, Run *run);
/* Forget the keys of the round that has ended. */
extern void parallel__plan_reset(void);

#endif
