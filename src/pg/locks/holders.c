/*
 * holders.c: finds the holder of a row on this node, and waits for it (holders.h).
 */
#include "holders.h"

#include "events.h"
#include "scale/remote/link_port.h"
#include "state/replica/replicas.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "access/heapam.h"
#include "access/multixact.h"
#include "access/subtrans.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/snapmgr.h"

#define BRANCH_WAIT_MS 250 /* the limit is for a branch whose transaction takes no cluster locks */
#define BRANCH_POLL_MS 1

static const uint8 mode_of_status[MaxMultiXactStatus + 1] = {
	[MultiXactStatusForKeyShare] = KEY_ROW_SHARE_KEY,
	[MultiXactStatusForShare] = KEY_ROW_SHARE,
	[MultiXactStatusForNoKeyUpdate] = KEY_ROW_NO_KEY_UPDATE,
	[MultiXactStatusForUpdate] = KEY_ROW_UPDATE,
	[MultiXactStatusNoKeyUpdate] = KEY_ROW_NO_KEY_UPDATE,
	[MultiXactStatusUpdate] = KEY_ROW_UPDATE,
};

static bool blocks_mode(TransactionId xid, uint8 held, uint8 wanted)
{
	return locks_modes_conflict(held, wanted) && !TransactionIdIsCurrentTransactionId(xid) &&
		   TransactionIdIsInProgress(xid);
}

static uint8 mode_of_single_locker(HeapTupleHeader row)
{
	if (HEAP_XMAX_IS_KEYSHR_LOCKED(row->t_infomask))
		return KEY_ROW_SHARE_KEY;
	if (HEAP_XMAX_IS_SHR_LOCKED(row->t_infomask))
		return KEY_ROW_SHARE;
	return row->t_infomask2 & HEAP_KEYS_UPDATED ? KEY_ROW_UPDATE : KEY_ROW_NO_KEY_UPDATE;
}

static TransactionId find_blocker(HeapTupleHeader row, uint8 mode)
{
	TransactionId xmax = HeapTupleHeaderGetRawXmax(row);
	TransactionId blocker = InvalidTransactionId;
	MultiXactMember *members;
	int count;

	if ((row->t_infomask & HEAP_XMAX_INVALID) || HEAP_LOCKED_UPGRADED(row->t_infomask))
		return InvalidTransactionId;
	if ((row->t_infomask & HEAP_XMAX_IS_MULTI) == 0)
		return blocks_mode(xmax, mode_of_single_locker(row), mode) ? xmax : InvalidTransactionId;
	count = GetMultiXactIdMembers(xmax, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask));
	for (int i = 0; i < count; i++)
		if (blocks_mode(members[i].xid, mode_of_status[members[i].status], mode))
			blocker = members[i].xid;
	if (count > 0)
		pfree(members);
	return blocker;
}

static TransactionId read_blocker(Relation rel, ItemPointer tid, uint8 mode)
{
	HeapTupleData tuple = {.t_self = *tid};
	TransactionId blocker;
	Buffer buffer;

	if (!heap_fetch(rel, SnapshotAny, &tuple, &buffer, false))
		return InvalidTransactionId;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	blocker = find_blocker(tuple.t_data, mode);
	UnlockReleaseBuffer(buffer);
	return blocker;
}

bool lock_holders_wait(Relation rel, ItemPointer tid, uint8 mode)
{
	TransactionId blocker = read_blocker(rel, tid, mode);

	if (!TransactionIdIsValid(blocker))
		return false;
	XactLockTableWait(blocker, rel, tid, XLTW_Lock);
	return true;
}

/* The transaction may have ended since it was found, and then this is true as well. */
static bool may_be_branch(TransactionId xid)
{
	int pid = BackendXidGetPid(SubTransGetTopmostTransaction(xid));

	return pid == 0 || link_is_branch(pid);
}

void lock_holders_await_branches(Relation rel, ItemPointer tid, uint8 mode)
{
	uint64 deadline_ms;
	TransactionId blocker;

	if (!replicas_are_partial())
		return;
	deadline_ms = monotonic_ms() + BRANCH_WAIT_MS;
	while (TransactionIdIsValid(blocker = read_blocker(rel, tid, mode)) && may_be_branch(blocker) &&
		   monotonic_ms() < deadline_ms)
	{
		latch_sleep(BRANCH_POLL_MS, PG_WAIT_EXTENSION);
	}
}

/* ---- remote rows ---- */

/* Under the slot's spinlock. */
static bool is_still_blocked(const LockSlot *slot)
{
	return slot->reply.result == LOCKS_QUEUED && slot->reply.blocker == slot->awaited_owner;
}

static bool set_awaited_owner(LockOwnerId blocker)
{
	LockSlot *slot = lock_events_slot();
	bool blocked;

	SpinLockAcquire(&slot->lock);
	slot->awaited_owner = blocker;
	blocked = is_still_blocked(slot);
	SpinLockRelease(&slot->lock);
	return blocked;
}

bool lock_holders_wait_for_owner(const LockReply *reply)
{
	PGPROC *holder = BackendPidGetProc((int) locks_owner_pid(reply->blocker));
	VirtualTransactionId vxid;
	volatile bool blocked = true;

	if (holder == NULL || holder == MyProc)
		return false;
	GET_VXID_FROM_PGPROC(vxid, *holder);
	if (!VirtualTransactionIdIsValid(vxid))
		return false;
	PG_TRY();
	{
		if (set_awaited_owner(reply->blocker))
			(void) VirtualXactLock(vxid, true);
		blocked = set_awaited_owner(reply->blocker);
	}
	PG_FINALLY();
	{
		(void) set_awaited_owner(0);
	}
	PG_END_TRY();
	return !blocked;
}

static bool is_due(const PGPROC *proc)
{
	LockSlot *slot = &lock_slots[pg_backend(proc)];
	bool due;

	SpinLockAcquire(&slot->lock);
	due = slot->wait_pid == proc->pid && slot->awaited_owner != 0 && !is_still_blocked(slot);
	SpinLockRelease(&slot->lock);
	return due;
}

/* The waiter releases the lock at once, so granting it in spite of its holder does no harm. */
bool lock_holders_end_wait(PGPROC *proc)
{
	bool queued;

	if (pg_backend(proc) < 0 || !is_due(proc))
		return true;
	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_EXCLUSIVE);
	queued = proc->waitLock != NULL && proc->waitStatus == PROC_WAIT_STATUS_WAITING &&
			 proc->waitLock->tag.locktag_type == LOCKTAG_VIRTUALTRANSACTION && is_due(proc);
	if (queued)
	{
		GrantLock(proc->waitLock, proc->waitProcLock, proc->waitLockMode);
		(void) ProcWakeup(proc, PROC_WAIT_STATUS_OK);
	}
	for (int i = NUM_LOCK_PARTITIONS - 1; i >= 0; i--)
		LWLockRelease(LockHashPartitionLockByIndex(i));
	return queued;
}
