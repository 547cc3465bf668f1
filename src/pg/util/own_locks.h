/*
 * own_locks.h: lists the locks that this process holds in PostgreSQL's shared lock table.
 */
#ifndef NODEDB_OWN_LOCKS_H
#define NODEDB_OWN_LOCKS_H

#include "compat.h"

#include "nodes/pg_list.h"
#include "storage/lock.h"
#include "storage/proc.h"

/* Returns copies of the tags that are held in this mode. Fast-path locks are not among them. */
static inline List *own_locks_list(LockTagType type, LOCKMODE mode)
{
	List *tags = NIL;

	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
		if (pg_next_lock(&MyProc->myProcLocks[i], (PROCLOCK *) NULL) == NULL)
			continue;
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		for (PROCLOCK *held = pg_next_lock(&MyProc->myProcLocks[i], (PROCLOCK *) NULL);
			 held != NULL; held = pg_next_lock(&MyProc->myProcLocks[i], held))
			if (held->tag.myLock->tag.locktag_type == type && (held->holdMask & LOCKBIT_ON(mode)))
				tags = lappend(
					tags, memcpy(palloc(sizeof(LOCKTAG)), &held->tag.myLock->tag, sizeof(LOCKTAG)));
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	return tags;
}

#endif
