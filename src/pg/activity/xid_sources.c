/*
 * xid_sources.c: follows an expression back to the columns and functions that it reads
 * (xid_sources.h).
 *
 * The query has been rewritten but not planned, so views appear as subqueries. The trace does not
 * enter user-defined functions, and of a set operation it follows only the first branch.
 */
#include "xid_sources.h"

#include "placement.h"
#include "scope.h"
#include "state/replica/replicas.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type_d.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

typedef struct Trace
{
	XidPlace place;
	int sources;
} Trace;

XidPlace xid_place_inside(Query *query, XidPlace place)
{
	return (XidPlace){.queries = lcons(query, list_copy(place.queries))};
}

static XidPlace place_above(XidPlace place, Index levels)
{
	return (XidPlace){.queries = list_copy_tail(place.queries, (int) levels)};
}

bool xid_function_reads_this_node(Oid function)
{
	switch (function)
	{
		case F_PG_CURRENT_XACT_ID:
		case F_PG_CURRENT_XACT_ID_IF_ASSIGNED:
		case F_PG_CURRENT_SNAPSHOT:
		case F_TXID_CURRENT:
		case F_TXID_CURRENT_IF_ASSIGNED:
		case F_TXID_CURRENT_SNAPSHOT:
			return true;
		default:
			return false;
	}
}

bool xid_table_is_replicated(Oid relid)
{
	return get_rel_relkind(relid) != RELKIND_VIEW &&
		   get_rel_relkind(relid) != RELKIND_FOREIGN_TABLE &&
		   ddl_relation_scope(relid) == DDL_CLUSTER &&
		   get_rel_namespace(relid) != nodedb_schema_oid();
}

static bool is_xid_type(Oid type)
{
	return type == XIDOID || type == XID8OID;
}

static int output_sources(Query *query, AttrNumber column, XidPlace around)
{
	List *output = query->commandType == CMD_SELECT ? query->targetList : query->returningList;

	return xid_sources((Node *) get_tle_by_resno(output, column), xid_place_inside(query, around));
}

static int cte_sources(const RangeTblEntry *rte, AttrNumber column, XidPlace place)
{
	XidPlace around = place_above(place, rte->ctelevelsup);
	ListCell *cell;

	if (rte->self_reference)
		return 0;
	foreach (cell, linitial_node(Query, around.queries)->cteList)
	{
		CommonTableExpr *cte = lfirst(cell);

		if (strcmp(cte->ctename, rte->ctename) == 0)
			return output_sources((Query *) cte->ctequery, column, around);
	}
	return 0;
}

static bool has_remote_rows(Oid relid)
{
	const ListCell *cell;

	foreach (cell, replicas_are_partial() ? find_all_inheritors(relid, NoLock, NULL) : NIL)
		if (nodedb_relid_is_distributed(lfirst_oid(cell)) &&
			replicas_group_is_remote(placement_group(lfirst_oid(cell))))
			return true;
	return false;
}

static int table_sources(Oid relid, const Var *var)
{
	if (var->varattno < 0 && var->vartype != XIDOID)
		return 0;
	if (!xid_table_is_replicated(relid))
		return var->vartype == XIDOID ? SOURCE_LOCAL_XID : 0;
	if (var->varattno == MinTransactionIdAttributeNumber)
		return SOURCE_XMIN | (has_remote_rows(relid) ? SOURCE_REMOTE : 0);
	if (var->varattno < 0)
		return SOURCE_LOCAL_XID;
	if (!is_xid_type(var->vartype))
		return SOURCE_STORED;
	return SOURCE_STORED | SOURCE_GIVEN_XID | (var->vartype == XID8OID ? SOURCE_STORED_XID8 : 0);
}

static int values_sources(const RangeTblEntry *rte, AttrNumber column, XidPlace place)
{
	int sources = 0;
	ListCell *row;

	foreach (row, rte->values_lists)
		sources |= xid_sources(list_nth(lfirst(row), column - 1), place);
	return sources;
}

/* A built-in function with output parameters, such as the one behind pg_stat_activity. */
static bool is_system_view_function(const RangeTblFunction *function)
{
	const FuncExpr *call = (FuncExpr *) function->funcexpr;

	return IsA(call, FuncExpr) && call->funcid < FirstNormalObjectId &&
		   call->funcresulttype == RECORDOID && function->funccolnames == NIL;
}

static int column_sources(const Var *var, XidPlace from)
{
	XidPlace place = place_above(from, var->varlevelsup);
	RangeTblEntry *rte = rt_fetch(var->varno, linitial_node(Query, place.queries)->rtable);

	if (var->varattno == 0)
		return 0;
	if (rte->rtekind == RTE_RELATION)
		return table_sources(rte->relid, var);
	if (var->varattno < 0)
		return 0;
	switch (rte->rtekind)
	{
		case RTE_SUBQUERY:
			return output_sources(rte->subquery, var->varattno, place);
		case RTE_CTE:
			return cte_sources(rte, var->varattno, place);
		case RTE_JOIN:
			return xid_sources(list_nth(rte->joinaliasvars, var->varattno - 1), place);
		case RTE_FUNCTION:
			if (var->vartype == XIDOID && is_system_view_function(linitial(rte->functions)))
				return SOURCE_LOCAL_XID;
			return xid_sources((Node *) rte->functions, place);
		case RTE_VALUES:
			return values_sources(rte, var->varattno, place);
		default:
			return xid_sources(pg_grouped_expression(rte, var->varattno), place);
	}
}

static int function_sources(const FuncExpr *call, XidPlace place)
{
	int sources;

	if (xid_function_reads_this_node(call->funcid))
		return SOURCE_THIS_NODE;
	sources = xid_sources((Node *) call->args, place);
	if (call->funcid == F_AGE_XID && (sources & SOURCE_XMIN) != 0)
		return (sources & ~SOURCE_XMIN) | SOURCE_XMIN_AGE;
	return sources;
}

/* An ID that is cast from a value with no source on this node has come from outside. */
static int cast_sources(const CoerceViaIO *cast, XidPlace place)
{
	int sources = xid_sources((Node *) cast->arg, place);

	if (is_xid_type(cast->resulttype) && (sources & ~SOURCE_STORED) == 0)
		return sources | SOURCE_GIVEN_XID;
	return sources;
}

/* A truth value, a time or a count may depend on a transaction ID, but does not carry one. */
static bool carries_no_xid(Node *node)
{
	if (IsA(node, Aggref))
		return ((Aggref *) node)->aggfnoid == F_COUNT_ANY || ((Aggref *) node)->aggstar;
	if (IsA(node, FuncExpr) || IsA(node, OpExpr) || IsA(node, SubLink))
		return exprType(node) == BOOLOID || exprType(node) == TIMESTAMPTZOID;
	return IsA(node, BoolExpr) || IsA(node, NullTest) || IsA(node, ScalarArrayOpExpr);
}

static bool trace_node(Node *node, Trace *trace)
{
	CHECK_FOR_INTERRUPTS();
	check_stack_depth();
	if (node == NULL || carries_no_xid(node))
		return false;
	if (IsA(node, Var))
		trace->sources |= column_sources((Var *) node, trace->place);
	else if (IsA(node, FuncExpr))
		trace->sources |= function_sources((FuncExpr *) node, trace->place);
	else if (IsA(node, Query))
		trace->sources |= output_sources((Query *) node, 1, trace->place);
	else if (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_SUBLINK &&
			 trace->place.sublink != NULL)
		trace->sources |= output_sources(trace->place.sublink,
										 (AttrNumber) ((Param *) node)->paramid, trace->place);
	else if (IsA(node, Const) || IsA(node, Param))
		trace->sources |= is_xid_type(exprType(node)) ? SOURCE_GIVEN_XID : 0;
	else if (IsA(node, CoerceViaIO))
		trace->sources |= cast_sources((CoerceViaIO *) node, trace->place);
	else
		return expression_tree_walker(node, trace_node, trace);
	return false;
}

int xid_sources(Node *expression, XidPlace place)
{
	Trace trace = {.place = place};

	(void) trace_node(expression, &trace);
	return trace.sources;
}
