/*
 * guarded_casts.c: keeps pruning from evaluating a cast that the query has guarded.
 *
 * In "$1 ~ '^[0-9]+$' AND tenant = $1::int", a plain table never evaluates the cast if the first
 * condition, the *guard*, is false. Pruning evaluates it before any condition. So the guard is
 * copied into the cast. If it is out of reach, the condition is not used for pruning at run time.
 *
 * Invariant: only the conditions of a partitioned table change. Its shards already have their own.
 */
#include "guarded_casts.h"

#include "shard_tree.h"

#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "optimizer/restrictinfo.h"

/* A cast whose value pruning may compute at run time. */
static bool is_late_cast(Node *node)
{
	bool is_cast = IsA(node, CoerceViaIO) ||
				   (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcformat == COERCE_EXPLICIT_CAST);

	return is_cast && !contain_var_clause(node);
}

static bool has_late_cast(Node *node, void *unused)
{
	return node != NULL &&
		   (is_late_cast(node) || expression_tree_walker(node, has_late_cast, NULL));
}

static bool has_parameter(Node *node, ParamKind *kind)
{
	if (node != NULL && IsA(node, Param))
		return ((Param *) node)->paramkind == *kind;
	return expression_tree_walker(node, has_parameter, kind);
}

static Node *guard_casts(Node *node, List *guards)
{
	CaseWhen *when;
	CaseExpr *choice;

	if (node == NULL || !is_late_cast(node))
		return expression_tree_mutator(node, guard_casts, guards);
	when = makeNode(CaseWhen);
	when->expr = make_ands_explicit(copyObject(guards));
	when->result = (Expr *) node;
	when->location = -1;
	choice = makeNode(CaseExpr);
	choice->casetype = exprType(node);
	choice->casecollid = exprCollation(node);
	choice->args = list_make1(when);
	choice->defresult =
		(Expr *) makeNullConst(exprType(node), exprTypmod(node), choice->casecollid);
	choice->location = -1;
	return (Node *) choice;
}

Expr *guarded_casts_apply(Expr *expression, List *guards)
{
	return guards != NIL ? (Expr *) guard_casts((Node *) expression, guards) : expression;
}

static bool has_inner_guard(Node *node, void *unused)
{
	if (IsA(node, BoolExpr) || IsA(node, List))
		return expression_tree_walker(node, has_inner_guard, NULL);
	return !contain_var_clause(node);
}

/* Whether the tree has a condition that tests a query parameter, and no column. */
static bool tests_parameter(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, tests_parameter, NULL, 0);
	if ((IsA(node, OpExpr) || IsA(node, ScalarArrayOpExpr) || IsA(node, FuncExpr)) &&
		exprType(node) == BOOLOID && !contain_var_clause(node) &&
		has_parameter(node, &(ParamKind){PARAM_EXTERN}))
		return true;
	return expression_tree_walker(node, tests_parameter, NULL);
}

static bool statement_tests_parameter(const PlannerInfo *root)
{
	while (root != NULL && !tests_parameter((Node *) root->parse, NULL))
		root = root->parent_root;
	return root != NULL;
}

/*
 * Pruning evaluates all arms of an OR. Unless it needs the values of another plan node, it also runs
 * when the executor starts, and thus before the guards of a join or of an outer query.
 */
static bool may_have_other_guard(const PlannerInfo *root, Node *condition, const List *guards)
{
	if (has_inner_guard(condition, NULL) || contain_subplans((Node *) guards))
		return true;
	return has_parameter(condition, &(ParamKind){PARAM_EXTERN}) &&
		   !has_parameter(condition, &(ParamKind){PARAM_EXEC}) &&
		   (root->parent_root != NULL || (root->hasPseudoConstantQuals && guards == NIL)) &&
		   statement_tests_parameter(root);
}

static bool has_shards(Oid relid)
{
	ListCell *cell;

	foreach (cell, shard_tree_may_exist() ? shard_tree_leaves(relid) : NIL)
		if (shard_tree_is_sharded(lfirst_oid(cell)))
			return true;
	return false;
}

void guarded_casts_pathlist(PlannerInfo *root, RelOptInfo *rel, const RangeTblEntry *entry)
{
	List *conditions = NIL;
	bool has_changed = false;
	List *guards;
	ListCell *cell;

	if (rel->part_scheme == NULL)
		return;
	guards = extract_actual_clauses(rel->baserestrictinfo, true);
	foreach (cell, rel->baserestrictinfo)
	{
		RestrictInfo *condition = lfirst(cell);

		if (!condition->pseudoconstant && has_late_cast((Node *) condition->clause, NULL))
		{
			if (may_have_other_guard(root, (Node *) condition->clause, guards))
				condition = NULL;
			else if (guards != NIL)
			{
				condition = copyObject(condition);
				condition->clause = guarded_casts_apply(condition->clause, guards);
			}
		}
		has_changed |= condition != lfirst(cell);
		if (condition != NULL)
			conditions = lappend(conditions, condition);
	}
	if (has_changed && has_shards(entry->relid))
		rel->baserestrictinfo = conditions;
}
