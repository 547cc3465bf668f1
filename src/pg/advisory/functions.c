/*
 * functions.c: replacements for PostgreSQL's advisory lock functions, with the same names,
 * arguments and results. redirect/ sends the calls here. This file also implements
 * nodedb.lock_token() and the view nodedb.advisory_locks.
 */
#include "advisory_internal.h"

#include "state/commit/lock_sessions.h"
#include "state/member/databases.h"
#include "shmem.h"
#include "util/function_calls.h"

#include "access/parallel.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/tuplestore.h"

/* The key is either one bigint or two integers. */
static EntryKey lock_of(FunctionCallInfo fcinfo, LockMode mode)
{
	/* Only a function that is wrongly marked PARALLEL SAFE comes here. */
	if (IsParallelWorker())
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_STATE),
						errmsg("cannot use advisory locks during a parallel operation"),
						errhint("Mark the function that takes them PARALLEL RESTRICTED.")));
	if (PG_NARGS() == 1)
		return (EntryKey){.hash = (uint64) PG_GETARG_INT64(0), .mode = mode};
	return (EntryKey){.hash =
						  (uint64) (uint32) PG_GETARG_INT32(0) << 32 | (uint32) PG_GETARG_INT32(1),
					  .mode = mode | LOCK_PAIR};
}

#define WAITS(name, of_one, of_two, mode, of_session)                                              \
	PG_FUNCTION_INFO_V1(name);                                                                     \
	Datum name(PG_FUNCTION_ARGS)                                                                   \
	{                                                                                              \
		function_check_original(fcinfo, PG_NARGS() == 1 ? (of_one) : (of_two));                    \
		(void) held_lock(lock_of(fcinfo, mode), of_session, true);                                 \
		PG_RETURN_VOID();                                                                          \
	}

#define TRIES(name, of_one, of_two, mode, of_session)                                              \
	PG_FUNCTION_INFO_V1(name);                                                                     \
	Datum name(PG_FUNCTION_ARGS)                                                                   \
	{                                                                                              \
		function_check_original(fcinfo, PG_NARGS() == 1 ? (of_one) : (of_two));                    \
		PG_RETURN_BOOL(held_lock(lock_of(fcinfo, mode), of_session, false));                       \
	}

#define UNLOCKS(name, of_one, of_two, mode)                                                        \
	PG_FUNCTION_INFO_V1(name);                                                                     \
	Datum name(PG_FUNCTION_ARGS)                                                                   \
	{                                                                                              \
		function_check_original(fcinfo, PG_NARGS() == 1 ? (of_one) : (of_two));                    \
		PG_RETURN_BOOL(held_unlock(lock_of(fcinfo, mode)));                                        \
	}

WAITS(nodedb_advisory_lock, F_PG_ADVISORY_LOCK_INT8, F_PG_ADVISORY_LOCK_INT4_INT4, LOCK_EXCLUSIVE,
	  true)
WAITS(nodedb_advisory_lock_shared, F_PG_ADVISORY_LOCK_SHARED_INT8,
	  F_PG_ADVISORY_LOCK_SHARED_INT4_INT4, LOCK_SHARED, true)
WAITS(nodedb_advisory_xact_lock, F_PG_ADVISORY_XACT_LOCK_INT8, F_PG_ADVISORY_XACT_LOCK_INT4_INT4,
	  LOCK_EXCLUSIVE, false)
WAITS(nodedb_advisory_xact_lock_shared, F_PG_ADVISORY_XACT_LOCK_SHARED_INT8,
	  F_PG_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, LOCK_SHARED, false)
TRIES(nodedb_try_advisory_lock, F_PG_TRY_ADVISORY_LOCK_INT8, F_PG_TRY_ADVISORY_LOCK_INT4_INT4,
	  LOCK_EXCLUSIVE, true)
TRIES(nodedb_try_advisory_lock_shared, F_PG_TRY_ADVISORY_LOCK_SHARED_INT8,
	  F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4, LOCK_SHARED, true)
TRIES(nodedb_try_advisory_xact_lock, F_PG_TRY_ADVISORY_XACT_LOCK_INT8,
	  F_PG_TRY_ADVISORY_XACT_LOCK_INT4_INT4, LOCK_EXCLUSIVE, false)
TRIES(nodedb_try_advisory_xact_lock_shared, F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT8,
	  F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, LOCK_SHARED, false)
UNLOCKS(nodedb_advisory_unlock, F_PG_ADVISORY_UNLOCK_INT8, F_PG_ADVISORY_UNLOCK_INT4_INT4,
		LOCK_EXCLUSIVE)
UNLOCKS(nodedb_advisory_unlock_shared, F_PG_ADVISORY_UNLOCK_SHARED_INT8,
		F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4, LOCK_SHARED)

PG_FUNCTION_INFO_V1(nodedb_advisory_unlock_all);
Datum nodedb_advisory_unlock_all(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_PG_ADVISORY_UNLOCK_ALL);
	held_unlock_all();
	PG_RETURN_VOID();
}

/* The fencing token increases with each holder, so an external system can reject a stale one. */
PG_FUNCTION_INFO_V1(nodedb_lock_token);
Datum nodedb_lock_token(PG_FUNCTION_ARGS)
{
	uint64 token = held_token(lock_of(fcinfo, LOCK_EXCLUSIVE));

	if (token == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT64((int64) token);
}

static int pid_of(TxnId session)
{
	if (session.node != nodedb_shared->self || session.incarnation != nodedb_shared->incarnation)
		return 0;
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (lock_sessions_of(i) == session.counter)
			return nodedb_slots[i].pid;
	return 0;
}

PG_FUNCTION_INFO_V1(nodedb_show_advisory_locks);
Datum nodedb_show_advisory_locks(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	CertifierAdvisory *shown;
	uint32 n;

	if (nodedb_shared == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("nodedb must be loaded at server start"),
						errhint("Add nodedb to shared_preload_libraries and restart the server.")));
	InitMaterializedSRF(fcinfo, 0);
	shown = palloc(sizeof(*shown) * SHOWN_LOCKS);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	n = lock_sessions->n_shown;
	memcpy(shown, lock_sessions->shown, sizeof(*shown) * n);
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; i < n; i++)
	{
		const CertifierAdvisory *l = &shown[i];
		bool pair = (l->lock.mode & LOCK_PAIR) != 0;
		int pid = pid_of(l->session);
		Datum values[6];
		bool nulls[6] = {false};

		if (l->database != databases_current_id())
			continue;
		values[0] = CStringGetTextDatum(
			pair ? psprintf("%d, %d", (int32) (l->lock.hash >> 32), (int32) l->lock.hash)
				 : psprintf(INT64_FORMAT, (int64) l->lock.hash));
		values[1] =
			CStringGetTextDatum((l->lock.mode & LOCK_EXCLUSIVE) != 0 ? "exclusive" : "shared");
		values[2] = BoolGetDatum(!l->waits);
		values[3] = Int32GetDatum((int32) l->session.node);
		values[4] = Int32GetDatum(pid);
		nulls[4] = pid == 0;
		values[5] = Int64GetDatum((int64) l->index);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
