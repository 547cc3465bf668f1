/*
 * forward.c: CREATE ROLE and its like, given in another database of a member's server.
 *
 * Roles belong to the server, so createuser, pgAdmin and pg_dumpall's output change them in database
 * postgres. The log is that of the replicated database. So the session has a background worker with a
 * transaction there, which runs these commands as the session's user, one after another, and commits
 * when the session's transaction is about to.
 *
 * What runs here is left out: the rows of pg_authid are the worker's to change. So the transaction
 * itself sees the new role when it has ended, as everybody does.
 *
 * The worker's subtransactions: each command behind a savepoint gets one, named after the session's
 * (`marks`). A rollback to a savepoint goes back to before the first command behind it; whatever came
 * later is gone with it, for it was behind the savepoint, too.
 *
 * Invariants:
 * 1. The worker commits before the session does, as the last thing that the session waits for. A crash
 *    in between leaves the roles as the log has them, and the other database without the rest of that
 *    transaction: there is no atomic commit over two databases.
 * 2. No clear password leaves the session.
 * 3. The worker ends with the session's transaction: when the session goes, its queue is detached.
 */
#include "ddl_internal.h"
#include "forward.h"
#include "roles.h"

#include "rights.h"
#include "session/session.h"
#include "shmem.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/pg_authid.h"
#include "libpq/pqformat.h"
#include "libpq/pqmq.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "storage/dsm.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "storage/shm_mq.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define QUEUE_BYTES 16384
#define POLL_MS 1000	 /* how often it is looked whether the worker waits for us */
#define SLOT_POLL_MS 100 /* for a free background worker */

#define MESSAGE_RUN 'r'
#define MESSAGE_COMMIT 'c'
#define MESSAGE_DONE 'd'

PGDLLEXPORT void nodedb_role_worker_main(Datum arg);

/* What a command on roles is read with: dates, strings; and how long it may take. */
static const char *const settings[] = {"TimeZone",
									   "timezone_abbreviations",
									   "DateStyle",
									   "IntervalStyle",
									   "standard_conforming_strings",
									   "backslash_quote",
									   "client_min_messages",
									   "lock_timeout",
									   "nodedb.commit_timeout",
									   "nodedb.schema_wait",
									   PG_ROLE_SETTINGS};

/* ---- the session ---- */

typedef struct Forwarding
{
	BackgroundWorkerHandle *worker;
	pid_t pid;
	dsm_segment *segment;
	shm_mq_handle *to;
	shm_mq_handle *from;
	SubTransactionId *marks; /* of the worker's subtransactions, outermost first */
	int n_marks;
	int cap_marks;
	int keep; /* so many of them are left after rollbacks that the worker has not heard of */
} Forwarding;

static Forwarding *forwarding = NULL; /* TopTransactionContext; NULL: this transaction has none */

bool ddl_is_forwarded(PlannedStmt *pstmt)
{
	return nodedb_replicate_ddl && !IsBinaryUpgrade && ddl_is_of_server(pstmt->utilityStmt) &&
		   !session_in_replicated_database();
}

/* No worker is free: others end soon, most of them. */
static void start_worker(Forwarding *f)
{
	TimestampTz began = GetCurrentTimestamp();
	BackgroundWorker worker;

	memset(&worker, 0, sizeof(worker));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	worker.bgw_main_arg = UInt32GetDatum(dsm_segment_handle(f->segment));
	worker.bgw_notify_pid = MyProcPid;
	strlcpy(worker.bgw_name, "nodedb role commands", BGW_MAXLEN);
	strlcpy(worker.bgw_type, "nodedb role commands", BGW_MAXLEN);
	strlcpy(worker.bgw_library_name, "nodedb", BGW_MAXLEN);
	strlcpy(worker.bgw_function_name, "nodedb_role_worker_main", BGW_MAXLEN);
	while (!RegisterDynamicBackgroundWorker(&worker, &f->worker))
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(
				ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("no background worker is free to change roles on every node"),
				 errhint("Try again, raise max_worker_processes, or connect to database \"%s\".",
						 nodedb_database)));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, SLOT_POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

static void begin_forwarding(void)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	Forwarding *f = palloc0(sizeof(Forwarding));
	char *at;
	shm_mq *queue;

	f->segment = dsm_create(2 * QUEUE_BYTES, 0);
	dsm_pin_mapping(f->segment); /* the end of a savepoint is not that of the worker */
	forwarding = f;				 /* from here on the transaction's end detaches it */
	at = dsm_segment_address(f->segment);
	queue = shm_mq_create(at, QUEUE_BYTES);
	shm_mq_set_sender(queue, MyProc);
	f->to = shm_mq_attach(queue, f->segment, NULL);
	queue = shm_mq_create(at + QUEUE_BYTES, QUEUE_BYTES);
	shm_mq_set_receiver(queue, MyProc);
	f->from = shm_mq_attach(queue, f->segment, NULL);
	start_worker(f);
	shm_mq_set_handle(f->to, f->worker);
	shm_mq_set_handle(f->from, f->worker);
	if (WaitForBackgroundWorkerStartup(f->worker, &f->pid) == BGWH_POSTMASTER_DIED)
		proc_exit(1);
	MemoryContextSwitchTo(old);
}

/* The session waits for its worker, or the worker for the session: no deadlock detector sees it. */
static bool waits_for(pid_t pid, pid_t other)
{
	ArrayType *blockers =
		DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(pid)));
	int *pids = (int *) ARR_DATA_PTR(blockers);

	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(blockers), ARR_DIMS(blockers)); i++)
		if (pids[i] == other)
			return true;
	return false;
}

pg_noreturn static void raise_circle(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_DEADLOCK_DETECTED),
			 errmsg("a command waits for its own transaction"),
			 errdetail("A transaction of another database changes roles on every node by a "
					   "second one in database \"%s\", and one of them waits for a lock that "
					   "the other holds.",
					   nodedb_database),
			 errhint("Give the commands on roles in a transaction of their own.")));
}

/*
 * The next message of the worker. A cancel or termination of the session is passed on, and its answer
 * awaited: only the worker knows what became of a commit.
 */
static void receive(Forwarding *f, StringInfo message, bool committing)
{
	bool cancelled = false;
	bool circle = false;

	for (;;)
	{
		Size len;
		void *data;
		shm_mq_result result = shm_mq_receive(f->from, &len, &data, true);

		if (result == SHM_MQ_SUCCESS)
		{
			resetStringInfo(message);
			appendBinaryStringInfo(message, data, len);
			break;
		}
		if (result == SHM_MQ_DETACHED)
			ereport(
				ERROR,
				(errcode(committing ? ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN
									: ERRCODE_SYSTEM_ERROR),
				 errmsg("the process that changes roles on every node has ended"),
				 committing
					 ? errhint("See the server log, and look whether the change is there.")
					 : errhint("Nothing has been changed. See the server log, and try again.")));
		if ((QueryCancelPending || ProcDiePending) && !cancelled)
		{
			(void) kill(f->pid, SIGINT);
			cancelled = true;
		}
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
					  PG_WAIT_EXTENSION) &
				WL_TIMEOUT &&
			!circle && waits_for(f->pid, MyProcPid))
		{
			(void) kill(f->pid, SIGINT);
			circle = true;
		}
		ResetLatch(MyLatch);
		if (InterruptPending && !QueryCancelPending && !ProcDiePending)
			CHECK_FOR_INTERRUPTS();
	}
	if (circle && message->data[0] == 'E')
		raise_circle();
}

static void send_message(Forwarding *f, StringInfo message)
{
	/* A worker that has ended said why, if it could. */
	(void) shm_mq_send(f->to, message->len, message->data, false, true);
}

/* The worker can only count the objects of this database that prevent DROP ROLE. Name them. */
static void describe_dependents(const DropRoleStmt *stmt, ErrorData *error)
{
	ListCell *lc;

	foreach (lc, stmt->roles)
	{
		Oid role = get_rolespec_oid(lfirst(lc), true);
		char *detail;
		char *detail_log;

		if (OidIsValid(role) &&
			checkSharedDependencies(AuthIdRelationId, role, &detail, &detail_log))
		{
			error->detail = detail;
			error->detail_log = detail_log;
			return;
		}
	}
}

/*
 * Wait until the statement, or the commit if stmt is NULL, is done. Its notices go to the client,
 * and its error is raised here.
 */
static void await_done(Forwarding *f, const Node *stmt)
{
	bool committing = stmt == NULL;
	StringInfoData message;

	initStringInfo(&message);
	for (;;)
	{
		ErrorData error;

		receive(f, &message, committing);
		switch (pq_getmsgbyte(&message))
		{
			case MESSAGE_DONE:
				pfree(message.data);
				return;
			case 'E':
			case 'N':
				pq_parse_errornotice(&message, &error);
				/* Why it was cancelled is known here: by the user, or by a timeout. */
				if (error.sqlerrcode == ERRCODE_QUERY_CANCELED)
					CHECK_FOR_INTERRUPTS();
				if (error.sqlerrcode == ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST && !committing &&
					IsA(stmt, DropRoleStmt))
					describe_dependents((const DropRoleStmt *) stmt, &error);
				error.elevel = Min(error.elevel, ERROR);
				error.cursorpos = 0; /* of the text that was sent */
				ThrowErrorData(&error);
				break;
			default:
				elog(ERROR, "nodedb: unexpected message of the worker for roles");
		}
	}
}

/* The worker's subtransactions that are to be left, and whether there is to be one more. */
static void put_levels(StringInfo message, Forwarding *f, bool one_more)
{
	pq_sendint32(message, f->keep);
	pq_sendbyte(message, one_more);
	f->n_marks = f->keep;
}

static void mark(Forwarding *f)
{
	if (f->n_marks == f->cap_marks)
	{
		f->cap_marks = Max(8, f->cap_marks * 2);
		f->marks = f->marks == NULL ? MemoryContextAlloc(TopTransactionContext,
														 f->cap_marks * sizeof(SubTransactionId))
									: repalloc(f->marks, f->cap_marks * sizeof(SubTransactionId));
	}
	f->marks[f->n_marks++] = GetCurrentSubTransactionId();
	f->keep = f->n_marks;
}

void ddl_forward(PlannedStmt *pstmt, const char *source)
{
	bool nested = GetCurrentTransactionNestLevel() > 1;
	char *text = ddl_source_text(pstmt, source);
	Node *stmt = copyObject(pstmt->utilityStmt);
	char *other = ddl_server_text(stmt);
	StringInfoData message;

	PreventCommandIfReadOnly(CreateCommandName(stmt));
	PreventCommandIfParallelMode(CreateCommandName(stmt));
	if (other != NULL)
		text = other;
	if (IsA(stmt, CreateRoleStmt) || IsA(stmt, AlterRoleStmt))
		text = ddl_hash_password(stmt, text);
	if (forwarding == NULL)
		begin_forwarding();

	initStringInfo(&message);
	pq_sendbyte(&message, MESSAGE_RUN);
	put_levels(&message, forwarding, nested);
	pq_sendint32(&message, GetSessionUserId());
	pq_sendint32(&message, GetUserId());
	pq_sendint32(&message, GetDatabaseEncoding());
	for (int i = 0; i < lengthof(settings); i++)
	{
		const char *value = GetConfigOption(settings[i], false, false);

		appendBinaryStringInfo(&message, value, strlen(value) + 1);
	}
	appendBinaryStringInfo(&message, text, strlen(text) + 1);
	if (nested)
		mark(forwarding);
	send_message(forwarding, &message);
	await_done(forwarding, stmt);
}

static void commit_forwarded(void)
{
	StringInfoData message;

	initStringInfo(&message);
	pq_sendbyte(&message, MESSAGE_COMMIT);
	put_levels(&message, forwarding, false);
	send_message(forwarding, &message);
	await_done(forwarding, NULL);
	QueryCancelPending = false; /* it came too late */
}

static void xact_callback(XactEvent event, void *arg)
{
	if (forwarding == NULL)
		return;
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			commit_forwarded();
			break;
		case XACT_EVENT_PRE_PREPARE:
			ereport(
				ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg(
					 "PREPARE TRANSACTION is not supported for transactions that changed roles on "
					 "every node"),
				 errhint("Use COMMIT.")));
			break;
		case XACT_EVENT_COMMIT:
		case XACT_EVENT_ABORT:
			/* The worker waits for the next message: it rolls back and ends. */
			dsm_detach(forwarding->segment);
			forwarding = NULL;
			break;
		default:
			break;
	}
}

static void subxact_callback(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
							 void *arg)
{
	if (forwarding == NULL)
		return;
	for (int i = 0; i < forwarding->keep; i++)
		if (forwarding->marks[i] == mine)
		{
			if (event == SUBXACT_EVENT_COMMIT_SUB)
				forwarding->marks[i] = parent;
			else if (event == SUBXACT_EVENT_ABORT_SUB)
				forwarding->keep = i;
		}
}

/* ---- what comes behind such a command in its transaction ---- */

static ProcessUtility_hook_type prev_process_utility = NULL;

static void explain_missing_role(void *arg)
{
	if (geterrcode() == ERRCODE_UNDEFINED_OBJECT)
		errhint("In this database a role is seen when the transaction that made it has ended. Send "
				"CREATE ROLE by itself, before the other commands.");
}

static void process_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
							ProcessUtilityContext context, ParamListInfo params,
							QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	ErrorContextCallback callback = {.callback = explain_missing_role,
									 .previous = error_context_stack};

	if (forwarding != NULL)
		error_context_stack = &callback;
	(prev_process_utility != NULL ? prev_process_utility : standard_ProcessUtility)(
		pstmt, source, read_only_tree, context, params, env, dest, qc);
	error_context_stack = callback.previous;
}

void ddl_forward_init(void)
{
	prev_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}

/* ---- the worker ---- */

static void set_levels(StringInfo message)
{
	int keep = (int) pq_getmsgint(message, 4);
	bool one_more = pq_getmsgbyte(message) != 0;

	while (GetCurrentTransactionNestLevel() > keep + 1)
		RollbackAndReleaseCurrentSubTransaction();
	if (one_more)
		BeginInternalSubTransaction(NULL);
}

static void run_text(void *text)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	ddl_run(text);
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
}

static void take_settings(StringInfo message)
{
	for (int i = 0; i < lengthof(settings); i++)
		SetConfigOption(settings[i], pq_getmsgrawstring(message), PGC_SUSET, PGC_S_SESSION);
}

static void run_message(StringInfo message)
{
	Oid session_role;
	Oid role;
	int encoding;
	char *text;

	if (!IsTransactionState())
		StartTransactionCommand();
	set_levels(message);
	session_role = pq_getmsgint(message, 4);
	role = pq_getmsgint(message, 4);
	encoding = (int) pq_getmsgint(message, 4);
	/* What is said here is for a session of that database. */
	SetConfigOption("client_encoding", pg_encoding_to_char(encoding), PGC_USERSET, PGC_S_SESSION);
	take_settings(message);
	text = pstrdup(pq_getmsgrawstring(message));
	text = (char *) pg_do_encoding_conversion((unsigned char *) text, (int) strlen(text), encoding,
											  GetDatabaseEncoding());
	SetCurrentStatementStartTimestamp();
	rights_in_session(session_role, role, 0, run_text, text);
}

static void commit_message(StringInfo message)
{
	set_levels(message);
	while (GetCurrentTransactionNestLevel() > 1)
		ReleaseCurrentSubTransaction();
	CommitTransactionCommand();
}

/* An error ends the command's subtransaction, if it has one; else the session's transaction ends. */
static void serve(StringInfo message, shm_mq_handle *to)
{
	char kind = (char) pq_getmsgbyte(message);
	const char done = MESSAGE_DONE;

	PG_TRY();
	{
		if (kind == MESSAGE_RUN)
			run_message(message);
		else
			commit_message(message);
		(void) shm_mq_send(to, 1, &done, false, true);
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		EmitErrorReport();
		if (kind == MESSAGE_RUN && GetCurrentTransactionNestLevel() > 1)
			RollbackAndReleaseCurrentSubTransaction();
		else
			AbortCurrentTransaction();
		FlushErrorState();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
}

/* False: the session's transaction is over, or has to end because it waits for this one. */
static bool next_message(shm_mq_handle *from, StringInfo message)
{
	for (;;)
	{
		Size len;
		void *data;
		shm_mq_result result = shm_mq_receive(from, &len, &data, true);

		if (result == SHM_MQ_SUCCESS)
		{
			initStringInfo(message);
			appendBinaryStringInfo(message, data, (int) len);
			return true;
		}
		if (result == SHM_MQ_DETACHED)
			return false;
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
					  PG_WAIT_EXTENSION) &
				WL_TIMEOUT &&
			IsTransactionState() && waits_for(MyBgworkerEntry->bgw_notify_pid, MyProcPid))
		{
			PG_TRY();
			{
				raise_circle();
			}
			PG_CATCH();
			{
				/* The session reads it when it has got its lock, and goes on. */
				EmitErrorReport();
				FlushErrorState();
			}
			PG_END_TRY();
			return false;
		}
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

void nodedb_role_worker_main(Datum arg)
{
	dsm_segment *segment;
	char *at;
	shm_mq *queue;
	shm_mq_handle *from;
	shm_mq_handle *to;
	MemoryContext context;
	StringInfoData message;

	pqsignal(SIGTERM, die);
	pqsignal(SIGINT, StatementCancelHandler);
	BackgroundWorkerUnblockSignals();
	segment = dsm_attach(DatumGetUInt32(arg));
	if (segment == NULL)
		proc_exit(0); /* the session is gone */
	at = dsm_segment_address(segment);
	queue = (shm_mq *) at;
	shm_mq_set_receiver(queue, MyProc);
	from = shm_mq_attach(queue, segment, NULL);
	queue = (shm_mq *) (at + QUEUE_BYTES);
	shm_mq_set_sender(queue, MyProc);
	to = shm_mq_attach(queue, segment, NULL);
	pq_redirect_to_shm_mq(segment, to);

	pg_connect_worker(nodedb_database);
	/* The session logs errors. LOG ranks above ERROR here, so audit records are still written. */
	SetConfigOption("log_min_messages", "log", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("statement_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	context =
		AllocSetContextCreate(TopMemoryContext, "nodedb role commands", ALLOCSET_DEFAULT_SIZES);
	for (;;)
	{
		/* A cancel that comes now is about the command before. */
		HOLD_CANCEL_INTERRUPTS();
		pgstat_report_activity(IsTransactionState() ? STATE_IDLEINTRANSACTION : STATE_IDLE, NULL);
		MemoryContextReset(context);
		MemoryContextSwitchTo(context);
		if (!next_message(from, &message))
			break;
		QueryCancelPending = false;
		RESUME_CANCEL_INTERRUPTS();
		pgstat_report_activity(STATE_RUNNING, "changing roles for a session of another database");
		serve(&message, to);
	}
	if (IsTransactionState())
		AbortCurrentTransaction();
	proc_exit(0);
}
