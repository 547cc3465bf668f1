/*
 * visit_branches.c: finds the branches of a visit's owner, and grants the applier a table lock that
 * only they hold (visit_branches.h).
 *
 * The applier's lock and the branch's locks belong to one transaction, so they must not conflict.
 * PostgreSQL does not know that. Whichever of the two processes comes second therefore waits, and
 * another process grants its request: the applier that of a branch (lending.h), and the guard that
 * of the applier.
 *
 * Other transactions' branches also share the applier's lock. Their coordinators hold the table on
 * their own nodes, so the request is either still waiting for them there, or has ended there. In the
 * second case they would block the replay of the owner's transaction. So they pass only once this
 * node has applied as much of group 1, where that transaction has a part, as their node had.
 *
 * Invariant: a lock is never granted in spite of a holder that belongs to another transaction, except
 * for the applier.
 */
#include "visit_branches.h"

#include "lending.h"
#include "placement.h"
#include "scale/remote/link_port.h"
#include "shmem.h"
#include "state/worker/worker_slots.h"

#include "miscadmin.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"

#define BRANCHES_MAX 64 /* of one transaction: each process of a parallel query can have one */

static bool is_branch_of(LockVisitId visit, int pid)
{
	NdNodeId node;
	int coordinator_pid;

	return link_find_coordinator(pid, &node, &coordinator_pid) && node == visit.node &&
		   (uint32) coordinator_pid == locks_owner_pid(visit.owner);
}

int visit_branches_find(LockVisitId visit, PGPROC **branches, int capacity)
{
	int count = 0;

	if (pg_atomic_read_u32(&link_shared->open_branches) == 0)
		return 0;
	for (int i = 0; i < worker_slots_branches_max() && count < capacity; i++)
	{
		BranchSlot *slot = &link_shared->branches[i];
		int pid = (int) pg_atomic_read_u32(&slot->pid);

		if (pid != 0 && (uint32) slot->coordinator_pid == locks_owner_pid(visit.owner) &&
			is_branch_of(visit, pid))
			branches[count++] = &ProcGlobal->allProcs[slot->port];
	}
	return count;
}

bool visit_branches_admit_earlier(const LOCKTAG *tag)
{
	bool any = false;

	if (pg_atomic_read_u32(&link_shared->open_branches) == 0)
		return false;
	for (int i = 0; i < worker_slots_branches_max(); i++)
	{
		BranchSlot *slot = &link_shared->branches[i];

		if (pg_atomic_read_u32(&slot->pid) == 0 ||
			!lending_is_queued(&ProcGlobal->allProcs[slot->port], tag))
			continue;
		pg_read_barrier();
		if (pg_atomic_read_u64(&slot->coordinator_applied) <= nodedb_watermark(PLACEMENT_DEFAULT))
			any |= lending_admit_weak(&ProcGlobal->allProcs[slot->port], tag);
	}
	return any;
}

bool visit_branches_include(LockVisitId visit, const VirtualTransactionId *vxid)
{
	const PGPROC *holder = pg_holder_of(vxid);

	return holder != NULL && is_branch_of(visit, holder->pid);
}

bool visit_branches_alone_hold(LockVisitId visit, const LOCKTAG *tag, LOCKMODE mode)
{
	PGPROC *branch;
	const VirtualTransactionId *holders;
	int count;

	if (visit_branches_find(visit, &branch, 1) == 0)
		return false;
	holders = GetLockConflicts(tag, mode, &count);
	for (int i = 0; i < count; i++)
		if (!visit_branches_include(visit, &holders[i]))
			return false;
	return count > 0;
}

void visit_branches_pass(const LockVisitId *visit)
{
	LockSlot *slot = &lock_slots[pg_backend(MyProc)];

	SpinLockAcquire(&slot->lock);
	slot->passing_pid = visit != NULL ? MyProcPid : 0;
	if (visit != NULL)
		slot->passing = *visit;
	SpinLockRelease(&slot->lock);
	if (visit != NULL)
		nodedb_wake(&nodedb_shared->guard_latch);
}

/* All partitions are locked. */
static LOCKMASK held_modes(PGPROC *proc, const LOCK *lock)
{
	int partition = LockHashPartition(LockTagHashCode(&lock->tag));
	PROCLOCK *held = NULL;

	while ((held = pg_next_lock(&proc->myProcLocks[partition], held)) != NULL)
		if (held->tag.myLock == lock)
			return held->holdMask;
	return 0;
}

static bool only_branches_block(const PGPROC *applier, LockVisitId visit)
{
	PGPROC *branches[BRANCHES_MAX];
	int count = visit_branches_find(visit, branches, BRANCHES_MAX);

	for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
	{
		int known = (applier->waitProcLock->holdMask & LOCKBIT_ON(mode)) != 0;

		if (!DoLockModesConflict(mode, applier->waitLockMode))
			continue;
		for (int i = 0; i < count; i++)
			known += (held_modes(branches[i], applier->waitLock) & LOCKBIT_ON(mode)) != 0;
		if (applier->waitLock->granted[mode] > known)
			return false;
	}
	return true;
}

bool visit_branches_let_pass(PGPROC *proc)
{
	int number = pg_backend(proc);
	LockSlot *slot;
	LockVisitId visit;
	bool grants;

	if (number < 0 || number >= MaxBackends)
		return true;
	slot = &lock_slots[number];
	if (slot->passing_pid == 0 || slot->passing_pid != proc->pid)
		return true;
	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_EXCLUSIVE);
	SpinLockAcquire(&slot->lock);
	grants = slot->passing_pid == proc->pid;
	visit = slot->passing;
	SpinLockRelease(&slot->lock);
	grants = grants && proc->waitLock != NULL && proc->waitStatus == PROC_WAIT_STATUS_WAITING &&
			 only_branches_block(proc, visit);
	if (grants)
	{
		GrantLock(proc->waitLock, proc->waitProcLock, proc->waitLockMode);
		(void) ProcWakeup(proc, PROC_WAIT_STATUS_OK);
	}
	for (int i = NUM_LOCK_PARTITIONS - 1; i >= 0; i--)
		LWLockRelease(LockHashPartitionLockByIndex(i));
	return grants;
}
