/*
 * lending.c: grants table locks out of turn (lending.h).
 *
 * An applier never has to wait behind a request that is only queued, such as that of VACUUM FULL.
 * The session that the request waits for may itself be waiting for the applier.
 *
 * A large transaction that has locked a table on all nodes is replayed by a bulk applier, while the
 * applier holds the lock. If the applier released it, the sessions in the queue would come first.
 * So the applier grants the request itself, as PostgreSQL's ProcLockWakeup() would, and both
 * processes hold the lock.
 *
 * Invariant: the applier changes no table's definition while a bulk applier shares its lock. For
 * rows it asks for another mode, which PostgreSQL checks against the bulk applier's.
 */
#include "lending.h"

#include "bulk.h"
#include "state/replica/move_state.h"

#include "storage/proc.h"
#include "storage/procarray.h"

static bool is_replaying(NodedbBulk *bulk)
{
	BulkState state = (BulkState) pg_atomic_read_u32(&bulk->state);

	return state != BULK_FREE && state != BULK_FAILED;
}

bool lending_is_wanted(void)
{
	/* One that has prepared its transaction only waits, for as long as the slowest node takes. */
	for (NodedbBulk *b = nodedb_bulks; b < nodedb_bulks + bulk_count(); b++)
		if (is_replaying(b) && (!b->prepared || pg_atomic_read_u32(&b->state) == BULK_TURN))
			return true;
	return false;
}

/*
 * The mover locks tables to keep sessions out while a group becomes local or remote. It changes
 * none of them, and the sessions that it waits for may be waiting for the applier.
 */
static bool is_held_by_mover(const LOCK *lock, LOCKMODE mode)
{
	uint32 number = move_shared != NULL ? pg_atomic_read_u32(&move_shared->switcher) : 0;
	uint32 partition = LockHashPartition(LockTagHashCode(&lock->tag));
	PROCLOCK *held = NULL;

	if (number == 0 || mode != AccessExclusiveLock)
		return false;
	while ((held = pg_next_lock(&ProcGlobal->allProcs[number - 1].myProcLocks[partition], held)))
		if (held->tag.myLock == lock)
			return (held->holdMask & LOCKBIT_ON(mode)) != 0;
	return false;
}

/* Under the lock's partition lock. */
static bool has_other_holder(const PGPROC *waiter, const LOCKTAG *tag)
{
	for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
	{
		int known = ((waiter->waitProcLock->holdMask & LOCKBIT_ON(mode)) != 0) +
					pg_holds_lock(tag, mode) + is_held_by_mover(waiter->waitLock, mode);

		if (DoLockModesConflict(mode, waiter->waitLockMode) &&
			waiter->waitLock->granted[mode] > known)
			return true;
	}
	return false;
}

/* It asks only for locks that its leader holds. */
static bool is_parallel_worker(const PGPROC *proc)
{
	return proc->lockGroupLeader != NULL && proc->lockGroupLeader != proc;
}

static bool admit_process(PGPROC *proc, const LOCKTAG *tag, LOCKMODE strongest)
{
	LWLock *partition = LockHashPartitionLock(LockTagHashCode(tag));
	LOCK *lock;
	bool admits;

	LWLockAcquire(partition, LW_EXCLUSIVE);
	/* If it waits in another partition the pointer can change, but never to this lock. */
	lock = *(LOCK *volatile *) &proc->waitLock;
	admits = lock != NULL && memcmp(&lock->tag, tag, sizeof(LOCKTAG)) == 0 &&
			 proc->waitStatus == PROC_WAIT_STATUS_WAITING && proc->waitLockMode <= strongest &&
			 (is_parallel_worker(proc) || !has_other_holder(proc, tag));
	if (admits)
	{
		GrantLock(lock, proc->waitProcLock, proc->waitLockMode);
		(void) ProcWakeup(proc, PROC_WAIT_STATUS_OK);
	}
	LWLockRelease(partition);
	return admits;
}

bool lending_pass_queue(PGPROC *applier, const LOCKTAG *tag)
{
	return tag->locktag_type == LOCKTAG_RELATION && admit_process(applier, tag, MaxLockMode);
}

bool lending_admit(const LOCKTAG *tag, LOCKMODE strongest)
{
	bool any = false;

	for (int i = 0; i < bulk_count(); i++)
	{
		PGPROC *proc =
			is_replaying(&nodedb_bulks[i]) ? BackendPidGetProc(nodedb_bulks[i].pid) : NULL;

		if (proc != NULL && proc->waitLock != NULL)
			any |= admit_process(proc, tag, strongest);
		for (uint32 k = 0;
			 proc != NULL && proc->lockGroupLeader == proc && k < ProcGlobal->allProcCount; k++)
			if (ProcGlobal->allProcs[k].lockGroupLeader == proc)
				any |= admit_process(&ProcGlobal->allProcs[k], tag, strongest);
	}
	return any;
}

/* The guard ends a bulk applier that the applier waits for. */
void lending_await_return(const LOCKTAG *tag, LOCKMODE mode)
{
	for (VirtualTransactionId *holder = GetLockConflicts(tag, mode, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
		(void) VirtualXactLock(*holder, true);
}
