/*
 * bulk_yield.c: rolls back a bulk applier that blocks others while its transaction is still running
 * on the origin (bulk_yield.h).
 *
 * Such a bulk applier keeps its locks for as long as the origin's client likes. It waits for the
 * origin, but no deadlock detector knows that, and the origin may in turn wait for the blocked
 * process. So the bulk applier yields, and starts again when the origin commits.
 *
 * The deadlock detector does know a bulk applier that prepares a schema change. That one yields only
 * to a backend that has a ticket, because its own turn will come after that backend's.
 *
 * Invariant: a process waits for such a bulk applier for longer than an iteration of the guard only
 * if it would also wait without it, for a cluster row lock or for another holder of the lock.
 */
#include "bulk_yield.h"

#include "bulk.h"
#include "locks/shared.h"
#include "wait_graph.h"

#include "miscadmin.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

#include <signal.h>

#define CHECK_INTERVAL_MS 50
/* A shorter wait is usually for a table lock that the applier is about to lend. */
#define STUCK_MS 100

/* The process of a bulk applier that may hold locks for a running transaction, or NULL. */
static PGPROC *find_early_process(NodedbBulk *bulk)
{
	BulkState state = (BulkState) pg_atomic_read_u32(&bulk->state);

	if ((state != BULK_OPEN && state != BULK_DROPPED) || !bulk->early)
		return NULL;
	return BackendPidGetProc(bulk->pid);
}

static bool is_same_object(const LockInstanceData *a, const LockInstanceData *b)
{
	return memcmp(&a->locktag, &b->locktag, sizeof(LOCKTAG)) == 0;
}

/* Such a process also waits for the row's local holder, but only so that pg_locks shows it. */
static bool is_queued_for_row(int pid)
{
	PGPROC *proc = BackendPidGetProc(pid);
	int number = proc != NULL ? pg_backend(proc) : -1;
	LockSlot *slot;
	bool queued;

	if (number < 0 || number >= MaxBackends)
		return false;
	slot = &lock_slots[number];
	SpinLockAcquire(&slot->lock);
	queued = slot->wait_pid == pid && slot->wait.id != 0 && slot->wait.kind == LOCK_WAIT_ROW &&
			 slot->reply.result == LOCKS_QUEUED;
	SpinLockRelease(&slot->lock);
	return queued;
}

static bool has_other_blocker(const LockData *data, const LockInstanceData *waiter, int bulk_pid)
{
	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *other = &data->locks[i];

		if (other->leaderPid != bulk_pid && other->leaderPid != waiter->leaderPid &&
			is_same_object(other, waiter) &&
			wait_graph_holds_conflicting(other, waiter->waitLockMode))
			return true;
	}
	return false;
}

/*
 * `own` is a lock that the bulk applier holds or waits for. If it is stuck itself, it may be part
 * of a cycle in which PostgreSQL would choose a client as the victim, so every waiter counts.
 */
static bool delays_waiter(const LockData *data, const LockInstanceData *own, bool stuck)
{
	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *waiter = &data->locks[i];
		bool holds;

		if (waiter->waitLockMode == NoLock || waiter->leaderPid == own->leaderPid ||
			!is_same_object(waiter, own))
			continue;
		holds = wait_graph_holds_conflicting(own, waiter->waitLockMode);
		if (stuck && (holds || (own->waitLockMode != NoLock &&
								DoLockModesConflict(own->waitLockMode, waiter->waitLockMode))))
			return true;
		if (holds && !is_queued_for_row(waiter->pid) &&
			!has_other_blocker(data, waiter, own->leaderPid))
			return true;
	}
	return false;
}

static bool must_yield(const LockData *data, PGPROC *proc, TimestampTz now)
{
	TimestampTz wait_start = (TimestampTz) pg_atomic_read_u64(&proc->waitStart);
	bool stuck = proc->waitLock != NULL && wait_start != 0 &&
				 TimestampDifferenceExceeds(wait_start, now, STUCK_MS);

	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *own = &data->locks[i];
		LockTagType type = (LockTagType) own->locktag.locktag_type;

		/* These two kinds are released long before the transaction ends. */
		if (own->leaderPid == proc->pid && type != LOCKTAG_RELATION_EXTEND &&
			type != LOCKTAG_PAGE && delays_waiter(data, own, stuck))
			return true;
	}
	return false;
}

static bool has_ticket(int pid)
{
	PGPROC *proc = BackendPidGetProc(pid);
	NodedbSlot *slot;

	if (proc == NULL || pg_backend(proc) < 0)
		return false;
	slot = &nodedb_slots[pg_backend(proc)];
	return slot->pid == pid && (slot->kind == ENTRY_TXN || slot->kind == ENTRY_MARKER) &&
		   slot_state(pg_atomic_read_u64(&slot->word)) == SLOT_GRANTED;
}

static bool blocks_ticket(const LockData *data, int bulk_pid)
{
	const LockInstanceData *end = data->locks + data->nelements;

	for (const LockInstanceData *waiter = data->locks; waiter < end; waiter++)
	{
		if (waiter->waitLockMode == NoLock ||
			waiter->locktag.locktag_type == LOCKTAG_RELATION_EXTEND || !has_ticket(waiter->pid))
			continue;
		for (const LockInstanceData *own = data->locks; own < end; own++)
			if (own->leaderPid == bulk_pid && is_same_object(own, waiter) &&
				wait_graph_holds_conflicting(own, waiter->waitLockMode))
				return true;
	}
	return false;
}

static bool any_process_waits(void)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (ProcGlobal->allProcs[i].waitLock != NULL)
			return true;
	return false;
}

void bulk_yield_watch(void)
{
	static TimestampTz checked_at;
	const LockData *data = NULL;

	for (int i = 0; i < bulk_count(); i++)
	{
		NodedbBulk *bulk = &nodedb_bulks[i];
		bool prepares = pg_atomic_read_u32(&bulk->state) == BULK_OPEN && bulk->prepares;
		PGPROC *proc = prepares ? BackendPidGetProc(bulk->pid) : find_early_process(bulk);
		int pid = proc != NULL ? proc->pid : 0;

		if (pid == 0)
			continue;
		if (data == NULL)
		{
			TimestampTz now = GetCurrentTimestamp();

			if ((now >= checked_at &&
				 !TimestampDifferenceExceeds(checked_at, now, CHECK_INTERVAL_MS)) ||
				!any_process_waits())
				return;
			checked_at = now;
			data = GetLockStatusData();
		}
		if (prepares ? blocks_ticket(data, pid) : must_yield(data, proc, checked_at))
			kill(pid, SIGINT);
	}
}

/* GetLockConflicts() would miss a process that is rolling back and still has its locks. */
static bool holds_table(int pid, const LOCKTAG *tag, LOCKMODE mode)
{
	LockData *data = GetLockStatusData();
	bool holds = false;

	for (int i = 0; !holds && i < data->nelements; i++)
		holds = data->locks[i].leaderPid == pid &&
				memcmp(&data->locks[i].locktag, tag, sizeof(LOCKTAG)) == 0 &&
				wait_graph_holds_conflicting(&data->locks[i], mode);
	pfree(data->locks);
	pfree(data);
	return holds;
}

bool bulk_yield_table(const LOCKTAG *tag, LOCKMODE mode)
{
	bool any = false;

	for (int i = 0; i < bulk_count(); i++)
	{
		PGPROC *proc = find_early_process(&nodedb_bulks[i]);
		int pid = proc != NULL ? proc->pid : 0;

		if (pid != 0 && holds_table(pid, tag, mode))
		{
			kill(pid, SIGINT);
			any = true;
		}
	}
	return any;
}
