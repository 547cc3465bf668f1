/*
 * role_relay.c: CREATE ROLE and similar commands, run in a node-local database of a member.
 *
 * Roles belong to the server, so tools such as createuser change them from the database postgres.
 * A node-local database cannot write to the log. The session therefore starts a worker with a
 * transaction in the home database (role_relay_worker.c). The session runs each command itself, and the worker puts
 * the command's record into the log.
 *
 * CREATE DATABASE and DROP DATABASE use the same worker from every database. The session only checks
 * those commands, and the worker runs them (database_apply.c), so they need no receipt.
 *
 * The worker has one subtransaction for each command that runs under a savepoint, so that it can
 * follow the session's rollbacks.
 *
 * Invariants:
 * 1. The worker has reserved a command's keys before the session runs it.
 * 2. The session commits after the entry is committed in the log, in the entry's turn, and before
 *    the worker commits the ledger row.
 * 3. The session's commit stores a receipt in a shared catalog. If the worker fails or the server
 *    crashes before the ledger row is durable, the applier gets the entry, and runs its commands
 *    only if the receipt is missing. So every node runs them exactly once.
 * 4. If the session fails after the entry is committed, the roles change without the rest of its
 *    transaction. There is no atomic commit over two databases.
 * 5. No cleartext password leaves the session.
 * 6. The worker ends with the session's transaction, because that detaches its queue.
 */
#include "ddl/database/database_apply.h"
#include "ddl/ddl_internal.h"
#include "ddl/restriction.h"
#include "ddl/schema_keys.h"
#include "role_local.h"
#include "role_relay.h"
#include "role_relay_protocol.h"
#include "roles.h"

#include "scale/remote/protocol.h"
#include "session/session.h"
#include "shmem.h"
#include "stop_event.h"
#include "state/worker/background.h"
#include "transaction_end.h"
#include "state/worker/worker_session.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "commands/seclabel.h"
#include "libpq/pqformat.h"
#include "libpq/pqmq.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "storage/predicate.h"
#include "storage/proc.h"
#include "storage/shm_mq.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define SLOT_POLL_MS 100 /* for a free background worker */

/*
 * A record carries the receipt as a setting. Older nodes accept that as a custom variable. The
 * stored receipt is a label on role 0, which no role has, so no dump contains it.
 */
#define RECEIPT_SETTING "nodedb_origin.receipt"
#define RECEIPT_PROVIDER "nodedb"
static const ObjectAddress receipt_address = {AuthIdRelationId, InvalidOid, 0};

typedef struct RoleRelay
{
	BackgroundWorkerHandle *worker;
	pid_t pid;
	dsm_segment *segment;
	shm_mq_handle *to;
	shm_mq_handle *from;
	char *receipt;			 /* identifies this transaction */
	char *roles_query;		 /* NULL until keys are reserved */
	bool in_turn;			 /* the worker waits for the session's commit */
	SubTransactionId *marks; /* of the worker's subtransactions, outermost first */
	int n_marks;
	int cap_marks;
	int keep; /* the marks that survive rollbacks not yet sent to the worker */
} RoleRelay;

static RoleRelay *relay = NULL; /* in TopTransactionContext; NULL if there is no worker */

bool ddl_is_relayed(PlannedStmt *pstmt)
{
	return nodedb_replicate_ddl && !IsBinaryUpgrade && ddl_is_of_server(pstmt->utilityStmt) &&
		   !session_in_replicated_database();
}

/* If no worker slot is free, wait for one, because most workers exit soon. */
static void start_worker(RoleRelay *f)
{
	TimestampTz began = GetCurrentTimestamp();
	dsm_handle handle = dsm_segment_handle(f->segment);

	while (
		!worker_start_with(WORKER_ROLE_COMMANDS, InvalidOid, &handle, sizeof(handle), &f->worker))
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(
				ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("no background worker is free to change roles on every node"),
				 errhint("Try again, increase max_worker_processes, or connect to database \"%s\".",
						 nodedb_database)));
		background_sleep(SLOT_POLL_MS);
	}
}

static void begin_relay(void)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	RoleRelay *f = palloc0(sizeof(RoleRelay));
	char *at;
	shm_mq *queue;

	f->receipt =
		psprintf("%u.%d." INT64_FORMAT, nodedb_shared->self, MyProcPid, GetCurrentTimestamp());
	f->segment = dsm_create(2 * RELAY_QUEUE_BYTES, 0);
	dsm_pin_mapping(f->segment); /* the mapping must outlive a savepoint */
	relay = f;					 /* from here on the transaction's end detaches it */
	at = dsm_segment_address(f->segment);
	queue = shm_mq_create(at, RELAY_QUEUE_BYTES);
	shm_mq_set_sender(queue, MyProc);
	f->to = shm_mq_attach(queue, f->segment, NULL);
	queue = shm_mq_create(at + RELAY_QUEUE_BYTES, RELAY_QUEUE_BYTES);
	shm_mq_set_receiver(queue, MyProc);
	f->from = shm_mq_attach(queue, f->segment, NULL);
	start_worker(f);
	shm_mq_set_handle(f->to, f->worker);
	shm_mq_set_handle(f->from, f->worker);
	if (WaitForBackgroundWorkerStartup(f->worker, &f->pid) == BGWH_POSTMASTER_DIED)
		proc_exit(1);
	MemoryContextSwitchTo(old);
}

static void put_names(StringInfo request, List *names)
{
	ListCell *lc;

	pq_sendint32(request, list_length(names));
	foreach (lc, names)
		protocol_put_string(request, strVal(lfirst(lc)));
}

/*
 * Receive the worker's next message, or return false if it has ended. A cancel or termination of the
 * session is passed on to the worker, because only the worker knows the outcome of a commit.
 */
static bool receive_reply(RoleRelay *f, StringInfo reply)
{
	bool cancelled = false;

	for (;;)
	{
		Size length;
		void *data;
		shm_mq_result result = shm_mq_receive(f->from, &length, &data, true);

		if (result == SHM_MQ_DETACHED)
			return false;
		if (result == SHM_MQ_SUCCESS)
		{
			initStringInfo(reply);
			appendBinaryStringInfo(reply, data, (int) length);
			return true;
		}
		if ((QueryCancelPending || ProcDiePending) && !cancelled)
		{
			(void) kill(f->pid, SIGINT);
			cancelled = true;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, 0, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		if (InterruptPending && !QueryCancelPending && !ProcDiePending)
			CHECK_FOR_INTERRUPTS();
	}
}

static void begin_request(StringInfo request, RelayMessage kind)
{
	initStringInfo(request);
	pq_sendbyte(request, kind);
	protocol_put_string(request, worker_session_describe(false));
}

pg_noreturn static void raise_worker_ended(bool committing)
{
	ereport(ERROR,
			(errcode(committing ? ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN : ERRCODE_SYSTEM_ERROR),
			 errmsg("the background worker that replicates role commands has exited"),
			 committing ? errhint("See the server log, and check whether the change took effect.")
						: errhint("Nothing has been changed. See the server log, and try again.")));
}

/*
 * Send a request, and return the reply's kind and text. The worker's notices go to the client. Its
 * error is raised here, except after the session's commit, which nothing can undo.
 */
static const char *call_worker(RoleRelay *f, StringInfo request)
{
	RelayMessage kind = (RelayMessage) request->data[0];
	StringInfoData reply;

	/* If the worker has ended, its last error is still in the other queue. */
	(void) shm_mq_send(f->to, request->len, request->data, false, true);
	while (receive_reply(f, &reply))
	{
		int type = pq_getmsgbyte(&reply);
		ErrorData error;

		if (type != 'E' && type != 'N')
			return reply.data;
		if (type == 'E' && kind == RELAY_COMMITTED)
			return NULL;
		pq_parse_errornotice(&reply, &error);
		/* Only the session knows whether the user or a timeout has cancelled it. */
		if (error.sqlerrcode == ERRCODE_QUERY_CANCELED)
			CHECK_FOR_INTERRUPTS();
		error.elevel = Min(error.elevel, ERROR);
		ThrowErrorData(&error);
	}
	if (kind != RELAY_COMMITTED)
		raise_worker_ended(kind == RELAY_COMMIT || kind == RELAY_EXECUTE);
	return NULL;
}

static void reserve_keys(const List *keys)
{
	StringInfoData request;
	ListCell *cell;

	if (relay == NULL)
		begin_relay();
	begin_request(&request, RELAY_RESERVE);
	foreach (cell, keys)
	{
		pq_sendint64(&request, ((EntryKey *) lfirst(cell))->hash);
		pq_sendbyte(&request, ((EntryKey *) lfirst(cell))->mode);
	}
	relay->roles_query =
		MemoryContextStrdup(TopTransactionContext, call_worker(relay, &request) + 1);
	AcceptInvalidationMessages();
}

/* The session computes the keys, because only it sees its earlier commands. */
void ddl_role_relay_reserve_for(Node *stmt)
{
	List *reserved = NIL;
	List *keys;

	while (!schema_keys_contain(reserved, keys = schema_keys_of_command(stmt)))
	{
		reserve_keys(keys);
		reserved = keys;
	}
}

/* The worker rolls back what is left of its transaction, and ends. */
void ddl_role_relay_release(void)
{
	dsm_detach(relay->segment);
	if (relay->worker != NULL)
		pfree(relay->worker);
	relay = NULL;
}

void ddl_role_relay_execute(const char *text, List *needed_roles)
{
	StringInfoData record;
	StringInfoData request;

	ddl_record_encode(&record, text, DATABASE_RECORD_SETTING, "on", NIL);
	begin_request(&request, RELAY_EXECUTE);
	put_names(&request, needed_roles);
	appendBinaryStringInfo(&request, record.data, record.len);
	(void) call_worker(relay, &request);
	QueryCancelPending = false; /* it came too late */
	ddl_role_relay_release();
}

static void push_savepoint_mark(RoleRelay *f)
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

static const char *renamed_database(Node *stmt)
{
	return IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_DATABASE
			   ? ((RenameStmt *) stmt)->subname
			   : "";
}

void ddl_role_relay(PlannedStmt *pstmt, const char *source, void (*run)(void *arg), void *arg)
{
	bool nested = GetCurrentTransactionNestLevel() > 1;
	Node *stmt = pstmt->utilityStmt;
	char *text = ddl_server_text(stmt);
	StringInfoData record;
	StringInfoData request;
	RoleNames names;

	PreventCommandIfReadOnly(CreateCommandName(stmt));
	PreventCommandIfParallelMode(CreateCommandName(stmt));
	if (text == NULL)
		text = ddl_source_text(pstmt, source);
	if (IsA(stmt, CreateRoleStmt) || IsA(stmt, AlterRoleStmt))
		text = ddl_hash_password(stmt, text);
	ddl_settings_check(stmt);
	ddl_role_relay_reserve_for(stmt);
	/* The command may name a database that has been replaced by a node-local one meanwhile. */
	if (!ddl_is_of_server(stmt))
	{
		run(arg);
		return;
	}
	names = ddl_roles_names(stmt);
	ddl_record_encode(&record, text, RECEIPT_SETTING, relay->receipt, ddl_describe_resets(stmt));
	run(arg);
	CommandCounterIncrement();

	begin_request(&request, RELAY_RECORD);
	pq_sendint32(&request, relay->keep);
	pq_sendbyte(&request, nested);
	put_names(&request, names.needed);
	protocol_put_string(&request, names.made != NULL ? names.made : "");
	put_names(&request, names.lost);
	protocol_put_string(&request, ddl_roles_read(relay->roles_query));
	protocol_put_string(&request, renamed_database(stmt));
	appendBinaryStringInfo(&request, record.data, record.len);
	relay->n_marks = relay->keep;
	if (nested)
		push_savepoint_mark(relay);
	(void) call_worker(relay, &request);
}

/* The applier takes this lock too, so that it knows the session's outcome when it reads. */
static void lock_receipt(LOCKMODE mode)
{
	LockSharedObject(receipt_address.classId, receipt_address.objectId, 0, mode);
}

bool ddl_role_relay_has_run(const DdlRecord *record)
{
	for (int i = 0; i < record->n_pairs; i++)
		if (strcmp(record->keys[i], RECEIPT_SETTING) == 0)
		{
			const char *stored;

			lock_receipt(ShareLock);
			stored = GetSecurityLabel(&receipt_address, RECEIPT_PROVIDER);
			return stored != NULL && strcmp(stored, record->values[i]) == 0;
		}
	return false;
}

static void commit_entry(RoleRelay *f)
{
	StringInfoData request;

	/* A node stores one receipt, so such transactions commit one at a time. */
	reserve_keys(schema_keys_of_resource(RECEIPT_SETTING));
	lock_receipt(ExclusiveLock);
	PushActiveSnapshot(GetTransactionSnapshot());
	SetSecurityLabel(&receipt_address, RECEIPT_PROVIDER, f->receipt);
	PopActiveSnapshot();
	/* PostgreSQL would check this after the entry is committed. */
	PreCommit_CheckForSerializationFailure();
	begin_request(&request, RELAY_COMMIT);
	pq_sendint32(&request, f->keep);
	f->in_turn = call_worker(f, &request)[0] == RELAY_YOUR_TURN;
	QueryCancelPending = false; /* it came too late */
	STOP_EVENT("roles-in-turn");
}

/* The worker replies once the change is visible on the other nodes. */
static void report_commit(RoleRelay *f)
{
	StringInfoData request;

	STOP_EVENT("roles-committed");
	/* Describing the session would read the catalogs after the transaction has ended. */
	initStringInfo(&request);
	pq_sendbyte(&request, RELAY_COMMITTED);
	(void) call_worker(f, &request);
}

void role_relay_at_xact(XactEvent event)
{
	if (relay == NULL)
		return;
	if (event == XACT_EVENT_PRE_COMMIT && relay->roles_query != NULL)
		commit_entry(relay);
	else if (event == XACT_EVENT_PRE_PREPARE)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("PREPARE TRANSACTION is not supported for transactions that changed "
							   "roles on every node"),
						errhint("Use COMMIT.")));
	else if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
	{
		if (event == XACT_EVENT_COMMIT && relay->in_turn)
			report_commit(relay);
		ddl_role_relay_release();
	}
}

void role_relay_at_subxact(SubXactEvent event, SubTransactionId mine, SubTransactionId parent)
{
	if (relay == NULL)
		return;
	for (int i = 0; i < relay->keep; i++)
		if (relay->marks[i] == mine)
		{
			if (event == SUBXACT_EVENT_COMMIT_SUB)
				relay->marks[i] = parent;
			else if (event == SUBXACT_EVENT_ABORT_SUB)
				relay->keep = i;
		}
}
