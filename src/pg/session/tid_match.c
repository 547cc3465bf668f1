/*
 * tid_match.c: recognizes a test that takes a ctid for the identity of a row (tid_match.h).
 */
#include "tid_match.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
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

/* Whether a condition equates this column of the ctid's row with a value of another row. */
static bool is_joined_by(const List *conditions, const Var *ctid, int column)
{
	const ListCell *cell;

	foreach (cell, conditions)
	{
		List *sides = is_operator(lfirst(cell), "=") ? list_operands(lfirst(cell)) : NIL;

		for (int i = 0; list_length(sides) == 2 && i < 2; i++)
			if (is_column(list_nth(sides, i), ctid, column) &&
				is_of_other_row(list_nth(sides, 1 - i)))
				return true;
	}
	return false;
}

/* Any such condition is taken for one on tableoid, which a view may have renamed. */
static bool compares_oids(const List *conditions)
{
	const ListCell *cell;

	foreach (cell, conditions)
		if (IsA(lfirst(cell), OpExpr) && get_opcode(lfirst_node(OpExpr, cell)->opno) == F_OIDEQ)
			return true;
	return false;
}

/* Whether the subquery reads only the shard of the outer row whose ctid is tested. */
static bool is_correlated_by(const SubLink *link, const Var *ctid, int column)
{
	Var from_inside = *ctid;
	List *conditions;

	if (link == NULL)
		return false;
	conditions = make_ands_implicit((Expr *) castNode(Query, link->subselect)->jointree->quals);
	from_inside.varlevelsup++;
	return is_joined_by(conditions, &from_inside, column) ||
		   is_joined_by(conditions, &from_inside, TableOidAttributeNumber);
}

bool tid_match_ignores_shard(Node *test, const List *conditions, const SubLink *link,
							 const List *queries)
{
	bool has_ctid = false;
	ListCell *cell;

	if (compares_oids(conditions))
		return false;
	foreach (cell, list_operands(test))
		if (IsA(lfirst(cell), SubLink))
			link = lfirst(cell);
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
		if (column >= 0 && !is_joined_by(conditions, var, column) &&
			!is_correlated_by(link, var, column))
			return true;
	}
	return !has_ctid;
}
