/*
 * tid_paths.c: lets a condition on a shard's numbered ctid (shard_tid.h) use a TID scan.
 *
 * This runs after subqueries have become parameters or joins, so none is evaluated again for a shard.
 *
 * Invariant: a converted condition selects exactly the rows of the original one.
 */
#include "as_table.h"

#include "shard_tree.h"

#include "access/sysattr.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "optimizer/restrictinfo.h"
#include "utils/lsyscache.h"

typedef struct ShardScan
{
	PlannerInfo *root;
	RelOptInfo *rel;
	Oid relid;
} ShardScan;

static bool is_own_column(const Node *node, AttrNumber number, const RelOptInfo *rel)
{
	const Var *column = (const Var *) node;

	return IsA(node, Var) && column->varattno == number && column->varno == (int) rel->relid;
}

static bool is_numbered_ctid(const Node *node, const RelOptInfo *rel)
{
	const FuncExpr *call = (const FuncExpr *) node;

	return IsA(node, FuncExpr) && call->funcresulttype == TIDOID &&
		   call->funcid == shard_tree_tid_function("numbered_ctid", OIDOID) &&
		   is_own_column(linitial(call->args), TableOidAttributeNumber, rel) &&
		   is_own_column(lsecond(call->args), SelfItemPointerAttributeNumber, rel);
}

/* ---- conditions ---- */

static Node *convert_value(Node *value, int remainder)
{
	CaseTestExpr *element;
	ArrayCoerceExpr *array;

	if (exprType(value) != TIDARRAYOID)
		return (Node *) makeFuncExpr(shard_tree_tid_function("stored_ctid", INT4OID), TIDOID,
									 list_make2(makeConst(INT4OID, -1, InvalidOid, sizeof(int32),
														  Int32GetDatum(remainder), false, true),
												value),
									 InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);
	element = makeNode(CaseTestExpr);
	element->typeId = TIDOID;
	element->typeMod = -1;
	array = makeNode(ArrayCoerceExpr);
	array->arg = (Expr *) value;
	array->elemexpr = (Expr *) convert_value((Node *) element, remainder);
	array->resulttype = TIDARRAYOID;
	array->resulttypmod = array->location = -1;
	array->coerceformat = COERCE_EXPLICIT_CAST;
	return (Node *) array;
}

/* The operands of a built-in comparison that a TID scan can use, or NIL. */
static List *get_operands(const Expr *condition)
{
	const ScalarArrayOpExpr *any = (const ScalarArrayOpExpr *) condition;
	const OpExpr *test = (const OpExpr *) condition;

	if (IsA(condition, ScalarArrayOpExpr))
		return any->opno == TIDEqualOperator && any->useOr ? any->args : NIL;
	if (IsA(condition, OpExpr) &&
		(test->opno == TIDEqualOperator || test->opno == TIDLessOperator ||
		 test->opno == TIDLessEqOperator || test->opno == TIDGreaterOperator ||
		 test->opno == TIDGreaterEqOperator))
		return test->args;
	return NIL;
}

/* Returns a condition on the stored tuple ID, or the original one. */
static RestrictInfo *convert_condition(const ShardScan *scan, RestrictInfo *original)
{
	List *operands = get_operands(original->clause);
	int side = operands != NIL && is_numbered_ctid(lsecond(operands), scan->rel) ? 1 : 0;
	ShardIdentity shard;
	RestrictInfo *converted;
	Expr *condition;
	Node *value;

	if (operands == NIL || !is_numbered_ctid(list_nth(operands, side), scan->rel))
		return original;
	value = list_nth(operands, 1 - side);
	if (bms_overlap(pull_varnos(scan->root, value), scan->rel->relids) ||
		contain_volatile_functions(value))
		return original;
	shard = shard_tree_identify(scan->relid);
	if (OidIsValid(shard.table) && IsA(value, Const))
		value = eval_const_expressions(scan->root, convert_value(value, shard.remainder));
	else if (OidIsValid(shard.table))
		value = convert_value(value, shard.remainder);
	condition = copyObject(original->clause);
	operands = get_operands(condition);
	lfirst(list_nth_cell(operands, side)) = lsecond(list_nth_node(FuncExpr, operands, side)->args);
	lfirst(list_nth_cell(operands, 1 - side)) = value;
	converted = make_simple_restrictinfo(scan->root, condition);
	converted->security_level = original->security_level;
	converted->leakproof = original->leakproof;
	return converted;
}

/* ---- paths ---- */

static void add_restriction_paths(const ShardScan *scan)
{
	List *originals = scan->rel->baserestrictinfo;
	const ListCell *cell;

	foreach (cell, originals)
	{
		RestrictInfo *converted = convert_condition(scan, lfirst(cell));

		if (converted == lfirst(cell))
			continue;
		/* The relation's indexes share the original list. */
		scan->rel->baserestrictinfo = list_copy(scan->rel->baserestrictinfo);
		lfirst(list_nth_cell(scan->rel->baserestrictinfo, foreach_current_index(cell))) = converted;
	}
	if (scan->rel->baserestrictinfo != originals)
		(void) create_tidscan_paths(scan->root, scan->rel);
}

/* The original condition stays in such a path as a filter. */
static void add_join_paths(const ShardScan *scan, const List *conditions)
{
	const ListCell *cell;

	foreach (cell, conditions)
	{
		RestrictInfo *original = lfirst(cell);
		RestrictInfo *converted;

		if (!is_opclause(original->clause) ||
			((OpExpr *) original->clause)->opno != TIDEqualOperator ||
			!restriction_is_securely_promotable(original, scan->rel) ||
			!join_clause_is_movable_to(original, scan->rel))
			continue;
		converted = convert_condition(scan, original);
		if (converted != original)
			add_path(scan->rel, (Path *) create_tidscan_path(
									scan->root, scan->rel, list_make1(converted),
									bms_difference(bms_union(original->required_relids,
															 scan->rel->lateral_relids),
												   scan->rel->relids)));
	}
}

static bool is_numbered_member(PlannerInfo *root, RelOptInfo *rel, EquivalenceClass *equals,
							   EquivalenceMember *member, void *unused)
{
	return is_numbered_ctid((Node *) member->em_expr, rel);
}

static bool joins_by_tid(const PlannerInfo *root)
{
	const ListCell *cell;

	foreach (cell, root->eq_classes)
	{
		/* Since PostgreSQL 16, the removal of a join can leave a class empty. */
		const List *members = lfirst_node(EquivalenceClass, cell)->ec_members;

		if (members != NIL && linitial_node(EquivalenceMember, members)->em_datatype == TIDOID)
			return true;
	}
	return false;
}

void shard_tid_paths_add(PlannerInfo *root, RelOptInfo *rel, const RangeTblEntry *entry)
{
	ShardScan scan = {root, rel, entry->relid};

	if (entry->rtekind != RTE_RELATION || entry->relkind != RELKIND_RELATION || entry->inh ||
		entry->tablesample != NULL || IS_DUMMY_REL(rel))
		return;
	add_restriction_paths(&scan);
	add_join_paths(&scan, rel->joininfo);
	if (rel->has_eclass_joins && joins_by_tid(root))
		add_join_paths(&scan, generate_implied_equalities_for_column(
								  root, rel, is_numbered_member, NULL, rel->lateral_referencers));
}
