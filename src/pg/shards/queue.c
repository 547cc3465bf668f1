/*
 * queue.c: the tables that a call has yet to shard (queue.h).
 *
 * A plan is stored in nodedb.shard_builds. The row with node_id -1 describes the calling session,
 * and each row below that is a step. Their column "session" names the *driver*, which is the calling
 * session, or a worker once that session's server has failed. README.md lists the failures.
 *
 * Invariants:
 * 1. A database has at most one plan, because of the primary key.
 * 2. A step deletes its row in the transaction of its schema change, and fails unless the row still
 *    names its driver. No step therefore commits twice, even if two drivers are running.
 * 3. A session is registered in shared memory before any row names it, and until it has finished.
 * 4. A step runs with the calling session's roles, and checks their privileges again.
 */
#include "queue.h"

#include "layout.h"
#include "online.h"
#include "partitioned.h"

#include "ddl/gather.h"
#include "internal.h"
#include "locks/waiting.h"
#include "session/session.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/replica/regroup.h"
#include "state/replica/restored_part.h"
#include "state/worker/background.h"
#include "state/worker/database_workers.h"
#include "state/worker/databases_run.h"
#include "state/worker/worker_session.h"
#include "stop_event.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"
#include "wait.h"

#include "catalog/namespace.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define FORMAT 1
#define FIRST_STEP_ROW (-2)
#define POLL_MS 100
#define STEP_ATTEMPTS_MAX 5
#define NOTICE_MS 3000 /* how long a call waits for another plan before it says so */
#define RESUME_EVERY_MS 5000
#define RESUMPTIONS_MAX 20 /* the work itself may be what crashes the server */

/* The argument of a step's worker. */
typedef struct StepCall
{
	NameData driver;
	int row;
	Oid relid; /* InvalidOid: find the table by its name */
	int attempts;
} StepCall;

typedef struct StoredStep
{
	const StepCall *call;
	ShardStep step;
	bool is_large;
	bool is_gone;
	char *session;
	char *search_path;
} StoredStep;

typedef struct QueueState
{
	NameData driver; /* empty if there is no plan */
	bool is_connected;
	int resumptions;
	int next_row;
} QueueState;

static NameData own_driver; /* empty unless this process is registered */

bool shard_queue_is_supported(void)
{
	List *name = list_make2(makeString("nodedb"), makeString("shard_table"));

	return cluster_runs_0_7() && FuncnameGetCandidates(name, 4, NIL, false, false, false, true);
}

/* ---- the driver's registration ---- */

static char *session_prefix(void)
{
	return psprintf("%u.%u.", nodedb_shared->self, nodedb_shared->incarnation);
}

static bool register_driver(const char *name)
{
	ShardsShared *shared = shards_shared;
	bool is_free;

	SpinLockAcquire(&shared->lock);
	is_free = NameStr(shared->driver)[0] == '\0';
	if (is_free)
	{
		namestrcpy(&own_driver, name);
		shared->driver = own_driver;
		shared->has_had_driver = true;
	}
	SpinLockRelease(&shared->lock);
	return is_free;
}

static bool is_registered(const char *name)
{
	ShardsShared *shared = shards_shared;
	NameData driver;

	SpinLockAcquire(&shared->lock);
	driver = shared->driver;
	SpinLockRelease(&shared->lock);
	return strcmp(NameStr(driver), name) == 0;
}

void shard_queue_release(void)
{
	if (NameStr(own_driver)[0] == '\0')
		return;
	NameStr(own_driver)[0] = '\0';
	SpinLockAcquire(&shards_shared->lock);
	shards_shared->driver = own_driver;
	SpinLockRelease(&shards_shared->lock);
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
}

static void release_after_error(int code, Datum arg)
{
	shard_queue_release();
}

/* ---- the rows ---- */

static int integer_at(int column)
{
	bool is_null;

	return DatumGetInt32(internal_value(0, column, &is_null));
}

static char *text_at(int column)
{
	const char *text = internal_text(0, column);

	return text == NULL ? NULL : MemoryContextStrdup(TopTransactionContext, text);
}

static void read_state(void *arg)
{
	QueueState *state = arg;

	*state = (QueueState){0};
	if (internal_run(
			"SELECT session, (SELECT count(*)::int FROM nodedb.nodes n WHERE n.connected"
			" AND n.node_id = split_part(session, '.', 1)::int), coalesce(passes, 0),"
			" (SELECT coalesce(max(node_id), 0) FROM nodedb.shard_builds WHERE node_id < -1)"
			" FROM nodedb.shard_builds WHERE node_id = -1",
			NULL) == 0)
		return;
	namestrcpy(&state->driver, internal_text(0, 1));
	state->is_connected = integer_at(2) > 0;
	state->resumptions = integer_at(3);
	state->next_row = integer_at(4);
}

bool shard_queue_is_empty(void)
{
	QueueState state;

	session_internal(read_state, &state);
	return NameStr(state.driver)[0] == '\0';
}

/* A driver's name has its node first and its process ID third. */
static void show_wait_for(const char *driver)
{
	NdNodeId node = (NdNodeId) strtoul(driver, NULL, 10);
	uint32 pid = (uint32) strtoul(strchr(strchr(driver, '.') + 1, '.') + 1, NULL, 10);

	if (node == nodedb_shared->self && pid == (uint32) MyProcPid)
		return;
	lock_waiting_through(node, pid);
	(void) lock_waiting_check();
}

void shard_queue_await(void)
{
	TimestampTz began = GetCurrentTimestamp();
	bool is_reported = false;
	QueueState state;

	for (session_internal(read_state, &state); NameStr(state.driver)[0] != '\0';
		 session_internal(read_state, &state))
	{
		if (!is_reported && TimestampDifferenceExceeds(began, GetCurrentTimestamp(), NOTICE_MS))
		{
			ereport(NOTICE, (errmsg("waiting for an earlier call to finish sharding its tables"),
							 errdetail("An interrupted call resumes when no node is starting."),
							 errhint("See nodedb.shard_builds and nodedb.health.")));
			is_reported = true;
		}
		show_wait_for(NameStr(state.driver));
		background_sleep(POLL_MS);
		session_check_doomed();
		check_applying();
	}
	lock_waiting_end();
}

static void delete_plan(void *driver)
{
	(void) internal_run("DELETE FROM nodedb.shard_builds WHERE node_id < 0 AND session = $1",
						ARGUMENTS(ARGUMENT_TEXT(driver)));
}

static void append_step(StringInfo sql, int row, const ShardStep *step, bool is_large)
{
	const Sharding *wanted = &step->wanted;
	const char *table = get_rel_name(wanted->relid);
	const char *schema = get_namespace_name(get_rel_namespace(wanted->relid));

	appendStringInfo(sql, ", (%d, %s, %s, %s, %d, '%s', 'queued', '%d %d %d " UINT64_FORMAT, row,
					 quote_literal_cstr(schema == NULL ? "" : schema),
					 quote_literal_cstr(table == NULL ? "" : table),
					 wanted->column == NULL ? "NULL" : quote_literal_cstr(wanted->column),
					 wanted->n_shards, NameStr(own_driver), FORMAT, is_large, wanted->modulus,
					 step->source);
	for (int i = 0; i < wanted->n_shards; i++)
		appendStringInfo(sql, " %u", wanted->groups[i]);
	appendStringInfoString(sql, "')");
}

static void run_statement(void *sql)
{
	(void) internal_run(sql, NULL);
}

static void commit_statement(void *sql)
{
	session_internal(run_statement, sql);
}

static void store_plan(void *arg)
{
	const ShardPlan *plan = arg;
	StringInfo sql = makeStringInfo();
	ListCell *cell;

	appendStringInfo(sql,
					 "INSERT INTO nodedb.shard_builds (node_id, schema, table_name, column_name,"
					 " shards, session, state, message) VALUES (-1, '', '', %s, 0, '%s',"
					 " 'settings', %s)",
					 quote_literal_cstr(rights_search_path()), NameStr(own_driver),
					 quote_literal_cstr(worker_session_describe(false)));
	foreach (cell, plan->steps)
		append_step(sql, FIRST_STEP_ROW - foreach_current_index(cell), lfirst(cell),
					plan->is_large);
	databases_run(MyDatabaseId, commit_statement, sql->data, sql->len + 1);
}

pg_noreturn static void raise_taken_over(void)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
					errmsg("another node has taken over the sharding of the remaining tables"),
					errdetail("That node could not reach this one."),
					errhint("See nodedb.shard_builds.")));
}

static void read_step(void *arg)
{
	StoredStep *stored = arg;
	const StepCall *call = stored->call;
	Sharding *wanted = &stored->step.wanted;
	char *at;

	if (internal_run(
			"SELECT s.schema, s.table_name, s.column_name, s.shards, s.message, p.column_name,"
			" p.message FROM nodedb.shard_builds s JOIN nodedb.shard_builds p USING (session)"
			" WHERE p.node_id = -1 AND s.node_id = $1 AND session = $2",
			ARGUMENTS(ARGUMENT_INT4(call->row), ARGUMENT_TEXT(NameStr(call->driver)))) == 0)
		raise_taken_over();
	wanted->relid = OidIsValid(call->relid)
						? call->relid
						: get_relname_relid(text_at(2), get_namespace_oid(text_at(1), true));
	if (!OidIsValid(wanted->relid))
		ereport(WARNING, (errmsg("nodedb: table \"%s\" is not sharded as planned, because it has "
								 "been dropped or renamed",
								 text_at(2))));
	wanted->column = text_at(3);
	wanted->n_shards = integer_at(4);
	at = text_at(5);
	if (at == NULL || strtol(at, &at, 10) != FORMAT)
		elog(ERROR, "nodedb: unknown format of a row of nodedb.shard_builds");
	stored->is_large = strtol(at, &at, 10) != 0;
	wanted->modulus = (int) strtol(at, &at, 10);
	stored->step.source = strtou64(at, &at, 10);
	wanted->groups =
		MemoryContextAlloc(TopTransactionContext, wanted->n_shards * sizeof(NdGroupId));
	for (int i = 0; i < wanted->n_shards; i++)
		wanted->groups[i] = (NdGroupId) strtoul(at, &at, 10);
	stored->search_path = text_at(6);
	stored->session = text_at(7);
}

static void delete_step(void *arg)
{
	const StepCall *call = arg;

	if (internal_run("DELETE FROM nodedb.shard_builds WHERE session = $2 AND (node_id = $1"
					 " OR $1 = (SELECT min(node_id) FROM nodedb.shard_builds)) AND node_id < 0",
					 ARGUMENTS(ARGUMENT_INT4(call->row), ARGUMENT_TEXT(NameStr(call->driver)))) ==
		0)
		raise_taken_over();
}

/* ---- a step in its own transaction ---- */

/* Returns false, so that the locks are released. */
static bool check_step(void *arg)
{
	StoredStep *stored = arg;
	Sharding *wanted = &stored->step.wanted;
	Sharding present;

	if (OidIsValid(wanted->relid))
		LockRelationOid(wanted->relid, AccessShareLock);
	stored->is_gone = get_rel_name(wanted->relid) == NULL;
	if (stored->is_gone || partitioned_by_application(wanted->relid))
		return false;
	present = layout_of_table(wanted->relid);
	if (layout_checksum(&present) != stored->step.source)
		ddl_shards_raise_changed(wanted->relid);
	ddl_shards_check(wanted);
	/* Nothing else in this transaction needs the rows that this node lacks. */
	regroup_table =
		gather_must_ship(wanted->relid) && layout_is_in_place(wanted) ? wanted->relid : InvalidOid;
	return false;
}

static void shard_as_caller(void *arg)
{
	StoredStep *stored = arg;

	setting_save("search_path", stored->search_path);
	(void) subtransaction_keep_if(check_step, stored);
	if (!stored->is_gone && stored->is_large)
	{
		ddl_shards_prepare(&stored->step.wanted, true);
		(void) subtransaction_keep_if(check_step, stored);
	}
	if (!stored->is_gone)
		ddl_shards_issue(&stored->step.wanted);
}

static void run_stored_step(void *call)
{
	StoredStep stored = {.call = call};

	session_check_node();
	session_internal(read_step, &stored);
	worker_session_call(stored.session, shard_as_caller, &stored);
	session_internal(delete_step, call);
}

/* The worker may wait for a transaction that waits for the driver's snapshot or advisory locks. */
static void begin_wait_for_worker(pid_t pid)
{
	lock_waiting_for_process(
		(LockWait){.kind = LOCK_WAIT_OTHER, .mode = KEY_REL_SHARE, .timeout_ms = LOCKS_PREFERRED},
		nodedb_shared->self, (uint32) pid);
}

static void call_step_worker(void *call)
{
	databases_run_watched(MyDatabaseId, run_stored_step, call, sizeof(StepCall),
						  begin_wait_for_worker);
	lock_waiting_end();
}

static bool is_conflict(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE ||
		   error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}

/* If the table was dropped or renamed while the step waited, the next attempt skips or follows it. */
static bool retries_step(void *call, const ErrorData *error)
{
	return (is_conflict(error) || error->sqlerrcode == ERRCODE_UNDEFINED_TABLE) &&
		   ++((StepCall *) call)->attempts < STEP_ATTEMPTS_MAX;
}

/* ---- the session as the driver ---- */

static void report_finished_steps(void *arg)
{
	int count = FIRST_STEP_ROW - ((const StepCall *) arg)->row;

	if (count > 0 && geterrcode() != ERRCODE_SUCCESSFUL_COMPLETION)
		errcontext("after %d of the tables got their new shards; repeat the call for the others",
				   count);
}

static void run_steps(const ShardPlan *plan)
{
	StepCall call = {own_driver, FIRST_STEP_ROW};
	ErrorContextCallback context = {error_context_stack, report_finished_steps, &call};
	ListCell *cell;

	error_context_stack = &context;
	foreach (cell, plan->steps)
	{
		const Sharding *wanted = &((const ShardStep *) lfirst(cell))->wanted;

		call.relid = wanted->relid;
		call.attempts = 0;
		if (plan->in_workers)
			while (!subtransaction_try(call_step_worker, retries_step, &call))
				background_sleep(POLL_MS);
		else
		{
			ddl_shards_prepare(wanted, true);
			ddl_shards_issue(wanted);
			session_internal(delete_step, &call);
		}
		call.row--;
		ddl_shards_report(wanted);
		STOP_EVENT("shards-step");
	}
	error_context_stack = context.previous;
}

static bool has_lost_race(void *plan, const ErrorData *error)
{
	return is_conflict(error) || error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION;
}

bool shard_queue_run(const ShardPlan *plan)
{
	static uint32 calls = 0;
	volatile bool is_stored = false;

	if (shard_queue_is_empty() &&
		register_driver(psprintf("%s%d.%u", session_prefix(), MyProcPid, ++calls)))
	{
		PG_ENSURE_ERROR_CLEANUP(release_after_error, (Datum) 0);
		{
			is_stored =
				subtransaction_try(store_plan, has_lost_race, unconstify(ShardPlan *, plan));
			if (is_stored)
				run_steps(plan);
		}
		PG_END_ENSURE_ERROR_CLEANUP(release_after_error, (Datum) 0);
	}
	if (!is_stored || plan->in_workers)
		shard_queue_release();
	if (is_stored)
		return true;
	background_sleep(POLL_MS); /* the other call may not have stored its plan yet */
	shard_queue_await();
	return false;
}

/* ---- after a failure of the driver ---- */

static void look_for_starting_node(void *found)
{
	*(bool *) found =
		internal_read("SELECT FROM nodedb.health WHERE state = 'starting'", NULL, 1) > 0;
}

/*
 * A step would lock shards that a starting node has yet to empty, and then wait for that node. While
 * a restore lacks a group, every step would fail and count toward RESUMPTIONS_MAX.
 */
static bool may_resume(void)
{
	bool is_starting;

	for (NdGroupId group = 1; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
		if (restored_part_is_awaited(group))
			return false;
	session_internal(look_for_starting_node, &is_starting);
	return !is_starting && pg_atomic_read_u32(&nodedb_shared->caught_up) != 0;
}

bool shard_queue_supervise(void)
{
	static BackgroundWorkerHandle *worker = NULL;
	static TimestampTz seen_at = 0; /* when the driver's node was last connected */
	static TimestampTz started_at = 0;
	TimestampTz now = GetCurrentTimestamp();
	const char *prefix = session_prefix();
	QueueState state;
	char *driver = NameStr(state.driver);

	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return true;
	session_internal(read_state, &state);
	if (driver[0] == '\0')
	{
		seen_at = 0;
		return true;
	}
	if (seen_at == 0 || state.is_connected)
		seen_at = now;
	if (is_registered(driver) || worker_is_running(&worker))
		return false;
	/* A cluster that is formed from backups uses the old one's node IDs and incarnations again. */
	if (shards_shared->has_had_driver && strncmp(driver, prefix, strlen(prefix)) == 0)
		session_internal(delete_plan, driver);
	else if ((strtoul(driver, NULL, 10) == nodedb_shared->self ||
			  TimestampDifferenceExceeds(seen_at, now, SHARDS_OWNER_GONE_MS)) &&
			 TimestampDifferenceExceeds(started_at, now, RESUME_EVERY_MS) && may_resume())
	{
		started_at = now;
		(void) worker_start_with(WORKER_SHARD_BUILDER, databases_current_id(), driver, NAMEDATALEN,
								 &worker);
	}
	return false;
}

/* Any other error ends the worker, and the lease worker starts another one. */
static bool ends_plan(void *call, const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	return error->sqlerrcode == ERRCODE_QUERY_CANCELED ||
		   (category != ERRCODE_TRANSACTION_ROLLBACK && category != ERRCODE_OPERATOR_INTERVENTION);
}

static void take_plan(void *drivers)
{
	const char *const *names = drivers;

	(void) internal_run("UPDATE nodedb.shard_builds SET session = $2,"
						" passes = coalesce(passes, 0) + 1 WHERE node_id < 0 AND session = $1",
						ARGUMENTS(ARGUMENT_TEXT(names[0]), ARGUMENT_TEXT(names[1])));
}

/* Returns false once the plan is finished, or belongs to another driver. */
static bool resume_next_step(char *driver)
{
	QueueState state;

	session_internal(read_state, &state);
	if (strcmp(NameStr(state.driver), driver) != 0)
		return false;
	if (state.resumptions <= RESUMPTIONS_MAX &&
		subtransaction_try(call_step_worker, ends_plan, &(StepCall){state.driver, state.next_row}))
		return true;
	ereport(WARNING, (errmsg("nodedb: could not finish the interrupted sharding of tables"),
					  errhint("See the earlier errors in this log, and repeat the call.")));
	session_internal(delete_plan, driver);
	return false;
}

/* This driver does not register, because its plan must outlast it. */
void shard_queue_resume(const char *old_driver)
{
	char *driver = psprintf("%u.resumed.%d", nodedb_shared->self, MyProcPid);
	bool has_more = true;

	pgstat_report_activity(STATE_RUNNING, "resuming the sharding of tables");
	background_begin();
	session_internal(take_plan, (const char *[]){old_driver, driver});
	background_commit();
	while (has_more)
	{
		background_begin();
		has_more = resume_next_step(driver);
		background_commit();
	}
}
