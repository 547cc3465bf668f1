/*
 * read_stable.c: gives all queries of a STABLE function one view, also if no plan has called it.
 *
 * PL/pgSQL evaluates a simple expression, such as `n := f()`, under a snapshot of its own and
 * without starting a plan. The function's first query then looks like a statement by itself. It
 * would get a view of only its own groups, and the second query another one. So the call marks the
 * snapshot, and the first query takes a view of all groups, which outlives that query.
 *
 * Invariant: one view is kept for each depth of such calls, until the next one replaces it.
 */
#include "read_partial.h"

#include "read_internal.h"

#include "shmem.h"

#include "access/xact.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "fmgr.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

static needs_fmgr_hook_type prev_needs_hook = NULL;
static fmgr_hook_type prev_hook = NULL;

static int call_depth;
static List *kept_ids; /* by depth, in TopMemoryContext; a view that has ended is ignored */

/* A hook would prevent the inlining of an SQL function, whose result comes from one query. */
static bool is_stable_procedural(Oid function)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	bool result;

	if (!HeapTupleIsValid(tuple))
		return false;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	result = form->provolatile == PROVOLATILE_STABLE && form->prolang != SQLlanguageId &&
			 form->prolang != ClanguageId && form->prolang != INTERNALlanguageId;
	ReleaseSysCache(tuple);
	return result;
}

static bool needs_hook(Oid function)
{
	return (prev_needs_hook != NULL && prev_needs_hook(function)) ||
		   (nodedb_shared != NULL && read_view_is_needed() && is_stable_procedural(function));
}

/* PostgreSQL also calls this for functions that are SECURITY DEFINER or have settings. */
static void function_event(FmgrHookEventType event, FmgrInfo *function, Datum *arg)
{
	if (prev_hook != NULL)
		prev_hook(event, function, arg);
	if (event != FHET_START)
	{
		call_depth--;
		return;
	}
	if (nodedb_shared != NULL && read_view_is_needed() && !IsolationUsesXactSnapshot() &&
		ActiveSnapshotSet() && read_view_of(GetActiveSnapshot()) == NULL &&
		is_stable_procedural(function->fn_oid))
		GetActiveSnapshot()->speculativeToken = READ_NEEDS_ALL_GROUPS;
	call_depth++;
}

void read_stable_keep(ReadView *view)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	while (list_length(kept_ids) <= call_depth)
		kept_ids = lappend_oid(kept_ids, 0);
	MemoryContextSwitchTo(caller);
	view->hold_count++;
	read_view_release(list_nth_oid(kept_ids, call_depth));
	lfirst_oid(list_nth_cell(kept_ids, call_depth)) = view->id;
}

void read_stable_init(void)
{
	prev_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_hook;
	prev_hook = fmgr_hook;
	fmgr_hook = function_event;
}
