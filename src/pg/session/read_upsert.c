/*
 * read_upsert.c: makes INSERT ... ON CONFLICT wait for the shards that its rows are routed to.
 *
 * The plan names only the partitioned table, so the statement cannot wait for the right groups
 * before it starts. It need not: ON CONFLICT searches under a dirty snapshot, and in READ COMMITTED
 * it updates a row that the statement's snapshot does not show. So it waits for a group just before
 * it first searches one of the group's indexes, and keeps its snapshot.
 */
#include "read_internal.h"

#include "capture/writeset.h"
#include "read_partial.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

static int open_upsert_count; /* started plans that have not been freed */

static bool is_upsert(const Plan *plan)
{
	return plan != NULL && IsA(plan, ModifyTable) &&
		   ((const ModifyTable *) plan)->onConflictAction != ONCONFLICT_NONE;
}

bool read_upsert_in_plan(const PlannedStmt *plan)
{
	bool found = is_upsert(plan->planTree);
	ListCell *cell;

	foreach (cell, plan->subplans)
		found |= is_upsert(lfirst(cell));
	return found;
}

static void end_upsert(void *arg)
{
	open_upsert_count--;
}

void read_upsert_started(QueryDesc *query)
{
	MemoryContextCallback *callback;

	if (!read_upsert_in_plan(query->plannedstmt))
		return;
	callback = MemoryContextAllocZero(query->estate->es_query_cxt, sizeof(*callback));
	callback->func = end_upsert;
	MemoryContextRegisterResetCallback(query->estate->es_query_cxt, callback);
	open_upsert_count++;
}

void read_before_index_scan(Relation rel)
{
	ReadGroups one = {0};
	NdGroupId group;

	/* B-tree's uniqueness check comes here with a page locked, after ON CONFLICT's own search. */
	if (open_upsert_count == 0 || InterruptHoldoffCount > 0 || apply_active ||
		!nodedb_is_distributed(rel))
		return;
	group = writeset_group(RelationGetRelid(rel));
	if (read_view_is_needed() && remote_tables_empty == 0)
		read_partial_before_upsert(group);
	if (replicas_group_is_remote(group))
		return;
	one.some = bms_make_singleton((int) group);
	if (rel->rd_rel->relispartition && !IsolationUsesXactSnapshot() && read_wanted() &&
		!read_has_waited(&one))
	{
		if (read_wait(&one, false) == READ_RENEW)
			read_snapshot_keep(GetTransactionSnapshot());
		read_mark_waited(&one);
	}
	bms_free(one.some);
}
