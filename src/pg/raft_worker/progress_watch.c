/*
 * progress_watch.c: measures this node's progress against its peers' reports (progress_watch.h).
 */
#include "progress_watch.h"

#include "changes.h"
#include "flow_control.h"
#include "worker.h"

#include "state/member/cluster_version.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/replica/routes.h"
#include "stop_event_state.h"

static Progress progress;

static uint32 list_peers(ProgressPeer *peers, uint64 now_ms)
{
	static ProgressReports reports[RAFT_MEMBERS_MAX];
	const NodedbShared *s = nodedb_shared;
	uint32 count = 0;

	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *member = &s->members[i];

		if (member->node == s->self || (member->role != RAFT_VOTER && !member->learns))
			continue;
		peers[count++] =
			progress_describe_peer(&reports[i], member->node, &s->member_health[i].seen,
								   s->member_connected[i], cluster_runs_0_7(), now_ms);
	}
	return count;
}

static bool other_member_is_current(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (serving_watch_peer_is_ready(i) &&
			nodedb_shared->member_health[i].seen.said.catch_up_ms <= HEALTH_CAUGHT_UP_MS)
			return true;
	return false;
}

/* A peer that runs 0.6 does not report its count, and would seem to reach every group. */
static uint32 count_unreached_groups(void)
{
	uint32 count = 0;

	for (NdGroupId g = 1; cluster_runs_0_7() && g < raft_worker_groups(); g++)
		count += routes_lacks_leader(g) && replica_status_is_unavailable(g);
	return count;
}

void progress_watch_turn(void)
{
	ProgressPeer peers[RAFT_MEMBERS_MAX];
	uint64 now_ms = serving_clock_ms();
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	uint64 tickets_end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	StoreStatus log;

	/* A starting node is not ready anyway, and its backlog is no trouble. */
	if (!pg_atomic_read_u32(&nodedb_shared->caught_up))
	{
		progress = (Progress){0};
		pg_atomic_write_u32(&nodedb_health->trouble, TROUBLE_NONE);
		return;
	}
	store_status(rw.store, &log);
	progress_step(&progress,
				  &(ProgressSample){.now_ms = now_ms,
									.flush_count = log.flushes,
									.flushing = store_undurable_bytes(rw.store) > 0,
									.slow_flush_us = vfs_posix_slow_job_us(rw.vfs),
									.stored = node_stored_position(rw.node),
									.applied = turn,
									.backlog = tickets_end - turn,
									.applying = turn < tickets_end && !stop_event_holds_process(),
									.catch_up_ms = flow_control_catch_up_ms(),
									.applier_is_stuck = flow_control_applier_is_stuck(),
									.other_is_current = other_member_is_current(),
									.unreached_group_count = count_unreached_groups(),
									.peers = peers,
									.peer_count = list_peers(peers, now_ms)});
	pg_atomic_write_u32(&nodedb_health->trouble, progress.trouble);
}

const Progress *progress_watch_result(void)
{
	return &progress;
}
