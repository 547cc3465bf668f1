/*
 * diagnose_replicas.c: what nodedb.status() and the metrics say about a cluster with a replication
 * factor. These problems concern a group, so the node itself stays ready.
 */
#include "diagnose.h"

#include "state/replica/automatic_moves.h"
#include "state/member/health.h"
#include "metrics.h"
#include "placement.h"
#include "scale/remote/link_port.h"
#include "scale/remote/storage.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "state/commit/voided.h"

#include "utils/guc.h"
#include "utils/timestamp.h"

#define GROUPS_NAMED 8

static void append_absent_replicas(StringInfo out, NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
		if (all.replicas[i].state == REPLICA_READY && !all.replicas[i].connected)
			appendStringInfo(out, "%s%u", out->len > 0 ? ", " : "", all.replicas[i].node);
}

static bool diagnose_awaited_backups(Diagnosis *t)
{
	const char *awaited = restored_part_awaited_groups();

	if (awaited == NULL)
		return false;
	t->state = psprintf("running, but THE RESTORED CLUSTER LACKS DATA GROUPS %s", awaited);
	t->clients = "Schema changes, and statements that need a table of such a group, fail with "
				 "SQLSTATE 57P03.";
	t->remedy = RESTORED_PART_HINT;
	return true;
}

static bool is_under_way(const RecoveryStatus *recovery)
{
	return recovery->is_running && replica_status_is_connected(recovery->survivor);
}

static bool is_being_recovered(NdGroupId group)
{
	const ReplicaStatus *status = &nodedb_health->replicas;

	for (uint32 i = 0; i < status->recovery_count; i++)
		if (status->recoveries[i].group == group)
			return is_under_way(&status->recoveries[i]);
	return false;
}

static const RecoveryStatus *find_running_recovery(void)
{
	const ReplicaStatus *status = &nodedb_health->replicas;

	for (uint32 i = 0; i < status->recovery_count; i++)
		if (is_under_way(&status->recoveries[i]))
			return &status->recoveries[i];
	return NULL;
}

bool diagnose_running_recovery(Diagnosis *t)
{
	const RecoveryStatus *recovery = find_running_recovery();

	if (recovery == NULL)
		return false;
	t->state = psprintf("running, but GROUP %u IS BEING RECOVERED on node %u", recovery->group,
						recovery->survivor);
	t->clients = "Schema changes, and statements that need a table of that group, wait or fail.";
	t->remedy =
		psprintf("Call nodedb.recover_group(%u) to wait for the result. If the recovery does "
				 "not finish, recover any other lost group, and see nodedb.status() on node %u.",
				 recovery->group, recovery->survivor);
	return true;
}

bool diagnose_lost_parts(Diagnosis *t)
{
	const ReplicaStatus *status = &nodedb_health->replicas;
	StringInfoData groups;
	uint32 count = 0;
	bool is_uncertain = false;

	initStringInfo(&groups);
	for (uint32 i = 0; i < status->recovery_count; i++)
	{
		const RecoveryStatus *recovery = &status->recoveries[i];

		if (!replica_status_has_lost_parts(recovery))
			continue;
		is_uncertain |= recovery->report.has_unnamed;
		appendStringInfo(&groups, "%s%u", count++ > 0 ? ", " : "", recovery->group);
	}
	if (count == 0)
		return false;
	t->state =
		psprintf("running, but TRANSACTIONS %s HALF APPLIED after the recovery of group%s %s",
				 is_uncertain ? "MAY BE" : "ARE", count > 1 ? "s" : "", groups.data);
	t->clients =
		"Their changes are missing in a recovered group for good, but are visible in their "
		"other groups.";
	t->remedy =
		"Repeat or undo those changes by hand. nodedb.recover_group() shows a group's result "
		"again. This report ends a day after the recovery.";
	return true;
}

bool diagnose_unavailable_groups(Diagnosis *t)
{
	StringInfoData groups;
	StringInfoData nodes;
	uint32 count = 0;

	if (diagnose_awaited_backups(t))
		return true;
	initStringInfo(&groups);
	initStringInfo(&nodes);
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
	{
		if (!replica_status_is_unavailable(group) || is_being_recovered(group))
			continue;
		if (count == 0)
			append_absent_replicas(&nodes, group);
		if (++count <= GROUPS_NAMED)
			appendStringInfo(&groups, "%s%u", count > 1 ? ", " : "", group);
	}
	if (count == 0)
		return false;
	t->state =
		psprintf("running, but NO MAJORITY IN GROUP%s %s%s", count > 1 ? "S" : "", groups.data,
				 count > GROUPS_NAMED ? psprintf(" and %u more", count - GROUPS_NAMED) : "");
	t->clients = "Schema changes, and statements that need a table of such a group, fail with "
				 "SQLSTATE 57P03. Other statements are not affected, except on a node that is not "
				 "ready because it waits for such a group.";
	t->remedy =
		psprintf("Start the nodes that hold the group%s, or repair the network to them. "
				 "nodedb.replicas lists the nodes of each group. If they are lost for good, "
				 "use nodedb.recover_group().",
				 count == 1 && nodes.len > 0 ? psprintf(" (%s)", nodes.data) : "");
	return true;
}

static bool diagnose_voided_part(Diagnosis *t)
{
	const VoidedPart *part = &voided_shared->skipped;

	if (!voided_part_is_recent())
		return false;
	t->state = psprintf("running, but A TRANSACTION IS HALF APPLIED (%u.%u." UINT64_FORMAT
						" is committed, and its part in group %u is voided)",
						part->txn.node, part->txn.incarnation, part->txn.counter, part->group);
	t->clients = "The transaction's changes are missing in that group for good, but are visible in "
				 "its other groups.";
	t->remedy =
		"Repeat or undo those changes by hand. They are saved in " VOIDED_DIRECTORY " in the "
		"data directory. This report ends after a day, or when the server restarts.";
	return true;
}

bool diagnose_stalled_commit(Diagnosis *t)
{
	const ReplicaStatus *status = &nodedb_health->replicas;
	const TxnId *txn = &status->stalled.txn;

	if (status->stalled_group == 0)
		return diagnose_voided_part(t);
	t->state =
		psprintf("running, but A TRANSACTION IS HALF APPLIED (%u.%u." UINT64_FORMAT
				 " is committed, and group %u has not applied its part for " UINT64_FORMAT " s)",
				 txn->node, txn->incarnation, txn->counter, status->stalled_group,
				 status->stalled.age_ms / 1000);
	t->clients = "Strong reads of that group wait or fail. The transaction's other groups may "
				 "already show their parts.";
	t->remedy = psprintf("Start the nodes that nodedb.replicas lists for group %u. The group then "
						 "applies its part. The server log names each such transaction.",
						 status->stalled_group);
	return true;
}

bool diagnose_blocked_move(Diagnosis *t)
{
	ReplicaStatus *status = &nodedb_health->replicas;
	uint32 count = Min(pg_atomic_read_u32(&status->move_count), REPLICA_STATUS_MOVES);

	for (uint32 i = 0; i < count; i++)
	{
		char *obstacle = replica_status_obstacle(&status->moves[i]);

		if (obstacle == NULL || is_being_recovered(status->moves[i].group) ||
			restored_part_is_awaited(status->moves[i].group))
			continue;
		t->state = psprintf("running, but the move of %s is stuck, because %s",
							replica_status_describe(&status->moves[i]), obstacle);
		t->clients = "The move itself does not affect clients. The group keeps its old replicas.";
		t->remedy = "Fix that cause, and the move continues by itself. If the target is lost for "
					"good, remove it with nodedb.remove_node().";
		return true;
	}
	return false;
}

/* A group that is available, but would not be after one more failure. */
static bool is_at_risk(NdGroupId group)
{
	ReplicaCounts counts;

	if (!replica_status_is_placed(group))
		return false;
	counts = replica_status_count(group);
	return counts.connected == counts.voters / 2 + 1;
}

static void show_under_replicated_groups(StringInfo out)
{
	uint32 count = 0;

	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
		if (replica_status_is_under_replicated(group) && ++count <= GROUPS_NAMED)
			appendStringInfo(out, "%s%u", count > 1 ? ", " : "\nunder-replicated groups: ", group);
	if (count == 0)
		return;
	if (count > GROUPS_NAMED)
		appendStringInfo(out, " and %u more", count - GROUPS_NAMED);
	if (automatic_moves_settings().replace_after_ms == 0)
		appendStringInfoString(out, "; nodedb.replace_after is off");
	else
		appendStringInfo(out,
						 "; the replicas of a node that is down for %s are recreated if the group "
						 "has a majority and another node has room",
						 GetConfigOptionByName("nodedb.replace_after", NULL, false));
}

static void show_recovered_groups(StringInfo out)
{
	const ReplicaStatus *status = &nodedb_health->replicas;

	for (uint32 i = 0; i < status->recovery_count; i++)
	{
		const RecoveryStatus *recovery = &status->recoveries[i];

		if (!recovery->is_running)
			appendStringInfo(
				out,
				"\nrecovered: group %u on node %u at %s; known to be lost: " UINT64_FORMAT
				" log entries, parts of %u transactions",
				recovery->group, recovery->survivor,
				timestamptz_to_str((TimestampTz) recovery->requested_at),
				(uint64) recovery->lost_entries, recovery->report.lost_count);
	}
}

void diagnose_replicas_show(StringInfo out)
{
	uint32 factor = replica_status_factor();
	uint32 moves = pg_atomic_read_u32(&nodedb_health->replicas.move_count);
	const VoidedPart *last = &voided_shared->last_part;
	uint32 held = 0;
	uint32 at_risk = 0;

	if (!replicas_are_partial())
		return;
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
	{
		held += !replicas_group_is_remote(group);
		at_risk += is_at_risk(group);
	}
	appendStringInfo(out, "\nreplication factor: %s; this node holds %u of %u data groups",
					 factor == 0 ? "every node" : psprintf("%u", factor), held, placement_groups());
	if (moves > 0)
		appendStringInfo(out, "; moves left: %u (see nodedb.replicas)", moves);
	show_under_replicated_groups(out);
	show_recovered_groups(out);
	if (voided_shared->part_count > 0)
		appendStringInfo(
			out,
			"\nvoided parts of transactions: %u; the last is that of %u.%u." UINT64_FORMAT
			" in group %u",
			voided_shared->part_count, last->txn.node, last->txn.incarnation, last->txn.counter,
			last->group);
	if (at_risk > 0)
		appendStringInfo(
			out,
			"\nwarning: %u of the data groups cannot survive the failure of another "
			"node\n  what to do: Start or remove the nodes that are not connected, and "
			"use at least three data nodes and a replication factor of 3 or more.",
			at_risk);
}

void replica_metrics(MetricSink sink, void *arg)
{
	ReplicaStatus *status = &nodedb_health->replicas;

	sink(arg, "nodedb_replication_factor", replica_status_factor(),
		 "replicas of each data group; 0 if every node holds all groups");
	sink(arg, "nodedb_replica_moves", pg_atomic_read_u32(&status->move_count),
		 "replicas that have yet to be copied or dropped");
	sink(arg, "nodedb_replica_moves_stuck", pg_atomic_read_u32(&status->blocked_move_count),
		 "moves that cannot proceed; see nodedb.status()");
	sink(arg, "nodedb_unavailable_groups", pg_atomic_read_u32(&status->unavailable_group_count),
		 "data groups of which this node reaches no majority, if there is a replication factor");
	sink(arg, "nodedb_groups_under_replicated",
		 pg_atomic_read_u32(&status->under_replicated_group_count),
		 "data groups of which this node reaches fewer ready replicas than the replication factor");
	sink(arg, "nodedb_half_applied_groups", pg_atomic_read_u32(&status->stalled_group_count),
		 "data groups that are overdue in applying their part of a committed transaction");
	sink(arg, "nodedb_remote_requests_total", pg_atomic_read_u64(&link_shared->requests),
		 "requests that this node's sessions have sent to the replicas of remote shards");
	sink(arg, "nodedb_relayed_requests_total", pg_atomic_read_u64(&link_shared->relayed_requests),
		 "requests to remote shards that have passed through this node's raft worker");
	sink(arg, "nodedb_remote_rows_total", remote_rows_total(),
		 "rows of remote shards that this node's sessions have read or written");
}
