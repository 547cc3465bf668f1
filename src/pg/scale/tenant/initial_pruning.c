/*
 * initial_pruning.c: finds the partitions that a plan will scan, before the plan is started.
 *
 * A generic plan names every partition, and so does a plan whose key comes from a STABLE function.
 * The executor prunes them when it starts, but a statement must wait before that. So such a plan is
 * first started as EXPLAIN would start it, and ended again.
 *
 * Invariant: the real start prunes the same partitions. It could differ only through a function
 * that reads tables, and a statement with such a function waits for all groups anyway.
 */
#include "initial_pruning.h"

#include "tenant.h"

#include "util/permission_hook.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"

static bool may_prune(const Plan *plan);

static bool any_may_prune(const List *plans)
{
	ListCell *cell;

	foreach (cell, plans)
		if (may_prune(lfirst(cell)))
			return true;
	return false;
}

static bool may_prune(const Plan *plan)
{
	if (plan == NULL)
		return false;
	check_stack_depth();
	if (IsA(plan, Append))
		return pg_has_run_time_pruning((const Append *) plan) ||
			   any_may_prune(((const Append *) plan)->appendplans);
	if (IsA(plan, MergeAppend))
		return pg_has_run_time_pruning((const MergeAppend *) plan) ||
			   any_may_prune(((const MergeAppend *) plan)->mergeplans);
	if (IsA(plan, SubqueryScan))
		return may_prune(((const SubqueryScan *) plan)->subplan);
	return may_prune(outerPlan(plan)) || may_prune(innerPlan(plan));
}

static bool collect_relations(PlanState *node, void *context)
{
	Bitmapset **used = context;

	if (node == NULL)
		return false;
	switch (nodeTag(node->plan))
	{
		case T_SeqScan:
		case T_SampleScan:
		case T_IndexScan:
		case T_IndexOnlyScan:
		case T_BitmapHeapScan:
		case T_TidScan:
		case T_TidRangeScan:
			*used = bms_add_member(*used, (int) ((Scan *) node->plan)->scanrelid);
			break;
		case T_CustomScan:
			*used = bms_add_members(*used, ((CustomScan *) node->plan)->custom_relids);
			break;
		case T_ModifyTable:
			/* ON CONFLICT searches its target without a scan node. */
			*used = bms_add_member(*used, (int) ((ModifyTable *) node->plan)->nominalRelation);
			break;
		default:
			break;
	}
	return planstate_tree_walker(node, collect_relations, context);
}

/* Other extensions, such as pgaudit, have not been told of the trial and must not see it. */
static void start_trial(QueryDesc *trial)
{
	WITH_PERMISSION_HOOK(permission_hook_skip_once,
						 standard_ExecutorStart(trial, EXEC_FLAG_EXPLAIN_ONLY));
}

static Bitmapset *find_used_relations(const QueryDesc *query)
{
	Bitmapset *used = bms_make_singleton(0); /* no relation has this number */
	ListCell *cell;

	(void) collect_relations(query->planstate, &used);
	foreach (cell, query->estate->es_subplanstates)
		(void) collect_relations(lfirst(cell), &used);
	return used;
}

Bitmapset *initial_pruning_predict(const QueryDesc *query)
{
	PlannedStmt *plan = query->plannedstmt;
	Bitmapset *used;
	QueryDesc *trial;

	/* The search for a global key takes its snapshot before the template has been replaced. */
	if (tenant_is_template(plan) || (!may_prune(plan->planTree) && !any_may_prune(plan->subplans)))
		return NULL;
	trial = CreateQueryDesc(plan, query->sourceText, query->snapshot, InvalidSnapshot,
							None_Receiver, query->params, query->queryEnv, 0);
	start_trial(trial);
	used = find_used_relations(trial);
	standard_ExecutorEnd(trial);
	FreeQueryDesc(trial);
	return used;
}

bool initial_pruning_still_holds(const QueryDesc *query)
{
	return bms_is_subset(initial_pruning_predict(query), find_used_relations(query));
}
