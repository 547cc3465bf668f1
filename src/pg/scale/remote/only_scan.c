/*
 * only_scan.c: recognizes a transaction that consists of one scan (only_scan.h).
 *
 * Invariant: the query evaluates no expression on the node's rows, because a function could read
 * more rows under the snapshot of a branch that has ended.
 */
#include "only_scan.h"

#include "access/transam.h"
#include "access/xact.h"
#include "tcop/pquery.h"

static bool only_passes_columns(const Plan *plan)
{
	ListCell *cell;

	foreach (cell, plan->targetlist)
		if (!IsA(lfirst_node(TargetEntry, cell)->expr, Var) &&
			!IsA(lfirst_node(TargetEntry, cell)->expr, Const))
			return false;
	return plan->qual == NIL;
}

/* Decoding an array or a row of domains runs their constraints. */
static bool has_plain_types(TupleDesc columns)
{
	for (int i = 0; columns != NULL && i < columns->natts; i++)
		if (TupleDescAttr(columns, i)->atttypid >= FirstNormalObjectId &&
			TupleDescAttr(columns, i)->attlen < 0)
			return false;
	return true;
}

const PlanState *only_scan_find(void)
{
	const QueryDesc *query = ActivePortal != NULL ? ActivePortal->queryDesc : NULL;

	if (IsTransactionBlock() || IsolationUsesXactSnapshot() || query == NULL ||
		ActivePortal->name[0] != '\0' || query->plannedstmt->subplans != NIL)
		return NULL;
	for (const PlanState *node = query->planstate; node != NULL && only_passes_columns(node->plan);)
	{
		if (IsA(node, LimitState))
			node = outerPlanState(node);
		else if (IsA(node, AppendState) && ((const AppendState *) node)->as_nplans == 1)
			node = ((const AppendState *) node)->appendplans[0];
		else
			return has_plain_types(node->scandesc) ? node : NULL;
	}
	return NULL;
}
