/*
 * replica_views.c: the rows of nodedb.replicas, which show the nodes that hold each data group.
 */
#include "admin/views.h"
#include "state/replica/move_state.h"
#include "placement.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"

#include "catalog/pg_authid.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_replicas);

/* Group 1, and every group of a cluster without a factor, is on all data nodes. */
static void list_data_nodes(NodeGroupReplicas *out)
{
	const NodedbShared *s = nodedb_shared;

	out->count = 0;
	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *member = &s->members[i];
		bool has_joined = member->role == RAFT_VOTER || member->learns || member->leaving;

		if (!member->witness)
			out->replicas[out->count++] =
				(NodeReplica){.node = member->node,
							  .state = has_joined ? REPLICA_READY : REPLICA_COPYING,
							  .wanted = !member->leaving};
	}
	LWLockRelease(s->status_lock);
}

static const char *state_text(const NodeReplica *replica)
{
	if (!replica->wanted)
		return replica->state == REPLICA_READY ? "leaving" : "dropping";
	if (replica->state == REPLICA_READY)
		return "ready";
	return replica->state == REPLICA_COPYING ? "copying" : "waiting";
}

/* A node's work on its replica, or NULL. An error can quote rows, so only pg_monitor may see it. */
static char *progress_text(NdGroupId group, const NodeReplica *replica)
{
	MoveProgress progress;
	StringInfoData text;

	if (!replica_status_is_placed(group) || (replica->wanted && replica->state == REPLICA_READY) ||
		!move_progress_of(replica->node, group, &progress))
		return NULL;
	initStringInfo(&text);
	if (replica->wanted && progress.source != 0)
		appendStringInfo(
			&text, "%u of %u tables, " UINT64_FORMAT " of about " UINT64_FORMAT " MB, from node %u",
			progress.tables_done, progress.tables_total, progress.bytes_done >> 20,
			progress.bytes_total >> 20, progress.source);
	if (progress.error[0] != '\0')
		appendStringInfo(&text, "%slast error: %s", text.len > 0 ? "; " : "",
						 has_privs_of_role(GetUserId(), ROLE_PG_MONITOR)
							 ? progress.error
							 : "visible to members of pg_monitor");
	return text.len > 0 ? text.data : NULL;
}

/* show_replicas(OUT group_id int, OUT node_id int, OUT state text, OUT progress text) */
Datum nodedb_show_replicas(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	NodeGroupReplicas all;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
	{
		if (restored_part_is_awaited(group))
			continue;
		if (replica_status_is_placed(group))
			replicas_get(group, &all);
		else
			list_data_nodes(&all);
		for (uint32 i = 0; i < all.count; i++)
		{
			const NodeReplica *replica = &all.replicas[i];
			char *progress = progress_text(group, replica);
			Datum values[4] = {Int32GetDatum((int32) group), Int32GetDatum((int32) replica->node),
							   CStringGetTextDatum(state_text(replica))};
			bool nulls[4] = {[3] = progress == NULL};

			if (progress != NULL)
				values[3] = CStringGetTextDatum(progress);
			tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
		}
	}
	return (Datum) 0;
}
