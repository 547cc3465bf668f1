/*
 * recovery_host.c: runs node_recover_group() for a backend, and publishes the recent recoveries
 * (changes.h).
 */
#include "changes.h"
#include "worker.h"

#include "state/member/health.h"
#include "node/recovery/recovery.h"
#include "state/member/serving.h"
#include "state/commit/voided.h"

#include "utils/timestamp.h"

#define RECENT_MS (24 * 3600 * 1000)

static void fail_command(NdStatus status, const char *text, const char *detail, const char *hint)
{
	strlcpy(nodedb_shared->command.detail, detail, sizeof(nodedb_shared->command.detail));
	command_finish(status, status == ND_NOLEADER ? 0 : ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				   hint, "%s", text);
}

static void report_timeout(const NodeRecovery *recovery)
{
	static const char *const details[] = {
		[RECOVERY_ASKING] =
			"The cluster has no majority, not all connected nodes have answered, or a majority of "
			"the group's replicas is connected. Nothing was changed.",
		[RECOVERY_REQUESTED] = "The leader of group 0 has not confirmed the recovery, which may "
							   "still take place.",
		[RECOVERY_RECORDED] = "The recovery has begun, and continues in the background. It may be "
							  "waiting for another data group, or the sequencer, that has no "
							  "majority."};

	fail_command(
		ND_NOLEADER, psprintf("could not recover data group %u in time", recovery->group),
		details[recovery->stage],
		"See nodedb.status(), recover any other lost groups, and call the function again for the "
		"result.");
}

void recovery_host_turn(NodedbCommand *c)
{
	NodeRecovery *recovery = &c->recovery;
	NdStatus status = c->pid != 0 ? node_recover_group(rw.node, recovery) : ND_BUSY;

	if (status == ND_OK)
		command_finish(ND_OK, 0, NULL, "done");
	else if (status == ND_INVALID)
		fail_command(status, psprintf("data group %u has not lost its majority", recovery->group),
					 "The group has a leader.",
					 "To replace the replicas of a lost node, use nodedb.remove_node().");
	else if (status == ND_NOTFOUND)
		fail_command(status,
					 psprintf("cannot recover data group %u without a replica", recovery->group),
					 "No connected node has all rows of the group.",
					 "Start a node that has a replica, or restore the cluster from a backup.");
	else if (status == ND_COMPACTED)
		fail_command(status,
					 psprintf("cannot recover data group %u because node %u is too far behind",
							  recovery->group, recovery->survivor),
					 "That node has the group's newest rows, but cannot serve them until it has "
					 "caught up in group 1. Nothing was changed.",
					 "See nodedb.status() on that node, and try again when it has caught up.");
	else if (status != ND_BUSY)
		fail_command(status, psprintf("could not recover data group %u", recovery->group),
					 "This node has stopped.", "See nodedb.status().");
	else if (recovery->stage == RECOVERY_ASKING && serving_lacks_sequencer())
		fail_command(ND_NOLEADER,
					 psprintf("cannot recover data group %u while the sequencer has no leader",
							  recovery->group),
					 "Nothing was changed.", SERVING_SEQUENCER_REMEDY);
	else if (c->pid == 0 || GetCurrentTimestamp() >= c->deadline)
		report_timeout(recovery);
}

static bool is_worth_reporting(const RecoveryStatus *last)
{
	return last->is_running ||
		   (last->survivor == nodedb_shared->self && voided_schema_change_fails()) ||
		   !TimestampDifferenceExceeds((TimestampTz) last->requested_at, GetCurrentTimestamp(),
									   RECENT_MS);
}

uint32 recovery_host_publish(void)
{
	ReplicaStatus *status = &nodedb_health->replicas;
	uint32 half_applied_count = 0;

	status->recovery_count = 0;
	for (NdGroupId group = 2; group < raft_worker_groups(); group++)
	{
		RecoveryStatus last;

		if (!node_recovery_status(rw.node, group, &last) || !is_worth_reporting(&last))
			continue;
		half_applied_count += replica_status_has_lost_parts(&last);
		status->recoveries[status->recovery_count++] = last;
	}
	return half_applied_count;
}
