/*
 * subplans.c: corrects the subplans of a statement on partitions (subplans.h).
 */
#include "subplans.h"

#include "plan_walk.h"

#include "shard_tree.h"

#include "miscadmin.h"
#include "nodes/pathnodes.h"

typedef struct InitPlans
{
	const List *subplans; /* all those of the statement */
	Bitmapset *ids;
	Bitmapset *results; /* the parameters that they set */
} InitPlans;

/* An InitPlan can use the result of an earlier one, which does not come from outside the node. */
static void restore_params(InitPlans *found, Plan *plan)
{
	Bitmapset *results = NULL;
	ListCell *cell;
	ListCell *param;

	check_stack_depth();
	foreach (cell, plan->initPlan)
	{
		const SubPlan *call = lfirst_node(SubPlan, cell);
		const Plan *init = list_nth(found->subplans, call->plan_id - 1);

		plan->allParam = bms_union(plan->allParam, init->extParam);
		plan->extParam = bms_union(plan->extParam, bms_difference(init->extParam, results));
		foreach (param, call->setParam)
			results = bms_add_member(results, lfirst_int(param));
		found->ids = bms_add_member(found->ids, call->plan_id);
	}
	found->results = bms_add_members(found->results, results);
	foreach (cell, plan_walk_children(plan))
		restore_params(found, *(Plan **) lfirst(cell));
}

static bool has_several_shards(const PlannedStmt *statement)
{
	int count = 0;
	ListCell *cell;

	foreach (cell, statement->appendRelations)
		if (shard_tree_is_sharded(lfirst_node(AppendRelInfo, cell)->parent_reloid) && ++count > 1)
			return true;
	return false;
}

static Plan *keep_rows(Plan *plan)
{
	Plan *material = (Plan *) makeNode(Material);

	material->targetlist = plan_walk_refer_to_columns(plan, OUTER_VAR, false);
	material->lefttree = plan;
	material->startup_cost = plan->startup_cost;
	material->total_cost = plan->total_cost;
	material->plan_rows = plan->plan_rows;
	material->plan_width = plan->plan_width;
	material->parallel_safe = plan->parallel_safe;
	material->plan_node_id = -1 - plan->plan_node_id;
	material->extParam = bms_copy(plan->extParam);
	material->allParam = bms_copy(plan->extParam);
	return material;
}

/* PostgreSQL keeps the rows of every uncorrelated subplan that is not hashed. */
static void keep_rows_of_hashed_subplans(PlannedStmt *statement, const InitPlans *found)
{
	ListCell *cell;

	foreach (cell, statement->subplans)
	{
		int id = foreach_current_index(cell) + 1;
		Plan *plan = lfirst(cell);

		if (plan == NULL || bms_is_member(id, found->ids) ||
			bms_is_member(id, statement->rewindPlanIDs) ||
			!bms_is_subset(plan->extParam, found->results) || !has_several_shards(statement))
			continue;
		lfirst(cell) = keep_rows(plan);
		statement->rewindPlanIDs = bms_add_member(statement->rewindPlanIDs, id);
	}
}

void subplans_correct(PlannedStmt *statement)
{
	InitPlans found = {statement->subplans};
	ListCell *cell;

	if (statement->subplans == NIL || statement->appendRelations == NIL)
		return;
	/* A subplan precedes its callers. */
	foreach (cell, statement->subplans)
		if (lfirst(cell) != NULL)
			restore_params(&found, lfirst(cell));
	restore_params(&found, statement->planTree);
	keep_rows_of_hashed_subplans(statement, &found);
}
