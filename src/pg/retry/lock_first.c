/*
 * lock_first.c: locks the rows of a statement's last attempt again (lock_first.h).
 *
 * Rows are remembered by TID. A row that has been pruned is skipped, and if its TID has been
 * reused, another row of the same table is locked needlessly. Neither changes a result.
 */
#include "lock_first.h"

#include "locks/owner.h"
#include "locks/tables.h"
#include "locks/waiting.h"
#include "session/read.h"
#include "session/session.h"

#include "access/relation.h"
#include "access/xact.h"
#include "utils/snapmgr.h"

void lock_first_note(FirstLocks *first)
{
	const LockedRow *rows;

	first->count = row_locks_remembered(&rows);
	memcpy(first->rows, rows, first->count * sizeof(LockedRow));
}

static void lock_latest_version(Relation rel, const LockedRow *row, Snapshot snapshot)
{
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	ItemPointerData tid = row->tid;
	TM_Result result = TM_Updated;
	TM_FailureData failure;

	/* Heap would raise an error if it followed the row to another partition. */
	while (result == TM_Updated && row_locks_find_latest(rel, &tid))
		result = table_tuple_lock(rel, &tid, snapshot, slot, GetCurrentCommandId(true), row->mode,
								  LockWaitBlock, TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS, &failure);
	ExecDropSingleTupleTableSlot(slot);
}

static void lock_tables(const FirstLocks *first)
{
	lock_waiting_set_yielding(true);
	for (int i = 0; i < first->count; i++)
		if (first->rows[i].mode >= LockTupleNoKeyExclusive)
			(void) table_locks_acquire(first->rows[i].relid, ExclusiveLock, TABLE_LOCK_QUEUE);
}

void lock_first_take(const FirstLocks *first, bool whole_tables)
{
	Snapshot snapshot;

	if (first->count == 0)
		return;
	session_announce();
	lock_owner_insist();
	if (whole_tables)
		lock_tables(first);
	/* It keeps versions from being pruned during a wait, and is not the transaction's snapshot. */
	snapshot = RegisterSnapshot(GetCatalogSnapshot(RelationRelationId));
	PushActiveSnapshot(snapshot);
	for (int i = 0; i < first->count; i++)
	{
		Relation rel = try_relation_open(first->rows[i].relid, RowShareLock);

		if (rel != NULL && nodedb_is_distributed(rel))
			lock_latest_version(rel, &first->rows[i], snapshot);
		if (rel != NULL)
			relation_close(rel, NoLock);
	}
	row_locks_settle();
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	read_take_first_snapshot();
}

void lock_first_end(void)
{
	lock_waiting_set_yielding(false);
}
