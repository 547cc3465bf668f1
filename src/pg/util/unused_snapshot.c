/*
 * unused_snapshot.c: wakes the index builds that wait for this process's snapshot.
 *
 * Invariant: they wait for its virtual transaction ID, as do the builds that wait for a table's
 * writers. So that lock is released only while the process can write to no application's table.
 */
#include "unused_snapshot.h"

#include "access/transam.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"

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
