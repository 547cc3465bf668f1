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
 * A process that starts to wait for a lock cannot wake the applier, which therefore looks once a
 * millisecond. A small schema change would spend most of its time in those waits, one for each table
 * and mode. So its bulk applier *borrows* the locks beforehand, while the applier is attentive.
 *
 * Invariant: the applier changes no table's definition while a bulk applier shares its lock. For
 * rows it asks for another mode, which PostgreSQL checks against the bulk applier's.
 */
#include "lending.h"

#include "locks/shared.h"
#include "state/member/databases.h"
#include "state/replica/move_state.h"
#include "state/worker/database_workers.h"

#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"

#define BORROWER_POLL_US 20
#define BORROWER_POLLS 16 /* then the applier has other work, and the usual interval applies */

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

bool lending_pass_queue(PGPROC *waiter, const LOCKTAG *tag)
{
	return tag->locktag_type == LOCKTAG_RELATION && admit_process(waiter, tag, MaxLockMode);
}

bool lending_admit_weak(PGPROC *waiter, const LOCKTAG *tag)
{
	return admit_process(waiter, tag, RowExclusiveLock);
}

void lending_admit_mover(const LOCKTAG *tag)
{
	uint32 number = pg_atomic_read_u32(&move_shared->switcher);

	if (number != 0 && pg_atomic_read_u32(&move_shared->switch_is_urgent))
		(void) admit_process(&ProcGlobal->allProcs[number - 1], tag, MaxLockMode);
}

bool lending_is_queued(PGPROC *proc, const LOCKTAG *tag)
{
	const LOCK *lock = proc != NULL ? *(LOCK *volatile *) &proc->waitLock : NULL;

	return lock != NULL && memcmp(&lock->tag, tag, sizeof(LOCKTAG)) == 0;
}

bool lending_is_awaited(const LOCKTAG *tag, LOCKMODE mode)
{
	for (NodedbBulk *b = nodedb_bulks; b < nodedb_bulks + bulk_count(); b++)
	{
		PGPROC *proc = is_replaying(b) ? BackendPidGetProc(b->pid) : NULL;

		if (lending_is_queued(proc, tag) && DoLockModesConflict(proc->waitLockMode, mode))
			return true;
	}
	return false;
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

/* ---- borrowing ---- */

static bool is_held_for(const NodedbBulk *bulk, const SharedVisit *visit)
{
	return visit->state == VISIT_ACTIVE && visit->progress == VISIT_LOCKED &&
		   OidIsValid(visit->relid) && visit->note.database == bulk->database &&
		   visit->id.node == bulk->txn.node &&
		   (int) locks_owner_pid(visit->id.owner) == bulk->request.origin_pid;
}

static void borrow_lock(NodedbBulk *bulk, Oid relid, LOCKMODE mode)
{
	if (!bulk->borrows)
	{
		bulk->borrows = true;
		database_workers_wake_applier(bulk->database);
	}
	LockRelationOid(relid, mode);
}

/* The transaction owns these locks on all nodes, so they keep out nobody who could get in. */
void lending_borrow(NodedbBulk *bulk)
{
	SharedVisit visit;

	bulk->borrows = false; /* the last attempt may have failed here */
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		LOCKMODE mode;

		if (!lock_shared_visit(i, &visit) || !is_held_for(bulk, &visit))
			continue;
		mode = lock_shared_table_mode(visit.spec.mode);
		if (mode > ShareLock)
			borrow_lock(bulk, visit.relid, mode);
		if (mode == AccessExclusiveLock)
		{
			borrow_lock(bulk, visit.relid, ShareLock);		 /* for building an index */
			borrow_lock(bulk, visit.relid, AccessShareLock); /* for printing a definition */
		}
	}
	bulk->borrows = false;
}

void lending_serve_borrowers(bool (*admit)(void))
{
	int polls = 0;

	for (NodedbBulk *b = nodedb_bulks; b < nodedb_bulks + bulk_count(); b++)
	{
		if (!b->borrows || b->database != databases_current_id())
			continue;
		while (b->borrows && polls++ < BORROWER_POLLS && admit())
			pg_usleep(BORROWER_POLL_US);
		b->borrows = false;
	}
}

/* The guard ends a bulk applier that the applier waits for. */
void lending_await_return(const LOCKTAG *tag, LOCKMODE mode)
{
	for (VirtualTransactionId *holder = GetLockConflicts(tag, mode, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
		(void) VirtualXactLock(*holder, true);
}
