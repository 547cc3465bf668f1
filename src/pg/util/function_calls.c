/*
 * function_calls.c: diverts calls of functions to their watchers (function_calls.h).
 *
 * Invariant: the hook only diverts the call, so no watcher's error can make PostgreSQL omit the event
 * for the call's end.
 */
#include "function_calls.h"

#include "hooks.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

int function_call_depth;
uint64 function_calls_prepared;

static const CallWatcher *diverted_to;
static PGFunction diverted; /* the real address of the function that is starting */
static Oid next_call;		/* the function that an expression is looking up */

void function_calls_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
								  void *arg)
{
	if (access != OAT_FUNCTION_EXECUTE)
		return;
	next_call = object;
	function_calls_prepared++;
}

bool function_calls_is_next(Oid function)
{
	return function == next_call;
}

bool function_calls_are_wanted(const CallWatcher *watchers, Oid function)
{
	bool wanted = false;

	for (int i = 0; watchers[i].wants != NULL && !wanted; i++)
		wanted = watchers[i].wants(function);
	next_call = InvalidOid;
	return wanted;
}

Datum function_calls_continue(WatchedCall *call)
{
	while (call->next->wants != NULL)
		if ((call->next++)->wrap != NULL)
			return call->next[-1].wrap(call);
	return call->address(call->fcinfo);
}

static Datum call_watchers(PG_FUNCTION_ARGS)
{
	WatchedCall call = {fcinfo, fcinfo->flinfo->fn_oid, diverted, diverted_to};

	fcinfo->flinfo->fn_addr = diverted;
	return function_calls_continue(&call);
}

void function_calls_divert(const CallWatcher *watchers, FmgrInfo *function)
{
	function_call_depth++;
	diverted_to = watchers;
	diverted = function->fn_addr;
	function->fn_addr = call_watchers;
}

void function_calls_end(FmgrInfo *function)
{
	function_call_depth--;
	/* PostgreSQL can fail before it makes the call. */
	if (function->fn_addr == call_watchers)
		function->fn_addr = diverted;
}

void function_check_original(FunctionCallInfo fcinfo, Oid original)
{
	Oid called = fcinfo->flinfo->fn_oid;

	/* PostgreSQL has checked the original, or an alias, which has privileges of its own. */
	if (called == original ||
		object_aclcheck(ProcedureRelationId, original, GetUserId(), ACL_EXECUTE) == ACLCHECK_OK ||
		GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(called)) ==
			INTERNALlanguageId)
		return;
	aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_FUNCTION, get_func_name(original));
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
