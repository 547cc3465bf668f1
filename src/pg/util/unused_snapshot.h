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
 * Declare that, and wake the builds that are waiting already. Call this repeatedly during a long
 * wait. It does nothing if the statement, such as INSERT ... SELECT, may still write to a table.
 */
extern void unused_snapshot_release_waiters(void);

#endif
