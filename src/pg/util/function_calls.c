/*
 * function_calls.c: owns the hooks of the function manager (function_calls.h).
 *
 * Invariant: the hook only diverts the call, so no watcher's error can make PostgreSQL omit the event
 * for the call's end.
 */
#include "function_calls.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_proc.h"
#include "utils/fmgroids.h"

int function_call_depth;
uint64 function_calls_prepared;

static struct
{
	bool (*wants)(Oid function);
	Datum (*wrap)(WatchedCall *call);
} watchers[WATCHER_COUNT];

static needs_fmgr_hook_type previous_needs_fmgr;
static fmgr_hook_type previous_fmgr;
static object_access_hook_type previous_object_access;
static PGFunction diverted; /* the real address of the function that is starting */
static Oid next_call;		/* the function that an expression is looking up */

static void note_call(ObjectAccessType access, Oid catalog, Oid object, int subid, void *arg)
{
	if (previous_object_access != NULL)
		previous_object_access(access, catalog, object, subid, arg);
	if (access != OAT_FUNCTION_EXECUTE)
		return;
	next_call = object;
	function_calls_prepared++;
}

bool function_calls_is_next(Oid function)
{
	return function == next_call;
}

static bool is_wanted(Oid function)
{
	bool wanted = false;

	for (int i = 0; i < WATCHER_COUNT && !wanted; i++)
		wanted = watchers[i].wants != NULL && watchers[i].wants(function);
	next_call = InvalidOid;
	return wanted || (previous_needs_fmgr != NULL && previous_needs_fmgr(function));
}

Datum function_calls_continue(WatchedCall *call)
{
	while (call->next < WATCHER_COUNT)
		if (watchers[call->next++].wrap != NULL)
			return watchers[call->next - 1].wrap(call);
	return call->address(call->fcinfo);
}

static Datum call_watchers(PG_FUNCTION_ARGS)
{
	WatchedCall call = {fcinfo, fcinfo->flinfo->fn_oid, diverted};

	fcinfo->flinfo->fn_addr = diverted;
	return function_calls_continue(&call);
}

static void divert_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (event != FHET_START)
	{
		function_call_depth--;
		/* PostgreSQL can fail before it makes the call. */
		if (function->fn_addr == call_watchers)
			function->fn_addr = diverted;
	}
	if (previous_fmgr != NULL)
		previous_fmgr(event, function, private);
	if (event == FHET_START)
	{
		function_call_depth++;
		diverted = function->fn_addr;
		function->fn_addr = call_watchers;
	}
}

void function_calls_watch(CallWatcher watcher, bool (*wants)(Oid function),
						  Datum (*wrap)(WatchedCall *call))
{
	static bool is_installed = false;

	watchers[watcher].wants = wants;
	watchers[watcher].wrap = wrap;
	if (is_installed)
		return;
	is_installed = true;
	previous_needs_fmgr = needs_fmgr_hook;
	needs_fmgr_hook = is_wanted;
	previous_fmgr = fmgr_hook;
	fmgr_hook = divert_call;
	previous_object_access = object_access_hook;
	object_access_hook = note_call;
}

bool function_is_used_by(Oid function, Oid catalog)
{
	Relation dependencies = table_open(DependRelationId, AccessShareLock);
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple tuple;
	bool found = false;

	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(ProcedureRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(function));
	scan = systable_beginscan(dependencies, DependReferenceIndexId, true, NULL, 2, keys);
	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
		found = ((Form_pg_depend) GETSTRUCT(tuple))->classid == catalog;
	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return found;
}
