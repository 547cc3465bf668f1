/*
 * lock.c: row locks: SELECT FOR ..., the lock that precedes an update after a wait, and the KEY SHARE lock of a foreign key check.
 *
 * Invariant: a row lock that was granted is a certification key of its mode, since a replayed change of that row would have to wait for it; and a record, so
 * that the applier takes it (capture/writeset.h, invariant 2). It is no write: a transaction that only locks does not go through the log.
 */
#include "tableam.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "commands/extension.h"
#include "ddl/ddl.h"
#include "ddl/extension_rows.h"
#include "locks/rows.h"
#include "shard_tree.h"
#include "util/process_mode.h"
#include "capture/writeset.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static TM_Result report_busy(Relation rel, LockWaitPolicy wait_policy)
{
	if (wait_policy == LockWaitError)
		ereport(ERROR,
				(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
				 errmsg("could not obtain lock on row in relation \"%s\"",
						nodedb_show_shards ? RelationGetRelationName(rel) : shard_tree_application_name(RelationGetRelid(rel)))));
	return TM_WouldBlock;
}

/* Heap's own error for NOWAIT would name the shard. */
static TM_Result lock_stored(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot, CommandId cid, LockTupleMode mode,
							 LockWaitPolicy wait_policy, uint8 flags, TM_FailureData *tmfd)
{
	bool		reports_here = wait_policy == LockWaitError && rel->rd_rel->relispartition && OidIsValid(shard_tree_identify(RelationGetRelid(rel)).table);
	TM_Result	result = row_storage_of(rel)->tuple_lock(rel, tid, snapshot, slot, cid, mode, reports_here ? LockWaitSkip : wait_policy, flags, tmfd);

	return result == TM_WouldBlock ? report_busy(rel, wait_policy) : result;
}

/*
 * KEY SHARE becomes SHARE for a row that other nodes can only find by all of its values. In REPEATABLE READ SHARE would fail
 * on a row that has been updated, so there writeset_row_lock() takes it afterwards.
 */
static LockTupleMode needed_mode(Relation rel, ItemPointer tid, TupleTableSlot *slot, LockTupleMode mode)
{
	if (mode != LockTupleKeyShare || IsolationUsesXactSnapshot() || OidIsValid(rel->rd_pkindex) || !row_storage_of(rel)->tuple_fetch_row_version(rel, tid, SnapshotAny, slot))
		return mode;
	return writeset_row_lock_mode(rel, slot, mode);
}

/*
 * Heap would follow an updated row and lock its newest version without the cluster's lock, and that
 * version may have another key. So the versions are followed here. After a wait, heap would also lock
 * the successors of the version, which only KEY SHARE needs: any other mode gets TM_Updated.
 */
static TM_Result lock_with_cluster(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot, CommandId cid, LockTupleMode mode,
								   LockWaitPolicy wait_policy, uint8 flags, TM_FailureData *tmfd)
{
	ItemPointerData version = *tid;
	bool		traversed = false;
	TM_Result	result;

	if (mode != LockTupleKeyShare)
		flags &= ~TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS;
	for (;;)
	{
		ItemPointerData tried = version;

		tmfd->traversed = false;
		if (!row_locks_before_lock(rel, &version, mode, wait_policy))
			return report_busy(rel, wait_policy);
		result = lock_stored(rel, &version, snapshot, slot, cid, mode, wait_policy, flags & ~TUPLE_LOCK_FLAG_FIND_LAST_VERSION, tmfd);
		if (result != TM_Updated || !(flags & TUPLE_LOCK_FLAG_FIND_LAST_VERSION))
			break;
		version = tried;
		/* The row was deleted, moved to another partition, or changed by this transaction. Heap says which. */
		if (!row_locks_find_latest(rel, &version) || ItemPointerEquals(&version, &tried) || row_locks_is_own_version(rel, &version))
		{
			*tid = tried;
			return lock_stored(rel, tid, snapshot, slot, cid, mode, wait_policy, flags, tmfd);
		}
		traversed = true;
	}
	*tid = version;
	tmfd->traversed = traversed;
	return result;
}

TM_Result tableam_tuple_lock(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot, CommandId cid, LockTupleMode mode,
							 LockWaitPolicy wait_policy, uint8 flags, TM_FailureData *tmfd)
{
	TM_Result	result;
	ItemPointerData copied;
	ItemPointerData requested;
	LockTupleMode needed;

	/* A subscription locks a copy of the scanned slot, and the copy of a remote row's slot has no TID. */
	if (unlikely(!ItemPointerIsValid(tid)) && tid == &slot->tts_tid && !TTS_EMPTY(slot))
	{
		copied = ExecFetchSlotHeapTuple(slot, false, NULL)->t_self;
		tid = &copied;
	}
	if (apply_active || rel->rd_rel->relkind != RELKIND_RELATION || rel->rd_rel->relpersistence != RELPERSISTENCE_PERMANENT ||
		(creating_extension && !extension_rows_note(rel, false)))
		return row_storage_of(rel)->tuple_lock(rel, tid, snapshot, slot, cid, mode, wait_policy, flags, tmfd);
	requested = *tid;
	needed = needed_mode(rel, tid, slot, mode);
	result = lock_with_cluster(rel, tid, snapshot, slot, cid, needed, wait_policy, flags, tmfd);
	row_locks_after(result);
	/* The other nodes may not have the rows of a table that is being rewritten, and it is locked there as a whole. */
	if (result == TM_Ok && !list_member_oid(ddl_rewriting, RelationGetRelid(rel)))
		writeset_row_lock(rel, slot, needed);
	if (needed == mode || (result != TM_Ok && result != TM_SelfModified) || !tmfd->traversed)
		return result;

	/*
	 * The stronger lock has followed updates that KEY SHARE ignores, so the statement would recheck or skip the row. The newest version
	 * is now locked or changed by this transaction, and heap can tell which version the requested mode returns.
	 */
	*tid = requested;
	return lock_stored(rel, tid, snapshot, slot, cid, mode, wait_policy, flags, tmfd);
}
