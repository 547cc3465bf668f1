/*
 * cron.c: runs pg_cron's scheduler on one node, if its tables are replicated.
 *
 * The other nodes' schedulers wait at their start (standby.h), so a takeover is a restart to pg_cron.
 * A scheduler runs the jobs of the minutes that begin after its start. Before each run, it draws a
 * run ID in a transaction of its own, even if cron.log_run is off.
 *
 * Invariants:
 * 1. That transaction commits only in the scheduler's term, and records the time on its clock.
 * 2. A scheduler starts only when its own clock has reached the minute of the last recorded time. So
 *    no job runs twice for one minute, even if the clocks differ.
 * 3. A job that connects to the server of any node connects to the runner's server instead.
 */
#include "jobs.h"
#include "standby.h"

#include "hooks.h"
#include "internal.h"
#include "session/read.h"
#include "shmem.h"
#include "state/member/runner.h"
#include "state/member/serving.h"
#include "transaction_end.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_proc_d.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "tcop/tcopprot.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define JOB_HOST_COLUMN 4
#define JOB_PORT_COLUMN 5

/* Whether a job's address names a node's server, and the host to use instead. $1 is this node's. */
#define IS_NODE_ADDRESS                                                                            \
	"EXISTS (SELECT FROM nodedb.cron_servers WHERE port = nodeport AND (host = nodename"           \
	" OR nodename IN ('', 'localhost', '127.0.0.1', '::1') OR nodename ^@ '/'))"
#define OWN_HOST                                                                                   \
	"CASE WHEN nodename IN (SELECT host FROM nodedb.cron_servers) THEN $1 ELSE nodename END"
#define OWN_ADDRESS ARGUMENT_TEXT(own_host()), ARGUMENT_INT4(PostPortNumber)

/* These are set only in the scheduler. */
static enum { SCHEDULER_NEW, SCHEDULER_WAITING, SCHEDULER_STARTED } phase = SCHEDULER_NEW;
static Runner runner = {.work = "pg_cron"};
static bool is_runner = false;
static bool (*next_row)(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot);

static const char *own_host(void)
{
	const char *host = GetConfigOption("cron.host", true, false);

	return host != NULL ? host : "localhost";
}

static Oid cron_relation(const char *name)
{
	return OidIsValid(get_extension_oid("pg_cron", true))
			   ? get_relname_relid(name, get_namespace_oid("cron", true))
			   : InvalidOid;
}

static bool has_servers_table(void)
{
	return OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("cron_servers", nodedb_schema_oid()));
}

static bool jobs_are_replicated(void)
{
	Oid jobs = cron_relation("job");

	return OidIsValid(jobs) && has_servers_table() && nodedb_relid_is_distributed(jobs);
}

/* The applier fires no trigger. The scheduler also checks its term when it reloads the jobs. */
void cron_row_applied(Relation rel)
{
	const char *name = RelationGetRelationName(rel);
	bool matters = strcmp(name, "job") == 0
					   ? RelationGetNamespace(rel) == get_namespace_oid("cron", true)
					   : strcmp(name, "runner_terms") == 0 || strcmp(name, "cron_servers") == 0;

	if (matters && jobs_are_replicated())
		CacheInvalidateRelcacheByRelid(cron_relation("job"));
}

/* ---- the addresses of jobs ---- */

static void readdress_job(void *arg)
{
	TupleTableSlot *slot = arg;
	int columns[] = {JOB_HOST_COLUMN, JOB_PORT_COLUMN};
	Datum values[] = {0, Int32GetDatum(PostPortNumber)};
	bool nulls[] = {false, false};

	slot_getallattrs(slot);
	if (internal_run("SELECT " OWN_HOST " FROM (VALUES ($3, $4)) j (nodename, nodeport)"
					 " WHERE " IS_NODE_ADDRESS,
					 ARGUMENTS(OWN_ADDRESS, {TEXTOID, slot->tts_values[JOB_HOST_COLUMN - 1]},
							   {INT4OID, slot->tts_values[JOB_PORT_COLUMN - 1]})) == 0)
		return;
	values[0] = internal_value(0, 1, &nulls[0]);
	ExecForceStoreHeapTuple(heap_modify_tuple_by_cols(ExecFetchSlotHeapTuple(slot, false, NULL),
													  slot->tts_tupleDescriptor, lengthof(columns),
													  columns, values, nulls),
							slot, true);
}

static bool next_readdressed_row(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot)
{
	bool found = next_row(scan, direction, slot);

	if (found && strcmp(RelationGetRelationName(scan->rs_rd), "job") == 0 &&
		RelationGetRelid(scan->rs_rd) == cron_relation("job"))
		session_internal(readdress_job, slot);
	return found;
}

/* Each process has its own copy of the access method's callbacks, so only the scheduler pays. */
static void readdress_scanned_jobs(void)
{
	Relation rel = table_open(cron_relation("job"), AccessShareLock);
	TableAmRoutine *routine = unconstify(TableAmRoutine *, rel->rd_tableam);

	if (next_row == NULL && rel->rd_rel->relam == nodedb_am_oid())
	{
		next_row = routine->scan_getnextslot;
		routine->scan_getnextslot = next_readdressed_row;
	}
	table_close(rel, NoLock);
}

/* ---- the scheduler ---- */

/* pg_cron draws from the local sequence, which follows the cluster's only after a delay. */
static void set_run_id(Datum id)
{
	internal_run("SELECT setval('cron.runid_seq', $1)", ARGUMENTS({INT8OID, id}));
	DirectFunctionCall2(setval_oid, ObjectIdGetDatum(cron_relation("runid_seq")), id);
}

/* The new runner would not wait for these jobs before it runs them again. */
static void end_running_jobs(void)
{
	internal_run("SELECT pg_terminate_backend(pid) FROM pg_catalog.pg_stat_get_activity(NULL)"
				 " WHERE 'pg_cron' IN (application_name, backend_type)",
				 NULL);
}

/* The previous scheduler may have failed before it noticed a takeover, as in a conflict with it. */
static void end_previous_jobs(void)
{
	static bool has_ended = false;

	if (has_ended || !serving_check().ready)
		return;
	end_running_jobs();
	if (internal_run("SELECT FROM nodedb.cron_servers, nodedb.runner_terms"
					 " WHERE (host, port, work) = ($1, $2, $3) AND last_run IS NOT NULL"
					 " AND node NOT IN (0, $4)",
					 ARGUMENTS(OWN_ADDRESS, ARGUMENT_TEXT(runner.work),
							   ARGUMENT_INT8(nodedb_shared->self))) > 0)
		ereport(LOG, (errmsg("nodedb: pg_cron is waiting because another node has taken over")));
	has_ended = true;
}

static bool may_start(void)
{
	bool is_null;
	Datum last_id;

	is_runner = false;
	if (!jobs_are_replicated())
		return true;
	/* After SIGTERM, pg_cron 1.4 would exit for good, and leave the runner without a scheduler. */
	pqsignal(SIGTERM, die);
	if (serving_check().ready)
		internal_run("INSERT INTO nodedb.cron_servers SELECT $1, $2"
					 " EXCEPT SELECT host, port FROM nodedb.cron_servers ON CONFLICT DO NOTHING",
					 ARGUMENTS(OWN_ADDRESS));
	if (!runner_poll(&runner, true))
	{
		end_previous_jobs();
		return false;
	}
	read_know_schema();
	/* Like pg_cron, take a difference of more than three hours as a correction of the clock. */
	if (!runner_holds(runner.work, runner.term, false) ||
		internal_run("SELECT FROM nodedb.cron_servers WHERE date_trunc('minute', last_run)"
					 " BETWEEN now() AND now() + interval '3 hours'",
					 NULL) > 0)
		return false;
	internal_run("SELECT greatest(max(runid), (SELECT last_value FROM nodedb.sequences"
				 " WHERE schema = 'cron' AND name = 'runid_seq' AND is_called))"
				 " FROM cron.job_run_details",
				 NULL);
	last_id = internal_value(0, 1, &is_null);
	if (!is_null)
		set_run_id(last_id);
	readdress_scanned_jobs();
	is_runner = true;
	return true;
}

static void check_scheduler_commit(void *arg)
{
	Oid run_ids = cron_relation("runid_seq");
	LOCKTAG tag;
	bool starts_run;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, run_ids);
	starts_run = LockAcquire(&tag, RowExclusiveLock, false, false) != LOCKACQUIRE_OK;
	if (!runner_holds(runner.work, runner.term, starts_run))
	{
		end_running_jobs();
		standby_restart("another node has taken over");
	}
	if (!starts_run)
		return;
	set_run_id(DirectFunctionCall1(currval_oid, ObjectIdGetDatum(run_ids)));
	internal_run("INSERT INTO nodedb.cron_servers VALUES ($1, $2, clock_timestamp())"
				 " ON CONFLICT (host, port) DO UPDATE SET last_run = excluded.last_run",
				 ARGUMENTS(OWN_ADDRESS));
}

void cron_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT || phase == SCHEDULER_WAITING ||
		!standby_is_worker("PgCronLauncherMain"))
		return;
	if (phase == SCHEDULER_NEW)
	{
		phase = SCHEDULER_WAITING;
		standby_wait(may_start);
		phase = SCHEDULER_STARTED;
	}
	else if (!jobs_are_replicated())
		is_runner = false;
	else if (is_runner)
		standby_run_queries(check_scheduler_commit, NULL);
	else
		standby_restart("its jobs now belong to the cluster");
}

/* ---- cron.unschedule() ---- */

bool cron_wants_call(Oid function)
{
	char *name = function >= FirstNormalObjectId ? get_func_name(function) : NULL;
	bool has_name = name != NULL && strcmp(name, "unschedule") == 0;

	if (name != NULL)
		pfree(name);
	return has_name && jobs_are_replicated() &&
		   getExtensionOfObject(ProcedureRelationId, function) ==
			   get_extension_oid("pg_cron", false);
}

static bool try_call(void *call)
{
	InvalidateCatalogSnapshot();
	(void) function_calls_continue(call);
	return false;
}

/*
 * The function reads and deletes the row directly. It would miss a job that another node has just
 * scheduled, and could not share a transaction with cron.schedule() (tableam/direct_heap.c). So it
 * only checks the argument and the privileges, and a statement deletes the row.
 */
Datum cron_wrap_call(WatchedCall *call)
{
	Argument arguments[3] = {0};
	Rights caller;
	Oid *types;
	int count;

	if (!cron_wants_call(call->function))
		return function_calls_continue(call);
	(void) get_func_signature(call->function, &types, &count);
	arguments[0] = (Argument){types[0], call->fcinfo->args[0].value};
	arguments[1] = ARGUMENT_TEXT(GetUserNameFromId(GetUserId(), false));
	read_know_schema();
	(void) subtransaction_keep_if(try_call, call);
	session_internal_begin(&caller);
	setting_save("session_replication_role", "replica"); /* the function fires no trigger either */
	if (internal_run(types[0] == INT8OID
						 ? "DELETE FROM cron.job WHERE jobid = $1"
						 : "DELETE FROM cron.job WHERE jobname = $1 AND username = $2",
					 arguments) == 0)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not unschedule the job due to a concurrent change"),
						errhint("Retry the transaction.")));
	session_internal_end(&caller);
	CacheInvalidateRelcacheByRelid(cron_relation("job"));
	return BoolGetDatum(true);
}

/* ---- leaving the cluster ---- */

void cron_table_has_left(Oid relid, bool cluster_continues)
{
	Rights caller;

	if (relid != cron_relation("job") || !has_servers_table())
		return;
	session_internal_begin(&caller);
	internal_run("UPDATE cron.job SET nodename = " OWN_HOST ", nodeport = $2"
				 " WHERE " IS_NODE_ADDRESS,
				 ARGUMENTS(OWN_ADDRESS));
	if (cluster_continues &&
		internal_run("UPDATE cron.job SET active = false WHERE active", NULL) > 0)
		ereport(WARNING, (errmsg("pg_cron's jobs were deactivated on this server"),
						  errdetail("The cluster continues to run them.")));
	session_internal_end(&caller);
}
