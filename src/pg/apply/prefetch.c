/*
 * prefetch.c: decides when a database needs a prefetcher (prefetch.h).
 *
 * An applier reads one page at a time, while the origin's backends read theirs concurrently. If
 * reads are slow, the applier therefore falls behind. The prefetcher (prefetch_worker.c) requests
 * the pages of later tickets from the kernel, so that they are cached when the applier needs them.
 *
 * Prefetching only wastes CPU time if the pages are in shared buffers or in the kernel's cache. So
 * an applier with a backlog samples whether it sleeps during tickets that read pages. If it does,
 * it asks for LEASE_MS of prefetching. If reads are still slow after that, it notices again within
 * a few reads.
 *
 * Invariants:
 * 1. No result depends on a prefetcher. It may be missing, late or terminated at any time.
 * 2. A database has at most one prefetcher.
 * 3. A prefetcher does not run while few worker slots are free.
 */
#include "apply/prefetch.h"
#include "prefetch_internal.h"

#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "state/worker/worker_slots.h"

#include <sys/resource.h>

#include "executor/instrument.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"

#define PREFETCHERS_MAX 4
#define LEASE_MS 2000
#define START_INTERVAL_MS 1000

/* Reads are slow if the applier sleeps SLOW_SLEEPS times within SAMPLE_READS reads. */
#define SLOW_SLEEPS 4
#define SAMPLE_READS 64
#define TICKETS_BETWEEN_SAMPLES 128

typedef struct PrefetchShared
{
	slock_t lock;			/* a leaf */
	TimestampTz started_at; /* appliers, under the lock: the last attempt to start a worker */
	pg_atomic_uint64 pages; /* workers */
	Prefetcher prefetchers[PREFETCHERS_MAX];
} PrefetchShared;

static PrefetchShared *shared = NULL;

/* An applier's measurement of its own reads. */
static struct
{
	int64 reads_before; /* at the start of the current ticket */
	long sleeps_before; /* the same; -1 if the ticket is not measured */
	bool is_reading;	/* the previous ticket has read a page */
	int tickets_to_skip;
	int64 reads;
	int64 sleeps;
} sample;

Size prefetch_shmem_size(void)
{
	return sizeof(PrefetchShared);
}

void prefetch_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	memset(shared, 0, sizeof(*shared));
	SpinLockInit(&shared->lock);
	pg_atomic_init_u64(&shared->pages, 0);
	for (int i = 0; i < PREFETCHERS_MAX; i++)
	{
		pg_atomic_init_u64(&shared->prefetchers[i].reached, 0);
		pg_atomic_init_u64(&shared->prefetchers[i].next, 0);
		pg_atomic_init_u64(&shared->prefetchers[i].wake_at, 0);
	}
}

uint64 prefetch_page_count(void)
{
	return pg_atomic_read_u64(&shared->pages);
}

void prefetch__count_pages(uint64 count)
{
	pg_atomic_fetch_add_u64(&shared->pages, (int64) count);
}

static Prefetcher *find_prefetcher(Oid database)
{
	for (int i = 0; i < PREFETCHERS_MAX; i++)
		if (shared->prefetchers[i].latch != NULL && shared->prefetchers[i].database == database)
			return &shared->prefetchers[i];
	return NULL;
}

static Prefetcher *find_free_entry(void)
{
	for (int i = 0; i < PREFETCHERS_MAX; i++)
		if (shared->prefetchers[i].latch == NULL)
			return &shared->prefetchers[i];
	return NULL;
}

bool prefetch__slots_are_scarce(void)
{
	return database_workers->starved || worker_slots_for_optional() < 0;
}

/* ---- the worker's entry ---- */

static void detach_worker(int code, Datum arg)
{
	Prefetcher *prefetcher = (Prefetcher *) DatumGetPointer(arg);

	SpinLockAcquire(&shared->lock);
	prefetcher->latch = NULL;
	SpinLockRelease(&shared->lock);
}

Prefetcher *prefetch__attach(Oid database)
{
	TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LEASE_MS);
	Prefetcher *prefetcher;

	SpinLockAcquire(&shared->lock);
	prefetcher = find_prefetcher(database) == NULL ? find_free_entry() : NULL;
	if (prefetcher != NULL)
	{
		prefetcher->database = database;
		prefetcher->slow_until = until;
		prefetcher->latch = MyLatch;
	}
	SpinLockRelease(&shared->lock);
	if (prefetcher != NULL)
		before_shmem_exit(detach_worker, PointerGetDatum(prefetcher));
	return prefetcher;
}

TimestampTz prefetch__slow_until(const Prefetcher *prefetcher)
{
	TimestampTz until;

	SpinLockAcquire(&shared->lock);
	until = prefetcher->slow_until;
	SpinLockRelease(&shared->lock);
	return until;
}

/* ---- appliers ---- */

static void request_prefetching(void)
{
	Oid database = databases_current_id();
	TimestampTz now = GetCurrentTimestamp();
	Prefetcher *prefetcher;
	bool start = false;

	SpinLockAcquire(&shared->lock);
	prefetcher = find_prefetcher(database);
	if (prefetcher != NULL)
		prefetcher->slow_until = TimestampTzPlusMilliseconds(now, LEASE_MS);
	else if (find_free_entry() != NULL &&
			 (now < shared->started_at ||
			  now >= TimestampTzPlusMilliseconds(shared->started_at, START_INTERVAL_MS)))
	{
		shared->started_at = now;
		start = true;
	}
	SpinLockRelease(&shared->lock);
	if (prefetcher != NULL)
		nodedb_wake(&prefetcher->latch);
	else if (start && !prefetch__slots_are_scarce())
		(void) worker_start(WORKER_PREFETCHER, database, NULL);
}

/* Unlike elapsed time, this does not grow when the process only waits for a CPU. */
static long count_sleeps(void)
{
	struct rusage usage;

	return getrusage(RUSAGE_SELF, &usage) == 0 ? usage.ru_nvcsw : 0;
}

static void report_progress(Prefetcher *prefetcher, uint64 ticket, uint64 end)
{
	uint64 wake_at = pg_atomic_read_u64(&prefetcher->wake_at);

	if (ticket > pg_atomic_read_u64(&prefetcher->reached))
		pg_atomic_write_u64(&prefetcher->reached, ticket);
	if (wake_at != 0 && ticket >= wake_at &&
		end > Max(ticket + 1, pg_atomic_read_u64(&prefetcher->next)))
	{
		pg_atomic_write_u64(&prefetcher->wake_at, 0);
		nodedb_wake(&prefetcher->latch);
	}
}

void prefetch_before_ticket(uint64 ticket)
{
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	Prefetcher *prefetcher = find_prefetcher(databases_current_id());

	if (prefetcher != NULL)
		report_progress(prefetcher, ticket, end);
	sample.reads_before = pgBufferUsage.shared_blks_read;
	sample.sleeps_before = -1;
	if (sample.tickets_to_skip > 0)
		sample.tickets_to_skip--;
	else if (sample.is_reading && end > ticket + 1 && maintenance_io_concurrency > 0)
		sample.sleeps_before = count_sleeps();
}

void prefetch_after_ticket(void)
{
	int64 reads = pgBufferUsage.shared_blks_read - sample.reads_before;

	sample.is_reading = reads > 0;
	if (reads == 0 || sample.sleeps_before < 0)
		return;
	sample.reads += reads;
	sample.sleeps += Min(reads, count_sleeps() - sample.sleeps_before);
	if (sample.sleeps < SLOW_SLEEPS && sample.reads < SAMPLE_READS)
		return;
	if (sample.sleeps >= SLOW_SLEEPS && sample.sleeps * SAMPLE_READS >= sample.reads * SLOW_SLEEPS)
		request_prefetching();
	else
		sample.tickets_to_skip = TICKETS_BETWEEN_SAMPLES;
	sample.reads = sample.sleeps = 0;
}
