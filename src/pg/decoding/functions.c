/*
 * functions.c: SQL functions that create and drop replication slots.
 */
#include "slots.h"

#include "internal.h"
#include "plugin.h"
#include "state/replica/replicas.h"
#include "state/replica/whole_node.h"
#include "util/latch_sleep.h"
#include "util/position.h"
#include "shmem.h"

#include "access/htup_details.h"
#include "access/xlog.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/pg_lsn.h"
#include "utils/timestamp.h"

#define POLL_MS 100

PG_FUNCTION_INFO_V1(nodedb_create_slot);
PG_FUNCTION_INFO_V1(nodedb_drop_slot);

/* For ../redirect/redirect.c. */
extern Datum slots_create_local(PG_FUNCTION_ARGS);

typedef struct Request
{
	Datum name;
	Datum plugin;
	Datum keepers; /* with a replication factor, the nodes that get the slot; otherwise 0 */
	int64 made;	   /* tells the slot from others with the same name (slots.h) */
	char *missing; /* a node that does not have the slot yet */
	uint64 begins;
} Request;

static void execute_query(const Request *r, const char *query)
{
	internal_run(query, ARGUMENTS({TEXTOID, r->name}, {INT8ARRAYOID, r->keepers, r->keepers == 0},
								  ARGUMENT_INT8(r->made)));
}

static void insert_slot_row(void *arg)
{
	Request *r = arg;

	/* An interrupted call leaves a slot without a common start, which no consumer can have read. */
	execute_query(r, "DELETE FROM nodedb.slots s WHERE name = $1 AND confirmed = 0 AND NOT EXISTS"
					 " (SELECT FROM nodedb.slot_nodes n WHERE slot = $1 AND n.made = s.made"
					 " AND (begins = 0 OR lost IS NOT NULL))");
	r->made = slots_insert(TextDatumGetCString(r->name), TextDatumGetCString(r->plugin), 0);
}

/* The IDs of the nodes that keep all data, as a bigint[]. Raises an error if there are none. */
static Datum find_keepers(void)
{
	Datum nodes[RAFT_MEMBERS_MAX];
	int count = 0;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].keep_all_data)
			nodes[count++] = Int64GetDatum(nodedb_shared->members[i].node);
	LWLockRelease(nodedb_shared->status_lock);
	if (count == 0)
		whole_node_refuse();
	return PointerGetDatum(
		construct_array(nodes, count, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

static void find_missing_node(void *arg)
{
	Request *r = arg;
	MemoryContext old;
	char *missing;

	execute_query(
		r, "SELECT m.name FROM nodedb.nodes m LEFT JOIN nodedb.slot_nodes n ON n.node = m.node_id"
		   " AND n.slot = $1 AND n.made = $3 WHERE n.begins IS NULL AND (m.connected OR m.is_self)"
		   " AND ($2 IS NULL OR m.node_id = ANY ($2))"
		   " AND EXISTS (SELECT FROM nodedb.slots WHERE name = $1 AND made = $3) LIMIT 1");
	r->missing = NULL;
	if (SPI_processed == 0)
		return;
	missing = internal_text(0, 1);
	old = MemoryContextSwitchTo(TopTransactionContext);
	r->missing = pstrdup(missing);
	MemoryContextSwitchTo(old);
}

/*
 * Advance a new slot to the latest start position of any node, so that every node can serve it.
 * This skips nothing, because no consumer has read from the slot yet.
 */
static void advance_to_common_start(void *arg)
{
	Request *r = arg;
	bool isnull;

	execute_query(r, "UPDATE nodedb.slots SET confirmed = greatest(confirmed, (SELECT max(begins)"
					 " FROM nodedb.slot_nodes WHERE slot = $1 AND made = $3))"
					 " WHERE name = $1 AND made = $3 RETURNING confirmed");
	/* Of two concurrent calls, one fails as it does for an existing slot. */
	if (SPI_processed == 0)
		ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
						errmsg("another session has replaced or dropped replication slot \"%s\"",
							   TextDatumGetCString(r->name))));
	r->begins = (uint64) DatumGetInt64(internal_value(0, 1, &isnull));
}

static void wait_for_all_nodes(Request *r)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);

	for (;;)
	{
		session_internal(find_missing_node, r);
		if (r->missing == NULL || GetCurrentTimestamp() >= end)
			return;
		SPI_commit();
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
}

static void check_slot_request(const char *name)
{
	const ReplicationSlot *here;

	CheckSlotPermissions();
	(void) ReplicationSlotValidateName(name, ERROR);
	here = max_replication_slots > 0 ? SearchNamedReplicationSlot(name, true) : NULL;
	if (here != NULL && SlotIsLogical(here) && here->data.database != MyDatabaseId)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("replication slot \"%s\" already exists in another database", name),
						errhint("Choose another name.")));
	if (slots_lack_barriers())
		slots_refuse_old_version();
	if (wal_level < WAL_LEVEL_LOGICAL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("logical decoding requires wal_level >= logical"),
						errhint("Set wal_level to \"logical\" on every node, and restart the "
								"nodes one at a time.")));
}

static Datum make_result_row(FunctionCallInfo fcinfo, XLogRecPtr position)
{
	TupleDesc row;
	Datum value = LSNGetDatum(position);
	bool isnull = false;

	if (get_call_result_type(fcinfo, NULL, &row) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "nodedb: a procedure unexpectedly returned a row");
	return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(row), &value, &isnull));
}

Datum nodedb_create_slot(PG_FUNCTION_ARGS)
{
	Request r = {0};

	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("replication slot name and plugin must not be null")));
	if (!IsA(fcinfo->context, CallContext) || castNode(CallContext, fcinfo->context)->atomic)
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("nodedb.create_slot() cannot run inside a transaction block"),
						errhint("Call it as a separate statement, with autocommit enabled in the "
								"driver.")));
	check_slot_request(text_to_cstring(PG_GETARG_TEXT_PP(0)));
	plugin_check(text_to_cstring(PG_GETARG_TEXT_PP(1)));
	r.name = PG_GETARG_DATUM(0);
	r.plugin = PG_GETARG_DATUM(1);
	if (replicas_are_partial())
		r.keepers = find_keepers();
	if (SPI_connect_ext(SPI_OPT_NONATOMIC) != SPI_OK_CONNECT)
		elog(ERROR, "nodedb: SPI_connect failed");
	session_internal(insert_slot_row, &r);
	SPI_commit();
	wait_for_all_nodes(&r);
	if (r.missing != NULL)
		ereport(WARNING,
				(errmsg("node \"%s\" does not have the slot yet", r.missing),
				 errdetail("The node creates the slot when the transactions that are running on "
						   "it have finished."),
				 errhint("The node needs wal_level = logical, the output plugin, and a free slot "
						 "(max_replication_slots). See its server log for errors.")));
	session_internal(advance_to_common_start, &r);
	SPI_finish();
	return make_result_row(fcinfo, position_of_log(r.begins, POSITION_END));
}

Datum nodedb_drop_slot(PG_FUNCTION_ARGS)
{
	char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	ClusterSlot slot;

	CheckSlotPermissions();
	slots_find(name, &slot);
	if (!slot.known)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("cluster-wide replication slot \"%s\" does not exist", name)));
	slots_drop(name, false);
	PG_RETURN_VOID();
}

/* Replaces pg_create_logical_replication_slot(). A cluster-wide slot records where it begins. */
Datum slots_create_local(PG_FUNCTION_ARGS)
{
	if (MyBackendType != B_BG_WORKER)
	{
		CheckSlotPermissions();
		slots_await_earlier_commits();
		slots_check_new_name(NameStr(*PG_GETARG_NAME(0)));
	}
	return pg_create_logical_replication_slot(fcinfo);
}
