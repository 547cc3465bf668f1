/*
 * serving.c: decides whether this node can serve clients (serving.h).
 *
 * Conditions that count only after they have lasted for a while are timed by the raft worker
 * (raft_worker/serving_watch.c). This file combines them with the flags of other processes.
 */
#include "serving.h"

#include "damage.h"
#include "health.h"
#include "shmem.h"
#include "util/monotonic.h"

#define PATIENCE_ELECTION_TIMEOUTS 5
#define PATIENCE_MIN_MS 3000

#define SEE_STATUS "An administrator can find the cause and the remedy with SELECT nodedb.status()."

static const struct
{
	const char *detail;
	const char *hint;
} texts[SERVING_REASONS] = {
	[SERVING_READY] = {"The node can serve clients.", ""},
	[SERVING_NOT_A_MEMBER] = {"The server is not a member of a cluster.",
							  "Call nodedb.init_cluster() or nodedb.join_cluster()."},
	[SERVING_STARTING] = {"The node has not caught up with the cluster since it started.",
						  "Wait until the node has caught up."},
	[SERVING_DRAINED] = {"An administrator has drained the node.",
						 "To return the node to service, call nodedb.resume_node()."},
	[SERVING_NO_MAJORITY] = {"A majority of the voting nodes is down or unreachable from this "
							 "node.",
							 "Start the nodes that are down, or repair the network."},
	[SERVING_NO_LEADER] = {"A Raft group has had no leader that this node can reach for longer "
						   "than an election takes.",
						   SEE_STATUS},
	[SERVING_NOT_APPLYING] = {"The node cannot apply committed changes, so its tables are out of "
							  "date.",
							  SEE_STATUS},
	[SERVING_DAMAGED] = {"Tables on the node differ from those of the other nodes and are out of "
						 "service until they are repaired.",
						 SEE_STATUS},
	[SERVING_QUARANTINED] = {"The node has diverged from the cluster and applies no more changes.",
							 SEE_STATUS},
	[SERVING_FAILED] = {"The node cannot use its replicated log.", SEE_STATUS},
	[SERVING_REMOVED] = {"The node was removed from its cluster and receives no more changes.",
						 "Stop this server, and remove it from connection strings and load "
						 "balancers."},
	[SERVING_UNRESPONSIVE] = {"The raft worker of the node has exited or is not making progress.",
							  "Check the server log, the log disk and the load of the machine."},
	[SERVING_WITNESS] = {"The node is a witness, which votes but stores no tables.",
						 "Remove the witness from connection strings and load balancers."},
	[SERVING_STOPPING] = {"PostgreSQL is shutting down.",
						  "A smart shutdown ends when all sessions have disconnected."},
	[SERVING_BEHIND] = {"The node has a backlog of committed changes, and needs time to catch up.",
						SEE_STATUS},
};

uint64 serving_clock_ms(void)
{
	return monotonic_ms() + 1;
}

bool serving_has_lasted(uint64 *since_ms, bool condition, uint64 duration_ms)
{
	uint64 now_ms = serving_clock_ms();

	if (!condition)
		*since_ms = 0;
	else if (*since_ms == 0)
		*since_ms = now_ms;
	return condition && now_ms - *since_ms >= duration_ms;
}

uint64 serving_patience_ms(void)
{
	return Max((uint64) PATIENCE_ELECTION_TIMEOUTS * nodedb_election_timeout, PATIENCE_MIN_MS);
}

void serving_note_probe(void)
{
	if (nodedb_health != NULL)
		pg_atomic_write_u64(&nodedb_health->probed_at_ms, serving_clock_ms());
}

static bool raft_worker_is_unresponsive(void)
{
	uint64 watched_at_ms = pg_atomic_read_u64(&nodedb_health->watched_at_ms);

	return nodedb_shared->raft_pid == 0 ||
		   (watched_at_ms != 0 && serving_clock_ms() > watched_at_ms + serving_patience_ms());
}

/* damage_table_count() may read a file, so the raft worker calls it and this only reads the count. */
static bool has_damaged_tables(void)
{
	uint32 count = pg_atomic_read_u32(&damage_shared->table_count);

	return count != 0 && count != PG_UINT32_MAX;
}

static ServingReason find_reason(void)
{
	MemberState state;
	ServingReason watched;

	if (nodedb_shared == NULL)
		return SERVING_NOT_A_MEMBER;
	if (pg_atomic_read_u32(&nodedb_health->removed))
		return SERVING_REMOVED;
	state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
	switch (state)
	{
		case MEMBER_NONE:
			return SERVING_NOT_A_MEMBER;
		case MEMBER_STARTING:
			return SERVING_STARTING;
		case MEMBER_QUARANTINED:
			return damage_shared->are_discarded ? SERVING_NOT_APPLYING : SERVING_QUARANTINED;
		case MEMBER_FAILED:
			return SERVING_FAILED;
		case MEMBER_RUNNING:
		case MEMBER_WITNESS:
			break;
	}
	if (raft_worker_is_unresponsive())
		return SERVING_UNRESPONSIVE;
	watched = (ServingReason) pg_atomic_read_u32(&nodedb_health->watched_reason);
	if (watched != SERVING_READY)
		return watched;
	if (!pg_atomic_read_u32(&nodedb_shared->caught_up))
		return SERVING_STARTING;
	if (has_damaged_tables())
		return SERVING_DAMAGED;
	if (pg_atomic_read_u32(&nodedb_health->drained))
		return SERVING_DRAINED;
	return state == MEMBER_WITNESS ? SERVING_WITNESS : SERVING_READY;
}

/* In find_reason(), a more serious reason such as quarantine can hide the last two. */
static ServingReason find_reason_for_doubt(void)
{
	ServingReason reason = find_reason();

	if (reason == SERVING_REMOVED || reason == SERVING_FAILED || reason == SERVING_NOT_A_MEMBER)
		return reason;
	if (raft_worker_is_unresponsive())
		return SERVING_UNRESPONSIVE;
	if (pg_atomic_read_u32(&nodedb_health->watched_reason) == SERVING_NO_MAJORITY)
		return SERVING_NO_MAJORITY;
	return SERVING_READY;
}

const char *serving_doubt_about_members(void)
{
	ServingReason reason = find_reason_for_doubt();

	return reason == SERVING_READY ? NULL : serving_reason_predicate(reason);
}

static bool refuses_sessions(ServingReason reason)
{
	/* The other tables still work, and one bad page on each node must not stop the cluster. */
	if (reason == SERVING_DAMAGED)
		return pg_atomic_read_u32(&nodedb_health->other_is_ready) != 0;
	return reason != SERVING_READY && reason != SERVING_NOT_A_MEMBER && reason != SERVING_DRAINED;
}

bool serving_misses_commits(ServingReason reason)
{
	return reason == SERVING_REMOVED || reason == SERVING_NO_MAJORITY ||
		   reason == SERVING_NOT_APPLYING || reason == SERVING_QUARANTINED ||
		   reason == SERVING_FAILED || reason == SERVING_UNRESPONSIVE;
}

bool serving_lacks_sequencer(void)
{
	return pg_atomic_read_u32(&nodedb_health->no_sequencer) != 0;
}

Serving serving_check(void)
{
	ServingReason reason = find_reason();

	return (Serving){.ready = reason == SERVING_READY,
					 .refuses = refuses_sessions(reason),
					 .reason = reason,
					 .code = serving_reason_code(reason),
					 .detail = texts[reason].detail,
					 .hint = texts[reason].hint};
}
