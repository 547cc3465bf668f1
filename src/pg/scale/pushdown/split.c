/*
 * split.c: finds the fragments of a plan (split.h).
 *
 * Invariants:
 * 1. A fragment returns the same columns and rows as the plan that it replaces. With a row limit, it
 *    returns at least as many of the first rows as its consumer reads.
 * 2. A fragment only moves forward, and its rows have no tuple IDs. A node whose consumer needs more
 *    than that stays with the coordinator.
 * 3. A condition that could leak a value is never evaluated before one that precedes it in the
 *    plan. Row security and security barriers depend on that order.
 */
#include "split.h"

#include "contents.h"
#include "costs.h"
#include "plan_walk.h"
#include "references.h"
#include "reshape.h"
#include "slices.h"

#include "state/member/cluster_version.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "parser/parsetree.h"

/* The remote access method is cheaper for a plain index scan that fits into its first batch. */
#define LOOKUP_ROWS_MAX 32

typedef struct Splitter
{
	PlanScope scope;
	Bitmapset *row_params; /* those that a join or a subplan sets for each row */
	bool allows_compounds;
	bool allows_slices;
	bool is_in_compound; /* the plan only stands in for a replica's, and must keep its nodes */
	Bitmapset *sent_subplans;
	bool joins_here;
	int cohort_count;
	bool failed;
} Splitter;

/* What the nodes above expect of a plan node. */
typedef struct Consumer
{
	bool repositions; /* it may move backward, return to a mark or ask for the current row */
	bool may_stop;
	bool is_pruned; /* a partition that run-time pruning may skip */
	bool is_member; /* it is anywhere below an Append or a MergeAppend */
	int cohort;
	List *limits;
} Consumer;

/* ---- what can be a fragment ---- */

static Oid table_of(const Splitter *splitter, const Scan *scan)
{
	return rt_fetch(scan->scanrelid, splitter->scope.range_table)->relid;
}

static int tree_group(const Splitter *splitter, Plan *plan)
{
	return contents_group(splitter->scope.range_table, plan);
}

static bool has_portable_columns(const Plan *plan)
{
	ListCell *cell;

	foreach (cell, plan->targetlist)
		if (!portable_type(exprType((Node *) lfirst_node(TargetEntry, cell)->expr)))
			return false;
	return true;
}

/* A Hash returns no rows, and a cache belongs with its consumer. */
static bool is_cache(const Plan *plan)
{
	return IsA(plan, Hash) || IsA(plan, Material) || IsA(plan, Memoize);
}

static bool is_worth_sending(const Plan *plan, const Consumer *consumer)
{
	if (is_cache(plan))
		return false;
	if (!IsA(plan, IndexScan) || fragment_node_needs_replica(plan) || plan->qual != NIL)
		return true;
	return plan->plan_rows > LOOKUP_ROWS_MAX || (consumer->cohort != 0 && !consumer->is_pruned);
}

static CustomScan *try_wrap(const Splitter *splitter, Plan *plan, int group,
							const Consumer *consumer, List *limits)
{
	Fragment fragment = {.group = (NdGroupId) group,
						 .cohort = consumer->cohort,
						 .may_stop = consumer->may_stop,
						 .is_in_compound = splitter->is_in_compound};

	if (consumer->repositions || !is_worth_sending(plan, consumer) || !has_portable_columns(plan) ||
		!contents_are_portable(plan, splitter->scope.inputs))
		return NULL;
	return fragment_wrap(plan, &fragment, limits);
}

/* A fragment that is sent for each row would build its hash tables and run its InitPlans each time. */
static bool may_be_compound(const Splitter *splitter, const Plan *plan, const Consumer *consumer)
{
	return splitter->allows_compounds && !splitter->is_in_compound && !consumer->repositions &&
		   !bms_overlap(plan->extParam, splitter->row_params);
}

static CustomScan *try_wrap_compound(Splitter *splitter, Plan *plan, const Consumer *consumer,
									 bool with_init_plans)
{
	Fragment fragment = {.cohort = consumer->cohort,
						 .may_stop = consumer->may_stop,
						 .has_init_plans = with_init_plans};
	ListCell *cell;

	if (is_cache(plan) ||
		!contents_make_compound(&splitter->scope, plan, consumer->is_member, &fragment) ||
		!has_portable_columns(plan))
		return NULL;
	foreach (cell, fragment.subplans)
		splitter->sent_subplans = bms_add_member(splitter->sent_subplans, lfirst_int(cell));
	return fragment_wrap_compound(plan, &fragment, consumer->limits, splitter->scope.subplans);
}

/* ---- a scan with expressions that must stay here ---- */

typedef struct SentColumns
{
	Oid table;
	List *entries;
} SentColumns;

/* Add each column that the expression uses to those that are sent, and refer to it there. */
static Node *read_from_fragment(Node *node, SentColumns *columns)
{
	if (node == NULL)
		return NULL;
	if (!IsA(node, Var))
		return expression_tree_mutator(node, read_from_fragment, columns);
	if (((Var *) node)->varattno == TableOidAttributeNumber)
		return (Node *) makeConst(OIDOID, -1, InvalidOid, sizeof(Oid),
								  ObjectIdGetDatum(columns->table), false, true);
	return (Node *) makeVarFromTargetEntry(INDEX_VAR,
										   plan_walk_add_column(&columns->entries, (Expr *) node));
}

static CustomScan *try_wrap_part_of_scan(const Splitter *splitter, const Plan *scan, int group,
										 const Consumer *consumer)
{
	SentColumns needed = {.table = table_of(splitter, (const Scan *) scan)};
	Plan *sent = plan_walk_copy(scan);
	List *kept = NIL;
	Node *columns;
	CustomScan *wrapper;
	ListCell *cell;

	sent->qual = NIL;
	foreach (cell, scan->qual)
	{
		Node *condition = lfirst(cell);

		if (portable_expression(condition, splitter->scope.inputs) &&
			(kept == NIL || !contain_leaked_vars(condition)))
			sent->qual = lappend(sent->qual, condition);
		else
			kept = lappend(kept, condition);
	}
	columns = read_from_fragment((Node *) scan->targetlist, &needed);
	kept = (List *) read_from_fragment((Node *) kept, &needed);
	sent->targetlist = needed.entries;
	wrapper = try_wrap(splitter, sent, group, consumer, kept == NIL ? consumer->limits : NIL);
	if (wrapper != NULL)
	{
		wrapper->scan.plan.targetlist = (List *) columns;
		wrapper->scan.plan.qual = kept;
	}
	return wrapper;
}

/* ---- what a node expects of its children ---- */

static List *limits_of(const Limit *limit)
{
	Node *count = limit->limitCount;
	Node *offset = limit->limitOffset;

	if (limit->limitOption != LIMIT_OPTION_COUNT || count == NULL || !portable_is_input(count))
		return NIL;
	if (offset == NULL)
		return list_make1(count);
	return portable_is_input(offset) ? list_make2(count, offset) : NIL;
}

/* These cost about the same, unlike the queries of a UNION ALL, so reading ahead wastes little. */
static bool appends_partitions(const Splitter *splitter, const Plan *append)
{
	int first = bms_next_member(((const Append *) append)->apprelids, -1);

	return first > 0 &&
		   rt_fetch(first, splitter->scope.range_table)->relkind == RELKIND_PARTITIONED_TABLE;
}

/*
 * A MergeAppend needs the first row of all its children. An Append needs them only if it runs to its
 * end. Which children a parameter of another plan node selects is known too late.
 */
static Consumer consumer_of_members(Splitter *splitter, const Plan *plan, Consumer consumer)
{
	bool prunes = plan_walk_prunes_at_run_time(plan);

	consumer.is_pruned |= prunes;
	if (IsA(plan, MergeAppend))
		consumer.repositions = false;
	if (splitter->is_in_compound || (prunes && !bms_is_empty(plan->extParam)))
		consumer.cohort = 0;
	else if (IsA(plan, Append) && consumer.may_stop)
		consumer.cohort = appends_partitions(splitter, plan) ? -++splitter->cohort_count : 0;
	else if (consumer.cohort <= 0)
		consumer.cohort = ++splitter->cohort_count;
	return consumer;
}

static Consumer consumer_of_child(Splitter *splitter, const Plan *plan, const Consumer *above)
{
	Consumer passing = {.repositions = above->repositions, .may_stop = above->may_stop};

	switch (nodeTag(plan))
	{
		case T_Append:
		case T_MergeAppend:
			return consumer_of_members(splitter, plan, *above);
		case T_Limit:
			passing.may_stop = true;
			passing.limits = limits_of((const Limit *) plan);
			return passing;
		case T_Result:
		case T_SubqueryScan:
			passing.limits = plan->qual == NIL ? above->limits : NIL;
			return passing;
		case T_Sort:
		case T_Hash:
			return (Consumer){0};
		case T_Agg:
			return (Consumer){.may_stop = above->may_stop &&
										  ((const Agg *) plan)->aggstrategy == AGG_SORTED};
		default:
			return (Consumer){.may_stop = above->may_stop};
	}
}

/* ---- the walk ---- */

static bool has_remote_scan(const Splitter *splitter, Plan *plan)
{
	return costs_of_traffic(splitter->scope.range_table, plan) > 0;
}

static bool has_remote_member(const Splitter *splitter, const Plan *append)
{
	ListCell *cell;

	foreach (cell, plan_walk_members(append))
		if (tree_group(splitter, lfirst(cell)) > 0 ||
			(splitter->allows_slices && has_remote_scan(splitter, lfirst(cell))))
			return true;
	return false;
}

static Plan *split(Splitter *splitter, Plan *plan, const Consumer *consumer);

static void split_children(Splitter *splitter, Plan *plan, const Consumer *consumer)
{
	Consumer below = consumer_of_child(splitter, plan, consumer);
	ListCell *cell;

	foreach (cell, plan_walk_children(plan))
	{
		Plan **child = lfirst(cell);
		Consumer own = below;

		own.is_member = consumer->is_member || plan_walk_members(plan) != NIL;
		if (IsA(plan, MergeJoin) && child == &plan->righttree)
			own.repositions = !((MergeJoin *) plan)->skip_mark_restore;
		/* WHERE CURRENT OF finds a cursor's row in these (tenant/current_of.c). */
		if (IsA(plan, MergeAppend) && (IsA(*child, IndexScan) || IsA(*child, IndexOnlyScan)))
			own.repositions = consumer->repositions;
		*child = split(splitter, *child, &own);
	}
}

static CustomScan *try_each_wrapper(Splitter *splitter, Plan *plan, int group,
									const Consumer *consumer)
{
	CustomScan *wrapper = NULL;

	if (may_be_compound(splitter, plan, consumer))
	{
		wrapper = try_wrap_compound(splitter, plan, consumer, true);
		if (wrapper == NULL && plan->initPlan != NIL)
			wrapper = try_wrap_compound(splitter, plan, consumer, false);
	}
	if (wrapper == NULL && group > 0)
		wrapper = try_wrap(splitter, plan, group, consumer, consumer->limits);
	if (wrapper == NULL && group > 0 && plan_walk_is_table_scan(plan))
		wrapper = try_wrap_part_of_scan(splitter, plan, group, consumer);
	return wrapper;
}

static Plan *split(Splitter *splitter, Plan *plan, const Consumer *consumer)
{
	int group = tree_group(splitter, plan);
	CustomScan *wrapper;
	ListCell *cell;

	foreach (cell, plan_walk_children(plan))
	{
		Plan *child = *(Plan **) lfirst(cell);

		if (plan_walk_is_table_scan(child) && tree_group(splitter, child) > 0)
			reshape_drop_unused_columns(plan, child);
	}
	wrapper = try_each_wrapper(splitter, plan, group, consumer);
	if (wrapper != NULL)
		return &wrapper->scan.plan;
	if (plan_walk_is_table_scan(plan))
	{
		splitter->failed |= group > 0 && fragment_node_needs_replica(plan);
		return plan;
	}
	if (splitter->allows_slices && may_be_compound(splitter, plan, consumer))
		plan = slices_divide(&splitter->scope, plan);
	if (IsA(plan, Sort) && IsA(outerPlan(plan), Append) && !consumer->repositions &&
		!splitter->is_in_compound && has_remote_member(splitter, outerPlan(plan)))
		plan = reshape_sort_each_member((Sort *) plan);
	if (!splitter->joins_here && plan_walk_is_join(plan))
		splitter->joins_here = has_remote_scan(splitter, plan);
	split_children(splitter, plan, consumer);
	return plan;
}

static Bitmapset *add_subquery_params(Bitmapset *params, Plan *plan)
{
	ListCell *cell;
	ListCell *param;

	if (plan == NULL)
		return params;
	check_stack_depth();
	foreach (cell, plan->initPlan)
		foreach (param, lfirst_node(SubPlan, cell)->setParam)
			params = bms_add_member(params, lfirst_int(param));
	foreach (cell, plan_walk_children(plan))
		params = add_subquery_params(params, *(Plan **) lfirst(cell));
	return params;
}

static Splitter begin_splitting(const PlannedStmt *statement)
{
	Splitter splitter = {.scope.range_table = statement->rtable};
	Bitmapset *params = add_subquery_params(NULL, statement->planTree);
	ListCell *cell;

	foreach (cell, statement->subplans)
		params = add_subquery_params(params, lfirst(cell));
	splitter.scope.inputs.subquery_params = params;
	foreach (cell, statement->paramExecTypes)
		if (OidIsValid(lfirst_oid(cell)) && !bms_is_member(foreach_current_index(cell), params))
			splitter.row_params = bms_add_member(splitter.row_params, foreach_current_index(cell));
	return splitter;
}

static bool has_reference_table(const PlannedStmt *statement)
{
	ListCell *cell;

	foreach (cell, statement->rtable)
		if (lfirst_node(RangeTblEntry, cell)->rtekind == RTE_RELATION &&
			references_can_send(lfirst_node(RangeTblEntry, cell)->relid))
			return true;
	return false;
}

SplitResult split_plan(PlannedStmt *statement, bool is_cursor, bool may_slice)
{
	Splitter splitter = begin_splitting(statement);
	Consumer top = {.repositions = is_cursor, .may_stop = is_cursor};
	Consumer subplan = {.may_stop = true};

	splitter.scope.subplans = copyObjectImpl(statement->subplans);
	splitter.allows_compounds = cluster_runs_0_7();
	splitter.allows_slices = may_slice && has_reference_table(statement);
	statement->planTree = split(&splitter, statement->planTree, &top);
	/* A subplan's callers have higher IDs. */
	for (int id = list_length(statement->subplans); id > 0; id--)
	{
		ListCell *cell = list_nth_cell(statement->subplans, id - 1);

		splitter.is_in_compound = bms_is_member(id, splitter.sent_subplans);
		if (lfirst(cell) != NULL)
			lfirst(cell) = split(&splitter, lfirst(cell), &subplan);
	}
	if (splitter.failed)
		return SPLIT_FAILED;
	return splitter.joins_here ? SPLIT_JOINS_HERE : SPLIT_COMPLETE;
}

Plan *split_compound(const PlannedStmt *statement, const CustomScan *wrapper)
{
	Splitter splitter = begin_splitting(statement);
	Consumer consumer = {.may_stop = fragment_of(wrapper).may_stop};
	Plan *plan;

	splitter.is_in_compound = true;
	plan = split(&splitter, copyObjectImpl(outerPlan(wrapper)), &consumer);
	if (splitter.failed)
		elog(ERROR, "could not split a compound fragment");
	return plan;
}
