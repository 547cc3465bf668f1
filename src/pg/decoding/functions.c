/*
 * functions.c: SQL functions that create and drop replication slots.
 */
#include "slots.h"

#include "common_start.h"
#include "internal.h"
#include "plugin.h"
#include "state/member/databases.h"
#include "state/replica/whole_node.h"
#include "util/position.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "utils/builtins.h"
#include "utils/pg_lsn.h"

PG_FUNCTION_INFO_V1(nodedb_create_slot);
PG_FUNCTION_INFO_V1(nodedb_drop_slot);

/* For ../redirect/redirect.c. */
extern Datum slots_create_local(PG_FUNCTION_ARGS);

typedef struct Request
{
	const char *name;
	const char *plugin;
	int64 made; /* tells the slot from others with the same name (slots.h) */
} Request;

static void insert_slot_row(void *arg)
{
	Request *r = arg;

	/* An interrupted call leaves a slot without a common start, which no consumer can have read. */
	internal_run("DELETE FROM nodedb.slots s WHERE name = $1 AND confirmed = 0 AND NOT EXISTS"
				 " (SELECT FROM nodedb.slot_nodes n WHERE slot = $1 AND n.made = s.made"
				 " AND (begins = 0 OR lost IS NOT NULL))",
				 ARGUMENTS(ARGUMENT_TEXT(r->name)));
	r->made = slots_insert(r->name, r->plugin, 0);
}

static bool has_free_slot(void)
{
	bool found = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots && !found; i++)
		found = !ReplicationSlotCtl->replication_slots[i].in_use;
	LWLockRelease(ReplicationSlotControlLock);
	return found;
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
	if (here == NULL && whole_node_may_create_slot() && !has_free_slot())
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("all replication slots are in use"),
						errhint("Free one or increase max_replication_slots.")));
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
	uint64 start;

	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("replication slot name and plugin must not be null")));
	if (!IsA(fcinfo->context, CallContext) || castNode(CallContext, fcinfo->context)->atomic)
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("nodedb.create_slot() cannot run inside a transaction block"),
						errhint("Call it as a separate statement, with autocommit enabled in the "
								"driver.")));
	r.name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	r.plugin = text_to_cstring(PG_GETARG_TEXT_PP(1));
	check_slot_request(r.name);
	plugin_check(r.plugin);
	common_start_check_nodes();
	if (SPI_connect_ext(SPI_OPT_NONATOMIC) != SPI_OK_CONNECT)
		elog(ERROR, "nodedb: SPI_connect failed");
	session_internal(insert_slot_row, &r);
	SPI_commit();
	start = common_start_await(r.name, r.made, SPI_commit);
	SPI_finish();
	return make_result_row(fcinfo, position_of_log(start, POSITION_END));
}

static void delete_slot(void *name)
{
	slots_drop(name, false);
}

static void await_drop(void *name)
{
	slots_await_drop(name);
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
	/* Outside a larger transaction, the name should be free when the call returns. */
	if (IsTransactionBlock() || IsSubTransaction() || XactReadOnly ||
		TransactionIdIsValid(GetTopTransactionIdIfAny()))
		slots_drop(name, false);
	else
	{
		databases_run(MyDatabaseId, delete_slot, name, strlen(name) + 1);
		databases_run(MyDatabaseId, await_drop, name, strlen(name) + 1);
	}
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
