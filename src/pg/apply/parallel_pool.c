/*
 * parallel_pool.c: the shared memory of the parallel appliers, their number, and their start.
 */
#include "parallel_internal.h"

#include "state/worker/database_workers.h"
#include "state/worker/background.h"
#include "util/idle_cores.h"
#include "state/worker/worker_slots.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#define START_AGAIN_MS 1000
#define FORCED_START_MS 10000
#define FORCED_POLL_MS 2

ParallelShared *parallel_shared = NULL;

static BackgroundWorkerHandle *handles[PARALLEL_WORKERS_MAX]; /* those that this applier started */

Size parallel_shmem_size(void)
{
	return sizeof(ParallelShared);
}

void parallel_shmem_init(void *at, bool found)
{
	parallel_shared = at;
	if (found)
		return;
	memset(at, 0, sizeof(ParallelShared));
	SpinLockInit(&parallel_shared->lock);
	pg_atomic_init_u64(&parallel_shared->limit, NO_LIMIT);
	pg_atomic_init_u64(&parallel_shared->counters.applied, 0);
	pg_atomic_init_u64(&parallel_shared->counters.fallbacks, 0);
	pg_atomic_init_u64(&parallel_shared->counters.serial_us, 0);
}

ParallelCounters *parallel_counters(void)
{
	return &parallel_shared->counters;
}

bool parallel_is_worker(int pid)
{
	bool found = false;

	SpinLockAcquire(&parallel_shared->lock);
	for (int i = 0; i < PARALLEL_SLOTS; i++)
		found |= pid != 0 && parallel_shared->workers[i].pid == pid;
	SpinLockRelease(&parallel_shared->lock);
	return found;
}

void parallel__lower_limit(uint64 ticket)
{
	uint64 limit = pg_atomic_read_u64(&parallel_shared->limit);

	while (ticket < limit)
		if (pg_atomic_compare_exchange_u64(&parallel_shared->limit, &limit, ticket))
		{
			ConditionVariableBroadcast(&nodedb_shared->applied_cv);
			for (int i = 0; i < PARALLEL_SLOTS; i++)
				nodedb_wake(&parallel_shared->workers[i].latch);
			return;
		}
}

/* ---- the number of workers ---- */

int parallel__workers_wanted(void)
{
	int cores = nodedb_debug_cores > 0 ? nodedb_debug_cores : idle_cores_usable();
	int wanted = nodedb_appliers > 0 ? nodedb_appliers : Min(cores / 2, PARALLEL_WORKERS_MAX);

	return wanted > 1 ? wanted : 0;
}

bool parallel__is_forced(void)
{
	return nodedb_appliers > 1;
}

/* ---- starting workers ---- */

static int count_ready(Oid database)
{
	int ready = 0;

	SpinLockAcquire(&parallel_shared->lock);
	for (int i = 0; i < PARALLEL_SLOTS; i++)
		ready += parallel_shared->workers[i].pid != 0 &&
				 parallel_shared->workers[i].database == database;
	SpinLockRelease(&parallel_shared->lock);
	return ready;
}

/* Count the workers that this process has started and that have not exited. */
static int count_started(void)
{
	int started = 0;

	for (int i = 0; i < PARALLEL_WORKERS_MAX; i++)
		started += worker_is_running(&handles[i]);
	return started;
}

static void start_missing(Oid database, int missing)
{
	for (int i = 0; i < PARALLEL_WORKERS_MAX && missing > 0; i++)
	{
		if (handles[i] != NULL)
			continue;
		if (!worker_start(WORKER_PARALLEL_APPLIER, database, &handles[i]))
			return;
		missing--;
	}
}

/* Without this wait, the applier could finish the backlog of a test alone. */
static void await_started(Oid database, TimestampTz since)
{
	while (count_ready(database) < count_started() &&
		   !TimestampDifferenceExceeds(since, GetCurrentTimestamp(), FORCED_START_MS))
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(FORCED_POLL_MS * 1000L);
	}
}

int parallel__start_workers(Oid database)
{
	static TimestampTz failed_at = 0;
	int wanted = parallel__workers_wanted();
	int ready = count_ready(database);
	int started;
	TimestampTz now;

	if (ready >= wanted || database_workers->starved)
		return ready;
	started = count_started();
	now = GetCurrentTimestamp();
	if (started >= wanted || !TimestampDifferenceExceeds(failed_at, now, START_AGAIN_MS))
		return ready;
	wanted = Min(wanted, ready + worker_slots_for_optional());
	if (wanted > 1)
		start_missing(database, wanted - Max(ready, started));
	if (parallel__is_forced())
		await_started(database, now);
	/* The attempt counts as failed until the workers are ready. */
	ready = count_ready(database);
	failed_at = ready >= parallel__workers_wanted() ? 0 : now;
	return ready;
}
