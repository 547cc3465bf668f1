/*
 * oid_hashes.c: finds the calls that hash this node's OIDs (oid_hashes.h).
 */
#include "oid_hashes.h"

#include "writeset_internal.h"

#include "nodes/nodeFuncs.h"
#include "utils/fmgroids.h"

bool oid_hashes_in_function(Oid function)
{
	switch (function)
	{
		case F_SATISFIES_HASH_PARTITION:
		case F_HASHENUM:
		case F_HASHENUMEXTENDED:
		case F_HASH_ACLITEM:
		case F_HASH_ACLITEM_EXTENDED:
		case F_HASH_ARRAY:
		case F_HASH_ARRAY_EXTENDED:
		case F_HASH_RECORD:
		case F_HASH_RECORD_EXTENDED:
		case F_HASH_RANGE:
		case F_HASH_RANGE_EXTENDED:
		case F_HASH_MULTIRANGE:
		case F_HASH_MULTIRANGE_EXTENDED:
			return true;
		default:
			return false;
	}
}

static bool any_holds_oids(const List *arguments)
{
	ListCell *cell;

	foreach (cell, arguments)
	{
		Node *argument = lfirst(cell);
		Oid type = exprType(argument);

		if (IsA(argument, RowExpr)
				? any_holds_oids(((RowExpr *) argument)->args)
				: type == RECORDOID || type == RECORDARRAYOID || value_holds_oids(type))
			return true;
	}
	return false;
}

static bool is_hash(Oid function, void *unused)
{
	return oid_hashes_in_function(function);
}

static bool find_call(Node *node, void *context)
{
	if (node == NULL)
		return false;
	/* The other nodes with operators need a comparison, which none of the functions is. */
	if ((IsA(node, FuncExpr) || IsA(node, OpExpr)) &&
		check_functions_in_node(node, is_hash, NULL) &&
		any_holds_oids(IsA(node, OpExpr) ? ((OpExpr *) node)->args : ((FuncExpr *) node)->args))
		return true;
	return expression_tree_walker(node, find_call, context);
}

bool oid_hashes_in_expression(Node *expression)
{
	return find_call(expression, NULL);
}
