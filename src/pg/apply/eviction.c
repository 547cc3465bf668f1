/*
 * eviction.c: aborts the transactions that keep the mover from locking a table (eviction.h).
 *
 * Invariant: the guard aborts only transactions that held the lock while the mover was waiting for it.
 */
#include "eviction.h"

#include "kick.h"
#include "shmem.h"
#include "state/replica/move_state.h"
#include "util/monotonic.h"

#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define TERMINATE_MS 2000

/*
 * Whether this transaction has outlived an attempt to abort it. That happens if a session catches
 * the error, or is idle and has only parsed a statement.
 */
static bool must_terminate(const PGPROC *proc, LocalTransactionId lxid)
{
	static struct
	{
		int pid;
		LocalTransactionId lxid;
		TimestampTz since;
	} *kicked = NULL;
	int at = pg_procno(proc);

	if (kicked == NULL) /* It must outlast the attempt's transaction. */
		kicked =
			MemoryContextAllocZero(TopMemoryContext, ProcGlobal->allProcCount * sizeof(*kicked));
	if (kicked[at].pid != proc->pid || kicked[at].lxid != lxid)
	{
		kicked[at].pid = proc->pid;
		kicked[at].lxid = lxid;
		kicked[at].since = GetCurrentTimestamp();
	}
	return !pg_is_worker(proc) &&
		   TimestampDifferenceExceeds(kicked[at].since, GetCurrentTimestamp(), TERMINATE_MS);
}

static void abort_holders(const VirtualTransactionId *holders, const char *reason)
{
	for (const VirtualTransactionId *holder = holders; VirtualTransactionIdIsValid(*holder);
		 holder++)
	{
		PGPROC *proc = pg_holder_of(holder);
		bool terminate;

		if (proc == NULL || proc == nodedb_replaying_applier() ||
			pg_lxid(proc) != holder->localTransactionId)
			continue;
		terminate = must_terminate(proc, holder->localTransactionId);
		if (kick_out(proc, reason, terminate) && terminate)
			ereport(
				LOG,
				(errmsg("nodedb: terminating process %d, which did not release its lock on a table",
						proc->pid),
				 errdetail_internal("%s", reason)));
	}
}

void eviction_abort_holders(const LOCKTAG *tag, const char *reason)
{
	abort_holders(GetLockConflicts(tag, AccessExclusiveLock, NULL), reason);
}

void eviction_begin(int grace_ms)
{
	pg_atomic_write_u32(&move_shared->evictor, pg_procno(MyProc));
	(void) pg_atomic_exchange_u64(&move_shared->evict_at_ms, monotonic_ms() + grace_ms);
	nodedb_wake(&nodedb_shared->guard_latch);
}

void eviction_end(void)
{
	(void) pg_atomic_exchange_u64(&move_shared->evict_at_ms, 0);
}

bool eviction_watch(void)
{
	uint64 evict_at_ms = pg_atomic_read_u64(&move_shared->evict_at_ms);
	volatile PGPROC *mover;
	const VirtualTransactionId *holders;
	const LOCK *lock;
	LOCKTAG tag;

	if (evict_at_ms == 0 || monotonic_ms() < evict_at_ms)
		return evict_at_ms != 0;
	pg_read_barrier();
	mover = &ProcGlobal->allProcs[pg_atomic_read_u32(&move_shared->evictor)];
	lock = mover->waitLock;
	if (lock == NULL)
		return false;
	tag = lock->tag;
	if (tag.locktag_type != LOCKTAG_RELATION || tag.locktag_lockmethodid != DEFAULT_LOCKMETHOD)
		return false;
	holders = GetLockConflicts(&tag, AccessExclusiveLock, NULL);
	/* Nothing above was read under a lock, so it counts only if the same wait still lasts. */
	if (mover->waitLock == lock && pg_atomic_read_u64(&move_shared->evict_at_ms) == evict_at_ms)
		abort_holders(holders, "The table's data group needs a new replica on this node.");
	return true;
}
