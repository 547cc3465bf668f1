/*
 * recovery.c: nodedb.recover_group() and nodedb.backup_nodes(), and the wait for the groups of a
 * restored server. src/node/recovery/README.md has the protocol.
 */
#include "admin/command.h"
#include "admin/views.h"
#include "node/recovery/recovery.h"
#include "placement.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "funcapi.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_recover_group);
PG_FUNCTION_INFO_V1(nodedb_backup_nodes);

#define RECOVERY_TIMEOUT_MS 60000
#define POLL_MS 20

static AttInMetadata *describe_result(FunctionCallInfo fcinfo)
{
	TupleDesc desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	return TupleDescGetAttInMetadata(desc);
}

/* ---- recover_group() ---- */

static void check_recoverable(int group)
{
	if (group < -1 || group > (int) placement_groups())
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("there is no group %d", group),
						errhint("See nodedb.groups.")));
	if (group == -1)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot recover the sequencer (group -1)"),
			 errdetail("It replaces a lost member by itself while it has a majority."),
			 errhint(
				 "If most of its members are lost for good, restore the cluster from a backup.")));
	if (group <= PLACEMENT_DEFAULT || !replica_status_is_placed(group))
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot recover group %d, which is on every node", group),
			 errdetail("The group has a majority as long as the cluster has one."),
			 errhint(
				 "If a majority of the nodes is lost, create a new cluster (docs/backup.md).")));
}

static uint64 count_lost_entries(const NodeRecovery *r)
{
	return Max(r->known_commit, r->report.kept_index) - r->report.kept_index;
}

static bool has_more_lost(const RecoveryReport *report)
{
	return report->has_unnamed || report->lost_count > RECOVERY_NAMED_MAX;
}

/* The half-applied transactions, as the text of an array. */
static char *list_lost(const RecoveryReport *report)
{
	char *list = "";

	for (uint32 i = 0; i < Min(report->lost_count, RECOVERY_NAMED_MAX); i++)
		list = psprintf("%s%s%u.%u." UINT64_FORMAT, list, i > 0 ? "," : "", report->lost[i].node,
						report->lost[i].incarnation, (uint64) report->lost[i].counter);
	return psprintf("{%s}", list);
}

static void warn_about_losses(int group, const NodeRecovery *r)
{
	StringInfoData detail;

	if (r->was_finished && r->requested_at != 0)
		ereport(NOTICE,
				(errmsg("data group %d is working, so this call has changed nothing", group),
				 errdetail("The result is that of the recovery that began at %s.",
						   timestamptz_to_str((TimestampTz) r->requested_at))));
	initStringInfo(&detail);
	appendStringInfo(&detail,
					 "The group continues from entry " UINT64_FORMAT " of the log on node %u.",
					 (uint64) r->report.kept_index, r->survivor);
	if (count_lost_entries(r) > 0)
		appendStringInfo(&detail, " At least " UINT64_FORMAT " committed entries are lost.",
						 count_lost_entries(r));
	if (r->report.lost_count > 0)
		appendStringInfo(&detail, " These transactions lack their part in this group: %s.",
						 list_lost(&r->report));
	if (has_more_lost(&r->report))
		appendStringInfoString(&detail, " Transactions that span groups and are not named here may "
										"lack their part in this group.");
	ereport(WARNING,
			(errmsg("data group %d is recovered, but may have lost its last commits", group),
			 errdetail("%s", detail.data),
			 errhint("Check the group's data, and remove the lost nodes with "
					 "nodedb.remove_node().")));
}

static List *list_members_with_all_data(void)
{
	List *members = NIL;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].keep_all_data)
			members = lappend(members, memcpy(palloc(sizeof(NodeMember)),
											  &nodedb_shared->members[i], sizeof(NodeMember)));
	LWLockRelease(nodedb_shared->status_lock);
	return members;
}

static bool has_ready_replica(NdNodeId node, NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
		if (all.replicas[i].node == node)
			return all.replicas[i].state == REPLICA_READY;
	return false;
}

/*
 * Return a group whose rows the node gives up, or 0. The survivor does so with another lost group
 * that holds up the recovery.
 */
static NdGroupId find_discarded_group(NdNodeId node, const NodeRecovery *r)
{
	if (node != r->survivor)
		return r->group;
	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= placement_groups(); group++)
		if (group != r->group && replica_status_is_placed(group) && !has_ready_replica(node, group))
			return group;
	return 0;
}

/* The nodes are not asked whether they have slots, because they may have dropped them already. */
static void warn_about_slots(const NodeRecovery *r)
{
	List *members = list_members_with_all_data();
	ListCell *cell;

	foreach (cell, members)
	{
		const NodeMember *member = lfirst(cell);
		NdGroupId group = find_discarded_group(member->node, r);

		if (group != 0)
			ereport(WARNING,
					(errmsg("node \"%s\" loses its logical replication slots, if it has any",
							member->name),
					 errdetail("The node has nodedb.keep_all_data, but does not keep its rows of "
							   "data group %u.",
							   group),
					 errhint("Connect its consumers to a node that has kept its slots, or "
							 "resynchronize them.")));
	}
}

/* recover_group(group_id int) */
Datum nodedb_recover_group(PG_FUNCTION_ARGS)
{
	int group = PG_GETARG_INT32(0);
	const NodeRecovery *r;
	NodedbCommand *c;

	require_loaded();
	command_require_running();
	/* The survivor may have to lock the group's tables, so the caller must hold no locks. */
	PreventInTransactionBlock(true, "nodedb.recover_group()");
	check_recoverable(group);
	c = command_begin();
	c->recovery = (NodeRecovery){.group = group, .requested_at = GetCurrentTimestamp()};
	c->timeout_ms = RECOVERY_TIMEOUT_MS;
	r = &command_wait(c, COMMAND_RECOVER)->recovery;
	warn_about_losses(group, r);
	warn_about_slots(r);

	char *columns[] = {psprintf("%u", r->survivor),
					   psprintf(UINT64_FORMAT, (uint64) r->report.kept_index),
					   psprintf(UINT64_FORMAT, count_lost_entries(r)),
					   psprintf("%u", r->report.finished_count),
					   list_lost(&r->report),
					   has_more_lost(&r->report) ? "t" : "f"};

	PG_RETURN_DATUM(HeapTupleGetDatum(BuildTupleFromCStrings(describe_result(fcinfo), columns)));
}

/* ---- backup_nodes() ---- */

typedef struct BackupNode
{
	NdNodeId node;
	char name[ND_NAME_MAX];
	Bitmapset *groups;
} BackupNode;

static void append_groups(StringInfo out, const Bitmapset *groups, const char *separator)
{
	int first = bms_next_member(groups, -1);

	for (int group = first; group >= 0; group = bms_next_member(groups, group))
		appendStringInfo(out, "%s%d", group == first ? "" : separator, group);
}

/* A replica that is being moved away would be gone before the next restore point. */
static bool keeps_group(NdNodeId node, NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
		if (all.replicas[i].node == node)
			return all.replicas[i].state == REPLICA_READY && all.replicas[i].wanted;
	return false;
}

static List *list_connected_data_nodes(void)
{
	List *nodes = NIL;
	ListCell *cell;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];
		BackupNode *node = palloc0(sizeof(BackupNode));

		node->node = member->node;
		strlcpy(node->name, member->name, sizeof(node->name));
		if (!member->witness && !member->leaving && replica_status_is_connected(member->node))
			nodes = lappend(nodes, node);
	}
	LWLockRelease(nodedb_shared->status_lock);
	foreach (cell, nodes)
	{
		BackupNode *node = lfirst(cell);

		for (NdGroupId group = 1; group <= placement_groups(); group++)
			if (!replica_status_is_placed(group) || keeps_group(node->node, group))
				node->groups = bms_add_member(node->groups, (int) group);
	}
	return nodes;
}

/* The greedy approximation of a set cover. The lower node ID breaks a tie. */
static List *choose_backup_nodes(void)
{
	List *nodes = list_connected_data_nodes();
	Bitmapset *left = bms_add_range(NULL, 1, (int) placement_groups());
	List *chosen = NIL;

	while (!bms_is_empty(left))
	{
		BackupNode *best = NULL;
		int most = 0;
		ListCell *cell;

		foreach (cell, nodes)
		{
			int count = bms_num_members(bms_intersect(((BackupNode *) lfirst(cell))->groups, left));

			best = count > most ? lfirst(cell) : best;
			most = Max(most, count);
		}
		if (best == NULL)
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("no connected node can provide a backup of data group %d",
								   bms_next_member(left, -1)),
							errdetail("The group's ready replicas are down or are being moved."),
							errhint("See nodedb.replicas, and try again.")));
		chosen = lappend(chosen, best);
		left = bms_del_members(left, best->groups);
	}
	return chosen;
}

/* backup_nodes() returns table (node_id int, name text, groups int[]) */
Datum nodedb_backup_nodes(PG_FUNCTION_ARGS)
{
	FuncCallContext *call;
	const BackupNode *node;
	StringInfoData groups;
	char *fields[3];

	if (SRF_IS_FIRSTCALL())
	{
		MemoryContext caller;

		require_loaded();
		command_require_running();
		call = SRF_FIRSTCALL_INIT();
		caller = MemoryContextSwitchTo(call->multi_call_memory_ctx);
		call->attinmeta = describe_result(fcinfo);
		call->user_fctx = choose_backup_nodes();
		MemoryContextSwitchTo(caller);
	}
	call = SRF_PERCALL_SETUP();
	if (call->call_cntr == (uint64) list_length(call->user_fctx))
		SRF_RETURN_DONE(call);
	node = list_nth(call->user_fctx, (int) call->call_cntr);
	initStringInfo(&groups);
	append_groups(&groups, node->groups, ",");
	fields[0] = psprintf("%u", node->node);
	fields[1] = pstrdup(node->name);
	fields[2] = psprintf("{%s}", groups.data);
	SRF_RETURN_NEXT(call, HeapTupleGetDatum(BuildTupleFromCStrings(call->attinmeta, fields)));
}

/* ---- a restored server ---- */

char *restored_part_awaited_groups(void)
{
	Bitmapset *awaited = NULL;
	StringInfoData text;

	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= placement_groups(); group++)
		if (restored_part_is_awaited(group))
			awaited = bms_add_member(awaited, (int) group);
	initStringInfo(&text);
	append_groups(&text, awaited, ", ");
	return awaited != NULL ? text.data : NULL;
}

static bool is_coming_back(NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	return !replicas_group_is_remote(group) && all.leader == 0;
}

void restored_part_await_groups(void)
{
	const char *awaited;

	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= placement_groups(); group++)
		while (is_coming_back(group))
		{
			command_require_running();
			background_sleep(POLL_MS);
		}
	awaited = restored_part_awaited_groups();
	if (awaited != NULL)
		ereport(WARNING,
				(errmsg("the restored cluster still lacks data groups"),
				 errdetail("These groups are missing: %s.", awaited), errhint(RESTORED_PART_HINT)));
	else
		ereport(NOTICE,
				(errmsg("the restored cluster has all its data groups"),
				 errhint("Add the other nodes, and call nodedb.set_replication_factor().")));
}
