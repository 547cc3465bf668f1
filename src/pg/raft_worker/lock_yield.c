/*
 * lock_yield.c: keeps the locks of a sick node from holding up healthy nodes.
 *
 * The node collects the cluster's lock waits, as nodedb.locks does, and aborts its own transactions
 * that a healthy node waits for. It releases their locks itself, because the backend may be hung.
 *
 * Invariants:
 * 1. A transaction loses its locks only if it can no longer commit, or has proposed long ago. The
 *    next holder therefore gets no serialization failure.
 * 2. A transaction that blocks no healthy node is left alone.
 * 3. An application that knows that it has an advisory lock loses the lock only with its session.
 */
#include "lock_host.h"

#include <signal.h>

#include "orphans.h"
#include "worker.h"

#include "apply/kick.h"
#include "node/locks.h"
#include "state/commit/lock_sessions.h"
#include "state/member/cluster_version.h"
#include "state/member/serving.h"
#include "state/replica/replica_status.h"

#include "miscadmin.h"
#include "storage/procarray.h"

#define COLLECT_MS 100
#define WAITED_MS 200		 /* a shorter wait may end by itself */
#define COMMIT_GRACE_MS 1000 /* terminating a commit leaves its outcome unknown */
#define EARLIER_WAIT_MS                                                                            \
	5000 /* a wait that is this much older than the sickness has another cause */
#define REFUSAL_MS (2 * COMMIT_GRACE_MS) /* how long a refused try-lock counts as a wait */
#define REFUSALS_MAX 256
#define KICK_DETAIL "Its node is not ready, and another node waited for its lock."

static uint64 sick_since_ms; /* 0: the node keeps its locks */

void lock_yield_set(bool yields)
{
	static uint64 collected_ms = 0;
	uint64 now_ms = serving_clock_ms();

	yields = yields && cluster_runs_0_7();
	pg_atomic_write_u32(&lock_sessions->node_is_sick, yields);
	if (!yields)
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
static bool has_earlier_cause(const LockWait *wait)
{
	return wait->age_ms > EARLIER_WAIT_MS + 2 * (serving_clock_ms() - sick_since_ms);
}

static bool has_long_blocked_others(uint32 pid)
{
	for (uint32 i = 0; i < lock_shared->shown_count; i++)
		if (lock_shared->shown[i].blocker_node == nodedb_shared->self &&
			lock_shared->shown[i].blocker_pid == pid &&
			has_earlier_cause(&lock_shared->shown[i].wait))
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
		aborted = proc != NULL && pg_backend(proc) >= 0 && kick_out(proc, KICK_DETAIL, false);
		if (locks_surrender(lock_service, pid, aborted))
			ereport(LOG,
					(errmsg("nodedb: released the locks of process %u, because this node is not "
							"ready and node %u was waiting for them",
							pid, lock_shared->shown[i].wait.node)));
	}
}

/* ---- advisory locks ---- */

static bool waits_for_healthy_peer(const LockGraph *graph, const LockWait *wait)
{
	for (const LockEdge *edge = graph->edges; edge < graph->edges + graph->edge_count; edge++)
		if (edge->waiter_node == wait->node && edge->waiter_pid == wait->pid &&
			is_healthy_peer(edge->blocker_node))
			return true;
	return false;
}

/* Returns false if the process in this slot holds no lock that conflicts with the wait. */
static bool find_blocking_session(uint32 slot, const LockWait *wait, TxnId *session)
{
	CertifierAdvisory held;

	if (pg_atomic_read_u32(&lock_sessions->sessions[slot].holds) == 0)
		return false;
	*session = (TxnId){.node = nodedb_shared->self,
					   .incarnation = nodedb_shared->incarnation,
					   .counter = lock_sessions_of(slot)};
	for (uint64 i = 0; node_lock(rw.node, i, &held); i++)
		if (!held.waits && txnid_compare(held.session, *session) == 0 &&
			lock_sessions_key(held.database, held.lock) == wait->key &&
			(wait->mode == KEY_REL_EXCLUSIVE || (held.lock.mode & LOCK_EXCLUSIVE) != 0))
			return true;
	return false;
}

static void terminate_holder(uint32 slot, TxnId session, const LockWait *wait)
{
	pg_atomic_uint32 *lost = &lock_sessions->sessions[slot].lost;
	PGPROC *proc = BackendPidGetProc(nodedb_slots[slot].pid);

	if (proc == NULL || pg_atomic_read_u32(lost) != 0)
		return;
	if (nodedb_slots[slot].committing)
	{
		if (Min(wait->age_ms, serving_clock_ms() - sick_since_ms) < COMMIT_GRACE_MS)
			return;
		kill(proc->pid, SIGTERM); /* without `lost`, which would report 40001 */
	}
	else
	{
		pg_atomic_write_u32(lost, 1);
		if (!kick_out(proc, KICK_DETAIL, true))
		{
			pg_atomic_write_u32(lost, 0); /* it has just begun to commit */
			return;
		}
		orphans_suspect(NODE_LOCK_GROUP, session); /* the process may be hung */
	}
	ereport(LOG, (errmsg("nodedb: terminating process %d, because this node is not ready and node "
						 "%u was waiting for its advisory lock",
						 proc->pid, wait->node)));
}

/*
 * A node that receives no more entries does not know who waits for its advisory locks, and reports
 * no edges. So the waits are matched by their keys.
 */
void lock_yield_advisory_locks(const LockGraph *graph)
{
	for (const LockWait *wait = graph->waits; wait < graph->waits + graph->wait_count; wait++)
	{
		TxnId session;

		if (wait->kind != LOCK_WAIT_ADVISORY || wait->age_ms < WAITED_MS ||
			!is_healthy_peer(wait->node) || waits_for_healthy_peer(graph, wait))
			continue;
		for (uint32 slot = 0; slot < nodedb_shared->n_slots; slot++)
			if (!lock_sessions_interrupt(slot, wait->key) && !has_earlier_cause(wait) &&
				find_blocking_session(slot, wait, &session))
				terminate_holder(slot, session, wait);
	}
}

/* ---- refused try-locks, on the healthy nodes ---- */

/*
 * A session that polls with pg_try_advisory_lock() never waits. So if an unhealthy node causes the
 * refusal, this node reports a wait in the session's place. That wait has no process and no edges,
 * so neither the deadlock detector nor nodedb.locks uses it.
 */
typedef struct Refusal
{
	uint64 at_ms; /* 0: never used */
	uint64 key;
	uint8 mode;
} Refusal;

static Refusal refusals[REFUSALS_MAX];

static bool is_recent(const Refusal *refusal, uint64 now_ms)
{
	return refusal->at_ms != 0 && now_ms < refusal->at_ms + REFUSAL_MS;
}

/* If there is no room, a later attempt is recorded. */
void lock_yield_note_refusal(const EntryHeader *request, TxnId blocker)
{
	NdNodeId self = nodedb_shared->self;
	Refusal *unused = NULL;
	Refusal refusal;
	EntryKey lock;

	if (request->kind != ENTRY_RESERVE || request->n_locks == 0 || blocker.node == self ||
		is_healthy_peer(blocker.node) ||
		(request->txn.node != self && !is_healthy_peer(request->txn.node)))
		return;
	lock = entry_lock(request, 0);
	refusal = (Refusal){serving_clock_ms(), lock_sessions_key(request->database, lock),
						(lock.mode & LOCK_EXCLUSIVE) != 0 ? KEY_REL_EXCLUSIVE : KEY_REL_SHARE};
	for (Refusal *other = refusals; other < refusals + REFUSALS_MAX; other++)
		if (!is_recent(other, refusal.at_ms))
			unused = other;
		else if (other->key == refusal.key && other->mode == refusal.mode)
			return;
	if (unused != NULL)
		*unused = refusal;
}

void lock_yield_add_refusals(void)
{
	uint64 now_ms = serving_clock_ms();

	for (uint32 i = 0; i < REFUSALS_MAX; i++)
		if (is_recent(&refusals[i], now_ms) &&
			lock_shared->wait_count < lengthof(lock_shared->waits))
			lock_shared->waits[lock_shared->wait_count++] =
				(LockWait){.pid = PG_UINT32_MAX - i, /* a graph keeps one wait per process */
						   .id = refusals[i].at_ms,
						   .age_ms = (uint32) (now_ms - refusals[i].at_ms),
						   .kind = LOCK_WAIT_ADVISORY,
						   .mode = refusals[i].mode,
						   .key = refusals[i].key};
}
