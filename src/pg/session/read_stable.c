/*
 * read_stable.c: gives all queries of a STABLE function one view, also if no plan has called it.
 *
 * PL/pgSQL evaluates a simple expression, such as `n := f()`, under a snapshot of its own and
 * without starting a plan. The function's first query then looks like a statement by itself. It
 * would get a view of only its own groups, and the second query another one. So the call marks the
 * snapshot, and the first query takes a view of all groups, which outlives that query. Without a
 * replication factor, it waits for all groups, so that no later query replaces the snapshot.
 *
 * Invariant: one view is kept for each depth of such calls, until the next one replaces it.
 */
#include "read_partial.h"

#include "read_internal.h"

#include "hooks.h"
#include "placement.h"
#include "shmem.h"
#include "util/function_calls.h"

#include "access/xact.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

static List *kept_ids; /* by depth, in TopMemoryContext; a view that has ended is ignored */

static bool is_stable_user_code(Oid function, bool counts_sql)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	bool result;

	if (!HeapTupleIsValid(tuple))
		return false;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	result = form->provolatile == PROVOLATILE_STABLE &&
			 (counts_sql || form->prolang != SQLlanguageId) && form->prolang != ClanguageId &&
			 form->prolang != INTERNALlanguageId;
	ReleaseSysCache(tuple);
	return result;
}

static bool has_several_groups(void)
{
	return nodedb_shared != NULL && (read_view_is_needed() || placement_groups() > 1);
}

/* The planner would not inline an SQL function that is wanted. */
bool read_stable_wants_call(Oid function)
{
	return has_several_groups() && is_stable_user_code(function, function_calls_is_next(function));
}

Datum read_stable_wrap_call(WatchedCall *call)
{
	if (has_several_groups() && !IsolationUsesXactSnapshot() && ActiveSnapshotSet() &&
		GetActiveSnapshot()->speculativeToken != READ_NEEDS_ALL_GROUPS &&
		(read_view_is_needed() || !read_snapshot_is_marked(GetActiveSnapshot())) &&
		read_view_of(GetActiveSnapshot()) == NULL && is_stable_user_code(call->function, true))
		GetActiveSnapshot()->speculativeToken = READ_NEEDS_ALL_GROUPS;
	return function_calls_continue(call);
}

void read_stable_keep(ReadView *view)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	while (list_length(kept_ids) <= function_call_depth)
		kept_ids = lappend_oid(kept_ids, 0);
	MemoryContextSwitchTo(caller);
	view->hold_count++;
	read_view_release(list_nth_oid(kept_ids, function_call_depth));
	lfirst_oid(list_nth_cell(kept_ids, function_call_depth)) = view->id;
}
