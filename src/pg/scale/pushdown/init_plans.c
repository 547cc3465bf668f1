/*
 * init_plans.c: makes each plan node depend on the parameters of its InitPlans (init_plans.h).
 */
#include "init_plans.h"

#include "plan_walk.h"

#include "miscadmin.h"

/* An InitPlan can use the result of an earlier one, which does not come from outside the node. */
static void restore_params(const PlannedStmt *statement, Plan *plan)
{
	Bitmapset *results = NULL;
	ListCell *cell;
	ListCell *param;

	check_stack_depth();
	foreach (cell, plan->initPlan)
	{
		const SubPlan *call = lfirst_node(SubPlan, cell);
		const Plan *init = list_nth(statement->subplans, call->plan_id - 1);

		plan->allParam = bms_union(plan->allParam, init->extParam);
		plan->extParam = bms_union(plan->extParam, bms_difference(init->extParam, results));
		foreach (param, call->setParam)
			results = bms_add_member(results, lfirst_int(param));
	}
	foreach (cell, plan_walk_children(plan))
		restore_params(statement, *(Plan **) lfirst(cell));
}

void init_plans_restore_params(PlannedStmt *statement)
{
	ListCell *cell;

	if (statement->subplans == NIL || statement->appendRelations == NIL)
		return;
	/* A subplan precedes its callers. */
	foreach (cell, statement->subplans)
		if (lfirst(cell) != NULL)
			restore_params(statement, lfirst(cell));
	restore_params(statement, statement->planTree);
}
