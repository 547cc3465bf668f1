/*
 * guarded_casts.c: keeps shard pruning from evaluating a value that an earlier condition guards.
 *
 * In "$1 <> '' AND tenant = $1::int", a plain table never casts an empty string. The executor prunes
 * shards before it tests any condition, so the cast would fail. The value therefore gets a copy of
 * its guard: "tenant = CASE WHEN $1 <> '' THEN $1::int END".
 *
 * Invariants:
 * 1. A value becomes null only if its guard alone decides whether the enclosing AND or OR is true.
 * 2. Only WHERE and ON change, and nothing below a NOT, so null and false have the same effect.
 */
#include "as_table.h"

#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/lsyscache.h"

typedef struct Contents
{
	bool has_input; /* a parameter, or a column of an outer query */
	bool can_fail;
} Contents;

static bool is_fallible(Oid function, void *unused)
{
	return !get_func_leakproof(function);
}

static bool depends_on_row(Node *node, Contents *contents)
{
	if (node == NULL)
		return false;
	if (IsA(node, SubLink) || IsA(node, Aggref) || IsA(node, GroupingFunc) ||
		IsA(node, CurrentOfExpr) || (IsA(node, Var) && ((Var *) node)->varlevelsup == 0))
		return true;
	contents->has_input |= IsA(node, Param) || IsA(node, Var);
	if (expression_tree_walker(node, depends_on_row, contents))
		return true;
	contents->can_fail |=
		IsA(node, CoerceToDomain) || check_functions_in_node(node, is_fallible, NULL);
	return false;
}

static bool is_same_for_all_rows(Node *node, Contents *contents)
{
	*contents = (Contents){0};
	return !depends_on_row(node, contents) && !contain_volatile_functions(node);
}

static Node *guard_value(Node *value, List *guards)
{
	Contents contents;
	CaseWhen *arm;
	CaseExpr *choice;

	if (!is_same_for_all_rows(value, &contents) || !contents.has_input || !contents.can_fail)
		return value;
	arm = makeNode(CaseWhen);
	arm->expr = make_ands_explicit(copyObject(guards));
	arm->result = (Expr *) value;
	choice = makeNode(CaseExpr);
	choice->casetype = exprType(value);
	choice->casecollid = exprCollation(value);
	choice->args = list_make1(arm);
	choice->defresult =
		(Expr *) makeNullConst(choice->casetype, exprTypmod(value), choice->casecollid);
	choice->location = arm->location = -1;
	return (Node *) choice;
}

/* Only an equality prunes shards. */
static void guard_comparison(Oid operator, List * arguments, List *guards)
{
	ListCell *cell;

	if (guards != NIL && op_hashjoinable(operator, exprType(linitial(arguments))))
		foreach (cell, arguments)
			lfirst(cell) = guard_value(lfirst(cell), guards);
}

static Node *make_not_true(Node *condition)
{
	BooleanTest *test = makeNode(BooleanTest);

	test->arg = (Expr *) condition;
	test->booltesttype = IS_NOT_TRUE;
	test->location = -1;
	return (Node *) test;
}

static void guard_condition(Node *node, List *guards)
{
	Contents contents;
	ListCell *cell;

	check_stack_depth();
	if (is_opclause(node))
		guard_comparison(((OpExpr *) node)->opno, ((OpExpr *) node)->args, guards);
	else if (node != NULL && IsA(node, ScalarArrayOpExpr))
		guard_comparison(((ScalarArrayOpExpr *) node)->opno, ((ScalarArrayOpExpr *) node)->args,
						 guards);
	if (!is_andclause(node) && !is_orclause(node))
		return;
	guards = list_copy(guards);
	foreach (cell, ((BoolExpr *) node)->args)
		if (!is_same_for_all_rows(lfirst(cell), &contents))
			guard_condition(lfirst(cell), guards);
		else if (contents.has_input)
			guards =
				lappend(guards, is_orclause(node) ? make_not_true(lfirst(cell)) : lfirst(cell));
}

void guarded_casts_protect(Node *from)
{
	ListCell *cell;

	check_stack_depth();
	if (from != NULL && IsA(from, FromExpr))
	{
		guard_condition(((FromExpr *) from)->quals, NIL);
		foreach (cell, ((FromExpr *) from)->fromlist)
			guarded_casts_protect(lfirst(cell));
	}
	else if (from != NULL && IsA(from, JoinExpr))
	{
		guard_condition(((JoinExpr *) from)->quals, NIL);
		guarded_casts_protect(((JoinExpr *) from)->larg);
		guarded_casts_protect(((JoinExpr *) from)->rarg);
	}
}
