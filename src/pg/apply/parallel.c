/*
 * parallel.c: the applier hands a backlog to the parallel appliers (parallel.h).
 *
 * A *round* lasts from the first queued run until no run is open. The applier only plans during a
 * round, and holds no lock. It replays nothing itself until the round has ended.
 *
 * Invariants:
 * 1. The applier holds `replaying_applier` until every run has ended, even when it exits. So no
 *    other process replays a ticket that a parallel applier may still commit.
 * 2. Runs are taken in ticket order, so a run waits only for runs that have a process.
 * 3. If a run fails, all later runs roll back, and the applier replays their tickets alone. Only
 *    its errors count, and only its lock waits make the guard abort a session.
 * 4. A round begins only if the applier holds no table lock for another node, and ends when such a
 *    lock is requested, because the runs would wait for that lock.
 */
#include "parallel_internal.h"

#include "state/member/damage.h"
#include "locks/shared.h"
#include "logical_batch.h"
#include "visits.h"
#include "util/latch_sleep.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "utils/timestamp.h"

#include <signal.h>

#define BACKLOG_MIN 32 /* tickets; a round ends at half of this */
#define FORCED_BACKLOG_MIN 2
#define BUSY_MS 20 /* an applier that has been idle more recently is keeping up */
#define PENALTY_MIN 64
#define PENALTY_MAX 65536
#define POLL_MS 100

typedef struct Round
{
	Oid database;
	uint32 visits_changed; /* at the start */
	uint64 first;		   /* the ticket at the turnstile at the start */
	uint64 next;		   /* the first ticket that is not planned */
	uint64 n_tickets;	   /* in queued runs */
	bool at_barrier;
	bool closed;		  /* no more runs are queued */
	bool in_run[TICKETS]; /* by ticket, for the open ones before `next` */
} Round;

/* The workers of the round's database, and the queue. */
typedef struct PoolState
{
	int workers;
	int busy;
	int waiting_runs;
} PoolState;

static Round current;
static bool in_round = false;
static TimestampTz busy_since = 0;
static uint64 alone_until = 0;	/* the applier replays the tickets before this one itself */
static uint64 penalty = 0;		/* tickets that it replays alone after the next failure */
static uint64 lone_barrier = 0; /* a barrier that is probably followed by ordinary tickets */

static uint64 read_turn(void)
{
	return pg_atomic_read_u64(&nodedb_shared->turn);
}

static uint64 backlog_min(void)
{
	return parallel__is_forced() ? FORCED_BACKLOG_MIN : BACKLOG_MIN;
}

/* Also discards the queued runs if they would roll back, and wakes workers for the others. */
static PoolState poll_pool(void)
{
	ParallelShared *s = parallel_shared;
	Latch *idle[PARALLEL_SLOTS];
	int n_idle = 0;
	PoolState pool = {0};

	SpinLockAcquire(&s->lock);
	if (s->taken < s->queued &&
		s->queue[s->taken % PARALLEL_WORKERS_MAX].first >= pg_atomic_read_u64(&s->limit))
		s->taken = s->queued;
	pool.waiting_runs = (int) (s->queued - s->taken);
	for (int i = 0; i < PARALLEL_SLOTS; i++)
	{
		if (s->workers[i].pid == 0 || s->workers[i].database != current.database)
			continue;
		pool.workers++;
		if (s->workers[i].busy)
			pool.busy++;
		else
			idle[n_idle++] = s->workers[i].latch;
	}
	SpinLockRelease(&s->lock);
	for (int i = 0; i < Min(n_idle, pool.waiting_runs); i++)
		SetLatch(idle[i]);
	return pool;
}

static bool has_open_runs(PoolState pool)
{
	return pool.busy > 0 || pool.waiting_runs > 0;
}

/* ---- a round ---- */

static bool applier_is_needed(void)
{
	return ConfigReloadPending || damage_table_count() != 0 ||
		   pg_atomic_read_u32(&lock_shared->visits_changed) != current.visits_changed ||
		   pg_atomic_read_u64(&parallel_shared->limit) != NO_LIMIT;
}

/* A backend that fails after its verdict leaves its ticket to the applier. */
static void check_for_handover(void)
{
	uint64 turn = read_turn();

	if (turn < current.next && !current.in_run[turn % TICKETS] &&
		pg_atomic_read_u32(&nodedb_tickets[turn % TICKETS].owner) == TICKET_APPLIER)
		parallel__lower_limit(turn);
}

/* Plan the next tickets. Returns false if there is nothing to plan at the moment. */
static bool plan_next(PoolState pool)
{
	ParallelShared *s = parallel_shared;
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	int workers = Min(pool.workers, PARALLEL_WORKERS_MAX);
	uint64 n_max = logical_batch_is_allowed() ? nodedb_apply_batch : 1;
	Run *run = &s->queue[s->queued % PARALLEL_WORKERS_MAX];
	PlanResult result;

	pg_read_barrier();
	if (current.next >= end || pool.waiting_runs >= workers)
		return false;
	/* Share a short backlog evenly, but let it grow while all workers have something to do. */
	if (end - current.next < n_max && pool.busy + pool.waiting_runs >= workers)
		return false;
	n_max = Min(n_max, Min(end - current.next, Max(1, (end - read_turn()) / workers)));
	result = parallel__plan_run(current.database, current.next, (uint32) n_max, run);
	if (result == PLAN_BARRIER)
	{
		current.closed = current.at_barrier = true;
		return false;
	}
	for (uint32 i = 0; i < Max(run->n, 1); i++)
		current.in_run[current.next++ % TICKETS] = result == PLAN_RUN;
	if (result == PLAN_SKIPPED)
		return true;
	current.n_tickets += run->n;
	SpinLockAcquire(&s->lock);
	s->database = current.database;
	s->queued++;
	SpinLockRelease(&s->lock);
	return true;
}

static void wait_for_workers(void)
{
	latch_wait(POLL_MS, PG_WAIT_EXTENSION);
}

static void run_round(void)
{
	for (;;)
	{
		PoolState pool = poll_pool();
		uint64 turn = read_turn();

		CHECK_FOR_INTERRUPTS();
		if (pool.workers == 0 && pool.waiting_runs > 0)
		{
			parallel__lower_limit(0);
			continue;
		}
		check_for_handover();
		current.closed |=
			applier_is_needed() || pool.workers < 2 ||
			pg_atomic_read_u64(&nodedb_shared->tickets_end) - turn < backlog_min() / 2;
		if (!current.closed && plan_next(pool))
			continue;
		if (!has_open_runs(pool))
			return;
		if (!current.closed && pool.workers < parallel__workers_wanted())
			(void) parallel__start_workers(current.database);
		wait_for_workers();
	}
}

/* If rounds keep failing, for example because a session holds a lock, try them less often. */
static void end_round(void)
{
	bool failed = pg_atomic_exchange_u64(&parallel_shared->limit, NO_LIMIT) != NO_LIMIT;

	in_round = false;
	parallel__plan_reset();
	if (read_turn() - current.first >= Max(BACKLOG_MIN, 4 * penalty))
		penalty = 0;
	if (failed)
	{
		pg_atomic_fetch_add_u64(&parallel_shared->counters.fallbacks, 1);
		alone_until = current.next + penalty;
		if (!parallel__is_forced())
			penalty = Min(PENALTY_MAX, Max(PENALTY_MIN, 2 * penalty));
	}
	else if (current.at_barrier && current.n_tickets >= backlog_min())
		lone_barrier = current.next;
}

/* ---- the applier's calls ---- */

static bool round_is_useful(void)
{
	uint64 turn = read_turn();
	TimestampTz now = GetCurrentTimestamp();

	if (busy_since == 0)
		busy_since = now;
	return turn >= alone_until &&
		   pg_atomic_read_u64(&nodedb_shared->tickets_end) - turn >= backlog_min() &&
		   (parallel__is_forced() || TimestampDifferenceExceeds(busy_since, now, BUSY_MS));
}

bool parallel_apply(Oid database, uint32 *n)
{
	if (parallel__workers_wanted() == 0 || !round_is_useful())
		return false;
	if (read_turn() == lone_barrier)
	{
		*n = 1;
		return false;
	}
	if (!visits_are_settled(&current.visits_changed) || applier_is_needed() ||
		parallel__start_workers(database) < 2)
		return false;
	current.database = database;
	current.first = current.next = read_turn();
	current.n_tickets = 0;
	current.closed = current.at_barrier = false;
	in_round = true;
	pgstat_report_activity(STATE_RUNNING, "handing transactions to parallel appliers");
	run_round();
	end_round();
	return current.n_tickets > 0;
}

void parallel_note_idle(void)
{
	busy_since = 0;
}

void parallel_abort(void)
{
	if (!in_round)
		return;
	parallel__lower_limit(0);
	while (has_open_runs(poll_pool()))
	{
		for (int i = 0; i < PARALLEL_SLOTS; i++)
		{
			ParallelWorker worker;

			SpinLockAcquire(&parallel_shared->lock);
			worker = parallel_shared->workers[i];
			SpinLockRelease(&parallel_shared->lock);
			if (worker.busy)
				(void) kill(worker.pid, SIGINT);
		}
		wait_for_workers();
	}
	end_round();
}
