/*
 * blocking_pids.c: lets pg_blocking_pids() see a process that waits in the cluster's lock service.
 *
 * Invariants:
 * 1. The result has only processes of this node, because process IDs are not unique across nodes.
 * 2. The cluster is asked only about a process that waits for a lock outside PostgreSQL's lock manager.
 */
#include "shown.h"

#include "shmem.h"

#include "catalog/pg_type.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define WAIT_CLASS_MASK 0xFF000000U
#define REUSE_MS 100

PG_FUNCTION_INFO_V1(blocking_pids_list);
PG_FUNCTION_INFO_V1(blocking_pids_include);

typedef struct CollectedWaits
{
	ShownWait *waits;
	uint32 count;
	TimestampTz time;
} CollectedWaits;

/* A monitoring query calls the function for every session. */
static const CollectedWaits *collect_waits(FmgrInfo *function)
{
	MemoryContext caller = MemoryContextSwitchTo(function->fn_mcxt);
	CollectedWaits *collected = function->fn_extra;

	if (collected == NULL)
		collected = function->fn_extra = palloc0(sizeof(CollectedWaits));
	if (TimestampDifferenceExceeds(collected->time, GetCurrentTimestamp(), REUSE_MS))
	{
		ShownWait *older = collected->waits;

		collected->waits = lock_shown_waits(&collected->count);
		collected->time = GetCurrentTimestamp();
		if (older != NULL)
			pfree(older);
	}
	MemoryContextSwitchTo(caller);
	return collected;
}

static List *find_blockers(FmgrInfo *function, int pid)
{
	const PGPROC *proc = BackendPidGetProc(pid);
	const CollectedWaits *collected;
	List *blockers = NIL;

	if (proc == NULL || proc->waitLock != NULL ||
		(proc->wait_event_info & WAIT_CLASS_MASK) != PG_WAIT_LOCK)
		return NIL;
	collected = collect_waits(function);
	for (uint32 i = 0; i < collected->count; i++)
	{
		const ShownWait *shown = &collected->waits[i];

		if (shown->wait.node == nodedb_shared->self && shown->wait.pid == (uint32) pid &&
			shown->blocker_node == nodedb_shared->self)
			blockers = list_append_unique_int(blockers, (int) shown->blocker_pid);
	}
	return blockers;
}

/* Replaces pg_blocking_pids(). */
Datum blocking_pids_list(PG_FUNCTION_ARGS)
{
	ArrayBuildState *pids = NULL;
	ListCell *cell;

	foreach (cell, find_blockers(fcinfo->flinfo, PG_GETARG_INT32(0)))
		pids = accumArrayResult(pids, Int32GetDatum(lfirst_int(cell)), false, INT4OID,
								CurrentMemoryContext);
	return pids != NULL ? makeArrayResult(pids, CurrentMemoryContext) : pg_blocking_pids(fcinfo);
}

/* Replaces pg_isolation_test_session_is_blocked(), whose original rejects an array with nulls. */
Datum blocking_pids_include(PG_FUNCTION_ARGS)
{
	ArrayType *wanted = PG_GETARG_ARRAYTYPE_P(1);
	const int32 *pids = (int32 *) ARR_DATA_PTR(wanted);
	List *blockers;

	if (DatumGetBool(pg_isolation_test_session_is_blocked(fcinfo)))
		PG_RETURN_BOOL(true);
	blockers = find_blockers(fcinfo->flinfo, PG_GETARG_INT32(0));
	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(wanted), ARR_DIMS(wanted)); i++)
		if (list_member_int(blockers, pids[i]))
			PG_RETURN_BOOL(true);
	PG_RETURN_BOOL(false);
}
