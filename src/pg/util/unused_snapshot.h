/*
 * unused_snapshot.h: keeps concurrent index builds from waiting for this process's snapshot.
 */
#ifndef NODEDB_UNUSED_SNAPSHOT_H
#define NODEDB_UNUSED_SNAPSHOT_H

#include "compat.h"

#include "storage/proc.h"

/* Say that the process reads no table of its database. The transaction's end resets this too. */
static inline void unused_snapshot_declare(bool is_unused)
{
	LWLockAcquire(ProcArrayLock, LW_EXCLUSIVE);
	if (is_unused)
		MyProc->statusFlags |= PROC_IN_SAFE_IC;
	else
		MyProc->statusFlags &= ~PROC_IN_SAFE_IC;
	ProcGlobal->statusFlags[MyProc->pgxactoff] = MyProc->statusFlags;
	LWLockRelease(ProcArrayLock);
}

/*
 * Wake the builds that began to wait before that declaration. This also wakes those that wait for
 * the transaction's table locks, so it must not write to their tables.
 */
static inline void unused_snapshot_release_waiters(void)
{
	VirtualTransactionId vxid;

	GET_VXID_FROM_PGPROC(vxid, *MyProc);
	VirtualXactLockTableCleanup();
	VirtualXactLockTableInsert(vxid);
}

#endif
