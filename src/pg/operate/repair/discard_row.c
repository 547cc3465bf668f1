/*
 * discard_row.c: nodedb.discard_row(), which deletes a row on the survivor of a recovered group.
 *
 * A recovery can lose the commits that a later schema change relied on, such as the DELETE before a
 * CREATE UNIQUE INDEX. The survivor then cannot apply that change. A replicated DELETE would wait
 * behind it, and no other node can supply the rows, so the deletion has to be local.
 *
 * Invariants:
 * 1. No other node has or is loading the rows. Replicas are loaded only from a survivor that has
 *    applied the schema changes from before the recovery.
 * 2. A later load waits for the table's lock, and its snapshot sees the deletion only once that is
 *    durable. A crash or an error before the commit leaves the row.
 */
#include "apply/apply_repair.h"
#include "shard_tid.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "tableam/direct_heap.h"
#include "state/commit/voided.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/snapmgr.h"

PG_FUNCTION_INFO_V1(nodedb_discard_row);

static bool is_stuck_survivor(Relation rel)
{
	NdGroupId group;
	bool is_stuck;

	if (nodedb_shared == NULL || replicas_table_is_remote(rel))
		return false;
	group = replicas_table_group(rel);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	is_stuck = voided_schema_change_fails() && replica_status_is_sole_survivor(group);
	LWLockRelease(nodedb_shared->status_lock);
	return is_stuck;
}

static void check_table(Relation rel)
{
	if (rel->rd_rel->relkind != RELKIND_RELATION ||
		!nodedb_relid_is_distributed(RelationGetRelid(rel)))
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("\"%s\" is neither a shard nor an unsharded replicated table",
							   RelationGetRelationName(rel)),
						errhint("Pass the columns tableoid and ctid of the row.")));
	if (!is_stuck_survivor(rel))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot discard a row of table \"%s\" on this node",
						RelationGetRelationName(rel)),
				 errdetail("This is possible only on the survivor of the table's data group, while "
						   "it cannot apply a schema change after nodedb.recover_group()."),
				 errhint("See nodedb.status(). On a working node, use DELETE.")));
}

static bool row_exists(Relation rel, ItemPointer tid)
{
	TupleTableSlot *slot;
	bool exists;

	if (!ItemPointerIsValid(tid) ||
		ItemPointerGetBlockNumber(tid) >= RelationGetNumberOfBlocks(rel))
		return false;
	slot = table_slot_create(rel, NULL);
	exists = GetHeapamTableAmRoutine()->tuple_fetch_row_version(rel, tid, SnapshotSelf, slot);
	ExecDropSingleTupleTableSlot(slot);
	return exists;
}

/* discard_row(relation regclass, row_id tid) */
Datum nodedb_discard_row(PG_FUNCTION_ARGS)
{
	ItemPointerData tid = shard_tid_stored(PG_GETARG_OID(0), *(ItemPointer) PG_GETARG_POINTER(1));
	Relation rel = table_open(PG_GETARG_OID(0), AccessShareLock);
	bool is_deleted;

	PreventCommandIfReadOnly("nodedb.discard_row()");
	/* Replicated changes of the same transaction would commit later, and without the deletion. */
	PreventInTransactionBlock(true, "nodedb.discard_row()");
	/* The first check keeps a mistaken call from blocking a table that is in use. */
	if (!CheckRelationLockedByMe(rel, AccessExclusiveLock, false))
	{
		check_table(rel);
		LockRelation(rel, AccessExclusiveLock);
		ereport(LOG, (errmsg("nodedb: discarding rows of table \"%s\" on this node",
							 RelationGetRelationName(rel))));
	}
	check_table(rel);
	is_deleted = row_exists(rel, &tid) && apply_delete_without_identity(rel, &tid) == TM_Ok;
	if (is_deleted)
	{
		direct_heap_note(rel, 1); /* or the commit would replicate the deletion */
		ForceSyncCommit();
	}
	table_close(rel, NoLock);
	PG_RETURN_BOOL(is_deleted);
}
