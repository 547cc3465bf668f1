/*
 * progress_watch.c: measures this node's progress against its peers' reports (progress_watch.h).
 */
#include "progress_watch.h"

#include "flow_control.h"
#include "worker.h"

#include "state/member/cluster_version.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/replica/routes.h"
#include "stop_event_state.h"

#define RECENT_MS 700  /* a member reports about every 200 ms */
#define LATELY_MS 3000 /* a lossy link can delay reports for that long */

static Progress progress;

/* The members' clocks may differ, so a report's age counts from when this node first saw it. */
static bool report_is_recent(uint32 index, uint64 now_ms)
{
	static uint64 sent[RAFT_MEMBERS_MAX];
	static uint64 seen_ms[RAFT_MEMBERS_MAX];
	const MemberHealth *health = &nodedb_shared->member_health[index].seen;

	if (health->said.sent != sent[index])
		seen_ms[index] = now_ms;
	sent[index] = health->said.sent;
	/* An older version does not report its progress. */
	return nodedb_shared->member_connected[index] && health->known && health->said.serving != 0 &&
		   now_ms < seen_ms[index] + RECENT_MS;
}

/* A peer that runs 0.6 does not rate its links, and they would seem flawless. */
static void describe_links(ProgressPeer *peer, uint32 index, uint64 now_ms)
{
	static struct
	{
		NdNodeId node;
		uint64 until_ms;
		uint32 flawed_link_count;
	} lately[RAFT_MEMBERS_MAX];
	const MemberHealth *health = &nodedb_shared->member_health[index].seen;
	NdNodeId node = nodedb_shared->members[index].node;

	if (peer->healthy && cluster_runs_0_7())
	{
		lately[index].node = node;
		lately[index].until_ms = now_ms + LATELY_MS;
		lately[index].flawed_link_count = health->said.flawed_links;
	}
	peer->link_is_poor = health->link_is_poor;
	peer->was_healthy = lately[index].node == node && now_ms < lately[index].until_ms;
	peer->flawed_link_count = lately[index].flawed_link_count;
}

static uint32 list_peers(ProgressPeer *peers, uint64 now_ms)
{
	uint32 count = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];
		const MemberHealth *health = &nodedb_shared->member_health[i].seen;
		uint32 reason = member_health_reason(health);

		if (member->node == nodedb_shared->self || (member->role != RAFT_VOTER && !member->learns))
			continue;
		peers[count++] = (ProgressPeer){.healthy = report_is_recent(i, now_ms) &&
												   serving_reason_is_healthy(reason),
										.ready = reason == SERVING_READY,
										.catch_up_ms = health->said.catch_up_ms,
										.flush_us = health->said.disk_us,
										.stored = health->said.reached,
										.unreached_group_count = health->said.unreached_groups};
		describe_links(&peers[count - 1], i, now_ms);
	}
	return count;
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
									.unreached_group_count = count_unreached_groups(),
									.peers = peers,
									.peer_count = list_peers(peers, now_ms)});
	pg_atomic_write_u32(&nodedb_health->trouble, progress.trouble);
}

const Progress *progress_watch_result(void)
{
	return &progress;
}
