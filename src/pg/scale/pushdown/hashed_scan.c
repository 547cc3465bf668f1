/*
 * hashed_scan.c: builds the hash join that replaces repeated index scans (hashed_scan.h).
 *
 * Invariants:
 * 1. The join applies all conditions of the scan, under the same snapshot. No consumer relies on
 *    the order of its rows.
 * 2. Only leakproof conditions, which no value can make fail, see rows that the index would not
 *    have found. The others keep their order.
 */
#include "hashed_scan.h"

#include "costs.h"
#include "plan_walk.h"
#include "portable.h"

#include "util/planted_bugs.h"

#include "access/genam.h"
#include "executor/executor.h"
#include "executor/hashjoin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/selfuncs.h"

/* The share of the fetch's cost that requests must have had. They also wait for the network. */
#define SPENT_SHARE 0.25
#define ROW_BYTES_MIN 48 /* in a hash table */

/* An index-only scan refers to the columns of its index. */
static Node *use_table_columns(Node *node, Plan *scan)
{
	if (node != NULL && IsA(node, Var) && ((Var *) node)->varno == INDEX_VAR)
		return copyObjectImpl(
			get_tle_by_resno(((IndexOnlyScan *) scan)->indextlist, ((Var *) node)->varattno)->expr);
	return expression_tree_mutator(node, use_table_columns, scan);
}

/* Add each column to the output of `fetch`, and refer to it in the join's inner input. */
static Node *use_fetched_columns(Node *node, Plan *fetch)
{
	if (node != NULL && IsA(node, Var))
		return (Node *) makeVarFromTargetEntry(
			INNER_VAR, plan_walk_add_column(&fetch->targetlist, (Expr *) node));
	return expression_tree_mutator(node, use_fetched_columns, fetch);
}

/* Returns false unless the index condition equates a column with a value that parameters decide. */
static bool add_hash_key(HashJoin *join, Plan *fetch, OpExpr *condition)
{
	Hash *hash = (Hash *) innerPlan(join);
	int side;
	Expr *column;
	Node *value;
	Oid value_first;

	if (!IsA(condition, OpExpr) || list_length(condition->args) != 2)
		return false;
	side = IsA(plan_walk_operand(condition, 0), Var) ? 0 : 1;
	column = plan_walk_operand(condition, side);
	value = (Node *) plan_walk_operand(condition, 1 - side);
	value_first = side == 1 ? condition->opno : get_commutator(condition->opno);
	if (!IsA(column, Var) || !portable_has_executor_parameter(value, NULL) ||
		!op_hashjoinable(value_first, exprType(value)) || !op_strict(value_first) ||
		contain_leaked_vars((Node *) condition))
		return false;
	join->hashclauses = lappend(join->hashclauses, use_fetched_columns((Node *) condition, fetch));
	join->hashoperators = lappend_oid(join->hashoperators, value_first);
	join->hashcollations = lappend_oid(join->hashcollations, condition->inputcollid);
	join->hashkeys = lappend(join->hashkeys, value);
	hash->hashkeys = lappend(
		hash->hashkeys,
		makeVarFromTargetEntry(OUTER_VAR, plan_walk_add_column(&fetch->targetlist, column)));
	return true;
}

static void add_condition(HashJoin *join, Plan *fetch, Node *condition)
{
	if (!portable_has_executor_parameter(condition, NULL) && !contain_leaked_vars(condition) &&
		portable_expression(condition, (InputContext){.is_gated = true}))
	{
		fetch->qual = lappend(fetch->qual, condition);
		fetch->plan_rows *= DEFAULT_INEQ_SEL;
	}
	else if (read_bug != READ_BUG_UNFILTERED_HASH)
		join->join.joinqual = lappend(join->join.joinqual, use_fetched_columns(condition, fetch));
}

static HashJoin *build_join(Plan *scan, Plan *fetch)
{
	HashJoin *join = makeNode(HashJoin);
	Plan *plan = &join->join.plan;
	List *searched = (List *) use_table_columns((Node *) plan_walk_index_conditions(scan), scan);
	ListCell *cell;

	*plan = *scan;
	plan->type = T_HashJoin;
	plan->qual = NIL;
	plan->lefttree = (Plan *) makeNode(Result);
	plan->righttree = (Plan *) makeNode(Hash);
	plan->targetlist =
		(List *) use_fetched_columns(use_table_columns((Node *) scan->targetlist, scan), fetch);
	join->join.jointype = JOIN_INNER;
	foreach (cell, searched)
		if (!add_hash_key(join, fetch, lfirst(cell)))
			add_condition(join, fetch, lfirst(cell));
	foreach (cell, scan->qual)
		add_condition(join, fetch, use_table_columns(lfirst(cell), scan));
	return join;
}

/* A scan omits the conditions that its index's predicate implies. */
static bool uses_only_plain_indexes(Plan *scan)
{
	bool are_plain = true;
	ListCell *cell;

	foreach (cell, plan_walk_indexes(scan))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		are_plain &=
			RelationGetIndexPredicate(index) == NIL && RelationGetIndexExpressions(index) == NIL;
		index_close(index, NoLock);
	}
	return are_plain;
}

static bool is_plain_partial_aggregate(const Plan *plan)
{
	return IsA(plan, Agg) && ((const Agg *) plan)->aggstrategy == AGG_PLAIN &&
		   ((const Agg *) plan)->aggsplit == AGGSPLIT_INITIAL_SERIAL;
}

HashedScan hashed_scan_plan(const CustomScan *wrapper, EState *estate, Size bytes_max)
{
	HashedScan result = {.bytes_max = bytes_max};
	Fragment fragment = {.group = fragment_of(wrapper).group};
	Plan *top = copyObjectImpl(outerPlan(wrapper));
	Plan **scan = is_plain_partial_aggregate(top) ? &outerPlan(top) : &top;
	Scan *fetch = (Scan *) makeNode(SeqScan);
	Form_pg_class table;
	HashJoin *join;
	Cost cost;

	if (fragment_of(wrapper).is_compound || fragment_of(wrapper).is_in_compound ||
		!plan_walk_is_table_scan(*scan) || (scan == &top && !IsA(top, BitmapHeapScan)) ||
		!uses_only_plain_indexes(*scan))
		return result;
	fetch->scanrelid = ((Scan *) *scan)->scanrelid;
	table = ExecOpenScanRelation(estate, fetch->scanrelid, 0)->rd_rel;
	fetch->plan.plan_rows = table->reltuples;
	cost = table->relpages * seq_page_cost + table->reltuples * cpu_tuple_cost;
	join = build_join(*scan, &fetch->plan);
	if (join->hashkeys == NIL || fetch->plan.plan_rows <= 0 ||
		fetch->plan.plan_rows * ROW_BYTES_MIN > (double) bytes_max)
		return result;
	cost += costs_of_fragment(fetch->plan.plan_rows);
	innerPlan(join)->targetlist = plan_walk_refer_to_columns(&fetch->plan, OUTER_VAR, false);
	outerPlan(innerPlan(join)) = (Plan *) fragment_wrap(&fetch->plan, &fragment, NIL);
	*scan = &join->join.plan;
	result.plan = top;
	result.request_count = SPENT_SHARE * cost / costs_of_fragment(0);
	return result;
}

bool hashed_scan_is_too_large(const HashedScan *scan, const PlanState *state)
{
	const PlanState *join = IsA(state, HashJoinState) ? state : outerPlanState(state);
	HashJoinTable table = ((const HashJoinState *) join)->hj_HashTable;

	return table != NULL && (table->nbatch > 1 || table->spaceUsed > scan->bytes_max);
}
