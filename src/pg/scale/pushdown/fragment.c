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
	(void) collect_in_expression((Node *) plan->initPlan, &collector->visitor);
	if (plan_walk_is_table_scan(plan))
	{
		fragment->tables =
			list_append_unique_int(fragment->tables, (int) ((Scan *) plan)->scanrelid);
		fragment->uses_index |= !IsA(plan, SeqScan);
		fragment->needs_replica |= !fragment->is_compound && fragment_node_needs_replica(plan);
	}
	foreach (cell, plan_walk_children(plan))
		collect(*(Plan **) lfirst(cell), collector);
}

static List *to_nodes(const Fragment *fragment)
{
	List *numbers = list_make5_int(fragment->group, fragment->cohort, fragment->may_stop,
								   fragment->needs_replica, fragment->uses_index);
	List *nodes =
		list_make5(lappend_int(numbers, fragment->limit_count), makeString(fragment->plan_text),
				   fragment->tables, fragment->object_kinds, fragment->object_oids);

	return list_concat(nodes, list_make5(fragment->lazy_inputs, makeBoolean(fragment->is_compound),
										 fragment->references, fragment->subplans,
										 makeBoolean(fragment->is_in_compound)));
}

bool fragment_is_wrapper(const Plan *plan)
{
	return IsA(plan, CustomScan) && ((const CustomScan *) plan)->methods == &fragment_methods;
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
					  .lazy_inputs = list_nth(scan->custom_private, 5),
					  .is_compound = boolVal(list_nth(scan->custom_private, 6)),
					  .references = list_nth(scan->custom_private, 7),
					  .subplans = list_nth(scan->custom_private, 8),
					  .is_in_compound = boolVal(list_nth(scan->custom_private, 9))};
}

/* Set the fragment's text, tables and objects. Returns its inputs. */
static List *serialize(const Plan *plan, Fragment *fragment, const List *all_subplans)
{
	Collector collector = {{collect_object, collect_in_field}, fragment};
	List *subplans = NIL;
	Plan *portable;
	List *inputs;
	ListCell *cell;

	foreach (cell, fragment->subplans)
	{
		while (list_length(subplans) < lfirst_int(cell))
			subplans = lappend(subplans, NULL);
		llast(subplans) = list_nth(all_subplans, lfirst_int(cell) - 1);
	}
	portable = portable_copy(plan, subplans, &inputs, &fragment->lazy_inputs);
	collect(portable, &collector);
	foreach (cell, subplans)
		if (lfirst(cell) != NULL)
			collect(lfirst(cell), &collector);
	fragment->plan_text =
		subplans != NIL ? nodeToString(lcons(portable, subplans)) : nodeToString(portable);
	return inputs;
}

CustomScan *fragment_wrap(Plan *plan, Fragment *fragment, List *limits)
{
	return fragment_wrap_compound(plan, fragment, limits, NIL);
}

CustomScan *fragment_wrap_compound(Plan *plan, Fragment *fragment, List *limits,
								   const List *subplans)
{
	CustomScan *scan = makeNode(CustomScan);
	Plan *top = &scan->scan.plan;
	List *inputs;
	ListCell *cell;

	/* The estimates, the parameters that cause a rescan and the InitPlans pass to the new node. */
	*top = *plan;
	top->type = T_CustomScan;
	top->parallel_safe = false;
	top->targetlist = plan_walk_refer_to_columns(plan, INDEX_VAR, true);
	top->qual = NIL;
	top->lefttree = plan;
	top->righttree = NULL;
	if (fragment->has_init_plans)
		top->initPlan = NIL;
	else
	{
		plan->initPlan = NIL;
		plan->extParam = bms_copy(plan->allParam);
	}

	inputs = serialize(plan, fragment, subplans);
	fragment->limit_count = list_length(limits);
	scan->custom_exprs = list_concat(inputs, copyObjectImpl(limits));
	scan->custom_private = to_nodes(fragment);
	scan->custom_scan_tlist = plan_walk_refer_to_columns(plan, OUTER_VAR, false);
	foreach (cell, fragment->tables)
		scan->custom_relids = bms_add_member(scan->custom_relids, lfirst_int(cell));
	scan->methods = &fragment_methods;
	return scan;
}
