/*
 * lock_waits.c: passes waits from the guard to the lock service, and verdicts and the cluster's
 * waits back.
 *
 * Advisory locks and reservations wait in the certifiers, which name a waiter by an id instead of
 * a process. Each node reports the edges whose blocker is its own, because only it can tell which
 * process that is. The waiter's node reports the id as the alias of the wait.
 *
 * With a replication factor, the blocker's node may lack the group. The group's leader therefore reports
 * the other nodes' blockers by their ids, and each node says which of its processes has which id.
 *
 * A drained node does not know who waits for its drain, so it names that waiter by an alias too.
 */
#include "lock_host.h"

#include "changes.h"
#include "worker.h"

#include "placement.h"
#include "state/commit/lock_sessions.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "node/locks.h"
#include "node/routes.h"

static bool collecting;
static bool showing;
static bool newly_shown;
static uint32 show_number; /* the newest request that the collection under way answers */

void lock_waits_collect(void *ctx)
{
	collecting = true;
	pg_atomic_fetch_add_u32(&lock_shared->collect_asked, 1);
	nodedb_wake(&nodedb_shared->guard_latch);
}

/* If the guard is too far behind, the verdict is dropped. The next check repeats it. */
void lock_waits_verdict(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict)
{
	uint32 end = pg_atomic_read_u32(&lock_shared->verdict_end);

	if (end - pg_atomic_read_u32(&lock_shared->verdict_begin) == LOCK_VERDICTS)
		return;
	lock_shared->verdicts[end % LOCK_VERDICTS] = (SharedVerdict){(int) pid, wait_id, verdict};
	pg_write_barrier();
	pg_atomic_write_u32(&lock_shared->verdict_end, end + 1);
	nodedb_wake(&nodedb_shared->guard_latch);
}

/* Both lists are sorted by the waiting process. */
void lock_waits_show(void *ctx, const LockGraph *graph)
{
	const LockWait *wait = graph->waits;
	uint32 count = 0;

	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	for (uint32 i = 0; i < graph->edge_count && count < LOCK_SHOWN_WAITS; i++)
	{
		const LockEdge *edge = &graph->edges[i];

		if (i > 0 && edge[-1].waiter_node == edge->waiter_node &&
			edge[-1].waiter_pid == edge->waiter_pid &&
			edge[-1].blocker_node == edge->blocker_node &&
			edge[-1].blocker_pid == edge->blocker_pid)
			continue;
		while (wait->node != edge->waiter_node || wait->pid != edge->waiter_pid)
			wait++;
		lock_shared->shown[count++] = (ShownWait){*wait, edge->blocker_node, edge->blocker_pid};
	}
	lock_shared->shown_count = count;
	LWLockRelease(nodedb_shared->status_lock);
	if (lock_yield_is_on())
		lock_yield_advisory_locks(graph);
	showing = false;
	newly_shown = true;
	pg_atomic_write_u32(&lock_shared->show_done, show_number);
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}

/* ---- edges of the certifiers ---- */

static bool is_own(TxnId id)
{
	return id.node == nodedb_shared->self && id.incarnation == nodedb_shared->incarnation;
}

static void report_edge(LockEdge edge)
{
	if (lock_shared->edge_count < lengthof(lock_shared->edges))
		lock_shared->edges[lock_shared->edge_count++] = edge;
}

static bool reports_ids(void)
{
	return replicas_are_partial() && cluster_runs_0_7();
}

static void add_edge(TxnId waiter, TxnId blocker)
{
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (nodedb_slots[i].counter == blocker.counter || lock_sessions_of(i) == blocker.counter)
			report_edge((LockEdge){.waiter_node = waiter.node,
								   .waiter_alias = waiter.counter,
								   .blocker_node = blocker.node,
								   .blocker_pid = (uint32) nodedb_slots[i].pid});
}

static void add_names(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (nodedb_slots[i].counter != 0 && nodedb_slots[i].pid != 0)
			report_edge((LockEdge){.blocker_node = nodedb_shared->self,
								   .blocker_pid = (uint32) nodedb_slots[i].pid,
								   .blocker_number = (uint32) nodedb_slots[i].counter,
								   .flags = LOCKS_EDGE_NAME});
}

static void add_advisory_edges(void)
{
	CertifierAdvisory waiter;
	TxnId blocker;

	for (uint64 i = 0; node_lock(rw.node, i, &waiter); i++)
		for (uint64 at = 0; node_lock_blocker(rw.node, i, &at, &blocker);)
			if (is_own(blocker))
				add_edge(waiter.session, blocker);
}

static void add_reservation_edges(NdGroupId group)
{
	CertifierReservation waiter;
	CertifierReservation other;
	NodeRoute route;

	node_route(rw.node, group, &route);
	for (uint64 i = 0; node_reservation(rw.node, group, i, &waiter); i++)
		for (uint64 k = 0; waiter.since == 0 && node_reservation(rw.node, group, k, &other); k++)
		{
			if (txnid_compare(other.txn, waiter.txn) == 0 ||
				!node_reservation_waits_for(rw.node, group, &waiter, other.txn))
				continue;
			if (is_own(other.txn))
				add_edge(waiter.txn, other.txn);
			else if (group != PLACEMENT_DEFAULT && route.leader == nodedb_shared->self &&
					 reports_ids())
				report_edge((LockEdge){.waiter_node = waiter.txn.node,
									   .waiter_alias = waiter.txn.counter,
									   .blocker_node = other.txn.node,
									   .blocker_number = (uint32) other.txn.counter});
		}
}

static void add_drain_edge(NdNodeId node, uint32 pid)
{
	report_edge((LockEdge){.waiter_alias = lock_shared_drain_alias(nodedb_shared->self),
						   .blocker_node = node,
						   .blocker_pid = pid});
}

static void finish_collection(void)
{
	pg_read_barrier();
	collecting = false;
	lock_yield_add_refusals();
	add_advisory_edges();
	for (NdGroupId group = 1; group < raft_worker_groups(); group++)
		add_reservation_edges(group);
	if (reports_ids())
		add_names();
	drain_visit_awaited(add_drain_edge);
	locks_collected(lock_service, &(LockGraph){lock_shared->waits, lock_shared->edges,
											   lock_shared->wait_count, lock_shared->edge_count});
}

bool lock_waits_turn(void)
{
	uint32 show_asked = pg_atomic_read_u32(&lock_shared->show_asked);
	bool checks = pg_atomic_read_u32(&lock_shared->check_wanted) != 0;
	bool collected = collecting && pg_atomic_read_u32(&lock_shared->collect_done) ==
									   pg_atomic_read_u32(&lock_shared->collect_asked);
	bool shows = !showing && show_asked != show_number;
	bool yields = newly_shown && lock_yield_is_on();

	newly_shown = false;
	if (yields)
		lock_yield_to_waiters();
	if (collected)
		finish_collection();
	if (checks)
	{
		pg_atomic_write_u32(&lock_shared->check_wanted, 0);
		locks_check_deadlocks(lock_service);
	}
	if (shows)
	{
		showing = true;
		show_number = show_asked;
		locks_show_waits(lock_service);
	}
	return collected || checks || shows || yields;
}
