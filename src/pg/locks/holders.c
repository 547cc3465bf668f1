/*
 * holders.c: reads the lockers of a row from its header (holders.h).
 */
#include "holders.h"

#include "core/locks/locks.h"

#include "access/heapam.h"
#include "access/multixact.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/snapmgr.h"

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

bool lock_holders_wait(Relation rel, ItemPointer tid, uint8 mode)
{
	HeapTupleData tuple = {.t_self = *tid};
	TransactionId blocker;
	Buffer buffer;

	if (!heap_fetch(rel, SnapshotAny, &tuple, &buffer, false))
		return false;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	blocker = find_blocker(tuple.t_data, mode);
	UnlockReleaseBuffer(buffer);
	if (!TransactionIdIsValid(blocker))
		return false;
	XactLockTableWait(blocker, rel, tid, XLTW_Lock);
	return true;
}
