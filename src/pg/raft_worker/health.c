/*
 * health.c: checks the node's disk, certificates and groups about once a second, publishes the
 * results in ../state/member/health.h, and reports this node's health to the other members
 * (node/member_health.h).
 */
#include "changes.h"
#include "connection_watch.h"
#include "flow_control.h"
#include "operate/copy/copy.h"
#include "progress_watch.h"
#include "space_watch.h"
#include "state/commit/voided.h"
#include "worker.h"

#include <sys/statvfs.h>
#include <time.h>

#include "state/member/health.h"
#include "node/change.h"
#include "node/operate.h"
#include "state/replica/replicas.h"
#include "state/member/serving.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#define REPORT_MS 150 /* less than the interval at which the status is published */
#define CHECK_MS 1000
#define CHECK_FILES_MS 5000 /* certificates */

static void check_disk(void)
{
	StoreStatus log;
	struct statvfs disk;

	store_status(rw.store, &log);
	pg_atomic_write_u64(&nodedb_health->log_bytes, log.bytes_files);
	pg_atomic_write_u32(&nodedb_health->log_full, log.disk_full);
	if (statvfs(rw.dir, &disk) != 0)
		return;
	pg_atomic_write_u64(&nodedb_health->disk_free, (uint64) disk.f_bavail * disk.f_frsize);
	pg_atomic_write_u64(&nodedb_health->disk_bytes, (uint64) disk.f_blocks * disk.f_frsize);
}

static void check_certificates(void)
{
	TransportCertificates loaded = {0};

	if (rw.transport != NULL)
		rw.transport->ops->certificates(rw.transport, &loaded);
	pg_atomic_write_u32(&nodedb_health->certificate_faulty, loaded.faulty);
	pg_atomic_write_u32(&nodedb_health->certificate_outdated, loaded.outdated);
	pg_atomic_write_u64(&nodedb_health->authority_end, Max(loaded.authority_end, 0));
	pg_atomic_write_u64(&nodedb_health->certificate_end, Max(loaded.end, 0));
}

/* Report the first frozen group, or otherwise the first group with an alarm. */
static void check_groups(void)
{
	NodeGroupStatus *gs = palloc(sizeof(NodeGroupStatus));
	char text[HEALTH_TEXT_BYTES] = "";
	int32 group = 0;
	bool frozen = false;

	for (uint32 i = 0; i < node_group_count(rw.node) && !frozen; i++)
	{
		const char *problem;

		if (node_group_status(rw.node, i, gs) != ND_OK)
			continue;
		problem = gs->frozen != NULL ? gs->frozen : gs->alarm;
		if (problem == NULL || (text[0] != '\0' && gs->frozen == NULL))
			continue;
		strlcpy(text, problem, sizeof(text));
		group = (int32) gs->group;
		frozen = gs->frozen != NULL;
	}
	SpinLockAcquire(&nodedb_health->lock);
	memcpy(nodedb_health->group_problem, text, sizeof(text));
	nodedb_health->problem_group = group;
	nodedb_health->group_frozen = frozen;
	SpinLockRelease(&nodedb_health->lock);
	pfree(gs);
}

static bool check_majority(void)
{
	const NodedbShared *s = nodedb_shared;
	uint32 voters = 0;
	uint32 connected = 0;

	for (uint32 i = 0; i < s->n_members; i++)
	{
		voters += s->members[i].role == RAFT_VOTER;
		connected += s->members[i].role == RAFT_VOTER && s->member_connected[i];
	}
	if (connected > voters / 2)
		pg_atomic_write_u32(&nodedb_health->had_majority, 1);
	return voters == 0 || connected > voters / 2;
}

/* ---- members ---- */

static WireHealth own; /* as last reported to the other members */

static uint64_t clock_us(void *ctx)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (uint64) ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

static uint64 apply_lag(void)
{
	uint64 sum = 0;

	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		uint64 commit = nodedb_groups[g].status.raft.commit;
		uint64 applied = nodedb_watermark(g);

		/* A new replica gets its log first. The applier has nothing to do for those entries. */
		if (commit > applied && replicas_local_state(g) != REPLICA_ABSENT)
			sum += commit - applied;
	}
	return sum;
}

static void report_to_members(void (*send)(Node *, const WireHealth *))
{
	node_set_clock(rw.node, clock_us);
	own.sent = clock_us(NULL);
	own.lag = apply_lag();
	flow_control_fill_report(&own);
	own.catch_up_ms = Max(own.catch_up_ms, progress_watch_result()->wait_ms);
	own.is_idle = progress_watch_result()->is_idle;
	own.needs_copy = copy_shared->log_needs_copy;
	own.unreached_groups = pg_atomic_read_u32(&nodedb_health->replicas.unavailable_group_count);
	own.disk_us = (uint32) vfs_posix_job_us(rw.vfs);
	own.ready = pg_atomic_read_u32(&nodedb_shared->caught_up) != 0 &&
				(pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING ||
				 pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_WITNESS);
	own.drained = pg_atomic_read_u32(&nodedb_health->drain_refuses) != 0;
	send(rw.node, &own);
	/* The next loop iteration sends the report. Any delay would be measured as network latency. */
	SetLatch(MyLatch);
}

void health_members(void)
{
	NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
	{
		NodedbMemberHealth *h = &s->member_health[i];
		NdNodeId node = s->members[i].node;

		(void) node_member_health(rw.node, node, &h->seen);
		if (node == s->self)
		{
			h->seen = (MemberHealth){.known = true, .said = own};
			h->seen.said.leads = node_leads(rw.node);
		}
		h->may_stop = node_may_stop(rw.node, node, h->why);
	}
}

static void publish_stalled_commits(ReplicaStatus *status)
{
	uint32 count = 0;

	status->stalled_group = 0;
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		NodeStalledCommit stalled;

		if (!node_stalled_commit(rw.node, g, &stalled) || count++ > 0)
			continue;
		status->stalled_group = g;
		status->stalled = stalled;
	}
	pg_atomic_write_u32(&status->stalled_group_count,
						count + voided_part_is_recent() + recovery_host_publish());
}

void health_replicas(void)
{
	ReplicaStatus *status = &nodedb_health->replicas;
	uint32 moves = node_pending_moves(rw.node, status->moves, REPLICA_STATUS_MOVES);
	uint32 blocked = 0;
	uint32 unavailable = 0;
	uint32 under_replicated = 0;

	pg_atomic_write_u32(&status->factor, node_replication_factor(rw.node));
	for (uint32 i = 0; i < Min(moves, REPLICA_STATUS_MOVES); i++)
	{
		char *obstacle = replica_status_obstacle(&status->moves[i]);

		if (obstacle == NULL)
			continue;
		blocked++;
		pfree(obstacle);
	}
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		unavailable += replica_status_is_unavailable(g);
		under_replicated += replica_status_is_under_replicated(g);
	}
	pg_atomic_write_u32(&status->under_replicated_group_count, under_replicated);
	pg_atomic_write_u32(&status->move_count, moves);
	pg_atomic_write_u32(&status->blocked_move_count, blocked);
	pg_atomic_write_u32(&status->unavailable_group_count, unavailable);
	publish_stalled_commits(status);
}

/* Return whether the reason has changed. */
static bool update_serving(void)
{
	static bool was_unwell = false;
	Serving serving = serving_check();
	bool unwell = !serving_reason_is_healthy(serving.reason) && serving.reason != SERVING_STARTING;

	if (own.serving == serving.reason + 1U)
		return false;
	own.serving = serving.reason + 1U;
	if (unwell)
		ereport(LOG, (errmsg("nodedb: this node is not ready, because it %s",
							 serving_reason_predicate(serving.reason))));
	else if (was_unwell && serving.ready)
		ereport(LOG, (errmsg("nodedb: this node is ready again")));
	was_unwell = unwell || (was_unwell && !serving.ready);
	return true;
}

void health_publish(void)
{
	static uint64 reported_at_ms = 0;
	static TimestampTz checked_at = 0;
	static TimestampTz files_checked_at = 0;
	TimestampTz now = GetCurrentTimestamp();
	bool majority = check_majority();
	uint32 clients = drain_turn();
	bool changed = own.clients > 0 && clients == 0; /* drain_node() may be waiting for this */

	own.clients = clients;
	changes_turn();
	drain_undo_turn();
	if (checked_at == 0)
		removal_check_recall();
	own.connections_full = connection_watch_turn();
	space_watch_turn(&own);
	progress_watch_turn();
	serving_watch_turn();
	changed |= update_serving();
	if (changed || serving_clock_ms() >= reported_at_ms + REPORT_MS)
	{
		reported_at_ms = serving_clock_ms();
		report_to_members(node_repeat_health);
	}
	if (checked_at != 0 && !TimestampDifferenceExceeds(checked_at, now, CHECK_MS))
		return;
	checked_at = now;
	if (!majority || serving_watch_has_left())
		removal_check_ask();
	report_to_members(node_tell_health);
	check_disk();
	check_groups();
	pg_atomic_write_u32(&nodedb_health->log_held_by, node_log_held_by(rw.node));
	if (files_checked_at != 0 && !TimestampDifferenceExceeds(files_checked_at, now, CHECK_FILES_MS))
		return;
	files_checked_at = now;
	check_certificates();
}
