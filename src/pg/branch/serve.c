/*
 * serve.c: the process that runs a transaction of another node's client, and answers as a backend.
 *
 * It is a session of the client's role, begun by a node that the cluster knows: so neither pg_hba.conf
 * nor a password is asked, and no place of max_connections is taken. What it answers is PostgreSQL's
 * own protocol, written by PostgreSQL's own functions.
 *
 * Invariants:
 * 1. One request, one ReadyForQuery. While a request runs the other side sends nothing but replies to
 *    calls: what else comes, or its end, means that nobody waits any more, and the process ends without
 *    a word.
 * 2. A transaction that is not committed by a request C is rolled back, whatever ends the connection.
 */
#include "branch/behind.h"
#include "branch/branch.h"
#include "branch/call.h"
#include "branch/crossing.h"
#include "branch/home.h"
#include "branch/keepers.h"
#include "branch/message.h"
#include "branch/places.h"
#include "branch/plans.h"
#include "branch/settings.h"
#include "branch/stream.h"
#include "branch/values.h"

#include "capture/writeset.h"
#include "placement.h"
#include "role.h"
#include "sequence/sequence.h"
#include "session/commit.h"
#include "session/session.h"
#include "wait.h"

/* libpq-be.h wants headers of GSSAPI that need not be installed. */
#undef ENABLE_GSS
#include "access/printtup.h"
#include "access/xact.h"
#include "jit/jit.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "storage/procsignal.h"
#include "storage/sinval.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#define KEPT_MS 60000 /* without a transaction; its place is for others then */
#define LOOK_MS 500	  /* how soon a long statement notices that nobody waits for it */

PGDLLEXPORT void nodedb_branch_main(Datum arg);

static Stream *stream = NULL;
static int place = 0;
static TimeoutId look_timeout;
static StringInfoData given; /* settings of this transaction */
static bool told_id = false; /* of this transaction */
static uint64 told_draws = 0;
static TimestampTz idle_since = 0;
static TimestampTz waits_since = 0; /* the transaction on another node; 0: it does not */
static bool gone_home = false;		/* the transaction goes on at its origin, and may come back */
static bool forsaken = false;		/* nobody waits for an answer any more */

/* ---- answers: PostgreSQL's functions write here ---- */

static void answer_reset(void)
{
}

static int answer_flush(void)
{
	return stream_flush(stream) ? 0 : EOF;
}

static bool answer_is_pending(void)
{
	return false;
}

static int answer_put(char type, const char *body, size_t len)
{
	stream_put(stream, type, body, len);
	return 0;
}

static void answer_put_soon(char type, const char *body, size_t len)
{
	stream_put(stream, type, body, len);
}

static const PQcommMethods answer_methods = {.comm_reset = answer_reset,
											 .flush = answer_flush,
											 .flush_if_writable = answer_flush,
											 .is_send_pending = answer_is_pending,
											 .putmessage = answer_put,
											 .putmessage_noblock = answer_put_soon};

/* ---- waiting ---- */

/* Signal handler. */
static void look_for_news(void)
{
	if (call_waits || !stream_has_news(stream))
		return;
	forsaken = true;
	QueryCancelPending = true; /* a commit that is proposed goes its way */
	InterruptPending = true;
	SetLatch(MyLatch);
}

/* What a backend does while its client is idle. */
static bool while_idle(void)
{
	if (!IsTransactionOrTransactionBlock() &&
		TimestampDifferenceExceeds(idle_since, GetCurrentTimestamp(), KEPT_MS))
		return false;
	ResetLatch(MyLatch);
	QueryCancelPending = false;
	CHECK_FOR_INTERRUPTS();
	if (waits_since != 0 &&
		TimestampDifferenceExceeds(waits_since, GetCurrentTimestamp(), DeadlockTimeout))
		crossing_end_younger();
	/* Its origin may wait for that one, and no node would see the circle. */
	if (gone_home && crossing_is_awaited())
		return false;
	if (catchupInterruptPending)
		ProcessCatchupInterrupt();
	if (ConfigReloadPending)
	{
		ConfigReloadPending = false;
		ProcessConfigFile(PGC_SIGHUP);
	}
	return true;
}

/* ---- transactions ---- */

static void begin(int flags, int isolation, TimestampTz at)
{
	place_set_busy(place, true);
	/* now() is the client's. */
	SetParallelStartTimestamps(at, at);
	StartTransactionCommand();
	BeginTransactionBlock();
	CommitTransactionCommand();
	StartTransactionCommand();
	XactIsoLevel = isolation;
	XactReadOnly = XactReadOnly || (flags & FLAG_READ_ONLY) != 0;
	XactDeferrable = (flags & FLAG_DEFERRABLE) != 0;
	resetStringInfo(&given);
	told_id = false;
	call_begin(stream, 0);
	sequence_call = NULL;
}

/* Savepoints are named by their depth here: the client's names may hide each other. */
static void follow_savepoints(StringInfo m)
{
	static int depth = 0;
	uint32 n = pq_getmsgint(m, 4);

	if (GetCurrentTransactionNestLevel() == 1 && !IsAbortedTransactionBlockState())
		depth = 0;
	for (uint32 i = 0; i < n; i++)
	{
		char name[32];
		int what = pq_getmsgbyte(m);

		if (what == SAVEPOINT_BEGINS)
			depth++;
		snprintf(name, sizeof(name), "s%d", depth);
		if (what == SAVEPOINT_BEGINS)
			DefineSavepoint(name);
		else
		{
			if (what == SAVEPOINT_ROLLED_BACK)
			{
				RollbackToSavepoint(name);
				CommitTransactionCommand();
				StartTransactionCommand();
			}
			ReleaseSavepoint(name);
			depth--;
		}
		CommitTransactionCommand();
		StartTransactionCommand();
	}
}

static void check_not_aborted(void)
{
	if (IsAbortedTransactionBlockState())
		ereport(ERROR, (errcode(ERRCODE_IN_FAILED_SQL_TRANSACTION),
						errmsg("current transaction is aborted, commands ignored until end of "
							   "transaction block")));
}

/* ---- a statement ---- */

static int16 *take_formats(StringInfo m, int *n)
{
	int16 *formats;

	*n = pq_getmsgint(m, 2);
	formats = palloc((*n + 1) * sizeof(int16));
	for (int i = 0; i < *n; i++)
		formats[i] = (int16) pq_getmsgbyte(m);
	return formats;
}

static void run(const char *text, Oid *types, ParamListInfo params, int16 *formats, int n_formats,
				QueryCompletion *done)
{
	Portal portal = plans_portal(text, types, params);
	DestReceiver *to = CreateDestReceiver(DestRemoteExecute);

	PortalStart(portal, params, 0, InvalidSnapshot);
	if (portal->tupDesc != NULL)
		PortalSetResultFormat(portal, n_formats, formats);
	SetRemoteDestReceiverParams(to, portal);
	(void) pg_portal_run(portal, FETCH_ALL, true, to, to, done);
	to->rDestroy(to);
	PortalDrop(portal, false);
}

/* currval() answers them, whatever becomes of the statement. Looks nothing up. */
static void tell_draws(void)
{
	StringInfoData m;

	if (sequence_draws() <= told_draws)
		return;
	pq_beginmessage(&m, 'q');
	sequence_put_drawn(&m, told_draws);
	pq_endmessage(&m);
	told_draws = sequence_draws();
}

static void give_back_unused(void)
{
	StringInfoData m;

	pq_beginmessage(&m, 'u');
	sequence_give_back(&m);
	if (m.len > 0)
		pq_endmessage(&m);
}

static void tell_wrong_place(void)
{
	if (branch_is_wrong_place)
		pq_putemptymessage('h');
	branch_is_wrong_place = false;
}

/* What the client's session has to know besides. */
static void tell_besides(void)
{
	tell_draws();
	give_back_unused();
	tell_wrong_place(); /* a function has caught the error */
	if (!told_id && writeset_has_ops())
	{
		const char *id = commit_transaction_id();

		told_id = true;
		pq_putmessage('i', id, strlen(id) + 1);
	}
}

/* Before the statement's snapshot is taken: it shows what the last one did who had the row. */
static void take_row(StringInfo m)
{
	uint64 born = pq_getmsgint64(m);
	uint64 hash = pq_getmsgint64(m);

	if (born != 0)
		crossing_begin(born);
	if (hash != 0)
		(void) crossing_lock_row(hash, LockTupleNoKeyExclusive, true);
}

static void call_for_sequence(StringInfo request, StringInfo answer)
{
	call_origin('n', request, answer);
}

static void take_calls(StringInfo m)
{
	call_begin(stream, pq_getmsgint64(m));
	sequence_call = call_for_sequence;
	sequence_borrow(m);
}

/* A transaction that has but locks. After an error it has none, and is begun anew. */
static void do_keep(StringInfo m)
{
	uint64 born = pq_getmsgint64(m);
	int timeout = pq_getmsgint(m, 4);
	uint64 hash = pq_getmsgint64(m);
	StringInfoData answer;

	if (IsAbortedTransactionBlockState())
		AbortOutOfAnyTransaction();
	if (IsTransactionBlock())
		StartTransactionCommand();
	else
		begin(0, XACT_READ_COMMITTED, GetCurrentTimestamp());
	crossing_begin(born);
	(void) set_config_option("lock_timeout", psprintf("%d", timeout), PGC_SUSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, ERROR, false);
	debug_query_string = "keeping a row";
	pgstat_report_activity(STATE_RUNNING, debug_query_string);
	if (m->cursor == m->len)
		(void) crossing_lock_row(hash, LockTupleNoKeyExclusive, true);
	else
	{
		pq_beginmessage(&answer, 'a');
		keepers_keep(hash, m, &answer);
		pq_endmessage(&answer);
	}
	CommitTransactionCommand();
}

static void do_statement(StringInfo m)
{
	int flags = pq_getmsgbyte(m);
	int isolation = pq_getmsgbyte(m);
	TimestampTz at = pq_getmsgint64(m);
	uint64 index = pq_getmsgint64(m);
	QueryCompletion done;
	const char *text;
	ParamListInfo params;
	Oid *types;
	int16 *formats;
	int n_formats;

	if (flags & FLAG_BEGIN)
		begin(flags, isolation, at);
	else
		StartTransactionCommand();
	SetCurrentStatementStartTimestamp();
	follow_savepoints(m);
	check_not_aborted();
	MemoryContextSwitchTo(MessageContext);
	if (flags & FLAG_SETTINGS)
		settings_apply(m, &given);
	wait_watermark(PLACEMENT_DEFAULT, index, nodedb_commit_timeout);
	AcceptInvalidationMessages(); /* of what was waited for: plans.c looks before it locks */
	sequence_take_drawn(m);
	told_draws = sequence_draws();
	text = pstrdup(pq_getmsgrawstring(m)); /* the reply to a call takes the place of m */
	debug_query_string = text;
	pgstat_report_activity(STATE_RUNNING, text);
	params = params_take(m, &types);
	formats = take_formats(m, &n_formats);
	if (flags & FLAG_ROW)
		take_row(m);
	if (flags & FLAG_CALLS)
		take_calls(m);
	pq_getmsgend(m);
	InitializeQueryCompletion(&done);
	run(text, types, params, formats, n_formats, &done);
	tell_besides();
	CommitTransactionCommand();
	EndCommand(&done, DestRemote, false);
}

static void do_home(char type, StringInfo m)
{
	debug_query_string = "going back to its client's node";
	pgstat_report_activity(STATE_RUNNING, debug_query_string);
	StartTransactionCommand();
	if (type == 'T')
		follow_savepoints(m);
	check_not_aborted();
	MemoryContextSwitchTo(MessageContext);
	if (type == 'T')
		home_give();
	else
		home_confirm();
	CommitTransactionCommand();
	gone_home = true;
}

static void tell_committed(void)
{
	StringInfoData m;

	give_back_unused(); /* by deferred triggers */
	pq_beginmessage(&m, 'm');
	behind_put(&m);
	pq_endmessage(&m);
}

static void do_commit(void)
{
	bool kicked = session_was_rolled_back_idle();

	pgstat_report_activity(STATE_RUNNING, "COMMIT");
	debug_query_string = "COMMIT";
	session_clear_rolled_back_idle();
	StartTransactionCommand();
	if (EndTransactionBlock(false))
	{
		CommitTransactionCommand();
		tell_committed();
		return;
	}
	CommitTransactionCommand();
	if (kicked)
		session_raise_kicked();
	check_not_aborted();
	ereport(ERROR, (errcode(ERRCODE_IN_FAILED_SQL_TRANSACTION),
					errmsg("the transaction was rolled back")));
}

/* ---- the process ---- */

static void greet(void)
{
	StringInfoData m;
	uint64 cluster;
	int version;
	const char *role;

	if (stream_get(stream, &m, NULL, -1) != 'H')
		ereport(FATAL, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("greeting expected")));
	cluster = pq_getmsgint64(&m);
	version = pq_getmsgint(&m, 4);
	role = pq_getmsgrawstring(&m);
	if (cluster != nodedb_shared->cluster_id)
		ereport(FATAL, (errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
						errmsg("the caller is of another cluster")));
	if (version != BRANCH_VERSION)
		ereport(FATAL, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("the caller speaks version %d of this protocol, this node %d",
							   version, BRANCH_VERSION)));
	BackgroundWorkerInitializeConnection(nodedb_database, pstrdup(role), 0);
	pq_beginmessage(&m, 'v');
	pq_sendint32(&m, BRANCH_UNDERSTANDS);
	pq_endmessage(&m);
}

static void report_idle(void)
{
	place_set_busy(place, IsTransactionOrTransactionBlock());
	debug_query_string = NULL;
	pgstat_report_stat(false);
	if (IsAbortedTransactionBlockState())
		pgstat_report_activity(STATE_IDLEINTRANSACTION_ABORTED, NULL);
	else
		pgstat_report_activity(
			IsTransactionOrTransactionBlock() ? STATE_IDLEINTRANSACTION : STATE_IDLE, NULL);
}

/* The next request. What is only to be known on the way there has no answer. */
static char next_request(StringInfo m)
{
	char type;

	idle_since = GetCurrentTimestamp();
	waits_since = 0;
	while ((type = stream_get(stream, m, while_idle,
							  waits_since != 0 || gone_home ? DeadlockTimeout : KEPT_MS)) == 'W' ||
		   type == 'w')
	{
		waits_since = type == 'W' && IsTransactionBlock() ? GetCurrentTimestamp() : 0;
		if (waits_since != 0)
			crossing_begin(pq_getmsgint64(m));
	}
	return type;
}

static void serve_one(void)
{
	ErrorContextCallback context;
	StringInfoData m;
	char type;

	MemoryContextSwitchTo(MessageContext);
	MemoryContextReset(MessageContext);
	report_idle();
	ReadyForQuery(DestRemote);
	type = next_request(&m);
	QueryCancelPending = false; /* it was for the last request, as after a client's message */
	gone_home = false;
	crossing_watch(&context);
	enable_timeout_every(look_timeout, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LOOK_MS),
						 LOOK_MS);
	if (type == 'S')
		do_statement(&m);
	else if (type == 'K')
		do_keep(&m);
	else if (type == 'T' || type == 'V')
		do_home(type, &m);
	else if (type == 'C')
		do_commit();
	else if (type == 'R')
	{
		session_clear_rolled_back_idle();
		AbortOutOfAnyTransaction();
	}
	else
		proc_exit(0);
	if (!IsTransactionBlock())
		crossing_end();
	disable_timeout(look_timeout, false);
	crossing_watch_end(&context);
}

/* After an error: as PostgresMain() does. */
static void recover(void)
{
	error_context_stack = NULL;
	HOLD_INTERRUPTS();
	disable_all_timeouts(false);
	QueryCancelPending = false;
	if (forsaken)
		proc_exit(0); /* rolls back; nobody wants to know why */
	tell_draws();
	give_back_unused();
	tell_wrong_place();
	EmitErrorReport();
	debug_query_string = NULL;
	AbortCurrentTransaction();
	PortalErrorCleanup();
	jit_reset_after_error();
	MemoryContextSwitchTo(TopMemoryContext);
	FlushErrorState();
	RESUME_INTERRUPTS();
}

void nodedb_branch_main(Datum arg)
{
	sigjmp_buf restart;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGINT, StatementCancelHandler);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	place = DatumGetInt32(arg);
	stream = stream_accept(place_take(place));
	PqCommMethods = &answer_methods;
	whereToSendOutput = DestRemote;
	branch_serves = true;
	greet();
	look_timeout = RegisterTimeout(USER_TIMEOUT, look_for_news);
	MessageContext =
		AllocSetContextCreate(TopMemoryContext, "MessageContext", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(TopMemoryContext);
	initStringInfo(&given);
	if (sigsetjmp(restart, 1) != 0)
		recover();
	PG_exception_stack = &restart;
	for (;;)
		serve_one();
}
