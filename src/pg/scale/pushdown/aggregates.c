/*
 * aggregates.c: chooses a partial aggregate for each shard (aggregates.h).
 *
 * PostgreSQL does not know that sending a row has a cost, and expects as many groups from an
 * expression such as date_trunc('day', t) as from its column. It would therefore send all rows for
 * the usual queries on time series and arrays. The planner has no hook at which the paths of an
 * aggregate's input could be charged, so this file replaces the planner's choice.
 *
 * Invariant: the new path only combines partial aggregates that the planner has made itself.
 */
#include "aggregates.h"

#include "costs.h"

#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"

/* A path that returns its first group after this share of its cost can be the best for a LIMIT. */
#define QUICK_START_SHARE 0.1

static RelOptInfo *find_partial_aggregate(const PlannerInfo *root, Relids relids)
{
	ListCell *cell;

	foreach (cell, root->upper_rels[UPPERREL_PARTIAL_GROUP_AGG])
		if (bms_equal(lfirst_node(RelOptInfo, cell)->relids, relids))
			return lfirst(cell);
	return NULL;
}

/* Add a partial aggregate for each shard. Returns false if a shard has none. */
static bool add_shard_paths(const PlannerInfo *root, RelOptInfo *rel, List **paths)
{
	const RelOptInfo *partial;
	Path *path;

	check_stack_depth();
	if (IS_DUMMY_REL(rel))
		return true;
	if (IS_PARTITIONED_REL(rel))
	{
		for (int i = 0; i < rel->nparts; i++)
			if (rel->part_rels[i] != NULL && !add_shard_paths(root, rel->part_rels[i], paths))
				return false;
		return true;
	}
	partial = find_partial_aggregate(root, rel->relids);
	path = partial != NULL ? partial->cheapest_total_path : NULL;
	if (path == NULL || (!IsA(path, AggPath) && !IsA(path, GroupPath)))
		return false;
	*paths = lappend(*paths, path);
	return true;
}

static bool has_remote_shard(const PlannerInfo *root, const List *paths)
{
	ListCell *cell;

	foreach (cell, paths)
		if (costs_has_remote_table(root, ((Path *) lfirst(cell))->parent->relids))
			return true;
	return false;
}

static List *keys_of(const Path *path)
{
	return IsA(path, AggPath) ? ((const AggPath *) path)->groupClause
							  : ((const GroupPath *) path)->groupClause;
}

/* The statistics tell the number of groups only for plain columns. */
static bool is_group_count_known(const PlannerInfo *root, const List *keys)
{
	ListCell *cell;

	foreach (cell, keys)
		if (!IsA(get_sortgroupclause_expr(lfirst(cell), root->processed_tlist), Var))
			return false;
	return keys != NIL;
}

/* Keep the paths that need not read all rows. */
static void remove_paths_that_send_all_rows(const PlannerInfo *root, RelOptInfo *grouped)
{
	ListCell *cell;

	foreach (cell, grouped->pathlist)
	{
		const Path *path = lfirst(cell);

		if (!IsA(path, MinMaxAggPath) &&
			(root->tuple_fraction <= 0 ||
			 path->startup_cost > QUICK_START_SHARE * path->total_cost))
			grouped->pathlist = foreach_delete_current(grouped->pathlist, cell);
	}
}

void aggregates_prefer_partial(PlannerInfo *root, RelOptInfo *input, RelOptInfo *grouped,
							   const GroupPathExtraData *extra)
{
	RelOptInfo *partial = find_partial_aggregate(root, grouped->relids);
	AggStrategy strategy = root->parse->groupClause != NIL ? AGG_HASHED : AGG_PLAIN;
	List *shards = NIL;
	List *keys;
	Path *append;
	double group_count;

	if (partial == NULL || !IS_PARTITIONED_REL(input) || root->parse->groupingSets != NIL ||
		(strategy == AGG_HASHED && !(extra->flags & GROUPING_CAN_USE_HASH)))
		return;
	if (!add_shard_paths(root, input, &shards) || shards == NIL || !has_remote_shard(root, shards))
		return;
	keys = keys_of(linitial(shards));
	append = (Path *) create_append_path(root, partial, shards, NIL, NIL, NULL, 0, false, -1);
	if (is_group_count_known(root, keys) &&
		append->rows > GROUPS_PER_ROW_MAX * input->cheapest_total_path->rows)
		return;
	group_count = ((Path *) linitial(grouped->pathlist))->rows;
	remove_paths_that_send_all_rows(root, grouped);
	add_path(grouped,
			 (Path *) create_agg_path(root, grouped, append, grouped->reltarget, strategy,
									  AGGSPLIT_FINAL_DESERIAL, keys, (List *) extra->havingQual,
									  &extra->agg_final_costs, group_count));
}
