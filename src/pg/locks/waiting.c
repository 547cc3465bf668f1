/*
 * waiting.c: publishes a backend's wait, and ends it by a timeout or a verdict (waiting.h).
 *
 * Invariant: a wait keeps its id, which is its start time, while the backend moves between its
 * latch and PostgreSQL's lock manager. A verdict names that id, so it never hits a later wait.
 */
#include "waiting.h"

#include "events.h"
#include "state/member/cluster_version.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/timestamp.h"

#define SLEEP_MS_MAX 1000
#define DEADLOCK_DETAIL "Transactions on several nodes were waiting for each other's locks."
#define DEADLOCK_HINT "Retry the transaction."

static LockWait current; /* id 0: none */
static NdNodeId blocker_node;
static uint32 blocker_pid;
static SubTransactionId began_in;
static bool logged;
static uint64 wait_count;
static int published_timeout;
static bool always_yields;

static const char *awaited_object(void)
{
	switch ((LockWaitKind) current.kind)
	{
		case LOCK_WAIT_ROW:
			return "a row lock";
		case LOCK_WAIT_TABLE:
			return "a table lock";
		case LOCK_WAIT_ADVISORY:
			return "an advisory lock";
		case LOCK_WAIT_OTHER:
			return "another transaction";
		default:
			return "a reservation";
	}
}

static void publish_wait(void)
{
	LockSlot *slot = lock_events_slot();

	SpinLockAcquire(&slot->lock);
	slot->wait = current;
	slot->blocker_node = blocker_node;
	slot->blocker_pid = blocker_pid;
	if (current.id == 0 ||
		(current.timeout_ms != LOCKS_YIELDING && current.timeout_ms != LOCKS_PREFERRED))
		slot->wait.timeout_ms = always_yields ? LOCKS_YIELDING : (uint32) DeadlockTimeout;
	slot->wait_pid = MyProcPid;
	SpinLockRelease(&slot->lock);
	published_timeout = DeadlockTimeout;
}

void lock_waiting_begin(LockWait wait)
{
	if (current.id != 0)
		return;
	current = wait;
	current.id = (uint64) GetCurrentTimestamp();
	began_in = GetCurrentSubTransactionId();
	logged = false;
	wait_count++;
	publish_wait();
}

void lock_waiting_for_process(LockWait wait, NdNodeId node, uint32 pid)
{
	if (current.id != 0 && node == blocker_node && pid == blocker_pid)
		return;
	lock_waiting_end();
	blocker_node = node;
	blocker_pid = pid;
	lock_waiting_begin(wait);
}

uint64 lock_waiting_count(void)
{
	return wait_count;
}

void lock_waiting_set_number(uint32 number)
{
	current.number = number;
	publish_wait();
}

void lock_waiting_end(void)
{
	if (current.id == 0)
		return;
	current.id = 0;
	blocker_pid = 0;
	publish_wait();
}

void lock_waiting_abort_subtransaction(SubTransactionId id)
{
	if (began_in >= id)
		lock_waiting_end();
}

void lock_waiting_note_timeout(void)
{
	if (published_timeout != DeadlockTimeout)
		publish_wait();
}

void lock_waiting_set_yielding(bool yields)
{
	if (yields == always_yields || (yields && !cluster_runs_0_7()))
		return;
	always_yields = yields;
	publish_wait();
}

void lock_waiting_yield_if_awaited(void)
{
	VirtualTransactionId own;
	LOCKTAG tag;

	if (!always_yields)
		return;
	GET_VXID_FROM_PGPROC(own, *MyProc);
	SET_LOCKTAG_VIRTUALTRANSACTION(tag, own);
	/* The count includes the holder. */
	if (LockWaiterCount(&tag) > 1)
		ereport(ERROR, (errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
						errdetail("Another process was waiting for the end of this transaction."),
						errhint(DEADLOCK_HINT)));
}

void lock_waiting_note_row(const LockSpec *spec)
{
	LockSlot *slot = lock_events_slot();

	lock_waiting_note_timeout();
	SpinLockAcquire(&slot->lock);
	slot->last_row = *spec;
	SpinLockRelease(&slot->lock);
}

long lock_waiting_elapsed_ms(void)
{
	return current.id == 0 ? 0 : (long) ((GetCurrentTimestamp() - (TimestampTz) current.id) / 1000);
}

bool lock_waiting_take_verdict(LockVerdict verdict)
{
	LockSlot *slot = lock_events_slot();
	bool given;

	SpinLockAcquire(&slot->lock);
	given = current.id != 0 && slot->verdict_id == current.id && slot->verdict == verdict;
	if (given)
		slot->verdict_id = 0;
	SpinLockRelease(&slot->lock);
	return given;
}

static void raise_if_victim(void)
{
	if (!lock_waiting_take_verdict(LOCKS_VICTIM))
		return;
	if (current.timeout_ms != LOCKS_YIELDING && !always_yields)
		pgstat_report_deadlock();
	ereport(ERROR, (errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
					errdetail(DEADLOCK_DETAIL " Process %d was waiting for %s.", MyProcPid,
							  awaited_object()),
					errhint(DEADLOCK_HINT)));
}

void lock_waiting_through(NdNodeId node, uint32 pid)
{
	raise_if_victim();
	if (pid == 0 || !cluster_runs_0_7())
		lock_waiting_end();
	else
		lock_waiting_for_process((LockWait){.kind = LOCK_WAIT_OTHER,
											.mode = KEY_REL_ACCESS_EXCLUSIVE,
											.timeout_ms = LOCKS_YIELDING},
								 node, pid);
}

void lock_waiting_for_drain(NdNodeId node)
{
	if (lock_waiting_take_verdict(LOCKS_VICTIM))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
				 errdetail("The drain of node %u was waiting for a session that waits for this "
						   "session's locks or snapshot.",
						   node),
				 errhint("Call the function again, in a transaction that does nothing else.")));
	if (cluster_runs_0_7())
		lock_waiting_begin((LockWait){.kind = LOCK_WAIT_OTHER,
									  .mode = KEY_REL_ACCESS_EXCLUSIVE,
									  .alias = lock_shared_drain_alias(node),
									  .timeout_ms = LOCKS_YIELDING});
}

long lock_waiting_check(void)
{
	long elapsed_ms = lock_waiting_elapsed_ms();
	long sleep_ms = SLEEP_MS_MAX;

	raise_if_victim();
	if (LockTimeout > 0 && elapsed_ms >= LockTimeout)
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("canceling statement due to lock timeout"),
						current.kind == LOCK_WAIT_RESERVATION
							? errdetail("The statement was waiting for another transaction's "
										"reservation. See nodedb.reservations.")
							: errdetail("The statement was waiting for %s. See nodedb.locks.",
										awaited_object())));
	if (LockTimeout > 0)
		sleep_ms = Min(sleep_ms, LockTimeout - elapsed_ms);
	if (log_lock_waits && !logged && elapsed_ms >= DeadlockTimeout)
	{
		logged = true;
		ereport(LOG, (errmsg("process %d still waiting for %s in the cluster after %ld ms",
							 MyProcPid, awaited_object(), elapsed_ms),
					  errhint("The view nodedb.locks shows the blocking process.")));
	}
	return log_lock_waits && !logged ? Min(sleep_ms, DeadlockTimeout - elapsed_ms) : sleep_ms;
}

void lock_waiting_explain(ErrorData *edata)
{
	if (edata->sqlerrcode != ERRCODE_T_R_DEADLOCK_DETECTED || edata->detail == NULL ||
		edata->detail[0] != '\0')
		return;
	edata->detail = MemoryContextStrdup(edata->assoc_context, DEADLOCK_DETAIL);
	edata->detail_log = NULL;
	edata->hint = MemoryContextStrdup(edata->assoc_context, DEADLOCK_HINT);
}

/* PostgreSQL's own detector lists the lock tags of the cycle in the error's detail. */
bool lock_waiting_cycle_has_reservation(const ErrorData *edata)
{
	return lock_events_slot()->reservation_cycle_lxid == pg_lxid(MyProc) ||
		   (edata->detail != NULL &&
			strstr(edata->detail, ",0,0," CppAsString2(LOCK_SCHEMA_QUEUE_FIELD4) "]") != NULL);
}

/* ---- in other processes ---- */

/* Returns whether the process has the wait as a lock of the cluster. */
static bool set_verdict(PGPROC *proc, uint64 wait_id, LockVerdict verdict)
{
	LockSlot *slot = &lock_slots[pg_backend(proc)];
	bool waits;

	SpinLockAcquire(&slot->lock);
	waits = slot->wait_pid == proc->pid && slot->wait.id == wait_id;
	if (waits)
	{
		slot->verdict_id = wait_id;
		slot->verdict = verdict;
	}
	SpinLockRelease(&slot->lock);
	return waits;
}

/* All partitions are locked, as in PostgreSQL's CheckDeadLock(), so the process cannot move. */
void lock_waiting_interrupt(PGPROC *proc, uint64 wait_id, LockVerdict verdict)
{
	bool waits;

	if (pg_backend(proc) < 0)
		return;
	if (verdict == LOCKS_RESERVATION_IN_CYCLE)
	{
		lock_slots[pg_backend(proc)].reservation_cycle_lxid = pg_lxid(proc);
		return;
	}
	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_EXCLUSIVE);
	waits = set_verdict(proc, wait_id, verdict) ||
			(verdict == LOCKS_VICTIM && pg_atomic_read_u64(&proc->waitStart) == wait_id);
	if (waits && verdict != LOCKS_PASS && proc->waitLock != NULL &&
		proc->waitStatus == PROC_WAIT_STATUS_WAITING)
		RemoveFromWaitQueue(proc, LockTagHashCode(&proc->waitLock->tag));
	for (int i = NUM_LOCK_PARTITIONS - 1; i >= 0; i--)
		LWLockRelease(LockHashPartitionLockByIndex(i));
	SetLatch(&proc->procLatch);
}
