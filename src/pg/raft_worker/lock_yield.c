/*
 * lock_yield.c: keeps the locks of a sick node from holding up healthy nodes.
 *
 * The node collects the cluster's lock waits, as nodedb.locks does, and aborts its own transactions
 * that a healthy node waits for. It releases their locks itself, because the backend may be hung.
 *
 * Invariants:
 * 1. A transaction loses its locks only if it can no longer commit, or has proposed long ago. The
 *    next holder therefore gets no serialization failure.
 * 2. A transaction that blocks no healthy node is left alone, and so are advisory locks.
 */
#include "lock_host.h"

#include "worker.h"

#include "apply/kick.h"
#include "state/member/cluster_version.h"
#include "state/member/serving.h"
#include "state/replica/replica_status.h"

#include "miscadmin.h"
#include "storage/procarray.h"

#define COLLECT_MS 100
#define WAITED_MS 200 /* a shorter wait may end by itself */
#define EARLIER_WAIT_MS                                                                            \
	5000 /* a wait that is this much older than the sickness has another cause */

static uint64 sick_since_ms; /* 0: the node keeps its locks */

void lock_yield_set(bool yields)
{
	static uint64 collected_ms = 0;
	uint64 now_ms = serving_clock_ms();

	if (!yields || !cluster_runs_0_7())
	{
		sick_since_ms = 0;
		return;
	}
	if (sick_since_ms == 0)
	{
		sick_since_ms = now_ms;
		lock_host_revoke_grants();
	}
	if (now_ms < collected_ms + COLLECT_MS)
		return;
	collected_ms = now_ms;
	pg_atomic_fetch_add_u32(&lock_shared->show_asked, 1);
	SetLatch(MyLatch);
}

bool lock_yield_is_on(void)
{
	return sick_since_ms != 0;
}

static bool is_healthy_peer(NdNodeId node)
{
	const NodeMember *member = replica_status_member(node);

	return member != NULL && node != nodedb_shared->self &&
		   serving_reason_is_healthy(member_health_reason(
			   &nodedb_shared->member_health[member - nodedb_shared->members].seen));
}

static bool holds_up_healthy_peer(const ShownWait *shown)
{
	return shown->blocker_node == nodedb_shared->self &&
		   (shown->wait.kind == LOCK_WAIT_ROW || shown->wait.kind == LOCK_WAIT_TABLE) &&
		   shown->wait.age_ms >= WAITED_MS && is_healthy_peer(shown->wait.node);
}

/* A short sickness must not abort a migration that others have been waiting for since long before. */
static bool has_long_blocked_others(uint32 pid)
{
	uint64 limit_ms = EARLIER_WAIT_MS + 2 * (serving_clock_ms() - sick_since_ms);

	for (uint32 i = 0; i < lock_shared->shown_count; i++)
		if (lock_shared->shown[i].blocker_node == nodedb_shared->self &&
			lock_shared->shown[i].blocker_pid == pid &&
			lock_shared->shown[i].wait.age_ms > limit_ms)
			return true;
	return false;
}

/* Only this process writes the shown waits, so it reads them without the lock. */
void lock_yield_to_waiters(void)
{
	Bitmapset *seen = NULL;

	for (uint32 i = 0; i < lock_shared->shown_count; i++)
	{
		uint32 pid = lock_shared->shown[i].blocker_pid;
		PGPROC *proc;
		bool aborted;

		if (!holds_up_healthy_peer(&lock_shared->shown[i]) || bms_is_member((int) pid, seen))
			continue;
		seen = bms_add_member(seen, (int) pid);
		if (has_long_blocked_others(pid))
			continue;
		proc = BackendPidGetProc((int) pid);
		aborted =
			proc != NULL && pg_backend(proc) >= 0 &&
			kick_out(proc, "Its node is not ready, and another node waited for its lock.", false);
		if (locks_surrender(lock_service, pid, aborted))
			ereport(LOG,
					(errmsg("nodedb: released the locks of process %u, because this node is not "
							"ready and node %u was waiting for them",
							pid, lock_shared->shown[i].wait.node)));
	}
}
