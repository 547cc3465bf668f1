/*
 * functions.c: the view nodedb.sessions, and the SQL functions that signal a session on any node.
 *
 * redirect/ sends the calls of pg_cancel_backend() and pg_terminate_backend() here.
 *
 * Invariant: each function requires the privileges on its PostgreSQL counterpart, so revoking those
 * also closes the way through nodedb.
 */
#include "backends.h"

#include "shmem.h"

#include "catalog/namespace.h"
#include "catalog/pg_authid_d.h"
#include "catalog/pg_namespace_d.h"
#include "catalog/pg_proc.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "pgstat.h"
#include "storage/procarray.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

#define POLL_MS 20

PG_FUNCTION_INFO_V1(nodedb_show_sessions);
PG_FUNCTION_INFO_V1(nodedb_cancel_backend);
PG_FUNCTION_INFO_V1(nodedb_terminate_backend);
PG_FUNCTION_INFO_V1(nodedb_pg_cancel_backend);
PG_FUNCTION_INFO_V1(nodedb_pg_terminate_backend);

static void check_function_privilege(Oid function)
{
	AclResult result = object_aclcheck(ProcedureRelationId, function, GetUserId(), ACL_EXECUTE);

	if (nodedb_shared == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("nodedb must be loaded at server start"),
						errhint("Add nodedb to shared_preload_libraries and restart the server.")));
	if (result != ACLCHECK_OK)
		aclcheck_error(result, OBJECT_FUNCTION, get_func_name(function));
}

/* ---- the view ---- */

#define SESSIONS_COLUMNS 17

typedef struct Row
{
	Datum values[SESSIONS_COLUMNS];
	bool nulls[SESSIONS_COLUMNS];
	int count;
} Row;

static void add_column(Row *row, Datum value, bool present)
{
	row->values[row->count] = value;
	row->nulls[row->count++] = !present;
}

static void add_int(Row *row, int32 value)
{
	add_column(row, Int32GetDatum(value), value != 0);
}

static void add_time(Row *row, TimestampTz value)
{
	add_column(row, TimestampTzGetDatum(value), value != 0);
}

/* A truncated query can end in the middle of a character, which is left out. */
static void add_string(Row *row, PGFunction input, const char *string)
{
	int len = string != NULL ? (int) strlen(string) : 0;
	Datum value = 0;

	if (string != NULL)
		value = DirectFunctionCall1(
			input, CStringGetDatum(pnstrdup(string, pg_mbcliplen(string, len, len))));
	add_column(row, value, string != NULL);
}

/* The part of a session that pg_stat_activity shows to the current user. */
static WireBackend visible_part(const WireBackend *backend)
{
	if (has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS) ||
		backends_has_privs_of(backend->role))
		return *backend;
	return (WireBackend){.node = backend->node,
						 .pid = backend->pid,
						 .database = backend->database,
						 .role = backend->role,
						 .application_name = backend->application_name,
						 .query = "<insufficient privilege>"};
}

static void put_session(ReturnSetInfo *result, WireBackend backend)
{
	Row row = {0};

	add_int(&row, (int32) backend.node);
	add_string(&row, namein, backend.database);
	add_int(&row, backend.pid);
	add_int(&row, backend.leader_pid);
	add_string(&row, namein, backend.role);
	add_string(&row, textin, backend.application_name);
	add_string(&row, inet_in, backend.client_addr);
	add_int(&row, backend.client_port);
	add_time(&row, backend.backend_start);
	add_time(&row, backend.xact_start);
	add_time(&row, backend.query_start);
	add_time(&row, backend.state_change);
	add_string(&row, textin, backend.wait_event_type);
	add_string(&row, textin, backend.wait_event);
	add_string(&row, textin, backend.state);
	add_string(&row, textin, backend.query);
	add_string(&row, textin, backend.backend_type);
	tuplestore_putvalues(result->setResult, result->setDesc, row.values, row.nulls);
}

Datum nodedb_show_sessions(PG_FUNCTION_ARGS)
{
	Oid view = get_relname_relid("pg_stat_activity", PG_CATALOG_NAMESPACE);
	List *backends;
	ListCell *cell;

	check_function_privilege(F_PG_STAT_GET_ACTIVITY);
	if (pg_class_aclcheck(view, GetUserId(), ACL_SELECT) != ACLCHECK_OK)
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_VIEW, "pg_stat_activity");
	InitMaterializedSRF(fcinfo, 0);
	backends = backends_list((BackendFilter){0}, WARNING);
	foreach (cell, backends)
		put_session((ReturnSetInfo *) fcinfo->resultinfo, visible_part(lfirst(cell)));
	return (Datum) 0;
}

/* ---- signals ---- */

typedef struct Signal
{
	int pid;
	bool terminate;
	int64 timeout_ms; /* how long to wait for the session's end */
} Signal;

static Signal cancel_signal(int pid)
{
	check_function_privilege(F_PG_CANCEL_BACKEND);
	return (Signal){.pid = pid};
}

static Signal terminate_signal(int pid, int64 timeout_ms)
{
	check_function_privilege(F_PG_TERMINATE_BACKEND);
	if (timeout_ms < 0)
		ereport(ERROR, (errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE),
						errmsg("\"timeout\" must not be negative")));
	return (Signal){.pid = pid, .terminate = true, .timeout_ms = timeout_ms};
}

/* PostgreSQL's own function, which warns if this node has no such backend. */
static Datum signal_locally(Signal signal)
{
	if (!signal.terminate)
		return DirectFunctionCall1(pg_cancel_backend, Int32GetDatum(signal.pid));
	return DirectFunctionCall2(pg_terminate_backend, Int32GetDatum(signal.pid),
							   Int64GetDatum(signal.timeout_ms));
}

static const WireBackend *find_on_node(NdNodeId node, int pid)
{
	List *found = backends_list((BackendFilter){.node = node, .pid = pid}, ERROR);

	return found != NIL && pid != 0 ? linitial(found) : NULL;
}

static bool await_termination(const WireBackend *backend, int64 timeout_ms)
{
	TimestampTz began = GetCurrentTimestamp();
	const WireBackend *found;

	while ((found = find_on_node(backend->node, backend->pid)) != NULL &&
		   found->backend_start == backend->backend_start)
	{
		if (TimestampDifferenceMilliseconds(began, GetCurrentTimestamp()) >= timeout_ms)
		{
			ereport(WARNING, (errmsg("backend with PID %d on node %u did not terminate within "
									 "%lld ms",
									 backend->pid, backend->node, (long long) timeout_ms)));
			return false;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 WAIT_EVENT_BACKEND_TERMINATION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}

static Datum signal_remotely(NdNodeId node, const WireBackend *backend, Signal signal)
{
	if (backend != NULL)
		backends_check_privilege(backend, signal.terminate);
	if (backend == NULL || !backends_signal(backend, signal.terminate, ERROR))
	{
		ereport(WARNING, (errmsg("PID %d is not a PostgreSQL backend process on node %u",
								 signal.pid, node)));
		return BoolGetDatum(false);
	}
	return BoolGetDatum(signal.timeout_ms == 0 || await_termination(backend, signal.timeout_ms));
}

static Datum signal_on_node(int node, Signal signal)
{
	if (node <= 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("node %d is not a member of the cluster", node),
						errhint("The view nodedb.nodes lists the members.")));
	if ((NdNodeId) node == nodedb_shared->self)
		return signal_locally(signal);
	return signal_remotely(node, find_on_node(node, signal.pid), signal);
}

/*
 * A process that has exited is still local if this transaction saw it in pg_stat_activity.
 * Otherwise a query over that view could signal an unrelated session on another node.
 */
static bool pid_is_local(int pid)
{
	if (BackendPidGetProc(pid) != NULL)
		return true;
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
		if (pg_backend_status(i)->st_procpid == pid)
			return true;
	return false;
}

/* Only client sessions are searched for, so that a stale PID cannot end a node's own workers. */
static Datum signal_anywhere(Signal signal)
{
	const WireBackend *match = NULL;
	List *found;
	ListCell *cell;

	if (nodedb_scope != SCOPE_SERVER || signal.pid <= 0 || pid_is_local(signal.pid))
		return signal_locally(signal);
	found = backends_list((BackendFilter){.pid = signal.pid, .others_only = true}, WARNING);
	foreach (cell, found)
	{
		const WireBackend *backend = lfirst(cell);

		if (!backends_is_of_type(backend, B_BACKEND))
			continue;
		if (match != NULL)
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("PID %d is ambiguous", signal.pid),
							errdetail("Both node %u and node %u have a session with this PID.",
									  match->node, backend->node),
							errhint("Use nodedb.%s_backend(node_id, pid).",
									signal.terminate ? "terminate" : "cancel")));
		match = backend;
	}
	return match != NULL ? signal_remotely(match->node, match, signal) : signal_locally(signal);
}

Datum nodedb_cancel_backend(PG_FUNCTION_ARGS)
{
	return signal_on_node(PG_GETARG_INT32(0), cancel_signal(PG_GETARG_INT32(1)));
}

Datum nodedb_terminate_backend(PG_FUNCTION_ARGS)
{
	return signal_on_node(PG_GETARG_INT32(0),
						  terminate_signal(PG_GETARG_INT32(1), PG_GETARG_INT64(2)));
}

Datum nodedb_pg_cancel_backend(PG_FUNCTION_ARGS)
{
	return signal_anywhere(cancel_signal(PG_GETARG_INT32(0)));
}

Datum nodedb_pg_terminate_backend(PG_FUNCTION_ARGS)
{
	return signal_anywhere(terminate_signal(PG_GETARG_INT32(0), PG_GETARG_INT64(1)));
}
