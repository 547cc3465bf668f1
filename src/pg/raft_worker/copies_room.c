/*
 * copies_room.c: decides when a node that lacks disk space discards its tables and takes a copy.
 *
 * A node is *starved* if it has applied nothing for a while, because it has no room for its backlog
 * or for the copy that it needs. The planner (copy/room.c) then keeps measuring whether a copy fits.
 *
 * Invariants:
 * 1. Tables are discarded only on a starved node, and only while a majority of the voters, and of
 *    the replicas of each group that it holds, is healthy and has tables. The copy permit
 *    (copies_queue.c) keeps two voters from counting on each other.
 * 2. The log is never discarded, so the node keeps its votes and the entries that it has acknowledged.
 * 3. A node that has discarded its tables requests a copy after every restart.
 * 4. No copy contains discarded tables: a sender discards nothing, and a node that wants a copy
 *    sends none.
 */
#include "raft_worker/copies_internal.h"

#include "space_watch.h"
#include "state/commit/voided.h"
#include "state/member/cluster_version.h"
#include "state/member/damage.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/replica/replicas.h"
#include "state/worker/workers.h"

#define CHECK_MS 200
#define STARVED_MS 10000
#define PLAN_PAUSE_MS 2000
#define PLAN_PAUSE_TIMES 10 /* the pause is at least so many times as long as measuring took */

static BackgroundWorkerHandle *planner = NULL;
static uint64 planned_ms = 0; /* when the planner was last seen running */
static bool is_starved = false;

/* ---- whether the other nodes have everything ---- */

static bool has_current_tables(NdNodeId node)
{
	const NodeMember *member = replica_status_member(node);
	const MemberHealth *health;

	if (member == NULL || member->witness || node == nodedb_shared->self ||
		!replica_status_is_connected(node))
		return false;
	health = &nodedb_shared->member_health[member - nodedb_shared->members].seen;
	return health->known && !health->silent &&
		   serving_reason_is_healthy(member_health_reason(health));
}

static bool most_replicas_are_current(NdGroupId group)
{
	NodeGroupReplicas all;
	uint32 ready = 0;
	uint32 current = 0;

	replicas_get(group, &all);
	for (const NodeReplica *replica = all.replicas; replica < all.replicas + all.count; replica++)
	{
		ready += replica->state == REPLICA_READY;
		current += replica->state == REPLICA_READY && has_current_tables(replica->node);
	}
	return 2 * current > ready;
}

/* Invariant 1. Returns NULL if the tables may be discarded. */
static const char *find_obstacle(void)
{
	uint32 voters = 0;
	uint32 current = 0;

	if (!cluster_runs_0_7())
		return "some nodes run an older release";
	if (copy_out_is_sending())
		return "it is sending a copy to another node";
	if (stuck_or_quarantined_as_diverged() && !damage_tables_are_discarded() &&
		!nodedb_auto_rebuild)
		return "its tables have diverged, and nodedb.auto_rebuild is off";
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];

		voters += member->role == RAFT_VOTER;
		current += member->role == RAFT_VOTER && has_current_tables(member->node);
	}
	if (2 * current <= voters)
		return "the healthy nodes with tables are not a majority of the voters";
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
		if (replica_status_is_placed(g) && replicas_local_state(g) != REPLICA_ABSENT &&
			!most_replicas_are_current(g))
			return psprintf("most replicas of data group %u are not on other healthy nodes", g);
	return NULL;
}

/* ---- whether this node is starved ---- */

static bool lacks_space(void)
{
	bool needs_copy = copy_shared->log_needs_copy || damage_tables_are_discarded();

	if (needs_copy && copy_shared->waits_for_room)
		return true;
	return (needs_copy || (stuck_now() && voided_shared->stuck.entry.lacks_space) ||
			(pg_atomic_read_u32(&nodedb_health->log_full) && node_is_behind(rw.node))) &&
		   space_watch_tables_lack_space();
}

static bool has_starved(uint64 now_ms)
{
	static uint64 last_turn = 0;
	static uint64 progress_ms = 0;
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);

	/* Between two attempts to copy, the node has no sign that it lacks space. */
	if (turn != last_turn || progress_ms == 0 || (!lacks_space() && !copy_shared->log_needs_copy))
		progress_ms = now_ms;
	last_turn = turn;
	return now_ms >= progress_ms + STARVED_MS && (lacks_space() || is_starved);
}

static void run_planner(NdNodeId donor, uint64 now_ms)
{
	static uint64 started_ms = 0;

	if (now_ms >= planned_ms + Max(PLAN_PAUSE_MS, PLAN_PAUSE_TIMES * (planned_ms - started_ms)) &&
		worker_start_with(WORKER_COPY_PLANNER, InvalidOid, &donor, sizeof(donor), &planner))
		started_ms = planned_ms = now_ms;
}

void copy_room_turn(NdNodeId donor)
{
	static uint64 checked_ms = 0;
	uint64 now_ms = serving_clock_ms();
	CopyRoom room = {.fit = COPY_FIT_NONE};
	const char *obstacle;

	if (now_ms < checked_ms + CHECK_MS)
		return;
	checked_ms = now_ms;
	is_starved = has_starved(now_ms);
	if (worker_is_running(&planner))
	{
		planned_ms = now_ms;
		return;
	}
	obstacle = is_starved ? find_obstacle() : NULL;
	if (is_starved && obstacle == NULL && donor != 0)
	{
		run_planner(donor, now_ms);
		return;
	}
	if (obstacle != NULL)
		snprintf(room.obstacle, sizeof(room.obstacle),
				 "%s. Unless that changes, a DROP does not help: add disk space, or replace the "
				 "node (docs/operations.md, \"Replace a node\").",
				 obstacle);
	copy_room_put(&room);
}

bool copy_room_may_discard(void)
{
	return is_starved && copy_shared->room.fit == COPY_FIT_INSTEAD &&
		   !damage_tables_are_discarded() && find_obstacle() == NULL;
}
