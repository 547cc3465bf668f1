/*
 * costs.c: adds the cost of requests and received rows to the planner's paths (costs.h).
 *
 * Without it, a nested loop that probes a remote index for each row would look as cheap as a local
 * one. Only the paths of whole tables are charged. A join or an aggregate of single shards uses the
 * paths of those shards, and can run where they are stored.
 */
#include "costs.h"

#include "contents.h"
#include "plan_walk.h"
#include "references.h"

#include "hooks.h"
#include "scale/remote/planner.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"

#include "access/table.h"
#include "access/transam.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"

/* Where the rows of some relations are. */
typedef struct Spread
{
	Bitmapset *groups; /* the remote ones */
	int remote_count;  /* of tables and shards */
	int local_count;
} Spread;

CostsAssumption costs_assumption;

static void add_table(Spread *spread, Oid relid)
{
	Relation rel = table_open(relid, NoLock);

	if (row_storage_is_remote(rel))
	{
		spread->groups = bms_add_member(spread->groups, (int) replicas_table_group(rel));
		spread->remote_count++;
	}
	else
		spread->local_count++;
	table_close(rel, NoLock);
}

/* The planner has already removed the partitions that it could prune. */
static void add_relation(Spread *spread, const PlannerInfo *root, Index index)
{
	const RangeTblEntry *entry = root->simple_rte_array[index];
	ListCell *cell;

	if (entry->inh)
	{
		foreach (cell, root->append_rel_list)
			if (lfirst_node(AppendRelInfo, cell)->parent_relid == index)
				add_relation(spread, root, lfirst_node(AppendRelInfo, cell)->child_relid);
	}
	else if (entry->rtekind == RTE_RELATION && entry->relid >= FirstNormalObjectId)
		add_table(spread, entry->relid);
	else
		spread->local_count++;
}

bool costs_has_remote_table(const PlannerInfo *root, Relids relids)
{
	Spread spread = {0};
	int index = -1;

	while ((index = bms_next_member(relids, index)) >= 0)
		if (root->simple_rel_array[index] != NULL)
			add_relation(&spread, root, (Index) index);
	return spread.remote_count > 0;
}

/* Whether a join of a relation with these others can be one fragment. */
static bool is_in_one_group(const PlannerInfo *root, const Spread *own, Relids others)
{
	Spread spread = *own;
	int index = -1;

	spread.groups = bms_copy(own->groups);
	while (spread.local_count == 0 && bms_membership(spread.groups) == BMS_SINGLETON)
	{
		index = bms_next_member(others, index);
		if (index < 0)
			return true;
		if (root->simple_rel_array[index] != NULL)
			add_relation(&spread, root, (Index) index);
	}
	return false;
}

static bool joins_reference_table(PlannerInfo *root)
{
	bool found = false;

	for (int index = -1; (index = bms_next_member(root->all_baserels, index)) >= 0;)
	{
		const RangeTblEntry *entry = root->simple_rte_array[index];

		if (entry->rtekind == RTE_RELATION)
			found |= references_can_send(entry->relid);
	}
	return found;
}

/* A probe goes to every shard, unless the executor can prune by the distribution column. */
static int count_requests(const RelOptInfo *rel, const Path *path, const Spread *spread)
{
	Bitmapset *key = NULL;
	Bitmapset *columns = NULL;
	ListCell *cell;

	if (path->param_info == NULL)
		return bms_num_members(spread->groups);
	if (rel->part_scheme == NULL)
		return spread->remote_count;
	pull_varattnos((Node *) rel->partexprs[0], rel->relid, &key);
	foreach (cell, path->param_info->ppi_clauses)
		pull_varattnos((Node *) lfirst_node(RestrictInfo, cell)->clause, rel->relid, &columns);
	return bms_overlap(key, columns) ? bms_num_members(spread->groups) : spread->remote_count;
}

void costs_pathlist(PlannerInfo *root, RelOptInfo *rel, Index index, RangeTblEntry *entry)
{
	Spread spread = {0};
	double remote_share;
	ListCell *cell;

	/* Without a join, all paths would be charged the same. */
	if (!replicas_lack_groups() || rel->reloptkind != RELOPT_BASEREL || IS_DUMMY_REL(rel) ||
		bms_membership(root->all_baserels) != BMS_MULTIPLE)
		return;
	add_relation(&spread, root, index);
	if (spread.remote_count == 0 || is_in_one_group(root, &spread, root->all_baserels))
		return;
	if (costs_assumption != ASSUMPTION_FORBIDDEN && joins_reference_table(root))
	{
		costs_assumption = ASSUMPTION_MADE;
		return;
	}
	remote_share = (double) spread.remote_count / (spread.remote_count + spread.local_count);
	foreach (cell, rel->pathlist)
	{
		Path *path = lfirst(cell);
		Cost requests = costs_of_fragment(0) * count_requests(rel, path, &spread);

		if (path->param_info != NULL && is_in_one_group(root, &spread, PATH_REQ_OUTER(path)))
			continue;
		path->startup_cost += requests;
		path->total_cost += requests + cpu_tuple_cost * REMOTE_ROW_COST * path->rows * remote_share;
	}
}

/* ---- finished plans ---- */

Cost costs_of_fragment(double rows)
{
	return cpu_tuple_cost * (REMOTE_REQUEST_COST + REMOTE_ROW_COST * rows);
}

static Cost traffic_of(const List *range_table, Plan *plan, double loops)
{
	Cost cost = 0;
	ListCell *cell;

	check_stack_depth();
	if (IsA(plan, Material))
		loops = 1;
	if (fragment_is_wrapper(plan) || contents_group(range_table, plan) > 0)
		return loops * costs_of_fragment(plan->plan_rows);
	if (plan_walk_prunes_at_run_time(plan))
		loops /= list_length(plan_walk_members(plan));
	foreach (cell, plan_walk_children(plan))
	{
		Plan *child = *(Plan **) lfirst(cell);
		bool is_repeated = IsA(plan, NestLoop) && child == innerPlan(plan);

		cost +=
			traffic_of(range_table, child, loops * (is_repeated ? outerPlan(plan)->plan_rows : 1));
	}
	return cost;
}

Cost costs_of_traffic(const List *range_table, Plan *plan)
{
	return traffic_of(range_table, plan, 1);
}
