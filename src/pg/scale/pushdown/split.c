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

#include "fragment.h"
#include "plan_walk.h"
#include "portable.h"
#include "reshape.h"

#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "access/transam.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "parser/parsetree.h"

#define NO_TABLE 0
#define NOT_ONE_GROUP (-1)
/* The remote access method is cheaper for a plain index scan that fits into its first batch. */
#define LOOKUP_ROWS_MAX 32

typedef struct Splitter
{
	const List *range_table;
	InputContext inputs;
	int cohort_count;
	bool failed;
} Splitter;

/* What the nodes above expect of a plan node. */
typedef struct Consumer
{
	bool repositions; /* it may move backward, return to a mark or ask for the current row */
	bool may_stop;
	bool is_pruned; /* a partition that run-time pruning may skip */
	int cohort;
	List *limits;
} Consumer;

/* ---- what can be a fragment ---- */

static Oid table_of(const Splitter *splitter, const Scan *scan)
{
	return rt_fetch(scan->scanrelid, splitter->range_table)->relid;
}

static int table_group(const Splitter *splitter, const Scan *scan)
{
	Oid relid = table_of(splitter, scan);
	Relation rel;
	int group;

	if (relid < FirstNormalObjectId)
		return NOT_ONE_GROUP;
	rel = table_open(relid, NoLock);
	group = row_storage_is_remote(rel) ? (int) replicas_table_group(rel) : NOT_ONE_GROUP;
	table_close(rel, NoLock);
	return group;
}

/* The remote group of all tables in the tree, NO_TABLE or NOT_ONE_GROUP. */
static int tree_group(const Splitter *splitter, Plan *plan)
{
	int group = NO_TABLE;
	ListCell *cell;

	check_stack_depth();
	if (plan_walk_is_table_scan(plan))
		return table_group(splitter, (Scan *) plan);
	foreach (cell, plan_walk_children(plan))
	{
		int child = tree_group(splitter, *(Plan **) lfirst(cell));

		if (child == NOT_ONE_GROUP || (child != NO_TABLE && group != NO_TABLE && child != group))
			return NOT_ONE_GROUP;
		group = Max(group, child);
	}
	return group;
}

static bool is_portable_tree(Plan *plan, InputContext inputs)
{
	ListCell *cell;

	inputs.is_gated |= IsA(plan, Result) && ((Result *) plan)->resconstantqual != NULL;
	foreach (cell, plan_walk_children(plan))
	{
		Plan *child = *(Plan **) lfirst(cell);

		if (child->initPlan != NIL || !is_portable_tree(child, inputs))
			return false;
	}
	return portable_plan_node(plan, inputs);
}

static bool has_portable_columns(const Plan *plan)
{
	ListCell *cell;

	foreach (cell, plan->targetlist)
		if (!portable_type(exprType((Node *) lfirst_node(TargetEntry, cell)->expr)))
			return false;
	return true;
}

static bool is_worth_sending(const Plan *plan, const Consumer *consumer)
{
	/* A Hash returns no rows, and a cache belongs with its consumer. */
	if (IsA(plan, Hash) || IsA(plan, Material) || IsA(plan, Memoize))
		return false;
	if (!IsA(plan, IndexScan) || fragment_node_needs_replica(plan) || plan->qual != NIL)
		return true;
	return plan->plan_rows > LOOKUP_ROWS_MAX || (consumer->cohort != 0 && !consumer->is_pruned);
}

static CustomScan *try_wrap(const Splitter *splitter, Plan *plan, int group,
							const Consumer *consumer, List *limits)
{
	Fragment fragment = {
		.group = (NdGroupId) group, .cohort = consumer->cohort, .may_stop = consumer->may_stop};

	if (consumer->repositions || !is_worth_sending(plan, consumer) || !has_portable_columns(plan) ||
		!is_portable_tree(plan, splitter->inputs))
		return NULL;
	return fragment_wrap(plan, &fragment, limits);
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
	ListCell *cell;
	TargetEntry *entry;

	if (node == NULL)
		return NULL;
	if (!IsA(node, Var))
		return expression_tree_mutator(node, read_from_fragment, columns);
	if (((Var *) node)->varattno == TableOidAttributeNumber)
		return (Node *) makeConst(OIDOID, -1, InvalidOid, sizeof(Oid),
								  ObjectIdGetDatum(columns->table), false, true);
	foreach (cell, columns->entries)
		if (equal(lfirst_node(TargetEntry, cell)->expr, node))
			return (Node *) makeVarFromTargetEntry(INDEX_VAR, lfirst(cell));
	entry = makeTargetEntry((Expr *) node, (AttrNumber) (list_length(columns->entries) + 1), NULL,
							false);
	columns->entries = lappend(columns->entries, entry);
	return (Node *) makeVarFromTargetEntry(INDEX_VAR, entry);
}

static CustomScan *try_wrap_part_of_scan(const Splitter *splitter, const Plan *scan, int group,
										 const Consumer *consumer)
{
	SentColumns needed = {.table = table_of(splitter, (const Scan *) scan)};
	Plan *sent = copyObjectImpl(scan);
	List *kept = NIL;
	Node *columns;
	CustomScan *wrapper;
	ListCell *cell;

	sent->qual = NIL;
	foreach (cell, scan->qual)
	{
		Node *condition = lfirst(cell);

		if (portable_expression(condition, splitter->inputs) &&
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
	if ((IsA(plan, Append) && consumer.may_stop) || (prunes && !bms_is_empty(plan->extParam)))
		consumer.cohort = 0;
	else if (consumer.cohort == 0)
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

static bool has_remote_member(const Splitter *splitter, const Plan *append)
{
	ListCell *cell;

	foreach (cell, plan_walk_members(append))
		if (tree_group(splitter, lfirst(cell)) > 0)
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

		if (IsA(plan, MergeJoin) && child == &plan->righttree)
			own.repositions = !((MergeJoin *) plan)->skip_mark_restore;
		*child = split(splitter, *child, &own);
	}
}

static Plan *split(Splitter *splitter, Plan *plan, const Consumer *consumer)
{
	int group = tree_group(splitter, plan);
	CustomScan *wrapper = NULL;
	ListCell *cell;

	foreach (cell, plan_walk_children(plan))
	{
		Plan *child = *(Plan **) lfirst(cell);

		if (plan_walk_is_table_scan(child) && table_group(splitter, (Scan *) child) > 0)
			reshape_drop_unused_columns(plan, child);
	}
	if (group > 0)
		wrapper = try_wrap(splitter, plan, group, consumer, consumer->limits);
	if (wrapper == NULL && group > 0 && plan_walk_is_table_scan(plan))
		wrapper = try_wrap_part_of_scan(splitter, plan, group, consumer);
	if (wrapper != NULL)
		return &wrapper->scan.plan;
	if (plan_walk_is_table_scan(plan))
	{
		splitter->failed |= group > 0 && fragment_node_needs_replica(plan);
		return plan;
	}
	if (IsA(plan, Sort) && IsA(outerPlan(plan), Append) && !consumer->repositions &&
		has_remote_member(splitter, outerPlan(plan)))
		plan = reshape_sort_each_member((Sort *) plan);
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

bool split_plan(PlannedStmt *statement, bool is_cursor)
{
	Splitter splitter = {.range_table = statement->rtable};
	Consumer top = {.repositions = is_cursor, .may_stop = is_cursor};
	Consumer subplan = {.may_stop = true};
	Bitmapset *params = add_subquery_params(NULL, statement->planTree);
	ListCell *cell;

	foreach (cell, statement->subplans)
		params = add_subquery_params(params, lfirst(cell));
	splitter.inputs.subquery_params = params;
	statement->planTree = split(&splitter, statement->planTree, &top);
	foreach (cell, statement->subplans)
		if (lfirst(cell) != NULL)
			lfirst(cell) = split(&splitter, lfirst(cell), &subplan);
	return !splitter.failed;
}
