/*
 * subscription_slots.c: lets any node use a subscription's replication slots on the publisher.
 *
 * PostgreSQL names the slot of a table's initial copy by local OIDs, and waits while another
 * connection holds a slot. A stalled runner would hold it until wal_sender_timeout. This file wraps
 * the functions through which a process talks to the publisher.
 *
 * Invariants:
 * 1. A table's slot is named pg_<attempt>_sync_<stream>_<subscription ID>. No name is used twice.
 * 2. A worker drops a slot only after a commit has made it obsolete. An obsolete slot never becomes
 *    needed again, so this is safe even on a node that is out of date.
 * 3. A table's connection has its slot's name before the start of the copy is committed. So a later
 *    command finds that connection, although the slot may not exist yet and is inactive during a copy.
 */
#include "subscription_internal.h"

#include "standby.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "replication/logicalworker.h"
#include "replication/walreceiver.h"
#include "replication/worker_internal.h"
#include "storage/ipc.h"

#define DROP_COMMAND "DROP_REPLICATION_SLOT "
#define RETRY_MS 50
/* A FROM clause for the publisher: slots and connections, with the process that uses each. */
#define SLOT_USERS                                                                                 \
	"(SELECT slot_name::pg_catalog.text, active_pid FROM pg_catalog.pg_replication_slots UNION"    \
	" SELECT application_name, pid FROM pg_catalog.pg_stat_activity WHERE usename = session_user"  \
	" AND application_name ~ '^pg_[0-9]+_sync_') u (slot, pid)"

static PublisherSlots own;
static WalReceiverFunctionsType *original = NULL;
static WalReceiverFunctionsType wrapped;

static char *table_slot(void)
{
	return psprintf("pg_" INT64_FORMAT "_sync_" INT64_FORMAT "_" INT64_FORMAT, own.slot_attempt,
					own.stream, own.id);
}

/* Returns the values of the query's only column, which has type text. It needs a transaction. */
static List *ask_publisher(WalReceiverConn *connection, const char *query)
{
	WalRcvExecResult *result = (original->walrcv_exec)(connection, query, 1, (Oid[]){TEXTOID});
	List *values = NIL;
	TupleTableSlot *row;
	bool is_null;

	if (result->status != WALRCV_OK_TUPLES)
		ereport(ERROR,
				(errcode(ERRCODE_CONNECTION_FAILURE),
				 errmsg("could not take over replication slots on publisher: %s", result->err)));
	row = MakeSingleTupleTableSlot(result->tupledesc, &TTSOpsMinimalTuple);
	while (tuplestore_gettupleslot(result->tuplestore, true, false, row))
		values = lappend(values, TextDatumGetCString(slot_getattr(row, 1, &is_null)));
	ExecDropSingleTupleTableSlot(row);
	walrcv_clear_result(result);
	return values;
}

static void evict_holder(WalReceiverConn *connection, const char *slot)
{
	char *query =
		psprintf("SELECT pg_catalog.pg_terminate_backend(pid)::pg_catalog.text"
				 " FROM " SLOT_USERS " WHERE pid <> pg_catalog.pg_backend_pid() AND slot = %s",
				 quote_literal_cstr(slot));

	while (ask_publisher(connection, query) != NIL)
		background_sleep(RETRY_MS);
}

/* The runner's worker may connect again at any moment, so waiting for the slot might never end. */
static WalRcvExecResult *drop_slot(WalReceiverConn *connection, const char *slot)
{
	for (;;)
	{
		WalRcvExecResult *result;

		evict_holder(connection, slot);
		result = (original->walrcv_exec)(
			connection, psprintf(DROP_COMMAND "%s", quote_identifier(slot)), 0, NULL);
		if (result->status != WALRCV_ERROR || result->sqlstate != ERRCODE_OBJECT_IN_USE)
			return result;
		walrcv_clear_result(result);
		background_sleep(RETRY_MS);
	}
}

static bool is_obsolete(const char *slot)
{
	return internal_run(
			   "SELECT FROM nodedb.subscriptions, int8(split_part($3, '_', 4)) number"
			   " WHERE id = $1 AND number <= last_stream AND $4 IN (0, number) AND NOT EXISTS ("
			   "  SELECT FROM nodedb.subscription_streams JOIN pg_catalog.pg_subscription_rel"
			   "  ON srsubid = $2 AND srrelid = relation WHERE subscription = id"
			   "  AND stream = number AND slot_attempt <= split_part($3, '_', 2)::int8)",
			   ARGUMENTS(ARGUMENT_INT8(own.id), ARGUMENT_OID(own.subid), ARGUMENT_TEXT(slot),
						 ARGUMENT_INT8(own.stream))) > 0;
}

static void drop_obsolete_slots(void *connection)
{
	List *slots = ask_publisher(connection,
								psprintf("SELECT DISTINCT slot FROM " SLOT_USERS
										 " WHERE slot ~ '^pg_[0-9]+_sync_[0-9]+_" INT64_FORMAT "$'",
										 own.id));
	ListCell *cell;

	foreach (cell, slots)
		if (is_obsolete(lfirst(cell)))
			walrcv_clear_result(drop_slot(connection, lfirst(cell)));
}

static void clean_up_in_worker(WalReceiverConn *connection, const char *wanted_slot)
{
	MemoryContext caller = CurrentMemoryContext;

	StartTransactionCommand();
	if (wanted_slot != NULL && own.evicts)
		evict_holder(connection, wanted_slot);
	standby_run_queries(drop_obsolete_slots, connection);
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
}

/* PostgreSQL drops a table's slot before it commits the end of the synchronization. */
static void drop_slot_at_exit(int code, Datum connection)
{
	if (code == 0 && !IsTransactionState())
		clean_up_in_worker((WalReceiverConn *) DatumGetPointer(connection), NULL);
}

static WalRcvExecResult *run_command(WalReceiverConn *connection, const char *command, int count,
									 const Oid *types)
{
	WalRcvExecResult *result;

	if (strncmp(command, DROP_COMMAND, strlen(DROP_COMMAND)) != 0)
		return (original->walrcv_exec)(connection, command, count, types);
	if (!IsLogicalWorker())
	{
		/* A slot's name may be quoted, but contains neither quotes nor spaces. */
		const char *slot = command + strlen(DROP_COMMAND);

		slot += *slot == '"';
		standby_run_queries(drop_obsolete_slots, connection);
		return drop_slot(connection, pnstrdup(slot, strcspn(slot, "\" ")));
	}
	if (IsTransactionState())
		before_shmem_exit(drop_slot_at_exit, PointerGetDatum(connection));
	else
		clean_up_in_worker(connection, NULL);
	result = palloc0(sizeof(*result));
	result->status = WALRCV_OK_COMMAND;
	return result;
}

static char *create_slot(WalReceiverConn *connection, const char *slot, PG_SLOT_FLAGS(bool),
						 CRSSnapshotAction action, XLogRecPtr *lsn)
{
	return (original->walrcv_create_slot)(connection, own.stream != 0 ? table_slot() : slot,
										  PG_SLOT_FLAGS(), action, lsn);
}

static bool start_streaming(WalReceiverConn *connection, const WalRcvStreamOptions *options)
{
	WalRcvStreamOptions changed = *options;

	if (own.stream != 0)
		changed.slotname = table_slot();
	clean_up_in_worker(connection, changed.slotname);
	return (original->walrcv_startstreaming)(connection, &changed);
}

/* The command fails only on a broken connection, which cannot create a slot. */
void subscription__name_connection(void)
{
	if (LogRepWorkerWalRcvConn != NULL)
		walrcv_clear_result((original->walrcv_exec)(
			LogRepWorkerWalRcvConn, psprintf("SET application_name = '%s'", table_slot()), 0,
			NULL));
}

void subscription__manage_slots(const PublisherSlots *slots)
{
	if (original == NULL)
	{
		load_file("libpqwalreceiver", false);
		original = WalReceiverFunctions;
		wrapped = *original;
		wrapped.walrcv_exec = run_command;
		wrapped.walrcv_create_slot = create_slot;
		wrapped.walrcv_startstreaming = start_streaming;
	}
	if (slots != NULL)
		own = *slots;
	WalReceiverFunctions = slots != NULL ? &wrapped : original;
}
