/*
 * lock_chain.c: makes sure that a KEY SHARE lock covers all newer versions of its row.
 *
 * heap_lock_tuple() first locks the newer versions of a row, which may involve a wait, and then the
 * requested version. If the updater aborts and another transaction updates the row between these
 * steps, heap does not notice, and the second updater's version stays unlocked. The row can then be
 * deleted while the lock is held. Other nodes could not replay the lock record, so the holder's
 * commit would be lost.
 *
 * Invariant: an update that starts after a version was locked carries the lock over, so one pass
 * along the chain is enough.
 */
#include "capture/lock_chain.h"

#include "access/heapam.h"
#include "access/multixact.h"
#include "access/sysattr.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/datum.h"
#include "utils/snapmgr.h"

/* Copy the header of a version. Returns false if the version has been pruned. */
static bool read_header(Relation rel, ItemPointerData tid, HeapTupleHeaderData *header)
{
	HeapTupleData tuple = {.t_self = tid};
	Buffer buffer;

	if (!heap_fetch(rel, SnapshotAny, &tuple, &buffer, false))
		return false;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	memcpy(header, tuple.t_data, SizeofHeapTupleHeader);
	UnlockReleaseBuffer(buffer);
	return true;
}

/* Has this transaction locked or changed the version? */
static bool is_held(HeapTupleHeader header)
{
	TransactionId xmax = HeapTupleHeaderGetRawXmax(header);
	MultiXactMember *members;
	bool held = false;
	int count;

	if (header->t_infomask & HEAP_XMAX_INVALID)
		return false;
	if (!(header->t_infomask & HEAP_XMAX_IS_MULTI))
		return TransactionIdIsCurrentTransactionId(xmax);
	count =
		GetMultiXactIdMembers(xmax, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask));
	for (int i = 0; i < count; i++)
		held |= TransactionIdIsCurrentTransactionId(members[i].xid);
	if (count > 0)
		pfree(members);
	return held;
}

/*
 * Find the first version after tid that lacks this transaction's lock. Returns the transaction that
 * created it, or InvalidTransactionId if there is no such version.
 */
static TransactionId find_missed_version(Relation rel, ItemPointerData tid, ItemPointer missed)
{
	HeapTupleHeaderData header;

	if (!read_header(rel, tid, &header))
		return InvalidTransactionId;
	for (;;)
	{
		TransactionId updater;

		if ((header.t_infomask & HEAP_XMAX_INVALID) ||
			HEAP_XMAX_IS_LOCKED_ONLY(header.t_infomask) ||
			ItemPointerIndicatesMovedPartitions(&header.t_ctid) ||
			ItemPointerEquals(&header.t_ctid, &tid))
			return InvalidTransactionId;
		updater = HeapTupleHeaderGetUpdateXid(&header);
		tid = header.t_ctid;
		/* The version of an aborted update does not count, and may have been pruned. */
		if (TransactionIdIsCurrentTransactionId(updater) ||
			(!TransactionIdIsInProgress(updater) && !TransactionIdDidCommit(updater)) ||
			!read_header(rel, tid, &header) || HeapTupleHeaderGetRawXmin(&header) != updater)
			return InvalidTransactionId;
		if (!is_held(&header))
		{
			*missed = tid;
			return updater;
		}
	}
}

static bool lock_version(Relation rel, ItemPointerData tid)
{
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TM_FailureData failure;
	TM_Result result = GetHeapamTableAmRoutine()->tuple_lock(
		rel, &tid, InvalidSnapshot, slot, GetCurrentCommandId(false), LockTupleKeyShare,
		LockWaitBlock, TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS, &failure);

	ExecDropSingleTupleTableSlot(slot);
	return result == TM_Ok;
}

/* Follow committed and own changes. Returns false if one of them has deleted the row. */
static bool find_current_version(Relation rel, ItemPointer tid)
{
	HeapTupleHeaderData header;

	while (read_header(rel, *tid, &header) && !(header.t_infomask & HEAP_XMAX_INVALID) &&
		   !HEAP_XMAX_IS_LOCKED_ONLY(header.t_infomask))
	{
		TransactionId updater = HeapTupleHeaderGetUpdateXid(&header);

		if (!TransactionIdIsCurrentTransactionId(updater) &&
			(TransactionIdIsInProgress(updater) || !TransactionIdDidCommit(updater)))
			break;
		if (ItemPointerIndicatesMovedPartitions(&header.t_ctid) ||
			ItemPointerEquals(&header.t_ctid, tid))
			return false;
		*tid = header.t_ctid;
	}
	return true;
}

/* Compare the columns by which a lock record can name the row. */
static bool has_same_key(Relation rel, TupleTableSlot *old, HeapTuple current)
{
	Bitmapset *columns = RelationGetIndexAttrBitmap(rel, INDEX_ATTR_BITMAP_IDENTITY_KEY);
	bool is_same = true;

	columns = bms_join(columns, RelationGetIndexAttrBitmap(rel, columns != NULL
																	? INDEX_ATTR_BITMAP_PRIMARY_KEY
																	: INDEX_ATTR_BITMAP_KEY));
	for (int member = -1; is_same && (member = bms_next_member(columns, member)) >= 0;)
	{
		int number = member + FirstLowInvalidHeapAttributeNumber;
		Form_pg_attribute column = TupleDescAttr(rel->rd_att, number - 1);
		bool was_null;
		bool is_null;
		Datum was = slot_getattr(old, number, &was_null);
		Datum is = heap_getattr(current, number, rel->rd_att, &is_null);

		is_same = was_null == is_null &&
				  (is_null || datum_image_eq(was, is, column->attbyval, column->attlen));
	}
	bms_free(columns);
	return is_same;
}

/*
 * Heap also grants the lock if this transaction has changed a newer version's key, or if an update
 * has changed a column before it became a key. Other nodes would not find the old version's key.
 */
static bool names_current_version(Relation rel, TupleTableSlot *slot)
{
	HeapTupleData current = {.t_self = slot->tts_tid};
	Buffer buffer;
	bool is_same;

	if (!find_current_version(rel, &current.t_self) ||
		!heap_fetch(rel, SnapshotAny, &current, &buffer, false))
		return false;
	is_same = has_same_key(rel, slot, &current);
	ReleaseBuffer(buffer);
	return is_same;
}

bool lock_chain_complete(Relation rel, TupleTableSlot *slot)
{
	ItemPointerData tid = slot->tts_tid;
	ItemPointerData missed;
	TransactionId updater;

	/* No buffer lock is needed here, because a missed update happened before our row lock. */
	if (ItemPointerEquals(&ExecFetchSlotHeapTuple(slot, false, NULL)->t_data->t_ctid, &tid))
		return true;
	while (TransactionIdIsValid(updater = find_missed_version(rel, tid, &missed)))
	{
		/* Heap cannot lock an uncommitted version directly. */
		XactLockTableWait(updater, rel, &tid, XLTW_LockUpdated);
		if (!TransactionIdDidCommit(updater))
			continue;
		if (!lock_version(rel, missed))
			return false;
		tid = missed;
	}
	return names_current_version(rel, slot);
}
