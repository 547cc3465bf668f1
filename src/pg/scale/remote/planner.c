/*
 * planner.c: restricts plans to what the remote access method can run.
 *
 * A bitmap scan and an index-only scan read the local index without asking the table, so they would
 * find it empty. A parallel worker has no branch, and could not see the transaction's changes in one.
 */
#include "index_limits.h"
#include "sizes.h"
#include "storage_internal.h"

#include "capture/index_values.h"
#include "hooks.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/transam.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/plancat.h"

/* What heap assumes for a table that has never been vacuumed. */
#define UNKNOWN_PAGES 10

bool remote_planner_allows_all_scans;
bool remote_scans_are_only_explained;

static void estimate_size(Relation rel, int32 *widths, BlockNumber *pages, double *tuples,
						  double *all_visible)
{
	int row_bytes = get_rel_data_width(rel, widths) + SizeofHeapTupleHeader + sizeof(ItemIdData);

	*all_visible = 0;
	*pages = Max(rel->rd_rel->relpages, UNKNOWN_PAGES);
	*tuples = rel->rd_rel->relpages > 0 && rel->rd_rel->reltuples > 0
				  ? rel->rd_rel->reltuples
				  : (double) *pages * BLCKSZ / row_bytes;
	if (remote_is_empty())
	{
		*pages = 0;
		*tuples = 0;
	}
}

static bool calls_queries(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (check_functions_in_node(node, user_code_checker, context))
		return true;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, calls_queries, context, 0);
	return expression_tree_walker(node, calls_queries, context);
}

PlannedStmt *remote_plan(Query *query, PlannerCall *call)
{
	/* A prepared statement can outlast the setting of a factor, which needs several groups. */
	bool needs_size = placement_groups() > 1 && sizes_prepare_query(query);

	if ((call->options & CURSOR_OPT_PARALLEL_OK) && replicas_lack_groups() &&
		(needs_size || calls_queries((Node *) query, NULL)))
		call->options &= ~CURSOR_OPT_PARALLEL_OK;
	return planner_next(query, call);
}

static bool is_remote(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	bool remote = row_storage_is_remote(rel);

	table_close(rel, NoLock);
	return remote;
}

/*
 * A parallel worker decides by the table's group alone. Its leader may have the rows on this node,
 * because it is loading the table or has created it (ddl/gather.c).
 */
static bool is_in_remote_group(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	bool remote = nodedb_is_distributed(rel) && replicas_group_is_remote(replicas_table_group(rel));

	table_close(rel, NoLock);
	return remote;
}

/* The replica's keys come from its own OIDs, and this node's search key would not find them. */
static List *without_keys_from_oids(List *indexes)
{
	ListCell *cell;

	foreach (cell, indexes)
	{
		IndexOptInfo *info = lfirst(cell);
		Relation index;

		if (info->indexprs == NIL || info->hypothetical)
			continue;
		index = index_open(info->indexoid, NoLock);
		if (index_values_depend_on_oids(index))
			indexes = foreach_delete_current(indexes, cell);
		index_close(index, NoLock);
	}
	return indexes;
}

void remote_relation_info(PlannerInfo *root, Oid relid, bool inheritance_parent, RelOptInfo *rel)
{
	ListCell *cell;

	if (!replicas_lack_groups() || relid < FirstNormalObjectId)
		return;
	if (is_in_remote_group(relid))
	{
		root->glob->parallelModeOK = false;
		rel->rel_parallel_workers = 0; /* for index builds */
	}
	if (!is_remote(relid))
		return;
	rel->indexlist = without_keys_from_oids(rel->indexlist);
	index_limits_restrict(root, rel);
	foreach (cell, rel->indexlist)
	{
		IndexOptInfo *index = lfirst(cell);

		index->amcanmarkpos = false;
		if (remote_planner_allows_all_scans)
			continue;
		index->amhasgetbitmap = false;
		index->amcanorderbyop = false;
		memset(index->canreturn, false, index->ncolumns * sizeof(bool));
	}
}

void planner_install(TableAmRoutine *routine)
{
	routine->relation_estimate_size = estimate_size;
}
