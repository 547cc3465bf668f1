/*
 * xids.c: finds the statements whose result is wrong if a transaction ID came from another node.
 *
 * Each node numbers its transactions independently, so a row has a different xmin on each node, and
 * a stored ID means nothing elsewhere. The planner hook looks for two kinds of statements:
 *
 * - A *comparison* whose sides may come from different nodes. It is refused if nodedb.scope is
 *   "server" and the cluster has several nodes. Otherwise it gets a warning.
 * - An *export*, which returns xmin or stores this node's ID. That is harmless in itself, but the
 *   application may compare the value where nodedb cannot see it, so it gets a notice. Returning
 *   xmin gets none in scope "database", where inspecting a row must print what it always has.
 *
 * Invariants:
 * 1. Values that one statement reads from this node can be compared freely with each other.
 * 2. A session gets each warning and each notice only once.
 * 3. nodedb's own queries and replayed commands are not checked.
 */
#include "nodedb.h"

#include "xid_sources.h"

#include "hooks.h"
#include "state/member/databases.h"
#include "shmem.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "access/sysattr.h"
#include "catalog/pg_type_d.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

#define SOURCES_ON_THIS_NODE (SOURCE_XMIN | SOURCE_XMIN_AGE | SOURCE_THIS_NODE | SOURCE_LOCAL_XID)

typedef enum Finding
{
	COMPARES_XMIN,
	COMPARES_STORED_XID,
	RETURNS_XMIN,
	STORES_XID,
	FINDINGS
} Finding;

static bool reported[FINDINGS];

/* ---- messages ---- */

static int message_level(Finding finding)
{
	if (finding == RETURNS_XMIN || finding == STORES_XID)
		return NOTICE;
	return nodedb_scope == SCOPE_SERVER && nodedb_shared->n_members > 1 ? ERROR : WARNING;
}

static void report_finding(Finding finding)
{
	static const char *const messages[FINDINGS] = {
		[COMPARES_XMIN] = "comparing xmin of a replicated table does not work across nodes",
		[COMPARES_STORED_XID] = "comparing a stored transaction ID does not work across nodes",
		[RETURNS_XMIN] = "xmin of a replicated table is valid only on this node",
		[STORES_XID] = "the transaction ID that this statement stores is valid only on this node"};
	int level = message_level(finding);
	bool about_xmin = finding == COMPARES_XMIN || finding == RETURNS_XMIN;

	if (level < ERROR && reported[finding])
		return;
	reported[finding] = true;
	ereport(level,
			(errcode(level == ERROR ? ERRCODE_FEATURE_NOT_SUPPORTED : ERRCODE_WARNING),
			 errmsg("%s", messages[finding]),
			 errdetail("Each node numbers its transactions independently, so %s.",
					   about_xmin ? "the same row has a different xmin on each node"
								  : "the IDs in rows from different nodes can be equal or out "
									"of order"),
			 errhint("%s%s",
					 about_xmin ? "To detect changes to a row, use a version column."
								: "To find new rows, use change data capture, or delete rows "
								  "once they are processed.",
					 level == ERROR ? " If the application uses only one node, a superuser can "
									  "set nodedb.scope to \"database\" for its role."
									: "")));
}

/* ---- comparisons ---- */

static void check_sides(int one, int other)
{
	if ((other & SOURCES_ON_THIS_NODE) != 0)
		return;
	/* An age is a distance, so monitoring may compare it with any number that is not an ID. */
	if ((one & SOURCE_XMIN) != 0 ||
		((one & SOURCE_XMIN_AGE) != 0 && (other & SOURCE_GIVEN_XID) != 0))
		report_finding(COMPARES_XMIN);
	else if ((one & SOURCE_THIS_NODE) != 0 && (other & SOURCE_STORED) != 0)
		report_finding(COMPARES_STORED_XID);
}

/* An opno of 0 stands for a function that compares its arguments. */
static void check_comparison(Oid opno, Node *left, Node *right, XidPlace place)
{
	int left_sources = xid_sources(left, place);
	int right_sources = xid_sources(right, place);
	const char *name = OidIsValid(opno) ? get_opname(opno) : NULL;
	bool orders = name != NULL && strchr("<>", name[0]) != NULL && strcmp(name, "<>") != 0;

	check_sides(left_sources, right_sources);
	check_sides(right_sources, left_sources);
	if (orders && ((left_sources | right_sources) & SOURCE_STORED_XID8) != 0)
		report_finding(COMPARES_STORED_XID);
}

/* These functions look up an ID in a snapshot, or relate it to this node's transactions. */
static bool function_interprets_xid(Oid function)
{
	return function == F_PG_VISIBLE_IN_SNAPSHOT || function == F_TXID_VISIBLE_IN_SNAPSHOT ||
		   function == F_PG_XACT_STATUS || function == F_TXID_STATUS ||
		   function == F_PG_XACT_COMMIT_TIMESTAMP || function == F_AGE_XID;
}

/* A remote row has its replica's ID, unless this transaction has written it. */
static void check_remote_xmin(Node *value, XidPlace place)
{
	if (!place.shows_new_row && (xid_sources(value, place) & SOURCE_REMOTE) != 0)
		report_finding(COMPARES_XMIN);
}

static void check_call(const FuncExpr *call, XidPlace place)
{
	if (!function_interprets_xid(call->funcid))
		return;
	check_remote_xmin((Node *) call->args, place);
	if ((xid_sources((Node *) call->args, place) & SOURCE_STORED) != 0)
		report_finding(COMPARES_STORED_XID);
	else if (list_length(call->args) == 2)
		check_comparison(InvalidOid, linitial(call->args), lsecond(call->args), place);
}

static void check_expression(Node *node, XidPlace place)
{
	if ((IsA(node, OpExpr) || IsA(node, DistinctExpr)) && exprType(node) == BOOLOID)
	{
		const OpExpr *op = (OpExpr *) node;

		if (list_length(op->args) == 2)
			check_comparison(op->opno, linitial(op->args), lsecond(op->args), place);
	}
	else if (IsA(node, ScalarArrayOpExpr))
	{
		const ScalarArrayOpExpr *op = (ScalarArrayOpExpr *) node;

		check_comparison(op->opno, linitial(op->args), lsecond(op->args), place);
	}
	else if (IsA(node, RowCompareExpr))
	{
		const RowCompareExpr *row = (RowCompareExpr *) node;

		for (int i = 0; i < list_length(row->opnos); i++)
			check_comparison(list_nth_oid(row->opnos, i), list_nth(row->largs, i),
							 list_nth(row->rargs, i), place);
	}
	else if (IsA(node, FuncExpr))
		check_call((FuncExpr *) node, place);
	else if (IsA(node, TargetEntry) && ((TargetEntry *) node)->ressortgroupref != 0)
		check_remote_xmin(node, place);
}

/* ---- exports ---- */

static void check_stored_values(Query *query, XidPlace place)
{
	if ((query->commandType == CMD_INSERT || query->commandType == CMD_UPDATE) &&
		xid_table_is_replicated(rt_fetch(query->resultRelation, query->rtable)->relid) &&
		(xid_sources((Node *) query->targetList, place) & (SOURCE_THIS_NODE | SOURCE_XMIN)) != 0)
		report_finding(STORES_XID);
}

static void check_returned_values(Query *query)
{
	XidPlace place = xid_place_inside(query, (XidPlace){0});
	ListCell *cell;

	foreach (cell, query->commandType == CMD_SELECT ? query->targetList : query->returningList)
		if (!lfirst_node(TargetEntry, cell)->resjunk &&
			(xid_sources(lfirst(cell), place) & SOURCE_XMIN) != 0)
			report_finding(RETURNS_XMIN);
}

/* ---- the statement ---- */

static bool check_node(Node *node, XidPlace *place);

static void check_query(Query *query, XidPlace around)
{
	XidPlace inner = xid_place_inside(query, around);

	(void) query_tree_walker(query, check_node, &inner, QTW_IGNORE_JOINALIASES);
	check_stored_values(query, inner);
}

static bool check_node(Node *node, XidPlace *place)
{
	XidPlace inner;
	const Query *query;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
	{
		check_query((Query *) node, *place);
		return false;
	}
	inner = *place;
	query = linitial(place->queries);
	inner.shows_new_row |=
		node == (Node *) query->returningList && query->commandType != CMD_DELETE;
	if (IsA(node, SubLink))
		inner.sublink = (Query *) ((SubLink *) node)->subselect;
	check_expression(node, inner);
	return expression_tree_walker(node, check_node, &inner);
}

/* Most statements mention no transaction ID, and this walk is all that they pay. */
static bool mentions_xid(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Var))
		return ((Var *) node)->varattno == MinTransactionIdAttributeNumber ||
			   ((Var *) node)->vartype == XID8OID;
	if (IsA(node, FuncExpr) && (xid_function_reads_this_node(((FuncExpr *) node)->funcid) ||
								function_interprets_xid(((FuncExpr *) node)->funcid)))
		return true;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, mentions_xid, context, QTW_IGNORE_JOINALIASES);
	return expression_tree_walker(node, mentions_xid, context);
}

PlannedStmt *xids_plan(Query *query, PlannerCall *call)
{
	if (!apply_active && databases_current_is_replicated() && mentions_xid((Node *) query, NULL) &&
		!rights_are_nodedbs())
	{
		check_query(query, (XidPlace){0});
		if (nodedb_scope == SCOPE_SERVER)
			check_returned_values(query);
	}
	return planner_next(query, call);
}
