/*
 * serve.c: runs a branch's transaction and passes each request to its handler (branch.h).
 *
 * Invariants:
 * 1. The transaction never commits, takes no cluster lock and captures nothing.
 * 2. An error rolls back the current level, as it will at the coordinator when that raises it.
 * 3. Once the whole transaction has been rolled back, every request fails. No base is reported
 *    that was sampled without the row locks.
 */
#include "branch.h"
#include "cursors.h"
#include "failover.h"
#include "request.h"
#include "schema.h"
#include "view.h"

#include "capture/peer_names.h"
#include "state/member/cluster_version.h"
#include "state/member/damage.h"
#include "locks/waiting.h"
#include "scale/moves/moves.h"
#include "scale/remote/group_sizes.h"
#include "scale/pushdown/message.h"
#include "scale/remote/bundle.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "session/commit_internal.h"
#include "util/rights.h"
#include "state/commit/voided.h"
#include "state/worker/worker_session.h"
#include "wait.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static void serve_nothing(StringInfo request, StringInfo reply);

static const RemoteHandler handlers[REMOTE_SERVICES] = {
	[REMOTE_SERVICE_NONE] = serve_nothing,
	[REMOTE_SERVICE_STORAGE] = storage_serve,
	[REMOTE_SERVICE_SCHEMA] = branch_schema_serve,
	[REMOTE_SERVICE_SNAPSHOT] = branch_view_serve,
	[REMOTE_SERVICE_MAINTENANCE] = analyze_serve,
	[REMOTE_SERVICE_COPY] = moves_serve_copy,
	[REMOTE_SERVICE_FRAGMENT] = fragments_serve,
	[REMOTE_SERVICE_SIZES] = group_sizes_serve,
	[REMOTE_SERVICE_FAILOVER] = branch_failover_serve,
	[REMOTE_SERVICE_TABLE_LOCK] = storage_serve_table_locks,
	[REMOTE_SERVICE_RELATION_SIZE] = sizes_serve,
	[REMOTE_SERVICE_KEY_SEARCH] = key_search_serve,
};

RemoteHeader branch_request;

static MemoryContext request_context;
static bool in_transaction;
static StringInfo failure;		/* invariant 3: the encoded error, in TopMemoryContext */
static uint32 queued_run_count; /* how many runs of the request's queued changes have been made */
static StringInfo queued_versions; /* their replies */
static RemoteStatus status;
static uint64 status_index;
static uint64 default_index; /* group 1's watermark at the moment of the base */

/* ---- the transaction ---- */

static void begin_transaction(void)
{
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	in_transaction = true;
	XactIsoLevel = XACT_READ_COMMITTED;
	XactReadOnly = false;
	session_announce();
	/* Tuple IDs that the coordinator has been given must not be pruned and reused. */
	(void) RegisterSnapshotOnOwner(GetTransactionSnapshot(), TopTransactionResourceOwner);
}

static void roll_back_transaction(void)
{
	if (!in_transaction)
		return;
	HOLD_INTERRUPTS();
	cursors_before_rollback(true);
	branch_view_forget();
	branch_failover_forget();
	command_ids_forget();
	AbortOutOfAnyTransaction();
	in_transaction = false;
	RESUME_INTERRUPTS();
}

static void roll_back_level(void)
{
	cursors_before_rollback(false);
	RollbackAndReleaseCurrentSubTransaction();
}

static void follow_savepoints(int kept, int level)
{
	HOLD_INTERRUPTS();
	while (GetCurrentTransactionNestLevel() > kept)
		ReleaseCurrentSubTransaction();
	while (GetCurrentTransactionNestLevel() > level)
		roll_back_level();
	while (GetCurrentTransactionNestLevel() < level)
		BeginInternalSubTransaction(NULL);
	RESUME_INTERRUPTS();
	MemoryContextSwitchTo(request_context);
}

/* ---- requests ---- */

/* A fragment with a damaged reference table is refused instead, and its coordinator reads that. */
static bool is_damaged(Relation rel)
{
	return damage_is_listed(RelationGetRelid(rel)) &&
		   (branch_request.service != REMOTE_SERVICE_FRAGMENT ||
			replicas_table_group(rel) != PLACEMENT_DEFAULT);
}

bool branch_can_serve(Relation rel)
{
	status_index = schema_version_is_behind(&branch_request.schema);
	if (status_index != 0)
		status = REMOTE_OLD_SCHEMA;
	else if (rel != NULL &&
			 (replicas_table_is_remote(rel) || is_damaged(rel) || damage_tables_are_discarded()))
		status = REMOTE_NOT_HERE;
	return status == REMOTE_OK;
}

void branch_decline(void)
{
	status = REMOTE_NOT_HERE;
}

static void serve_nothing(StringInfo request, StringInfo reply)
{
}

/* A role that exists only on the coordinator's node gets no privilege here, as in an applier. */
static Oid request_role(void)
{
	Oid role;

	if (branch_request.role[0] == '\0')
		return superuser() ? GetUserId() : BOOTSTRAP_SUPERUSERID;
	role = get_role_oid(branch_request.role, true);
	return OidIsValid(role) ? role : ROLE_PG_STAT_SCAN_TABLES;
}

typedef struct Exchange
{
	StringInfo request;
	StringInfo reply;
} Exchange;

/* Each run is served with the command and the role that queued it (remote/write_queue.h). */
static void serve_queue(StringInfo request)
{
	RemoteHeader header = branch_request;
	int len;

	queued_versions = makeStringInfo();
	PushActiveSnapshot(GetTransactionSnapshot());
	while (status == REMOTE_OK && (len = (int) pq_getmsgint(request, 4)) != 0)
	{
		StringInfoData run = {.data = (char *) pq_getmsgbytes(request, len), .len = len};
		Rights rights;

		branch_request.command = pq_getmsgint(request, 4);
		branch_request.role = pq_getmsgrawstring(request);
		rights = rights_of_role(request_role(), NULL);
		storage_serve(&run, queued_versions);
		rights_back(&rights);
		queued_run_count += status == REMOTE_OK;
	}
	PopActiveSnapshot();
	branch_request = header;
}

static void run_handler(void *arg)
{
	const Exchange *exchange = arg;
	RemoteService service = branch_request.service;
	bool runs_commands = service == REMOTE_SERVICE_SCHEMA;
	Rights rights;

	if (service >= REMOTE_SERVICES || handlers[service] == NULL)
		elog(ERROR, "unknown request %d to a branch", service);
	if (branch_request.has_queue)
		serve_queue(exchange->request);
	if (status != REMOTE_OK)
		return;
	if (runs_commands)
		command_ids_before(branch_request.command);
	rights = rights_of_role(request_role(), NULL);
	PushActiveSnapshot(GetTransactionSnapshot());
	handlers[service](exchange->request, exchange->reply);
	PopActiveSnapshot();
	rights_back(&rights);
	if (runs_commands)
		command_ids_after(branch_request.command);
}

/* Both watermarks are read at once, so each covers a transaction only if the other one does. */
static void sample_base(NdGroupId group)
{
	(void) commit_base(group); /* waits for a commit that is already visible */
	SpinLockAcquire(&nodedb_shared->watermark_lock);
	status_index = nodedb_watermark(group);
	default_index = nodedb_watermark(PLACEMENT_DEFAULT);
	SpinLockRelease(&nodedb_shared->watermark_lock);
	if (schema_version_is_behind(&branch_request.schema) != 0 && cluster_runs_0_7())
		default_index |= WATERMARK_NEWER_SCHEMA;
}

static void serve_request(StringInfo request, StringInfo reply)
{
	NdGroupId group = branch_request.group;
	ListCell *cell;

	foreach (cell, branch_request.closed)
		cursors_close(lfirst_int(cell));
	LockTimeout = branch_request.lock_timeout_ms;
	DeadlockTimeout = branch_request.deadlock_timeout_ms;
	lock_waiting_note_timeout();
	session_check_doomed();
	branch_publish_coordinator_watermark(branch_request.schema.applied);
	peer_names_serve(&branch_request.schema);
	schema_version_await(&branch_request.schema);
	if (group != 0 && (group > placement_groups() || replicas_group_is_remote(group)))
	{
		status = REMOTE_NOT_HERE;
		return;
	}
	if (branch_request.required_default > 0)
		wait_watermark(PLACEMENT_DEFAULT, branch_request.required_default, nodedb_commit_timeout);
	if (group != 0)
		wait_watermark(group, branch_request.required, nodedb_commit_timeout);
	AcceptInvalidationMessages();
	if (branch_request.session != NULL)
		worker_session_call(branch_request.session, run_handler, &(Exchange){request, reply});
	else /* the request of release 0.6 names only the current role */
		rights_in_session(request_role(), request_role(), 0, run_handler,
						  &(Exchange){request, reply});
	if (status == REMOTE_OK && group != 0)
		sample_base(group);
}

static void serve_bundle(StringInfo bundle, StringInfo reply)
{
	int bytes_max = (int) pq_getmsgint(bundle, 4);
	MemoryContext part_context =
		AllocSetContextCreate(request_context, "nodedb bundled request", ALLOCSET_DEFAULT_SIZES);

	while (bundle->cursor < bundle->len && reply->len < bytes_max)
	{
		StringInfoData part;

		CHECK_FOR_INTERRUPTS();
		MemoryContextSwitchTo(part_context);
		MemoryContextReset(part_context);
		initStringInfo(&part);
		branch_request.group = pq_getmsgint(bundle, 4);
		branch_request.required = pq_getmsgint64(bundle);
		serve_request(bundle_get_bytes(bundle), &part);
		branch_request.closed = NIL;
		if (status != REMOTE_OK)
			break;
		pq_sendint64(reply, status_index);
		pq_sendint32(reply, voided_honoured());
		pq_sendint64(reply, default_index);
		bundle_put_bytes(reply, &part);
	}
	if (reply->len > 0)
		status = REMOTE_OK;
}

/* Call this in PG_CATCH. `whole` also gives up the levels outside the current one. */
static void handle_error(StringInfo reply, bool whole)
{
	ErrorData *error;

	HOLD_INTERRUPTS();
	MemoryContextSwitchTo(request_context);
	error = CopyErrorData();
	FlushErrorState();
	whole |= session_take_kick(error);
	status = REMOTE_ERROR;
	resetStringInfo(reply);
	protocol_put_error(reply, error);
	if (!whole && GetCurrentTransactionNestLevel() == (int) branch_request.level &&
		branch_request.level > 1)
	{
		LWLockReleaseAll();
		roll_back_level();
	}
	else
	{
		roll_back_transaction();
		MemoryContextSwitchTo(TopMemoryContext);
		failure = makeStringInfo();
		appendBinaryStringInfo(failure, reply->data, reply->len);
	}
	changes_put_failed_row(reply);
	RESUME_INTERRUPTS();
}

static bool has_all_rows(const StringInfoData *body)
{
	return status == REMOTE_OK && !cursors_any_is_open() &&
		   (branch_request.service != REMOTE_SERVICE_FRAGMENT ||
			body->data[0] == FRAGMENT_FINISHED);
}

static void send_reply(const StringInfoData *body)
{
	StringInfoData message;

	initStringInfo(&message);
	pq_sendint32(&message, branch_request.number);
	pq_sendbyte(&message, status);
	pq_sendint64(&message, status_index);
	pq_sendint32(&message, voided_honoured()); /* after the base (voided.h, invariant 3) */
	pq_sendint64(&message, default_index);
	if (branch_request.has_queue && status != REMOTE_ERROR)
	{
		pq_sendint32(&message, queued_run_count);
		if (queued_run_count > 0)
			appendBinaryStringInfo(&message, queued_versions->data, queued_versions->len);
	}
	appendBinaryStringInfo(&message, body->data, body->len);
	HOLD_CANCEL_INTERRUPTS();
	branch_send(message.data, message.len, has_all_rows(body));
	RESUME_CANCEL_INTERRUPTS();
}

static MemoryContext enter_request_context(void)
{
	if (request_context == NULL)
		request_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb request", ALLOCSET_DEFAULT_SIZES);
	return MemoryContextSwitchTo(request_context);
}

static void try_request(StringInfo message, StringInfo reply)
{
	PG_TRY();
	{
		HOLD_INTERRUPTS();
		if (!in_transaction)
			begin_transaction();
		follow_savepoints((int) branch_request.kept, (int) branch_request.level);
		RESUME_INTERRUPTS();
		if (branch_request.is_bundle)
			serve_bundle(message, reply);
		else if (branch_request.number != 0)
			serve_request(message, reply);
	}
	PG_CATCH();
	{
		handle_error(reply, branch_request.number == 0);
	}
	PG_END_TRY();
}

void branch_serve(StringInfo message)
{
	MemoryContext caller = enter_request_context();
	StringInfo reply = failure != NULL ? failure : makeStringInfo();

	status = failure != NULL ? REMOTE_ERROR : REMOTE_OK;
	status_index = 0;
	queued_run_count = 0;
	protocol_get_header(message, &branch_request);
	if (failure == NULL)
		try_request(message, reply);
	MemoryContextSwitchTo(request_context);
	if (branch_request.number != 0)
		send_reply(reply);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(request_context);
}

void branch_check_idle(void)
{
	MemoryContext caller;

	if (!in_transaction || !session_is_doomed())
		return;
	caller = enter_request_context();
	PG_TRY();
	{
		session_raise_kicked();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(request_context);
		handle_error(makeStringInfo(), true);
	}
	PG_END_TRY();
	MemoryContextSwitchTo(caller);
}

void branch_end(void)
{
	roll_back_transaction();
	if (failure == NULL)
		return;
	pfree(failure->data);
	pfree(failure);
	failure = NULL;
}
