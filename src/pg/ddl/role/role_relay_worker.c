/*
 * role_relay_worker.c: the worker that puts role commands of another database into the log.
 *
 * It has one transaction in the replicated database, which reserves the keys, collects the
 * session's command records and maintains nodedb.node_roles. It runs none of the commands,
 * except for CREATE DATABASE and DROP DATABASE. role_relay.c has the invariants.
 */
#include "ddl/database/database_apply.h"
#include "ddl/ddl_internal.h"
#include "role_relay_protocol.h"
#include "ddl/reserve.h"
#include "roles.h"
#include "state/worker/background.h"

#include "capture/value_names.h"
#include "capture/writeset.h"
#include "state/commit/schema_version.h"
#include "state/member/cluster_version.h"
#include "state/worker/worker_session.h"
#include "util/commit_action.h"
#include "session/session.h"
#include "shmem.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "libpq/pqformat.h"
#include "libpq/pqmq.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/latch.h"
#include "storage/shm_mq.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

/* How long the node's other commits wait for the session's commit before the applier takes over. */
#define TURN_TIMEOUT_MS 2000
#define POLL_MS 1000

PGDLLEXPORT void nodedb_role_worker_prepare(void);

static shm_mq_handle *requests = NULL;
static shm_mq_handle *replies = NULL;

/* Return false if the session's transaction has ended, or at the deadline unless that is 0. */
static bool receive_request(StringInfo request, TimestampTz deadline)
{
	for (;;)
	{
		Size length;
		void *data;
		shm_mq_result result = shm_mq_receive(requests, &length, &data, true);

		if (result == SHM_MQ_SUCCESS)
		{
			initStringInfo(request);
			appendBinaryStringInfo(request, data, (int) length);
			return true;
		}
		if (result == SHM_MQ_DETACHED || (deadline != 0 && GetCurrentTimestamp() >= deadline))
			return false;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

static void send_reply(RelayMessage kind, const char *text)
{
	char *reply = psprintf("%c%s", kind, text);

	(void) shm_mq_send(replies, strlen(reply) + 1, reply, false, true);
}

static void reserve_keys(void *keys)
{
	ddl_reserve_keys(keys);
}

/* This ends the subtransaction that protects the earlier commands from an error here. */
static const char *handle_reserve(StringInfo request, const char *session)
{
	List *keys = NIL;
	const char *query;

	while (request->cursor < request->len)
	{
		EntryKey *key = palloc(sizeof(EntryKey));

		key->hash = pq_getmsgint64(request);
		key->mode = pq_getmsgbyte(request);
		keys = lappend(keys, key);
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	worker_session_call(session, reserve_keys, keys);
	AcceptInvalidationMessages();
	query = MemoryContextStrdup(TopTransactionContext, ddl_roles_query());
	PopActiveSnapshot();
	ReleaseCurrentSubTransaction();
	return query;
}

static void roll_back_levels(StringInfo request)
{
	int levels = (int) pq_getmsgint(request, sizeof(int32));

	while (GetCurrentTransactionNestLevel() > levels + 1)
		RollbackAndReleaseCurrentSubTransaction();
}

static List *read_names(StringInfo request)
{
	List *names = NIL;

	for (int n = (int) pq_getmsgint(request, sizeof(int32)); n > 0; n--)
		names = lappend(names, makeString(pstrdup(pq_getmsgrawstring(request))));
	return names;
}

/* Later releases run the command on the other nodes before it commits (preparation.h). */
static void check_roles(const RoleNames *names)
{
	if (!cluster_runs_0_7())
		ddl_roles_check_names(names);
}

static void handle_record(StringInfo request)
{
	RoleNames names;
	const char *all_roles;
	const char *renamed_database;
	ListCell *cell;

	if (pq_getmsgbyte(request) != 0)
		BeginInternalSubTransaction(NULL);
	names.needed = read_names(request);
	names.made = pq_getmsgrawstring(request);
	if (names.made[0] == '\0')
		names.made = NULL;
	names.lost = read_names(request);
	all_roles = pq_getmsgrawstring(request);
	renamed_database = pq_getmsgrawstring(request);

	PushActiveSnapshot(GetTransactionSnapshot());
	session_before_utility();
	check_roles(&names);
	ddl_add_schema_keys(NULL);
	foreach (cell, names.lost)
		value_names_end_name(AuthIdRelationId, strVal(lfirst(cell)));
	if (renamed_database[0] != '\0')
	{
		value_names_end_name(DatabaseRelationId, renamed_database);
		schema_version_will_change();
	}
	writeset_utility(request->data + request->cursor, request->len - request->cursor);
	if (all_roles[0] != '\0')
		ddl_roles_note_names(&names, all_roles);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

/* After an error here, the applier replays the entry unless the session has committed. */
static void let_session_commit(void *arg)
{
	StringInfoData request;

	send_reply(RELAY_YOUR_TURN, "");
	if (!receive_request(&request,
						 TimestampTzPlusMilliseconds(GetCurrentTimestamp(), TURN_TIMEOUT_MS)))
		ereport(ERROR, (errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
						errmsg("the session did not commit its role commands in time")));
}

static void handle_commit(void)
{
	while (GetCurrentTransactionNestLevel() > 1)
		ReleaseCurrentSubTransaction();
	commit_action_set(let_session_commit, NULL, false);
	CommitTransactionCommand();
}

/* After an error here, the applier repeats the command. */
static void apply_database_command(void *record)
{
	SetConfigOption("lock_timeout", "0", PGC_SUSET, PGC_S_SESSION);
	database_apply(record, true);
}

static void handle_execute(StringInfo request)
{
	RoleNames names = {.needed = read_names(request)};
	const char *data = request->data + request->cursor;
	Size size = request->len - request->cursor;
	DdlRecord record;

	PushActiveSnapshot(GetTransactionSnapshot());
	session_before_utility();
	check_roles(&names);
	ddl_add_schema_keys(NULL);
	writeset_utility(data, size);
	database_exclude_replay();
	PopActiveSnapshot();
	ddl_record_decode(data, size, &record);
	commit_action_set(apply_database_command, &record, true);
	/* The next connection may reach another node, and a copy takes longer than other commands. */
	if (nodedb_schema_wait > 0)
		nodedb_schema_wait = Max(nodedb_schema_wait, nodedb_commit_timeout);
	CommitTransactionCommand();
}

/* An error aborts the command's subtransaction if it has one, and otherwise the transaction. */
static void handle_request(StringInfo request)
{
	RelayMessage kind = (RelayMessage) pq_getmsgbyte(request);

	PG_TRY();
	{
		const char *result = "";
		const char *session = pq_getmsgrawstring(request);

		SetCurrentStatementStartTimestamp();
		if (!IsTransactionState())
			StartTransactionCommand();
		if (kind == RELAY_RECORD || kind == RELAY_COMMIT)
			roll_back_levels(request);
		if (kind == RELAY_RESERVE)
			BeginInternalSubTransaction(NULL);
		worker_session_adopt(session);
		if (kind == RELAY_RESERVE)
			result = handle_reserve(request, session);
		else if (kind == RELAY_RECORD)
			handle_record(request);
		else if (kind == RELAY_EXECUTE)
			handle_execute(request);
		else
			handle_commit();
		send_reply(RELAY_DONE, result);
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		EmitErrorReport();
		if ((kind == RELAY_RECORD || kind == RELAY_RESERVE) && GetCurrentTransactionNestLevel() > 1)
			RollbackAndReleaseCurrentSubTransaction();
		else
			AbortCurrentTransaction();
		FlushErrorState();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
}

/* The queues come first, so that the session receives an error of the connection too. */
void nodedb_role_worker_prepare(void)
{
	dsm_segment *segment = worker_attach_segment();
	shm_mq *from = dsm_segment_address(segment);
	shm_mq *to = (shm_mq *) ((char *) from + RELAY_QUEUE_BYTES);

	shm_mq_set_receiver(from, MyProc);
	requests = shm_mq_attach(from, segment, NULL);
	shm_mq_set_sender(to, MyProc);
	replies = shm_mq_attach(to, segment, NULL);
	pq_redirect_to_shm_mq(segment, replies);
}

void nodedb_role_worker_main(Oid database, MemoryContext context)
{
	StringInfoData request;

	for (;;)
	{
		/* A cancel that arrives now was meant for the previous request. */
		HOLD_CANCEL_INTERRUPTS();
		pgstat_report_activity(IsTransactionState() ? STATE_IDLEINTRANSACTION : STATE_IDLE, NULL);
		MemoryContextReset(context);
		MemoryContextSwitchTo(context);
		if (!receive_request(&request, 0))
			break;
		QueryCancelPending = false;
		RESUME_CANCEL_INTERRUPTS();
		pgstat_report_activity(STATE_RUNNING, "changing roles or databases for a session");
		handle_request(&request);
	}
	if (IsTransactionState())
		AbortCurrentTransaction();
}
