/*
 * here.c: statements whose answer would be another one on another node (here.h).
 *
 * What such a statement looks up itself, a row's place among it, is looked up where it runs. Functions
 * of users are not looked into: they see the node that they run on.
 */
#include "branch/here.h"

#include "branch/variables.h"

#include "access/transam.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "storage/lockdefs.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

/* Descriptors of large objects are of the session that has opened them; so are most advisory locks. */
static bool is_ours_of_session(Oid function)
{
	const char *name;

	if (function < FirstNormalObjectId || get_func_namespace(function) != nodedb_schema_oid())
		return false;
	name = get_func_name(function);
	if (name == NULL)
		return false;
	if (strncmp(name, "pg_", 3) == 0)
		return strstr(name, "advisory") != NULL && strstr(name, "xact") == NULL;
	return strncmp(name, "lo_", 3) == 0 || strcmp(name, "lowrite") == 0;
}

static bool is_of_session(Oid function, void *context)
{
	switch (function)
	{
		case F_INET_CLIENT_ADDR:
		case F_INET_CLIENT_PORT:
		case F_INET_SERVER_ADDR:
		case F_INET_SERVER_PORT:
		case F_LOREAD:
		case F_PG_BACKEND_PID:
		case F_PG_BLOCKING_PIDS:
		case F_PG_CANCEL_BACKEND:
		case F_PG_CURSOR:
		case F_PG_EXPORT_SNAPSHOT:
		case F_PG_LISTENING_CHANNELS:
		case F_PG_LOCK_STATUS:
		case F_PG_MY_TEMP_SCHEMA:
		case F_PG_POSTMASTER_START_TIME:
		case F_PG_PREPARED_STATEMENT:
		case F_PG_STAT_GET_ACTIVITY:
		case F_PG_TERMINATE_BACKEND:
		case F_SET_CONFIG:
			return true;
		default:
			return is_ours_of_session(function) || variables_matter_to_function(function);
	}
}

static bool means_here(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, CurrentOfExpr) || (IsA(node, Const) && ((Const *) node)->consttype == TIDOID) ||
		(IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN &&
		 ((Param *) node)->paramtype == TIDOID) ||
		check_functions_in_node(node, is_of_session, NULL))
		return true;
	return expression_tree_walker(node, means_here, context);
}

static bool any(const void *expressions)
{
	return means_here((Node *) expressions, NULL);
}

static bool plan_means_here(const Plan *plan);

static bool any_plan(const List *plans)
{
	ListCell *lc;

	foreach (lc, plans)
		if (plan_means_here(lfirst(lc)))
			return true;
	return false;
}

/* What a node has besides its target list, its condition and two plans below it. */
static bool more_means_here(const Plan *plan)
{
	switch (nodeTag(plan))
	{
		case T_TidRangeScan:
			return true;
		case T_TidScan:
			return any(((const TidScan *) plan)->tidquals);
		case T_IndexScan:
			return any(((const IndexScan *) plan)->indexqualorig);
		case T_IndexOnlyScan:
			return any(((const IndexOnlyScan *) plan)->indexqual);
		case T_BitmapIndexScan:
			return any(((const BitmapIndexScan *) plan)->indexqualorig);
		case T_FunctionScan:
			return any(((const FunctionScan *) plan)->functions);
		case T_ValuesScan:
			return any(((const ValuesScan *) plan)->values_lists);
		case T_Result:
			return any(((const Result *) plan)->resconstantqual);
		case T_ModifyTable:
			return any(((const ModifyTable *) plan)->onConflictSet) ||
				   any(((const ModifyTable *) plan)->returningLists);
		case T_Append:
			return any_plan(((const Append *) plan)->appendplans);
		case T_MergeAppend:
			return any_plan(((const MergeAppend *) plan)->mergeplans);
		case T_BitmapAnd:
			return any_plan(((const BitmapAnd *) plan)->bitmapplans);
		case T_BitmapOr:
			return any_plan(((const BitmapOr *) plan)->bitmapplans);
		case T_SubqueryScan:
			return plan_means_here(((const SubqueryScan *) plan)->subplan);
		case T_NestLoop:
		case T_MergeJoin:
		case T_HashJoin:
			return any(((const Join *) plan)->joinqual);
		default:
			return false;
	}
}

static bool plan_means_here(const Plan *plan)
{
	return plan != NULL && (any(plan->targetlist) || any(plan->qual) || more_means_here(plan) ||
							plan_means_here(plan->lefttree) || plan_means_here(plan->righttree));
}

static bool reads_catalogue(const PlannedStmt *plan)
{
	ListCell *lc;

	foreach (lc, plan->rtable)
	{
		const RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);

		if (rte->rtekind == RTE_RELATION && rte->relid < FirstNormalObjectId)
			return true;
	}
	return false;
}

static bool fires_triggers_of_session(const PlannedStmt *plan)
{
	ListCell *lc;

	foreach (lc, plan->rtable)
	{
		const RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);

		if (rte->rtekind == RTE_RELATION && rte->rellockmode == RowExclusiveLock &&
			variables_matter_to_table(rte->relid))
			return true;
	}
	return false;
}

bool here_is_meant(const PlannedStmt *plan)
{
	return reads_catalogue(plan) || plan_means_here(plan->planTree) || any_plan(plan->subplans) ||
		   (variables_are_set() && fires_triggers_of_session(plan));
}
