/*
 * contents.c: finds the tables and subplans of a part of a plan (contents.h).
 *
 * Invariants:
 * 1. A compound fragment has every subplan that its nodes or its other subplans call.
 * 2. It can be split into simple fragments, so the coordinator can always run it instead.
 * 3. A subplan that several replicas may run gives the same result on all of them.
 */
#include "contents.h"

#include "costs.h"
#include "plan_walk.h"
#include "references.h"

#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"

#include "access/table.h"
#include "access/transam.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"

typedef struct Survey
{
	PlanVisitor visitor;
	const PlanScope *scope;
	bool failed;
	int group;
	List *references;
	Bitmapset *subplans;
	Bitmapset *own_params; /* the results of the InitPlans among them */
	Cost startup_cost;	   /* of the subplans */
	int subplan_depth;
	bool has_subquery_scan;
	bool has_unrepeatable_subplan;
	List *replica_scans; /* those that only a replica can run */
} Survey;

static int table_group(const List *range_table, const Scan *scan)
{
	Oid relid = rt_fetch(scan->scanrelid, range_table)->relid;
	Relation rel;
	int group;

	if (relid < FirstNormalObjectId)
		return NOT_ONE_GROUP;
	rel = table_open(relid, NoLock);
	group = row_storage_is_remote(rel) ? (int) replicas_table_group(rel) : NOT_ONE_GROUP;
	table_close(rel, NoLock);
	return group;
}

int contents_group(const List *range_table, Plan *plan)
{
	int group = NO_TABLE;
	ListCell *cell;

	check_stack_depth();
	if (plan_walk_is_table_scan(plan))
		return table_group(range_table, (Scan *) plan);
	foreach (cell, plan_walk_children(plan))
	{
		int child = contents_group(range_table, *(Plan **) lfirst(cell));

		if (child == NOT_ONE_GROUP || (child != NO_TABLE && group != NO_TABLE && child != group))
			return NOT_ONE_GROUP;
		group = Max(group, child);
	}
	return group;
}

bool contents_are_portable(Plan *plan, InputContext inputs)
{
	ListCell *cell;

	inputs.is_gated |= IsA(plan, Result) && ((Result *) plan)->resconstantqual != NULL;
	foreach (cell, plan_walk_children(plan))
	{
		Plan *child = *(Plan **) lfirst(cell);

		if ((child->initPlan != NIL && !inputs.is_compound) ||
			!contents_are_portable(child, inputs))
			return false;
	}
	return portable_plan_node(plan, inputs);
}

bool contents_is_reference_scan(const PlanScope *scope, Plan *plan)
{
	ListCell *cell;

	if (!plan_walk_is_table_scan(plan) ||
		!references_can_send(rt_fetch(((Scan *) plan)->scanrelid, scope->range_table)->relid))
		return false;
	foreach (cell, plan_walk_indexes(plan))
		if (!references_can_send_index(lfirst_oid(cell)))
			return false;
	return true;
}

/* A floating-point sum depends on the order of its terms. */
static bool has_unrepeatable_aggregate(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Aggref))
		return !plan_walk_is_basic_aggregate((Aggref *) node) || exprType(node) == FLOAT4OID ||
			   exprType(node) == FLOAT8OID;
	return expression_tree_walker(node, has_unrepeatable_aggregate, context);
}

bool contents_node_is_repeatable(Plan *plan)
{
	if (IsA(plan, Agg))
		return !has_unrepeatable_aggregate((Node *) list_make2(plan->targetlist, plan->qual), NULL);
	return !IsA(plan, Limit) && !IsA(plan, Unique);
}

/* ---- compound fragments ---- */

static void survey_tree(Plan *plan, bool with_init_plans, Survey *survey);

static void survey_subplan(SubPlan *call, Survey *survey)
{
	Plan *plan = list_nth(survey->scope->subplans, call->plan_id - 1);
	ListCell *cell;

	/* PostgreSQL can discard a subplan that min() or max() still calls. The executor reports that. */
	survey->failed |= plan == NULL;
	survey->failed |= call->subLinkType == CTE_SUBLINK || call->subLinkType == MULTIEXPR_SUBLINK;
	if (survey->failed || bms_is_member(call->plan_id, survey->subplans))
		return;
	survey->subplans = bms_add_member(survey->subplans, call->plan_id);
	survey->startup_cost += call->startup_cost;
	survey->has_unrepeatable_subplan |= call->subLinkType == ARRAY_SUBLINK;
	foreach (cell, call->setParam)
		survey->own_params = bms_add_member(survey->own_params, lfirst_int(cell));
	survey->subplan_depth++;
	survey_tree(plan, true, survey);
	survey->subplan_depth--;
}

static bool survey_expression(Node *node, Survey *survey)
{
	if (node == NULL)
		return false;
	if (IsA(node, SubPlan))
		survey_subplan((SubPlan *) node, survey);
	return expression_tree_walker(node, survey_expression, survey);
}

static void survey_field(PlanVisitor *visitor, Node **expression)
{
	if (((Survey *) visitor)->scope->subplans != NIL)
		(void) survey_expression(*expression, (Survey *) visitor);
}

static void survey_scan(Scan *scan, Survey *survey)
{
	int group = table_group(survey->scope->range_table, scan);

	if (group == NOT_ONE_GROUP)
	{
		survey->failed |= !contents_is_reference_scan(survey->scope, &scan->plan);
		survey->references = list_append_unique_int(survey->references, (int) scan->scanrelid);
		return;
	}
	survey->failed |= survey->group != NO_TABLE && survey->group != group;
	survey->group = group;
	if (fragment_node_needs_replica(&scan->plan))
		survey->replica_scans = lappend(survey->replica_scans, scan);
}

static void survey_tree(Plan *plan, bool with_init_plans, Survey *survey)
{
	ListCell *cell;

	check_stack_depth();
	if (survey->failed || !plan_walk_plan_node(plan, &survey->visitor))
	{
		survey->failed = true;
		return;
	}
	if (with_init_plans)
		(void) survey_expression((Node *) plan->initPlan, survey);
	if (plan_walk_is_table_scan(plan))
		survey_scan((Scan *) plan, survey);
	survey->has_subquery_scan |= IsA(plan, SubqueryScan);
	if (survey->subplan_depth > 0 && !contents_node_is_repeatable(plan))
		survey->has_unrepeatable_subplan = true;
	foreach (cell, plan_walk_children(plan))
		survey_tree(*(Plan **) lfirst(cell), true, survey);
}

/* Invariant 2. The coordinator can evaluate a scan's filter and output, but not its index conditions. */
static bool can_be_split(const Survey *survey)
{
	ListCell *cell;

	foreach (cell, survey->subplans != NULL ? survey->replica_scans : NIL)
	{
		Plan *bare = copyObjectImpl(lfirst(cell));

		bare->targetlist = bare->qual = NIL;
		if (!contents_are_portable(bare, survey->scope->inputs))
			return false;
	}
	return true;
}

/* Each member starts the subplans again, which must not be most of its work. */
static bool can_be_shared(const Survey *survey, const Plan *plan)
{
	return !survey->has_unrepeatable_subplan &&
		   survey->startup_cost <= plan->total_cost / 2 + costs_of_fragment(plan->plan_rows);
}

bool contents_make_compound(const PlanScope *scope, Plan *plan, bool is_member, Fragment *fragment)
{
	Survey survey = {.visitor = {plan_walk_ignore_object, survey_field}, .scope = scope};
	InputContext inputs = {.is_compound = true};
	List *subplans = NIL;

	survey_tree(plan, fragment->has_init_plans, &survey);
	if (survey.failed || survey.group == NO_TABLE ||
		(survey.references == NIL && survey.subplans == NULL && !survey.has_subquery_scan) ||
		(is_member && !can_be_shared(&survey, plan)))
		return false;
	inputs.subquery_params = bms_difference(scope->inputs.subquery_params, survey.own_params);
	if (!contents_are_portable(plan, inputs) || !can_be_split(&survey))
		return false;
	for (int id = -1; (id = bms_next_member(survey.subplans, id)) >= 0;)
	{
		if (!contents_are_portable(list_nth(scope->subplans, id - 1), inputs))
			return false;
		subplans = lappend_int(subplans, id);
	}
	fragment->is_compound = true;
	fragment->group = (NdGroupId) survey.group;
	fragment->references = survey.references;
	fragment->subplans = subplans;
	return true;
}
