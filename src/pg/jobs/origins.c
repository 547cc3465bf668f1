/*
 * origins.c: makes the replication origins of SQL programs cluster-wide.
 *
 * PostgreSQL stores an origin's progress in the local commit record, which other nodes do not get
 * and which a crash can lose. Here it is a row of nodedb.replication_origins in the database in
 * which the origin was created. Origins that PostgreSQL has created, as it does under
 * nodedb.replicate_ddl = off and in scope `database`, stay node-local.
 *
 * Invariants:
 * 1. A transaction's changes and its origin's progress are committed together.
 * 2. A session holds an advisory lock on its origin. In case it loses that lock, it only advances
 *    the progress that it has last read or written.
 * 3. The table decides whether an origin exists. The catalog only lists it (origin_catalog.c).
 */
#include "origins.h"

#include "capture/writeset.h"
#include "internal.h"
#include "jobs.h"
#include "nodedb.h"
#include "origin_catalog.h"
#include "placement.h"
#include "session/read.h"
#include "standby.h"
#include "state/member/adoption_state.h"
#include "state/member/runner.h"
#include "state/member/serving.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/setting_save.h"

#include "access/xlog.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/pg_lsn.h"

#define TABLE_NAME "replication_origins"
#define ARGUMENT_LSN(lsn) ((Argument){PG_LSNOID, LSNGetDatum(lsn)})
#define SELECT_ORIGINS "SELECT lsn, name FROM nodedb." TABLE_NAME
#define SELECT_ORIGIN SELECT_ORIGINS " WHERE name = $1"

static char *session_name;		  /* of the session's origin, if that is cluster-wide */
static XLogRecPtr known_lsn;	  /* its progress, as in invariant 2 */
static XLogRecPtr committing_lsn; /* its progress if the transaction commits, or invalid */

static bool has_table(void)
{
	return runners_are_available() &&
		   OidIsValid(get_relname_relid(TABLE_NAME, nodedb_schema_oid()));
}

static bool session_has_cluster_origin(void)
{
	return session_name != NULL && replorigin_session_origin >= FIRST_CLUSTER_ORIGIN;
}

static bool is_session_origin(const char *name)
{
	return session_has_cluster_origin() && strcmp(name, session_name) == 0;
}

/* The origin that the first argument names, or NULL if it is left to PostgreSQL. */
static char *cluster_origin_name(FunctionCallInfo fcinfo)
{
	char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	RepOriginId id = replorigin_by_name(name, true);

	if (id != InvalidRepOriginId && id < FIRST_CLUSTER_ORIGIN)
		return NULL;
	return strncmp(name, "pg_", 3) != 0 && has_table() ? name : NULL;
}

/* Under SERIALIZABLE, a scan would conflict with the progress of all other origins. */
static void avoid_table_scans(void)
{
	setting_save("enable_seqscan", "off");
}

/* Like session_internal_begin(), but the queries see as much as those of the session would. */
static void begin_queries(Rights *caller)
{
	char *consistency = pstrdup(GetConfigOption("nodedb.read_consistency", false, false));

	session_internal_begin(caller);
	setting_save("nodedb.read_consistency", consistency);
	avoid_table_scans();
}

static XLogRecPtr result_lsn(uint64 row)
{
	bool is_null;

	return DatumGetLSN(internal_value(row, 1, &is_null));
}

/* Run a statement that returns the progress of the origin $1. Returns false if it finds no row. */
static bool query_origin(const char *sql, const char *name, XLogRecPtr *lsn)
{
	Rights caller;
	bool found;

	begin_queries(&caller);
	found = internal_run(sql, ARGUMENTS(ARGUMENT_TEXT(name), ARGUMENT_LSN(*lsn))) > 0;
	if (found)
		*lsn = result_lsn(0);
	session_internal_end(&caller);
	return found;
}

/* Call an advisory lock function that returns a boolean, with the origin's key. */
static bool call_lock_function(const char *function, const char *name)
{
	Rights caller;
	bool is_null;
	bool result;

	begin_queries(&caller);
	setting_save("nodedb.advisory_locks", "cluster");
	internal_run(
		psprintf("SELECT %s(hashtextextended('nodedb origin ' || $1 COLLATE \"C\", 0))", function),
		ARGUMENTS(ARGUMENT_TEXT(name)));
	result = DatumGetBool(internal_value(0, 1, &is_null));
	session_internal_end(&caller);
	return result;
}

static void lock_for_transaction(const char *name)
{
	if (!call_lock_function("pg_try_advisory_xact_lock", name))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("replication origin \"%s\" is already active", name),
						errdetail("Another session uses it, possibly on another node.")));
}

static bool origin_exists(const char *name)
{
	return query_origin(SELECT_ORIGIN, name, &(XLogRecPtr){InvalidXLogRecPtr});
}

pg_noreturn static void raise_missing(const char *name)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
					errmsg("replication origin \"%s\" does not exist", name),
					replorigin_by_name(name, true) != InvalidRepOriginId
						? errhint("Use an origin in the database in which it was created. If that "
								  "was dropped, create the origin again.")
						: 0));
}

static XLogRecPtr read_progress(const char *name)
{
	XLogRecPtr lsn = InvalidXLogRecPtr;

	if (!query_origin(SELECT_ORIGIN, name, &lsn))
		raise_missing(name);
	if (is_session_origin(name))
		known_lsn = lsn;
	return lsn;
}

static Datum return_progress(FunctionCallInfo fcinfo, const char *name)
{
	XLogRecPtr lsn = read_progress(name);

	if (lsn == InvalidXLogRecPtr)
		PG_RETURN_NULL();
	PG_RETURN_LSN(lsn);
}

/* ---- SQL functions ---- */

static bool is_keyword(const char *name)
{
	return PG_RESERVES_ORIGIN_KEYWORDS &&
		   (pg_strcasecmp(name, "any") == 0 || pg_strcasecmp(name, "none") == 0);
}

Datum origins_create(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);

	if (name == NULL || !nodedb_replicate_ddl || nodedb_scope != SCOPE_SERVER || is_keyword(name))
		return pg_replication_origin_create(fcinfo);
	(void) query_origin("INSERT INTO nodedb." TABLE_NAME " VALUES ($1, $2) RETURNING lsn", name,
						&(XLogRecPtr){InvalidXLogRecPtr});
	PG_RETURN_OID(origin_catalog_add(name, true));
}

Datum origins_drop(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);

	if (name == NULL)
		return pg_replication_origin_drop(fcinfo);
	lock_for_transaction(name);
	if (!query_origin("DELETE FROM nodedb." TABLE_NAME " WHERE name = $1 RETURNING lsn", name,
					  &(XLogRecPtr){InvalidXLogRecPtr}))
		raise_missing(name);
	origin_catalog_drop(name);
	PG_RETURN_VOID();
}

Datum origins_oid(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);

	if (name == NULL || RecoveryInProgress())
		return pg_replication_origin_oid(fcinfo);
	if (!origin_exists(name))
		PG_RETURN_NULL();
	PG_RETURN_OID(origin_catalog_add(name, true));
}

Datum origins_session_setup(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);
	XLogRecPtr lsn = InvalidXLogRecPtr;

	/* In the other cases, PostgreSQL raises an error. */
	if (name != NULL && !RecoveryInProgress() && replorigin_session_origin == InvalidRepOriginId)
	{
		lock_for_transaction(name);
		lsn = read_progress(name);
		origin_catalog_set_progress(origin_catalog_add(name, true), lsn);
	}
	(void) pg_replication_origin_session_setup(fcinfo);
	if (session_name != NULL)
		pfree(session_name);
	session_name = name != NULL ? MemoryContextStrdup(TopMemoryContext, name) : NULL;
	known_lsn = lsn;
	if (name != NULL)
		(void) call_lock_function("pg_try_advisory_lock", name);
	if (runners_are_available() && (name == NULL || XLogLogicalInfoActive()))
		ereport(WARNING,
				(errmsg("other nodes decode this session's changes without a replication origin"),
				 name == NULL
					 ? errdetail("The origin is node-local, so they also lack its progress.")
					 : 0,
				 errhint("To filter changes by origin, decode them on this node.")));
	PG_RETURN_VOID();
}

Datum origins_session_reset(PG_FUNCTION_ARGS)
{
	if (session_has_cluster_origin())
		(void) call_lock_function("pg_advisory_unlock", session_name);
	return pg_replication_origin_session_reset(fcinfo);
}

Datum origins_advance(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);

	/* PostgreSQL refuses to advance the session's origin. */
	if (name == NULL || is_session_origin(name))
		return pg_replication_origin_advance(fcinfo);
	lock_for_transaction(name);
	if (!query_origin("UPDATE nodedb." TABLE_NAME " SET lsn = $2 WHERE name = $1 RETURNING lsn",
					  name, &(XLogRecPtr){PG_GETARG_LSN(1)}))
		raise_missing(name);
	PG_RETURN_VOID();
}

Datum origins_progress(PG_FUNCTION_ARGS)
{
	char *name = cluster_origin_name(fcinfo);

	return name != NULL ? return_progress(fcinfo, name) : pg_replication_origin_progress(fcinfo);
}

Datum origins_session_progress(PG_FUNCTION_ARGS)
{
	return session_has_cluster_origin() ? return_progress(fcinfo, session_name)
										: pg_replication_origin_session_progress(fcinfo);
}

/* Replace the function's result with one that has only the node-local origins. */
static void keep_local_origins(ReturnSetInfo *result)
{
	MemoryContext caller = MemoryContextSwitchTo(result->econtext->ecxt_per_query_memory);
	Tuplestorestate *all = result->setResult;
	TupleTableSlot *slot = MakeSingleTupleTableSlot(result->setDesc, &TTSOpsMinimalTuple);
	bool is_null;

	result->setResult = tuplestore_begin_heap((result->allowedModes & SFRM_Materialize_Random) != 0,
											  false, work_mem);
	while (tuplestore_gettupleslot(all, true, false, slot))
		if (DatumGetObjectId(slot_getattr(slot, 1, &is_null)) < FIRST_CLUSTER_ORIGIN)
			tuplestore_puttupleslot(result->setResult, slot);
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(all);
	MemoryContextSwitchTo(caller);
}

static void add_status(ReturnSetInfo *result, HeapTuple origin, TupleDesc columns)
{
	bool is_null;
	Datum name = heap_getattr(origin, 1, columns, &is_null);
	Datum lsn = heap_getattr(origin, 2, columns, &is_null);
	RepOriginId id = replorigin_by_name(TextDatumGetCString(name), true);
	Datum values[] = {ObjectIdGetDatum(id), name, lsn, LSNGetDatum(InvalidXLogRecPtr)};
	bool nulls[lengthof(values)] = {id == InvalidRepOriginId};

	if (DatumGetLSN(lsn) != InvalidXLogRecPtr)
		tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

/* This runs no query, because it must work in a parallel plan and on a node that is not ready. */
Datum origins_status(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	SysScanDesc scan;
	HeapTuple origin;

	(void) pg_show_replication_origin_status(fcinfo);
	if (!has_table())
		return (Datum) 0;
	keep_local_origins(result);
	if (serving_check().ready)
		read_await_group(PLACEMENT_DEFAULT);
	scan = catalog_scan_all(get_relname_relid(TABLE_NAME, nodedb_schema_oid()));
	while ((origin = systable_getnext(scan)) != NULL)
		add_status(result, origin, RelationGetDescr(scan->heap_rel));
	catalog_scan_end(scan);
	return (Datum) 0;
}

/* ---- commit ---- */

static void record_progress(void *arg)
{
	avoid_table_scans();
	if (adoption_phase() == ADOPTION_LEAVING || !has_table() ||
		internal_run("UPDATE nodedb." TABLE_NAME " SET lsn = $2 WHERE name = $1 AND lsn = $3",
					 ARGUMENTS(ARGUMENT_TEXT(session_name), ARGUMENT_LSN(committing_lsn),
							   ARGUMENT_LSN(known_lsn))) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("replication origin \"%s\" has changed since this session read it",
						session_name),
				 errdetail("Another session has advanced or dropped it, a commit whose outcome was "
						   "unknown has succeeded, or the node is leaving its cluster."),
				 errhint("Connect again, and continue from the origin's progress.")));
}

/* As in PostgreSQL, only a transaction with an ID advances the origin. */
void origins_at_xact(XactEvent event)
{
	if (likely(!session_has_cluster_origin()) || adoption_has_left())
		return;
	if (event == XACT_EVENT_PRE_COMMIT && replorigin_session_origin_lsn > known_lsn &&
		(TransactionIdIsValid(GetTopTransactionIdIfAny()) || writeset_has_ops()))
	{
		committing_lsn = replorigin_session_origin_lsn;
		standby_run_queries(record_progress, NULL);
		return;
	}
	if (event == XACT_EVENT_COMMIT && committing_lsn != InvalidXLogRecPtr)
		known_lsn = committing_lsn;
	committing_lsn = InvalidXLogRecPtr;
}

/* ---- other nodes, and leaving ---- */

void origins_row_applied(Relation rel, TupleTableSlot *slot, bool is_deleted)
{
	bool is_null;
	char *name;

	if (strcmp(RelationGetRelationName(rel), TABLE_NAME) != 0 ||
		RelationGetNamespace(rel) != nodedb_schema_oid())
		return;
	name = TextDatumGetCString(slot_getattr(slot, 1, &is_null));
	if (is_deleted)
		origin_catalog_remove(name);
	else
		(void) origin_catalog_add(name, false);
	pfree(name);
}

/* An origin that a session uses keeps its ID. PostgreSQL has tracked its progress since the setup. */
static void make_origins_local(void *arg)
{
	uint64 count = internal_run(SELECT_ORIGINS, NULL);

	for (uint64 i = 0; i < count; i++)
	{
		char *name = internal_text(i, 2);
		XLogRecPtr lsn = result_lsn(i);

		if (replorigin_by_name(name, true) >= FIRST_CLUSTER_ORIGIN)
			origin_catalog_drop_if_unused(name);
		CommandCounterIncrement();
		if (replorigin_by_name(name, true) == InvalidRepOriginId)
			origin_catalog_set_progress(replorigin_create(name), lsn);
	}
}

void origins_leave(void *unused)
{
	if (OidIsValid(get_relname_relid(TABLE_NAME, nodedb_schema_oid())))
		session_internal(make_origins_local, NULL);
}
