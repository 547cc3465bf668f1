/*
 * fragment.c: builds the plan node of a fragment (fragment.h).
 *
 * The plan is serialized once, when it is made. Names are looked up at each execution, because
 * renaming an object does not always invalidate a plan.
 */
#include "fragment.h"

#include "plan_walk.h"
#include "portable.h"

#include "access/transam.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"

typedef struct Collector
{
	PlanVisitor visitor;
	Fragment *fragment;
} Collector;

static void collect_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid)
{
	Fragment *fragment = ((Collector *) visitor)->fragment;
	ListCell *kinds;
	ListCell *oids;

	if (*oid < FirstUnpinnedObjectId)
		return;
	forboth(kinds, fragment->object_kinds, oids, fragment->object_oids)
	{
		if (lfirst_int(kinds) == (int) kind && lfirst_oid(oids) == *oid)
			return;
	}
	fragment->object_kinds = lappend_int(fragment->object_kinds, kind);
	fragment->object_oids = lappend_oid(fragment->object_oids, *oid);
}

static bool collect_in_expression(Node *node, PlanVisitor *visitor)
{
	if (node == NULL)
		return false;
	(void) plan_walk_expression_node(node, visitor);
	return expression_tree_walker(node, collect_in_expression, visitor);
}

static void collect_in_field(PlanVisitor *visitor, Node **expression)
{
	(void) collect_in_expression(*expression, visitor);
}

bool fragment_node_needs_replica(const Plan *plan)
{
	return IsA(plan, BitmapHeapScan) || IsA(plan, IndexOnlyScan) ||
		   (IsA(plan, IndexScan) && ((const IndexScan *) plan)->indexorderby != NIL);
}

static void collect(Plan *plan, Collector *collector)
{
	Fragment *fragment = collector->fragment;
	ListCell *cell;

	(void) plan_walk_plan_node(plan, &collector->visitor);
	if (plan_walk_is_table_scan(plan))
	{
		fragment->tables =
			list_append_unique_int(fragment->tables, (int) ((Scan *) plan)->scanrelid);
		fragment->uses_index |= !IsA(plan, SeqScan);
		fragment->needs_replica |= fragment_node_needs_replica(plan);
	}
	foreach (cell, plan_walk_children(plan))
		collect(*(Plan **) lfirst(cell), collector);
}

/* An INSERT requires a null constant in its input's output list for a dropped or generated column. */
static List *refer_to_columns(const Plan *plan, int varno)
{
	List *columns = NIL;
	ListCell *cell;

	foreach (cell, plan->targetlist)
	{
		TargetEntry *entry = flatCopyTargetEntry(lfirst(cell));

		if (varno != INDEX_VAR || !IsA(entry->expr, Const))
			entry->expr = (Expr *) makeVarFromTargetEntry(varno, lfirst(cell));
		columns = lappend(columns, entry);
	}
	return columns;
}

static List *to_nodes(const Fragment *fragment)
{
	List *numbers = list_make5_int(fragment->group, fragment->cohort, fragment->may_stop,
								   fragment->needs_replica, fragment->uses_index);
	List *nodes =
		list_make5(lappend_int(numbers, fragment->limit_count), makeString(fragment->plan_text),
				   fragment->tables, fragment->object_kinds, fragment->object_oids);

	return lappend(nodes, fragment->lazy_inputs);
}

Fragment fragment_of(const CustomScan *scan)
{
	const List *numbers = linitial(scan->custom_private);

	return (Fragment){.group = (NdGroupId) list_nth_int(numbers, 0),
					  .cohort = list_nth_int(numbers, 1),
					  .may_stop = list_nth_int(numbers, 2),
					  .needs_replica = list_nth_int(numbers, 3),
					  .uses_index = list_nth_int(numbers, 4),
					  .limit_count = list_nth_int(numbers, 5),
					  .plan_text = strVal(list_nth(scan->custom_private, 1)),
					  .tables = list_nth(scan->custom_private, 2),
					  .object_kinds = list_nth(scan->custom_private, 3),
					  .object_oids = list_nth(scan->custom_private, 4),
					  .lazy_inputs = list_nth(scan->custom_private, 5)};
}

CustomScan *fragment_wrap(Plan *plan, Fragment *fragment, List *limits)
{
	Collector collector = {{collect_object, collect_in_field}, fragment};
	CustomScan *scan = makeNode(CustomScan);
	Plan *top = &scan->scan.plan;
	Plan *portable;
	List *inputs;
	ListCell *cell;

	/* The estimates, the parameters that cause a rescan and the InitPlans pass to the new node. */
	*top = *plan;
	top->type = T_CustomScan;
	top->parallel_safe = false;
	top->targetlist = refer_to_columns(plan, INDEX_VAR);
	top->qual = NIL;
	top->lefttree = plan;
	top->righttree = NULL;
	plan->initPlan = NIL;
	plan->extParam = bms_copy(plan->allParam);

	portable = portable_copy(plan, &inputs, &fragment->lazy_inputs);
	collect(portable, &collector);
	fragment->plan_text = nodeToString(portable);
	fragment->limit_count = list_length(limits);
	scan->custom_exprs = list_concat(inputs, copyObjectImpl(limits));
	scan->custom_private = to_nodes(fragment);
	scan->custom_scan_tlist = refer_to_columns(plan, OUTER_VAR);
	foreach (cell, fragment->tables)
		scan->custom_relids = bms_add_member(scan->custom_relids, lfirst_int(cell));
	scan->methods = &fragment_methods;
	return scan;
}
