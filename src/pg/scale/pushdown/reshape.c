/*
 * reshape.c: rewrites parts of a finished plan (reshape.h).
 *
 * The planner has already resolved all column references, so a node refers to the columns of its
 * children by position. No change here moves a column.
 */
#include "reshape.h"

#include "plan_walk.h"

#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"

typedef struct ColumnUse
{
	PlanVisitor visitor;
	int varno;
	Bitmapset *used;
} ColumnUse;

static void ignore_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid)
{
}

static bool note_columns(Node *node, ColumnUse *use)
{
	if (node == NULL)
		return false;
	if (IsA(node, Var) && ((Var *) node)->varno == use->varno)
		use->used = bms_add_member(use->used, ((Var *) node)->varattno);
	return expression_tree_walker(node, note_columns, use);
}

static void note_columns_in_field(PlanVisitor *visitor, Node **expression)
{
	(void) note_columns(*expression, (ColumnUse *) visitor);
}

void reshape_drop_unused_columns(Plan *parent, Plan *scan)
{
	ColumnUse use = {{ignore_object, note_columns_in_field},
					 scan == outerPlan(parent) ? OUTER_VAR : INNER_VAR};
	List *columns = NIL;
	ListCell *cell;

	if (!IsA(parent, NestLoop) && !IsA(parent, HashJoin) && !IsA(parent, MergeJoin) &&
		!IsA(parent, Agg))
		return;
	if (!plan_walk_plan_node(parent, &use.visitor))
		return;
	for (int i = 0; IsA(parent, Agg) && i < ((Agg *) parent)->numCols; i++)
		use.used = bms_add_member(use.used, ((Agg *) parent)->grpColIdx[i]);
	foreach (cell, scan->targetlist)
	{
		TargetEntry *entry = flatCopyTargetEntry(lfirst(cell));

		if (IsA(entry->expr, Var) && !bms_is_member(entry->resno, use.used))
			entry->expr = (Expr *) makeNullConst(INT4OID, -1, InvalidOid);
		columns = lappend(columns, entry);
	}
	scan->targetlist = columns;
}

static Plan *sort_member(const Sort *model, Plan *member)
{
	Sort *sort = copyObjectImpl(model);
	double share = member->plan_rows / Max(model->plan.plan_rows, 1);

	sort->plan.lefttree = member;
	sort->plan.plan_rows = member->plan_rows;
	sort->plan.startup_cost = member->total_cost + share * model->plan.startup_cost;
	sort->plan.total_cost = member->total_cost + share * model->plan.total_cost;
	sort->plan.extParam = bms_copy(member->extParam);
	sort->plan.allParam = bms_copy(member->extParam);
	return &sort->plan;
}

Plan *reshape_sort_each_member(Sort *sort)
{
	Append *append = castNode(Append, outerPlan(sort));
	MergeAppend *merge = makeNode(MergeAppend);
	ListCell *cell;

	if (append->nasyncplans > 0)
		return &sort->plan;
	merge->plan = sort->plan;
	merge->plan.type = T_MergeAppend;
	merge->plan.lefttree = NULL;
	merge->plan.initPlan = list_concat_copy(sort->plan.initPlan, append->plan.initPlan);
	merge->plan.allParam = bms_union(sort->plan.allParam, append->plan.allParam);
	merge->apprelids = append->apprelids;
	merge->PG_PRUNING_FIELD = append->PG_PRUNING_FIELD;
	merge->numCols = sort->numCols;
	merge->sortColIdx = sort->sortColIdx;
	merge->sortOperators = sort->sortOperators;
	merge->collations = sort->collations;
	merge->nullsFirst = sort->nullsFirst;

	/* From here on it is only a model, with the costs of the sort alone. */
	sort->plan.lefttree = NULL;
	sort->plan.initPlan = NIL;
	sort->plan.startup_cost -= append->plan.total_cost;
	sort->plan.total_cost -= append->plan.total_cost;
	foreach (cell, append->appendplans)
		merge->mergeplans = lappend(merge->mergeplans, sort_member(sort, lfirst(cell)));
	return &merge->plan;
}
