/*
 * recovery_host.c: runs node_recover_group() for a backend, and publishes the recent recoveries
 * (../state/replica/group_recovery.h).
 */
#include "worker.h"

#include "state/replica/group_recovery.h"
#include "state/member/health.h"
#include "node/recovery/recovery.h"
#include "state/member/serving.h"
#include "state/commit/voided.h"

#include "lib/stringinfo.h"
#include "utils/timestamp.h"

#define RECENT_MS (24 * 3600 * 1000)

static bool is_running = false;
static TimestampTz deadline;
static NodeRecovery recovery;

static void finish_command(NdStatus status, const char *text, const char *detail, const char *hint)
{
	NodedbCommand *c = &nodedb_shared->command;

	c->status = status;
	c->sqlerrcode = status == ND_NOLEADER ? 0 : ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
	strlcpy(c->text, text, sizeof(c->text));
	strlcpy(c->detail, detail, sizeof(c->detail));
	strlcpy(c->hint, hint, sizeof(c->hint));
	is_running = false;
	c->change = 0;
	pg_write_barrier();
	pg_atomic_write_u32(&c->done, 1);
	SetLatch(&ProcGlobal->allProcs[c->pgprocno].procLatch);
}

static char *format_result(void)
{
	const RecoveryReport *report = &recovery.report;
	StringInfoData text;

	initStringInfo(&text);
	appendStringInfo(&text, "%u|" UINT64_FORMAT "|" UINT64_FORMAT "|%u|{", recovery.survivor,
					 (uint64) report->kept_index,
					 (uint64) (Max(recovery.known_commit, report->kept_index) - report->kept_index),
					 report->finished_count);
	for (uint32 i = 0; i < Min(report->lost_count, RECOVERY_NAMED_MAX); i++)
		appendStringInfo(&text, "%s%u.%u." UINT64_FORMAT, i > 0 ? "," : "", report->lost[i].node,
						 report->lost[i].incarnation, (uint64) report->lost[i].counter);
	appendStringInfo(&text, "}|%c",
					 report->has_unnamed || report->lost_count > RECOVERY_NAMED_MAX ? 't' : 'f');
	appendStringInfo(&text, "|" UINT64_FORMAT,
					 (uint64) (recovery.was_finished ? recovery.requested_at : 0));
	return text.data;
}

static void report_timeout(void)
{
	static const char *const details[] = {
		[RECOVERY_ASKING] = "Not all connected nodes have answered, or a majority of the group's "
							"replicas is connected. Nothing was changed.",
		[RECOVERY_REQUESTED] = "The leader of group 0 has not confirmed the recovery, which may "
							   "still take place.",
		[RECOVERY_RECORDED] = "The recovery has begun, and continues in the background. It may be "
							  "waiting for another data group, or the sequencer, that has no "
							  "majority."};

	finish_command(
		ND_NOLEADER, psprintf("could not recover data group %u in time", recovery.group),
		details[recovery.stage],
		"See nodedb.status(), recover any other lost groups, and call the function again for the "
		"result.");
}

void recovery_host_turn(void)
{
	const NodedbCommand *c = &nodedb_shared->command;
	NdStatus status;

	if (!is_running)
	{
		is_running = true;
		recovery = (NodeRecovery){.group = c->number, .requested_at = GetCurrentTimestamp()};
		deadline = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), c->timeout_ms);
	}
	status = c->pid != 0 ? node_recover_group(rw.node, &recovery) : ND_BUSY;
	if (status == ND_OK)
		finish_command(status, format_result(), "", "");
	else if (status == ND_INVALID)
		finish_command(status, psprintf("data group %u has not lost its majority", recovery.group),
					   "The group has a leader.",
					   "To replace the replicas of a lost node, use nodedb.remove_node().");
	else if (status == ND_NOTFOUND)
		finish_command(status,
					   psprintf("cannot recover data group %u without a replica", recovery.group),
					   "No connected node has all rows of the group.",
					   "Start a node that has a replica, or restore the cluster from a backup.");
	else if (status != ND_BUSY)
		finish_command(status, psprintf("could not recover data group %u", recovery.group),
					   "This node has stopped.", "See nodedb.status().");
	else if (recovery.stage == RECOVERY_ASKING && serving_lacks_sequencer())
		finish_command(ND_NOLEADER,
					   psprintf("cannot recover data group %u while the sequencer has no leader",
								recovery.group),
					   "Nothing was changed.", SERVING_SEQUENCER_REMEDY);
	else if (c->pid == 0 || GetCurrentTimestamp() >= deadline)
		report_timeout();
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
