/*
 * read_function.c: makes functions wait that read without a query (read_function.h).
 *
 * read.c waits when the executor starts. The fast path, PL/pgSQL's simple expressions and the planner
 * call functions without it.
 *
 * Invariant: if the calling query has waited for all groups, a function reads under its snapshot.
 */
#include "read_function.h"

#include "read_internal.h"
#include "read_partial.h"

#include "placement.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "tcop/pquery.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

static bool concerns_client(void)
{
	return MyBackendType == B_BACKEND && ActiveSnapshotSet() && read_is_concerned();
}

/* Any other portal settles the snapshot when its plan starts. */
static bool can_settle(void)
{
	return (ActivePortal == NULL || read_settles_early()) && read_is_unsettled() &&
		   concerns_client();
}

/* The unnamed portal keeps its snapshot until the next query. A fast-path call is no query. */
static void drop_finished_portal(void)
{
	Portal unnamed = GetPortalByName("");

	if (unnamed != NULL && unnamed->status == PORTAL_READY && unnamed->atEnd)
		PortalDrop(unnamed, false);
}

void read_function_begin(void)
{
	if (!can_settle())
		return;
	drop_finished_portal();
	read_settle();
}

void read_function_await_latest(void)
{
	ReadGroups first = {.some = bms_make_singleton(PLACEMENT_DEFAULT)};

	read_function_begin();
	if (read_is_concerned() && read_wanted() && !read_has_waited(&first))
	{
		if (read_wait(&first, false) == READ_RENEW && !IsolationUsesXactSnapshot())
			read_snapshot_keep(GetTransactionSnapshot());
		if (!read_is_unsettled())
			read_mark_waited(&first);
	}
	bms_free(first.some);
}

static bool has_waited_for_all_groups(Snapshot snapshot)
{
	const ReadView *view = read_view_of(snapshot);

	return read_snapshot_is_marked(snapshot) || (view != NULL && view->all_groups);
}

void read_function_push_snapshot(void)
{
	CommandId command = GetActiveSnapshot()->curcid;
	bool is_old = false;

	read_function_begin();
	if (!IsolationUsesXactSnapshot() && !has_waited_for_all_groups(GetActiveSnapshot()))
	{
		read_function_await_latest();
		is_old = read_snapshot_is_old(GetActiveSnapshot());
	}
	PushCopiedSnapshot(is_old ? GetTransactionSnapshot() : GetActiveSnapshot());
	GetActiveSnapshot()->curcid = command;
}

/* Some IMMUTABLE functions read too, such as those of PostGIS. */
static bool may_run_in_planner(Oid function, void *call)
{
	if (function < FirstNormalObjectId || get_func_namespace(function) == nodedb_schema_oid())
		return false;
	if (func_volatile(function) == PROVOLATILE_IMMUTABLE)
		return !contain_var_clause(call);
	return function_is_user_code(function) && func_volatile(function) == PROVOLATILE_STABLE;
}

static bool calls_function_early(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, calls_function_early, context, 0);
	return check_functions_in_node(node, may_run_in_planner, node) ||
		   expression_tree_walker(node, calls_function_early, context);
}

/* Within such a function, a cursor or an outer query could prevent a new snapshot. */
void read_function_before_planning(Query *query)
{
	if (can_settle() && calls_function_early((Node *) query, NULL))
		read_function_begin();
}
