/*
 * serving_watch.c: finds the reasons for not serving (../state/member/serving.h) that only the raft worker can
 * see, or that count only after they have lasted for a while.
 *
 * Invariants:
 * 1. An election, a reconnection or a restart of the applier is over before it counts.
 * 2. A reason ends as soon as its condition does. But a node that was not applying stays behind until
 *    it has the schema changes of that time, because their commits have not waited for it. A node
 *    that was sick stays behind for a while too (node/progress.h).
 * 3. A slow applier, or a commit that holds up the later ones, counts only while another member is
 *    ready and has no backlog. Work that all nodes do at once does not take them out of service.
 */
#include "changes.h"
#include "flow_control.h"
#include "lock_host.h"
#include "progress_watch.h"
#include "schema_lag.h"
#include "stall_watch.h"
#include "worker.h"

#include "operate/copy/copy.h"
#include "state/member/damage.h"
#include "state/member/disk_space.h"
#include "state/member/health.h"
#include "placement.h"
#include "state/member/serving.h"
#include "state/applier/applier_blocker.h"
#include "state/member/postmaster_status.h"
#include "state/commit/voided.h"
#include "state/member/witness.h"

#define CANNOT_APPLY_MS 1000 /* the applier retries an entry that has failed */
#define NO_APPLIER_MS 5000	 /* the raft worker restarts the applier once a second */
#define READ_POSTMASTER_MS 150

/* A group that only some nodes hold does not count, because it fails on all nodes alike. */
static bool group_lacks_leader(void)
{
	for (NdGroupId g = 0; g < raft_worker_groups(); g++)
		if (nodedb_groups[g].status.raft.leader == 0 && !replica_status_is_placed(g))
			return true;
	return nodedb_shared->has_sequencer && nodedb_shared->sequencer.raft.leader == 0 &&
		   !node_limits_sequencer(rw.node);
}

static bool group_is_frozen(void)
{
	for (NdGroupId g = 0; g < raft_worker_groups(); g++)
		if (nodedb_groups[g].status.frozen != NULL)
			return true;
	return nodedb_shared->has_sequencer && nodedb_shared->sequencer.frozen != NULL;
}

/* A new node usually begins with a copy. That is part of its start, unless the copy fails. */
static bool copies_to_join(void)
{
	const NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self && s->members[i].role == RAFT_VOTER)
			return false;
	return !pg_atomic_read_u32(&nodedb_shared->caught_up) &&
		   copy_stopped(NULL, NULL) == COPY_FAILURE_NONE;
}

/* If most log disks are full, nothing commits, and every node can still answer reads. */
static bool log_holds_node_back(void)
{
	return (pg_atomic_read_u32(&nodedb_health->log_full) ||
			(copy_shared->log_needs_copy && !copies_to_join())) &&
		   node_is_behind(rw.node);
}

/* If most disks are full, the nodes must stay in service for the commands that free space. */
static bool is_alone_without_space(void)
{
	return disk_space_exhausted() != NULL && !nodedb_health->group_lacks_space[PLACEMENT_DEFAULT] &&
		   pg_atomic_read_u32(&nodedb_health->other_is_ready);
}

static bool is_not_applying(void)
{
	static uint64 cannot_apply_since_ms = 0;
	static uint64 no_applier_since_ms = 0;
	bool cannot_apply = voided_shared->stands_at[0] != '\0' || log_holds_node_back() ||
						is_alone_without_space() || node_waits_for_lost_group(rw.node);
	bool no_applier =
		pg_atomic_read_u32(&nodedb_health->no_worker) &&
		pg_atomic_read_u64(&nodedb_shared->turn) < pg_atomic_read_u64(&nodedb_shared->tickets_end);
	int stalled_pid = stall_watch_find();
	int blocker;

	pg_atomic_write_u32(&nodedb_health->stalled_pid, stalled_pid);
	cannot_apply = serving_has_lasted(&cannot_apply_since_ms, cannot_apply, CANNOT_APPLY_MS);
	no_applier = serving_has_lasted(&no_applier_since_ms, no_applier, NO_APPLIER_MS);
	/* A slow disk that all nodes share must not take them all out of service. */
	return cannot_apply || no_applier || group_is_frozen() || applier_is_blocked(&blocker) ||
		   (stalled_pid != 0 && pg_atomic_read_u32(&nodedb_health->other_is_ready));
}

/* Invariant 2. Every schema change has a part in the default group. */
static bool lacks_missed_entries(bool not_applying)
{
	static uint64 missed_index = 0;

	if (not_applying)
		missed_index = nodedb_groups[PLACEMENT_DEFAULT].status.raft.commit;
	return missed_index != 0 && !witness_is_self() &&
		   nodedb_watermark(PLACEMENT_DEFAULT) < missed_index;
}

/* A shutdown cannot be canceled. */
static bool server_is_stopping(void)
{
	static uint64 next_read_ms = 0;
	static bool stopping = false;

	if (!stopping && serving_clock_ms() >= next_read_ms)
	{
		next_read_ms = serving_clock_ms() + READ_POSTMASTER_MS;
		stopping = postmaster_status_read() == POSTMASTER_STOPPING;
	}
	return stopping;
}

bool serving_watch_peer_is_ready(uint32 index)
{
	const NodedbShared *s = nodedb_shared;

	return s->members[index].node != s->self && s->member_connected[index] &&
		   s->members[index].drained == 0 && s->member_health[index].seen.known &&
		   member_health_reason(&s->member_health[index].seen) == SERVING_READY;
}

static bool other_member_is_ready(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (serving_watch_peer_is_ready(i))
			return true;
	return false;
}

bool serving_watch_has_left(void)
{
	const NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self)
			return false;
	/* A node that is still joining may know only an older list of members. */
	return s->self <= s->newest_member && pg_atomic_read_u32(&nodedb_shared->caught_up);
}

static bool has_lost_sequencer(bool has_majority)
{
	static uint64 since_ms = 0;

	return serving_has_lasted(&since_ms,
							  has_majority && node_limits_sequencer(rw.node) &&
								  nodedb_shared->sequencer.raft.leader == 0,
							  serving_patience_ms());
}

void serving_watch_turn(void)
{
	static uint64 no_leader_since_ms = 0;
	bool has_majority = node_hears_majority(rw.node);
	/* After a partition has healed, the election gets its full time. */
	bool no_leader = serving_has_lasted(&no_leader_since_ms, has_majority && group_lacks_leader(),
										serving_patience_ms());
	const Progress *progress = progress_watch_result();
	ServingReason measured = progress_serving_reason(progress);
	bool not_applying = is_not_applying() || measured == SERVING_NOT_APPLYING;
	bool catches_up = lacks_missed_entries(not_applying);
	ServingReason reason = SERVING_READY;

	(void) damage_table_count(); /* loads the list, which serving_check() must not do */
	if (serving_watch_has_left())
		reason = SERVING_REMOVED;
	else if (!has_majority)
		reason = SERVING_NO_MAJORITY;
	else if (server_is_stopping())
		reason = SERVING_STOPPING;
	else if (not_applying)
		reason = SERVING_NOT_APPLYING;
	else if (no_leader || measured == SERVING_NO_LEADER)
		reason = SERVING_NO_LEADER;
	else if (catches_up || measured == SERVING_BEHIND)
		reason = SERVING_BEHIND;
	schema_lag_turn(has_majority, not_applying);
	lock_yield_set(not_applying || progress->outpaced ||
				   (progress->far_behind && progress->peers_are_current));
	pg_atomic_write_u32(&nodedb_health->other_is_ready, other_member_is_ready());
	pg_atomic_write_u32(&nodedb_health->no_sequencer, has_lost_sequencer(has_majority));
	pg_atomic_write_u32(&nodedb_health->watched_reason, reason);
	pg_atomic_write_u64(&nodedb_health->watched_at_ms, serving_clock_ms());
}
