/*
 * unused_snapshot.c: wakes the index builds that wait for this process's snapshot.
 *
 * Invariants:
 * 1. Such a build waits for the lock on the process's virtual transaction ID. So does a build that
 *    waits for a table's writers or an old index's readers. The lock is therefore released only if the
 *    process has locked no application table for writing, and no application index.
 * 2. The new index can lack rows that the snapshot sees, so the transaction's later plans ignore the
 *    indexes that may be newer than its snapshots, as with pg_index.indcheckxmin.
 * 3. Other processes that share the snapshot would use the index. Those later plans therefore have
 *    no parallel workers. Builds keep waiting for an exported snapshot, and for that of a transaction
 *    block in REPEATABLE READ or SERIALIZABLE.
 */
#include "unused_snapshot.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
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

static bool has_write_lock_or_index_lock(void)
{
	LockData *locks = GetLockStatusData();
	bool found = false;

	for (int i = 0; i < locks->nelements && !found; i++)
	{
		const LockInstanceData *lock = &locks->locks[i];

		found =
			lock->pid == MyProcPid && lock->locktag.locktag_type == LOCKTAG_RELATION &&
			lock->locktag.locktag_field2 >= FirstNormalObjectId &&
			((lock->holdMask & ~LOCKBIT_ON(AccessShareLock)) != 0 ||
			 get_rel_relkind(lock->locktag.locktag_field2) == RELKIND_INDEX) &&
			get_rel_namespace(lock->locktag.locktag_field2) != get_namespace_oid("nodedb", true);
	}
	pfree(locks->locks);
	pfree(locks);
	return found;
}

void unused_snapshot_release_waiters(void)
{
	VirtualTransactionId vxid;

	if ((IsolationUsesXactSnapshot() && IsTransactionBlock()) || XactHasExportedSnapshots() ||
		has_write_lock_or_index_lock())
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
	return !TransactionIdPrecedes(writer, TransactionXmin);
}

void unused_snapshot_limit_indexes(PlannerInfo *root, RelOptInfo *rel)
{
	ListCell *cell;

	if (passed_lxid != pg_lxid(MyProc))
		return;
	root->glob->parallelModeOK = false;
	root->glob->transientPlan = true;
	foreach (cell, rel->indexlist)
		if (may_be_newer(lfirst_node(IndexOptInfo, cell)->indexoid))
			rel->indexlist = foreach_delete_current(rel->indexlist, cell);
}
