/*
 * tid_match.c: recognizes a test that takes a ctid for the identity of a row (tid_match.h).
 */
#include "tid_match.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

int tid_match_distribution_column(Oid relid)
{
	HeapTuple row = SearchSysCacheCopy1(PARTRELID, ObjectIdGetDatum(relid));
	Form_pg_partitioned_table key = row != NULL ? (Form_pg_partitioned_table) GETSTRUCT(row) : NULL;

	if (key == NULL || key->partstrat != PARTITION_STRATEGY_HASH)
		return -1;
	return key->partnatts == 1 ? key->partattrs.values[0] : 0;
}

/* The operands without their casts, or NIL if the expression is no operator. */
static List *list_operands(Node *node)
{
	List *operands = NIL;
	ListCell *cell;

	if (IsA(node, OpExpr) || IsA(node, DistinctExpr))
		operands = list_copy(((OpExpr *) node)->args);
	else if (IsA(node, ScalarArrayOpExpr))
		operands = list_copy(((ScalarArrayOpExpr *) node)->args);
	foreach (cell, operands)
	{
		lfirst(cell) = strip_implicit_coercions(lfirst(cell));
		if (IsA(lfirst(cell), CoerceViaIO) && exprType(lfirst(cell)) == TEXTOID)
			lfirst(cell) = lfirst_node(CoerceViaIO, cell)->arg;
	}
	return operands;
}

static bool is_operator(const Node *node, const char *name)
{
	return IsA(node, OpExpr) && strcmp(get_opname(((const OpExpr *) node)->opno), name) == 0;
}

bool tid_match_is_test(Node *node)
{
	bool takes_tid = false;
	ListCell *cell;

	foreach (cell, list_operands(node))
		takes_tid |= exprType(lfirst(cell)) == TIDOID || exprType(lfirst(cell)) == TIDARRAYOID;
	return takes_tid && exprType(node) == BOOLOID && !is_operator(node, "<") &&
		   !is_operator(node, "<=") && !is_operator(node, ">") && !is_operator(node, ">=") &&
		   !is_operator(node, "<>");
}

static bool is_column(const Node *node, const Var *table, int column)
{
	const Var *var = (const Var *) node;

	return IsA(node, Var) && var->varno == table->varno && var->varlevelsup == table->varlevelsup &&
		   var->varattno == column;
}

/* A subquery's column, as opposed to a value that is the same for all of its rows. */
static bool is_of_other_row(const Node *node)
{
	return IsA(node, Var) ||
		   (IsA(node, Param) && ((const Param *) node)->paramkind == PARAM_SUBLINK);
}

/* `ctid` is NULL if the table is not known. Any comparison of OIDs is taken for one of tableoid. */
static bool identifies_shard(const List *conditions, const Var *ctid, int column)
{
	const ListCell *cell;

	foreach (cell, conditions)
	{
		List *sides = is_operator(lfirst(cell), "=") ? list_operands(lfirst(cell)) : NIL;

		if (list_length(sides) != 2)
			continue;
		if (get_opcode(lfirst_node(OpExpr, cell)->opno) == F_OIDEQ)
			return true;
		for (int i = 0; ctid != NULL && i < 2; i++)
			if (is_column(list_nth(sides, i), ctid, column) &&
				is_of_other_row(list_nth(sides, 1 - i)))
				return true;
	}
	return false;
}

bool tid_match_ignores_shard(Node *test, const List *conditions, const List *queries)
{
	bool has_ctid = false;
	ListCell *cell;

	foreach (cell, list_operands(test))
	{
		const Var *var = lfirst(cell);
		const Query *query;
		int column;

		if (!IsA(var, Var) || var->varattno != SelfItemPointerAttributeNumber)
			continue;
		has_ctid = true;
		query = list_nth(queries, (int) var->varlevelsup);
		column = tid_match_distribution_column(rt_fetch(var->varno, query->rtable)->relid);
		if (column >= 0 && !identifies_shard(conditions, var, column))
			return true;
	}
	return !has_ctid && !identifies_shard(conditions, NULL, 0);
}
