/*
 * database_workers.c: the shared table of database workers (database_workers.h).
 */
#include "database_workers.h"

#include "state/member/databases.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"

#define FEW_WORKER_PROCESSES 16 /* with fewer, an idle worker may block a builder or a copy */
#define FEW_WORKERS_IDLE_MS 1000
#define FOREVER_MS 60000

DatabaseWorkers *database_workers = NULL;

static DatabaseWorker *mine = NULL;
static uint32 unfinished = 0; /* requests that this worker has taken since it was last idle */

/* Each process can wait for a worker or be one, and the launcher adds a few requests. */
uint32 database_workers_capacity(void)
{
	return 4 * (uint32) MaxBackends;
}

Size database_workers_shmem_size(void)
{
	return add_size(offsetof(DatabaseWorkers, entries),
					mul_size(database_workers_capacity(), sizeof(DatabaseWorker)));
}

void database_workers_shmem_init(void *at, bool found)
{
	database_workers = at;
	if (found)
		return;
	memset(at, 0, database_workers_shmem_size());
	SpinLockInit(&database_workers->lock);
	pg_atomic_init_u32(&database_workers->launch_wanted, 0);
	pg_atomic_init_u32(&database_workers->slot_wanted, 0);
	database_workers->entries[0] = (DatabaseWorker){.kind = WORKER_LEASES, .launched = true};
	database_workers->end = 1;
}

/* ---- requests ---- */

static DatabaseWorker *find_entry(WorkerKind kind, Oid database)
{
	for (uint32 i = 0; i < database_workers->end; i++)
		if (database_workers->entries[i].kind == kind &&
			database_workers->entries[i].database == database)
			return &database_workers->entries[i];
	return NULL;
}

/* Returns NULL if the table is full. The last entry is kept for an applier. */
static DatabaseWorker *add_entry(WorkerKind kind, Oid database)
{
	uint32 i = 0;

	while (i < database_workers->end && database_workers->entries[i].kind != 0)
		i++;
	if (i + (kind != WORKER_APPLIER) >= database_workers_capacity())
		return NULL;
	database_workers->end = Max(database_workers->end, i + 1);
	database_workers->entries[i] = (DatabaseWorker){.kind = kind, .database = database};
	return &database_workers->entries[i];
}

void database_workers_wake(WorkerKind kind, Oid database, uint32 requests)
{
	DatabaseWorker *worker;
	Latch *latch = NULL;
	bool launch = false;

	SpinLockAcquire(&database_workers->lock);
	worker = find_entry(kind, database);
	if (worker == NULL)
		worker = add_entry(kind, database);
	if (worker != NULL)
	{
		launch = worker->latch == NULL && worker->requests == 0;
		worker->requests |= requests;
		latch = worker->latch;
	}
	SpinLockRelease(&database_workers->lock);
	if (latch != NULL)
		SetLatch(latch);
	if (!launch)
		return;
	pg_atomic_write_u32(&database_workers->launch_wanted, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

void database_workers_wake_applier(Oid database)
{
	if (database == DATABASE_ID_HOME)
		nodedb_wake(&nodedb_shared->applier_latch);
	else
		database_workers_wake(WORKER_APPLIER, database, DATABASE_WORK_ANY);
}

bool database_workers_next_ticket(uint64 *ticket, Oid *database)
{
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);

	pg_read_barrier();
	for (*ticket = pg_atomic_read_u64(&nodedb_shared->turn); *ticket < end; ++*ticket)
	{
		NodedbTicket *t = &nodedb_tickets[*ticket % TICKETS];

		if (pg_atomic_read_u32(&t->owner) == TICKET_APPLIER)
		{
			*database = t->database;
			return true;
		}
	}
	return false;
}

void database_workers_wake_next_applier(void)
{
	uint64 ticket;
	Oid database;

	pg_memory_barrier();
	if (!nodedb_shared->several_databases)
	{
		nodedb_wake(&nodedb_shared->applier_latch);
		return;
	}
	nodedb_wake_replaying_applier();
	if (database_workers_next_ticket(&ticket, &database))
		database_workers_wake_applier(database);
}

bool database_workers_applier_failed(Oid database)
{
	const DatabaseWorker *worker;
	bool failed;

	SpinLockAcquire(&database_workers->lock);
	worker = find_entry(WORKER_APPLIER, database);
	failed = worker != NULL && worker->failed;
	SpinLockRelease(&database_workers->lock);
	return failed;
}

int database_workers_applier_pid(Oid database)
{
	const DatabaseWorker *worker;
	int pid;

	if (database == DATABASE_ID_HOME)
		return nodedb_shared->applier_pid;
	SpinLockAcquire(&database_workers->lock);
	worker = find_entry(WORKER_APPLIER, database);
	pid = worker != NULL ? worker->pid : 0;
	SpinLockRelease(&database_workers->lock);
	return pid;
}

bool database_workers_is_applier(int pid)
{
	bool found = pid == nodedb_shared->applier_pid;

	SpinLockAcquire(&database_workers->lock);
	for (uint32 i = 0; !found && i < database_workers->end; i++)
		found = database_workers->entries[i].kind == WORKER_APPLIER &&
				database_workers->entries[i].pid == pid;
	SpinLockRelease(&database_workers->lock);
	return found;
}

void database_workers_free_slots(void)
{
	pg_atomic_write_u32(&database_workers->slot_wanted, 1);
}

/* ---- the worker itself ---- */

static void detach_worker(int code, Datum arg)
{
	SpinLockAcquire(&database_workers->lock);
	mine->requests |= unfinished;
	mine->pid = 0;
	mine->latch = NULL;
	SpinLockRelease(&database_workers->lock);
	pg_atomic_write_u32(&database_workers->launch_wanted, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

void database_worker_attach(WorkerKind kind, Oid database)
{
	bool replicated;

	StartTransactionCommand();
	replicated = databases_current_is_replicated();
	CommitTransactionCommand();
	if (!replicated)
		proc_exit(0);
	SpinLockAcquire(&database_workers->lock);
	mine = find_entry(kind, database);
	if (mine != NULL)
	{
		mine->connected = true;
		mine->failed = false;
		mine->pid = MyProcPid;
		mine->latch = MyLatch;
	}
	SpinLockRelease(&database_workers->lock);
	if (mine == NULL)
		proc_exit(0);
	before_shmem_exit(detach_worker, (Datum) 0);
}

uint32 database_worker_take_requests(void)
{
	uint32 requests;

	if (mine == NULL)
		return 0;
	SpinLockAcquire(&database_workers->lock);
	requests = mine->requests;
	mine->requests = 0;
	if (requests != 0)
		mine->idle_since = 0;
	SpinLockRelease(&database_workers->lock);
	unfinished |= requests;
	return requests;
}

long database_worker_pause(bool idle, bool holds_locks)
{
	long idle_ms =
		max_worker_processes < FEW_WORKER_PROCESSES ? FEW_WORKERS_IDLE_MS : DATABASE_WORKER_IDLE_MS;
	TimestampTz now;
	DatabaseWorker seen;

	if (mine == NULL || mine->database == DATABASE_ID_HOME)
		return FOREVER_MS;
	unfinished = idle ? 0 : unfinished | DATABASE_WORK_ANY;
	now = GetCurrentTimestamp();
	SpinLockAcquire(&database_workers->lock);
	mine->holds_locks = holds_locks;
	if (!idle || holds_locks)
		mine->idle_since = 0;
	else if (mine->idle_since == 0)
		mine->idle_since = now;
	seen = *mine;
	SpinLockRelease(&database_workers->lock);
	if (seen.must_yield)
		proc_exit(0);
	if (seen.idle_since == 0 || seen.is_spare || seen.requests != 0)
		return idle_ms;
	idle_ms -= TimestampDifferenceMilliseconds(seen.idle_since, now);
	if (idle_ms <= 0)
		proc_exit(0);
	return idle_ms;
}
