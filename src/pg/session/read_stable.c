/*
 * read_stable.c: gives all queries of a STABLE function one view, also if no plan has called it.
 *
 * PL/pgSQL evaluates a simple expression, such as `n := f()`, under a snapshot of its own and
 * without starting a plan. The function's first query then looks like a statement by itself. It
 * would get a view of only its own groups, and the second query another one. So the call marks the
 * snapshot, and the first query takes a view of all groups, which outlives that query. Without a
 * replication factor, it waits for all groups, so that no later query replaces the snapshot.
 *
 * Invariant: a view is kept for at least as long as its snapshot is on the stack of active snapshots.
 */
#include "read_partial.h"

#include "read.h"
#include "read_internal.h"
#include "row_functions.h"

#include "hooks.h"
#include "placement.h"
#include "shmem.h"
#include "util/function_calls.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

typedef struct KeptView
{
	uint32 id;
	Snapshot
		snapshot; /* with one count in active_count, so that it is not freed when it is popped */
} KeptView;

/* In TopTransactionContext. Valid only in the transaction kept_lxid. */
static List *kept_views;
static LocalTransactionId kept_lxid = InvalidLocalTransactionId;

static bool has_several_groups(void)
{
	return nodedb_shared != NULL && (read_view_is_needed() || placement_groups() > 1);
}

/* An SQL function is hooked only when it is called, because the planner inlines no hooked one. */
bool read_stable_wants_call(Oid function)
{
	Oid language = has_several_groups() ? user_code_stable_language(function) : InvalidOid;

	return OidIsValid(language) && (language != SQLlanguageId || function_calls_is_next(function));
}

/* Without a view, a snapshot that a running query has registered must stay as it is. */
static bool is_replaceable(Snapshot snapshot)
{
	return read_view_is_needed() ||
		   (!read_is_used_by_query(snapshot) && !read_snapshot_is_marked(snapshot));
}

Datum read_stable_wrap_call(WatchedCall *call)
{
	if (has_several_groups() && !IsolationUsesXactSnapshot() && ActiveSnapshotSet() &&
		GetActiveSnapshot()->speculativeToken != READ_NEEDS_ALL_GROUPS &&
		is_replaceable(GetActiveSnapshot()) && read_view_of(GetActiveSnapshot()) == NULL &&
		OidIsValid(user_code_stable_language(call->function)))
		GetActiveSnapshot()->speculativeToken = READ_NEEDS_ALL_GROUPS;
	return function_calls_continue(call);
}

bool read_stable_is_called_for_rows(QueryDesc *query)
{
	ReadGroups groups;
	ListCell *cell;

	if (!has_several_groups() || IsolationUsesXactSnapshot())
		return false;
	foreach (cell, query->estate->es_opened_result_relations)
		if (row_functions_include_stable(
				RelationGetRelid(lfirst_node(ResultRelInfo, cell)->ri_RelationDesc)))
			return read_plan_groups(query, &groups);
	return false;
}

void read_stable_release_finished(void)
{
	ListCell *cell;

	if (kept_lxid != pg_lxid(MyProc))
		kept_views = NIL;
	kept_lxid = pg_lxid(MyProc);
	foreach (cell, kept_views)
	{
		KeptView *kept = lfirst(cell);

		if (kept->snapshot->active_count > 1)
			continue;
		kept->snapshot->active_count = 0;
		if (kept->snapshot->regd_count == 0)
			pfree(kept->snapshot);
		read_view_release(kept->id);
		pfree(kept);
		kept_views = foreach_delete_current(kept_views, cell);
	}
}

void read_stable_keep(ReadView *view, Snapshot snapshot)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	KeptView *kept = palloc(sizeof(KeptView));

	read_stable_release_finished();
	*kept = (KeptView){view->id, snapshot};
	kept_views = lappend(kept_views, kept);
	view->hold_count++;
	snapshot->active_count++;
	MemoryContextSwitchTo(caller);
}
