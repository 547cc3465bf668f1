/*
 * unused_snapshot.c: wakes the index builds that wait for this process's snapshot.
 *
 * Invariants:
 * 1. They wait for its virtual transaction ID, as do the builds that wait for a table's writers. So
 *    that lock is released only while the process can write to no application's table.
 * 2. Such an index can lack rows that the snapshot sees. The transaction's plans therefore ignore the
 *    indexes that may be newer than its snapshots, as with pg_index.indcheckxmin.
 */
#include "unused_snapshot.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* The last transaction that has let builds pass. */
static LocalTransactionId passed_lxid = InvalidLocalTransactionId;

void unused_snapshot_declare(bool is_unused)
{
	if (is_unused)
		passed_lxid = pg_lxid(MyProc);
	LWLockAcquire(ProcArrayLock, LW_EXCLUSIVE);
	if (is_unused)
		MyProc->statusFlags |= PROC_IN_SAFE_IC;
	else
		MyProc->statusFlags &= ~PROC_IN_SAFE_IC;
	ProcGlobal->statusFlags[MyProc->pgxactoff] = MyProc->statusFlags;
	LWLockRelease(ProcArrayLock);
}

static bool may_write_tables(void)
{
	LockData *locks = GetLockStatusData();
	bool found = false;

	for (int i = 0; i < locks->nelements && !found; i++)
	{
		const LockInstanceData *lock = &locks->locks[i];

		found =
			lock->pid == MyProcPid && lock->locktag.locktag_type == LOCKTAG_RELATION &&
			(lock->holdMask & ~LOCKBIT_ON(AccessShareLock)) != 0 &&
			lock->locktag.locktag_field2 >= FirstNormalObjectId &&
			get_rel_namespace(lock->locktag.locktag_field2) != get_namespace_oid("nodedb", true);
	}
	pfree(locks->locks);
	pfree(locks);
	return found;
}

void unused_snapshot_release_waiters(void)
{
	VirtualTransactionId vxid;

	if (may_write_tables())
		return;
	unused_snapshot_declare(true);
	GET_VXID_FROM_PGPROC(vxid, *MyProc);
	VirtualXactLockTableCleanup();
	VirtualXactLockTableInsert(vxid);
}

static bool may_be_newer(Oid index)
{
	HeapTuple row = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
	TransactionId writer;

	if (!HeapTupleIsValid(row))
		return false; /* a hypothetical index */
	writer = HeapTupleHeaderGetXmin(row->t_data);
	ReleaseSysCache(row);
	return !TransactionIdPrecedes(writer, TransactionXmin) &&
		   !TransactionIdIsCurrentTransactionId(writer);
}

void unused_snapshot_limit_indexes(PlannerInfo *root, RelOptInfo *rel)
{
	ListCell *cell;

	if (passed_lxid != pg_lxid(MyProc))
		return;
	foreach (cell, rel->indexlist)
		if (may_be_newer(lfirst_node(IndexOptInfo, cell)->indexoid))
		{
			root->glob->transientPlan = true;
			rel->indexlist = foreach_delete_current(rel->indexlist, cell);
		}
}
