/*
 * launcher.c: starts database workers (database_workers.h), and shares the worker slots among them.
 *
 * The *urgent* worker is the applier whose ticket is next, because all commits wait for it. Other
 * workers start in turn. If there is no room, the launcher asks a running worker to exit.
 *
 * Invariants:
 * 1. No other worker starts while the urgent one waits for a slot, and it is never asked to exit.
 * 2. The urgent worker gets a slot if any database worker has one. A worker that does not exit in
 *    time is terminated, because it may be waiting for that very ticket. So are nodedb's optional workers.
 * 3. A worker that holds table locks for other nodes gives way only to the urgent worker.
 */
#include "launcher.h"

#include "chunks.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "locks/shared.h"
#include "worker.h"
#include "state/worker/worker_slots.h"

#include "miscadmin.h"
#include "storage/procarray.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

#include <signal.h>

#define RESERVED_SLOTS 8 /* for permanent workers, bulk appliers, builders and copies */
#define WORKERS_MIN 2
#define WAITING_POLL_MS 2
#define EAGER_FOR_MS 1000
#define RETRY_MS 100
#define RESTART_MS 1000 /* like the permanent workers; appliers use RETRY_MS */
#define TERMINATE_MS 500
#define PERIODIC_MS 60000

/* The launcher's own state for the shared entry with the same index. */
typedef struct Launch
{
	BackgroundWorkerHandle *handle; /* NULL: no process */
	uint64 retry_at;
	uint64 yield_asked_at; /* 0: not asked */
} Launch;

static Launch *launches = NULL; /* process life, like the next */
static HTAB *changed = NULL;	/* databases with commits since their last periodic tasks */
static int running = 0;
static uint64 clock_ms;
static uint64 due_ms = 0;
static uint64 periodic_ms = 0;
static uint64 waiting_since = 0; /* some worker has lacked a slot since then */
static uint64 starved_since = 0; /* the urgent worker has */

static DatabaseWorker read_entry(uint32 i)
{
	DatabaseWorker worker;

	SpinLockAcquire(&database_workers->lock);
	worker = database_workers->entries[i];
	SpinLockRelease(&database_workers->lock);
	return worker;
}

/* Half of the unreserved slots stay available to parallel queries. */
static int workers_max(void)
{
	int slots = max_worker_processes - worker_slots_for_branches() - RESERVED_SLOTS;

	return Max(WORKERS_MIN, slots - Min(max_parallel_workers, slots / 2));
}

/* ---- work that the launcher finds itself ---- */

void launcher_note_ticket(Oid database)
{
	HASHCTL ctl = {.keysize = sizeof(Oid), .entrysize = sizeof(Oid)};

	nodedb_shared->several_databases = true;
	if (changed == NULL)
		changed = hash_create("nodedb changed databases", 16, &ctl, HASH_ELEM | HASH_BLOBS);
	if (hash_get_num_entries(changed) == 0)
		periodic_ms = clock_ms + PERIODIC_MS;
	(void) hash_search(changed, &database, HASH_ENTER, NULL);
}

static void request_periodic_tasks(void)
{
	HASH_SEQ_STATUS scan;
	const Oid *database;

	if (changed == NULL || hash_get_num_entries(changed) == 0 || clock_ms < periodic_ms)
		return;
	hash_seq_init(&scan, changed);
	while ((database = hash_seq_search(&scan)) != NULL)
	{
		database_workers_wake(WORKER_LEASES, *database, DATABASE_WORK_PERIODIC);
		(void) hash_search(changed, database, HASH_REMOVE, NULL);
	}
}

static int find_applier(Oid database)
{
	for (uint32 i = 1; i < database_workers->end; i++)
		if (read_entry(i).kind == WORKER_APPLIER && read_entry(i).database == database)
			return (int) i;
	return -1;
}

static bool applier_runs(Oid database)
{
	int i = find_applier(database);

	return i >= 0 && launches[i].handle != NULL;
}

/* Table locks need an applier. Without one nothing is locked, so an ended visit is simply freed. */
static void serve_visits(void)
{
	SharedVisit visit;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		if (!lock_shared_visit(i, &visit) || visit.note.database == DATABASE_ID_HOME ||
			applier_runs(visit.note.database))
			continue;
		if (visit.state != VISIT_LEFT)
		{
			database_workers_wake_applier(visit.note.database);
			continue;
		}
		SpinLockAcquire(&lock_shared->visit_lock);
		lock_shared->visits[i].state = VISIT_FREE;
		SpinLockRelease(&lock_shared->visit_lock);
	}
}

/* Returns the urgent worker's entry, or -1. */
static int find_urgent(void)
{
	uint64 ticket;
	Oid database;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED ||
		!database_workers_next_ticket(&ticket, &database) || database == DATABASE_ID_HOME)
		return -1;
	if (!applier_runs(database))
		database_workers_wake_applier(database);
	return find_applier(database);
}

/* ---- processes that have ended ---- */

static void reap_worker(uint32 i)
{
	DatabaseWorker *worker = &database_workers->entries[i];
	bool failed;
	bool interrupted;

	if (launches[i].handle == NULL || worker_is_running(&launches[i].handle))
		return;
	running--;
	SpinLockAcquire(&database_workers->lock);
	worker->launched = false;
	failed = worker->failed = !worker->connected && launches[i].yield_asked_at == 0;
	interrupted = worker->idle_since == 0 && launches[i].yield_asked_at == 0;
	if (failed)
		worker->requests = 0;
	SpinLockRelease(&database_workers->lock);
	launches[i] = (Launch){0};
	if (interrupted)
		launches[i].retry_at = clock_ms + (worker->kind == WORKER_APPLIER ? RETRY_MS : RESTART_MS);
	/* The home applier checks whether the database is gone. */
	if (failed)
		database_workers_wake_applier(DATABASE_ID_HOME);
}

static void free_unused_entries(void)
{
	DatabaseWorker *entries = database_workers->entries;

	SpinLockAcquire(&database_workers->lock);
	for (uint32 i = 1; i < database_workers->end; i++)
		if (!entries[i].launched && entries[i].requests == 0 && clock_ms >= launches[i].retry_at)
			entries[i].kind = 0;
	while (entries[database_workers->end - 1].kind == 0)
		database_workers->end--;
	SpinLockRelease(&database_workers->lock);
}

/* ---- making room ---- */

static void ask_to_yield(uint32 i)
{
	DatabaseWorker *worker = &database_workers->entries[i];

	launches[i].yield_asked_at = clock_ms;
	SpinLockAcquire(&database_workers->lock);
	worker->must_yield = true;
	SpinLockRelease(&database_workers->lock);
	nodedb_wake(&worker->latch);
}

/* The worker with the lowest cost gives way: the one that has been idle longest, if there is one. */
static int64 eviction_cost(const DatabaseWorker *worker)
{
	if (worker->idle_since != 0)
		return worker->idle_since;
	if (worker->holds_locks)
		return PG_INT64_MAX - 1;
	return PG_INT64_MAX - (worker->kind == WORKER_APPLIER ? 3 : 2);
}

/* Some kinds of workers are optional, and an applier finishes a worker's commit. */
static bool is_dispensable(const PGPROC *proc)
{
	WorkerKind kind = worker_kind_of(proc->pid);
	NodedbSlot *slot;

	/* A permanent worker would keep its slot. */
	if (kind == WORKER_NONE || worker_rows[kind].restart != RESTART_NEVER || pg_backend(proc) < 0)
		return false;
	if (kind == WORKER_PARALLEL_APPLIER || kind == WORKER_BULK_APPLIER ||
		kind == WORKER_LOCK_QUEUE || kind == WORKER_DATABASE_BUILDER)
		return true;
	slot = &nodedb_slots[pg_backend(proc)];
	return slot->pid == proc->pid && (slot->kind == ENTRY_TXN || slot->kind == ENTRY_MARKER) &&
		   slot_state(pg_atomic_read_u64(&slot->word)) == SLOT_GRANTED;
}

/* The last resort, because nodedb's other workers may be waiting for the urgent one. */
static void terminate_other_worker(void)
{
	static uint64 terminated_at = 0;

	if (clock_ms < Max(starved_since, terminated_at) + TERMINATE_MS)
		return;
	terminated_at = clock_ms;
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];
		int pid = proc->pid;

		if (pid != 0 && BackendPidGetProc(pid) == proc && is_dispensable(proc))
		{
			(void) kill(pid, SIGTERM);
			return;
		}
	}
}

static void make_room(int urgent, bool for_urgent)
{
	int64 lowest = PG_INT64_MAX;
	int victim = -1;
	bool leaving = false;

	for (uint32 i = 1; i < database_workers->end; i++)
	{
		DatabaseWorker worker = read_entry(i);

		if (launches[i].handle == NULL || (int) i == urgent)
			continue;
		if (launches[i].yield_asked_at != 0)
		{
			leaving = true;
			if (for_urgent && clock_ms >= launches[i].yield_asked_at + TERMINATE_MS)
				TerminateBackgroundWorker(launches[i].handle);
		}
		else if ((for_urgent || !worker.holds_locks) && eviction_cost(&worker) < lowest)
		{
			lowest = eviction_cost(&worker);
			victim = (int) i;
		}
	}
	if (!leaving && victim >= 0)
		ask_to_yield((uint32) victim);
	else if (!leaving && for_urgent)
		terminate_other_worker();
}

static void dismiss_idle_workers(int urgent)
{
	for (uint32 i = 1; i < database_workers->end; i++)
		if (launches[i].handle != NULL && (int) i != urgent && launches[i].yield_asked_at == 0 &&
			read_entry(i).idle_since != 0)
			ask_to_yield(i);
}

/*
 * If parallel queries can take all free slots, the last worker stays, so that its slot is available
 * to the next urgent worker.
 */
static void choose_spare(void)
{
	bool wanted = running == 1 && max_worker_processes < max_parallel_workers + RESERVED_SLOTS;

	SpinLockAcquire(&database_workers->lock);
	for (uint32 i = 1; i < database_workers->end; i++)
		database_workers->entries[i].is_spare = wanted;
	SpinLockRelease(&database_workers->lock);
}

/* ---- starting ---- */

static bool is_waiting(uint32 i)
{
	DatabaseWorker worker = read_entry(i);

	return worker.kind != 0 && worker.requests != 0 && launches[i].handle == NULL &&
		   clock_ms >= launches[i].retry_at;
}

static bool start_worker(uint32 i, bool is_urgent)
{
	DatabaseWorker *worker = &database_workers->entries[i];

	if (running >= workers_max() + is_urgent)
		return false;
	SpinLockAcquire(&database_workers->lock);
	worker->connected = worker->must_yield = worker->holds_locks = false;
	worker->idle_since = 0;
	SpinLockRelease(&database_workers->lock);
	if (!worker_start(worker->kind, worker->database, &launches[i].handle))
		return false;
	worker->launched = true;
	running++;
	return true;
}

/* Returns false if some worker still waits for a slot. */
static bool start_workers(int urgent)
{
	static uint32 next = 0; /* round robin */
	uint32 end = database_workers->end;

	if (urgent >= 0 && is_waiting((uint32) urgent) && !start_worker((uint32) urgent, true))
	{
		starved_since = starved_since != 0 ? starved_since : clock_ms;
		make_room(urgent, true);
		return false;
	}
	starved_since = 0;
	for (uint32 n = 0; n < end; n++, next++)
	{
		next %= end;
		if (next != 0 && is_waiting(next) && !start_worker(next, false))
		{
			make_room(urgent, false);
			return false;
		}
	}
	return true;
}

uint64 launcher_turn(uint64 now_ms)
{
	bool wanted = pg_atomic_read_u32(&database_workers->launch_wanted) != 0 &&
				  pg_atomic_exchange_u32(&database_workers->launch_wanted, 0) != 0;
	int urgent;

	clock_ms = now_ms;
	if (!wanted && now_ms < due_ms)
		return waiting_since != 0 ? due_ms : 0;
	due_ms = now_ms + TICK_MS;
	if (!nodedb_shared->several_databases && database_workers->end == 1)
		return 0;
	if (launches == NULL)
		launches =
			MemoryContextAllocZero(TopMemoryContext, database_workers_capacity() * sizeof(Launch));
	for (uint32 i = 1; i < database_workers->end; i++)
		reap_worker(i);
	request_periodic_tasks();
	serve_visits();
	urgent = find_urgent();
	if (pg_atomic_exchange_u32(&database_workers->slot_wanted, 0) != 0)
		dismiss_idle_workers(urgent);
	if (start_workers(urgent))
		waiting_since = 0;
	else if (waiting_since == 0 || wanted)
		waiting_since = now_ms;
	database_workers->starved = starved_since != 0;
	choose_spare();
	free_unused_entries();
	bulk_mind();
	/* The postmaster does not report a worker's end to a process without a database connection. */
	if (waiting_since != 0 && now_ms < waiting_since + EAGER_FOR_MS)
		due_ms = now_ms + WAITING_POLL_MS;
	return waiting_since != 0 ? due_ms : 0;
}

bool launcher_is_starved(void)
{
	return starved_since != 0 && clock_ms >= starved_since + EAGER_FOR_MS;
}
