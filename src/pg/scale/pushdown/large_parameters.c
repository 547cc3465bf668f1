/*
 * large_parameters.c: turns large constants of a custom plan back into the parameters they came from.
 *
 * The planner has used their values by then. PostgreSQL's plan cache would copy each occurrence, and
 * a plan has some for every shard.
 *
 * Invariant: a custom plan runs only with the values that it was made for, so no result changes.
 */
#include "large_parameters.h"

#include "fragment.h"
#include "plan_walk.h"

#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"

typedef struct Restorer
{
	PlanVisitor visitor;
	ParamListInfo params;
	/* The shards' constants point to one value, so the last answer usually holds again. */
	Const last;
	int last_number;
} Restorer;

/* Returns 0 if no parameter has this value. A compressed or expanded one never matches. */
static int find_parameter(const Const *constant, ParamListInfo params)
{
	for (int number = 1; number <= params->numParams; number++)
	{
		ParamExternData workspace;
		const ParamExternData *given = params->paramFetch != NULL
										   ? params->paramFetch(params, number, true, &workspace)
										   : &params->params[number - 1];

		if (given->ptype == constant->consttype && (given->pflags & PARAM_FLAG_CONST) &&
			!given->isnull && datumIsEqual(given->value, constant->constvalue, false, -1))
			return number;
	}
	return 0;
}

static Node *restore_in_expression(Node *node, Restorer *restorer)
{
	const Const *constant = (const Const *) node;
	Param *param;

	if (node == NULL || !plan_walk_is_large_constant(node))
		return expression_tree_mutator(node, restore_in_expression, restorer);
	if (constant->constvalue != restorer->last.constvalue ||
		constant->consttype != restorer->last.consttype)
		restorer->last_number = find_parameter(constant, restorer->params);
	restorer->last = *constant;
	if (restorer->last_number == 0)
		return node;
	param = makeNode(Param);
	param->paramkind = PARAM_EXTERN;
	param->paramid = restorer->last_number;
	param->paramtype = constant->consttype;
	param->paramtypmod = constant->consttypmod;
	param->paramcollid = constant->constcollid;
	param->location = -1;
	return (Node *) param;
}

static bool has_large_constant(Node *node, void *context)
{
	return node != NULL && (plan_walk_is_large_constant(node) ||
							expression_tree_walker(node, has_large_constant, context));
}

static void restore_in_field(PlanVisitor *visitor, Node **expression)
{
	if (has_large_constant(*expression, NULL))
		*expression = restore_in_expression(*expression, (Restorer *) visitor);
}

static void restore_in_plan(Plan *plan, Restorer *restorer)
{
	ListCell *cell;

	if (plan == NULL)
		return;
	check_stack_depth();
	if (fragment_is_wrapper(plan))
	{
		restore_in_field(&restorer->visitor, (Node **) &((CustomScan *) plan)->custom_exprs);
		restore_in_field(&restorer->visitor, (Node **) &plan->targetlist);
	}
	else
		(void) plan_walk_plan_node(plan, &restorer->visitor);
	foreach (cell, plan_walk_children(plan))
		restore_in_plan(*(Plan **) lfirst(cell), restorer);
}

void large_parameters_restore(PlannedStmt *plan, ParamListInfo params)
{
	Restorer restorer = {{plan_walk_ignore_object, restore_in_field}, params};
	ListCell *cell;

	if (params == NULL || list_length(plan->appendRelations) < 2)
		return;
	restore_in_plan(plan->planTree, &restorer);
	foreach (cell, plan->subplans)
		restore_in_plan(lfirst(cell), &restorer);
}
