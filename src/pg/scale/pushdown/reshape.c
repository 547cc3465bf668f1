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
#include "optimizer/optimizer.h"
#include "optimizer/planner.h"

typedef struct ColumnUse
{
	PlanVisitor visitor;
	int varno;
	Bitmapset *used;
} ColumnUse;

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

static void drop_columns(Plan *parent, Plan *input, int varno, bool keeps_types)
{
	ColumnUse use = {{plan_walk_ignore_object, note_columns_in_field}, varno};
	List *columns = NIL;
	ListCell *cell;

	if (!plan_walk_plan_node(parent, &use.visitor))
		return;
	for (int i = 0; IsA(parent, Agg) && i < ((Agg *) parent)->numCols; i++)
		use.used = bms_add_member(use.used, ((Agg *) parent)->grpColIdx[i]);
	foreach (cell, input->targetlist)
	{
		TargetEntry *entry = flatCopyTargetEntry(lfirst(cell));
		const Var *var = (Var *) entry->expr;

		if (IsA(var, Var) && !bms_is_member(entry->resno, use.used))
			entry->expr =
				(Expr *) makeNullConst(keeps_types ? var->vartype : INT4OID, -1, InvalidOid);
		columns = lappend(columns, entry);
	}
	input->targetlist = columns;
}

void reshape_drop_unused_columns(Plan *parent, Plan *scan)
{
	if (plan_walk_is_join(parent) || IsA(parent, Agg))
		drop_columns(parent, scan, scan == outerPlan(parent) ? OUTER_VAR : INNER_VAR, false);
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

Append *reshape_append_like(Plan *plan)
{
	Append *append = makeNode(Append);

	append->plan = *plan;
	append->plan.type = T_Append;
	append->plan.targetlist = plan_walk_refer_to_columns(plan, OUTER_VAR, true);
	append->plan.qual = NIL;
	append->plan.lefttree = append->plan.righttree = NULL;
	plan->initPlan = NIL;
	plan->extParam = bms_copy(plan->allParam);
	return append;
}

void reshape_set_members(Append *append, List *members)
{
	append->appendplans = members;
	append->first_partial_plan = list_length(members);
	append->PG_PRUNING_FIELD = _Generic(append->PG_PRUNING_FIELD, int : -1, default : NULL);
}

/* ---- partial aggregates ---- */

static bool has_indivisible_aggregate(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, GroupingFunc) ||
		(IsA(node, Aggref) && !plan_walk_is_basic_aggregate((Aggref *) node)))
		return true;
	return expression_tree_walker(node, has_indivisible_aggregate, context);
}

bool reshape_can_aggregate_members(const Agg *aggregate)
{
	Node *expressions = (Node *) list_make2(aggregate->plan.targetlist, aggregate->plan.qual);

	return aggregate->aggsplit == AGGSPLIT_SIMPLE && aggregate->groupingSets == NIL &&
		   aggregate->chain == NIL && !has_indivisible_aggregate(expressions, NULL) &&
		   !contain_volatile_functions(expressions);
}

/* Move each aggregate's work to a new column of the partial aggregate. */
static Node *combine_aggregates(Node *node, List **partial_columns)
{
	Aggref *partial;
	Aggref *final;
	Var *state;

	if (node == NULL || !IsA(node, Aggref))
		return expression_tree_mutator(node, combine_aggregates, partial_columns);
	partial = copyObjectImpl(node);
	mark_partial_aggref(partial, AGGSPLIT_INITIAL_SERIAL);
	state =
		makeVarFromTargetEntry(OUTER_VAR, plan_walk_add_column(partial_columns, (Expr *) partial));
	final = copyObjectImpl(node);
	final->args = list_make1(makeTargetEntry((Expr *) state, 1, NULL, false));
	final->aggfilter = NULL;
	mark_partial_aggref(final, AGGSPLIT_FINAL_DESERIAL);
	return (Node *) final;
}

/* A copy of `model`, which has no input, with `input` below it. */
static Plan *put_above(const Plan *model, Plan *input)
{
	Plan *plan = plan_walk_copy(model);

	plan->lefttree = input;
	plan->initPlan = NIL;
	plan->extParam = bms_copy(plan->allParam);
	plan->plan_rows = Min(plan->plan_rows, input->plan_rows);
	plan->startup_cost = plan->total_cost = input->total_cost;
	return plan;
}

/* The partial aggregate returns the columns of its input in their places, and then the states. */
void reshape_aggregate_each_member(Agg *aggregate)
{
	Plan *final = &aggregate->plan;
	Plan *sort = IsA(outerPlan(final), Sort) ? outerPlan(final) : NULL;
	Plan *parent = sort != NULL ? sort : final;
	Append *append = castNode(Append, outerPlan(parent));
	List *columns = plan_walk_refer_to_columns(&append->plan, OUTER_VAR, false);
	Agg partial = *aggregate;
	ListCell *cell;

	final->targetlist = (List *) combine_aggregates((Node *) final->targetlist, &columns);
	final->qual = (List *) combine_aggregates((Node *) final->qual, &columns);
	aggregate->aggsplit = AGGSPLIT_FINAL_DESERIAL;
	partial.aggsplit = AGGSPLIT_INITIAL_SERIAL;
	partial.plan.targetlist = columns;
	partial.plan.qual = NIL;
	partial.plan.lefttree = NULL;
	drop_columns(final, &partial.plan, OUTER_VAR, true);
	outerPlan(parent) = NULL;
	append->plan.plan_rows = 0;
	foreach (cell, append->appendplans)
	{
		lfirst(cell) =
			put_above(&partial.plan, sort != NULL ? put_above(sort, lfirst(cell)) : lfirst(cell));
		append->plan.plan_rows += ((Plan *) lfirst(cell))->plan_rows;
	}
	outerPlan(parent) = &append->plan;
	/* The parameters in the aggregates' arguments must now reach the members. */
	for (Plan *plan = outerPlan(final); plan != NULL; plan = outerPlan(plan))
	{
		plan->targetlist = plan_walk_refer_to_columns(&partial.plan, OUTER_VAR, false);
		plan->extParam = bms_union(plan->extParam, final->allParam);
		plan->allParam = bms_union(plan->allParam, final->allParam);
	}
}
