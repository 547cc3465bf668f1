/*
 * locks.c: the view nodedb.locks: which processes wait for which, on all nodes.
 *
 * Each query has the raft worker collect the waits again, so it shows none that ended before it
 * began. Other nodes name tables by the hash of their name, which is looked up here.
 */
#include "views.h"

#include "capture/writeset.h"
#include "state/member/databases.h"
#include "locks/shown.h"
#include "session/session.h"
#include "util/catalog_scan.h"
#include "util/hash_table.h"

#include "access/transam.h"
#include "catalog/pg_authid_d.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_show_locks);

typedef enum LocksColumn
{
	COLUMN_NODE,
	COLUMN_PID,
	COLUMN_LOCKTYPE,
	COLUMN_RELATION,
	COLUMN_KEY,
	COLUMN_MODE,
	COLUMN_WAIT_START,
	COLUMN_BLOCKER_NODE,
	COLUMN_BLOCKER_PID,
	COLUMN_COUNT
} LocksColumn;

typedef struct NamedTable
{
	uint64 hash;
	Oid relid;
} NamedTable;

static HTAB *tables_by_hash(void)
{
	HTAB *tables = hash_table_create("nodedb tables by hash", 256, sizeof(uint64),
									 sizeof(NamedTable), CurrentMemoryContext);
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);
		char *schema =
			form->oid >= FirstNormalObjectId ? get_namespace_name(form->relnamespace) : NULL;
		uint64 hash;

		if (schema == NULL)
			continue;
		hash = writeset_relation_hash(schema, NameStr(form->relname));
		((NamedTable *) hash_search(tables, &hash, HASH_ENTER, NULL))->relid = form->oid;
		pfree(schema);
	}
	catalog_scan_end(scan);
	return tables;
}

static const char *type_name(const LockWait *wait)
{
	switch ((LockWaitKind) wait->kind)
	{
		case LOCK_WAIT_ROW:
			return wait->mode <= KEY_ROW_UPDATE ? "row" : "value";
		case LOCK_WAIT_TABLE:
			return "table";
		case LOCK_WAIT_ADVISORY:
			return "advisory";
		case LOCK_WAIT_RESERVATION:
			return "reservation";
		default:
			return "other";
	}
}

static const char *mode_name(uint8 mode)
{
	static const char *const row_modes[LOCKS_ROW_MODES] = {
		"ForKeyShare", "ForShare", "ForNoKeyUpdate", "ForUpdate", "Unique", "Exclusion"};

	if (!locks_is_table_mode(mode))
		return row_modes[mode];
	return mode >= KEY_REL_ACCESS_SHARE && mode <= KEY_REL_ACCESS_EXCLUSIVE
			   ? GetLockmodeName(DEFAULT_LOCKMETHOD, lock_shared_table_mode(mode))
			   : "unknown";
}

static Oid relation_of(const LockWait *wait, HTAB *tables)
{
	const NamedTable *table = hash_search(tables, &wait->table, HASH_FIND, NULL);

	if (table != NULL)
		return table->relid;
	if (wait->kind != LOCK_WAIT_TABLE || wait->node != nodedb_shared->self ||
		wait->key >> 32 != databases_current_id())
		return InvalidOid;
	return (Oid) wait->key;
}

static void put_row(ReturnSetInfo *result, const ShownWait *shown, HTAB *tables, TimestampTz now)
{
	const LockWait *wait = &shown->wait;
	Datum values[COLUMN_COUNT] = {0};
	bool nulls[COLUMN_COUNT] = {0};
	Oid relid = relation_of(wait, tables);

	values[COLUMN_NODE] = Int32GetDatum((int32) wait->node);
	values[COLUMN_PID] = Int32GetDatum((int32) wait->pid);
	values[COLUMN_LOCKTYPE] = CStringGetTextDatum(type_name(wait));
	values[COLUMN_RELATION] = ObjectIdGetDatum(relid);
	nulls[COLUMN_RELATION] = !OidIsValid(relid);
	/* A user could test guessed values against the hash. */
	values[COLUMN_KEY] = CStringGetTextDatum(psprintf("%016llx", (unsigned long long) wait->key));
	nulls[COLUMN_KEY] =
		wait->kind != LOCK_WAIT_ROW || !has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS);
	values[COLUMN_MODE] = CStringGetTextDatum(mode_name(wait->mode));
	values[COLUMN_WAIT_START] =
		TimestampTzGetDatum(TimestampTzPlusMilliseconds(now, -(int64) wait->age_ms));
	values[COLUMN_BLOCKER_NODE] = Int32GetDatum((int32) shown->blocker_node);
	values[COLUMN_BLOCKER_PID] = Int32GetDatum((int32) shown->blocker_pid);
	tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

Datum nodedb_show_locks(PG_FUNCTION_ARGS)
{
	ShownWait *shown;
	uint32 count;
	HTAB *tables;
	TimestampTz now;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	shown = lock_shown_waits(&count);
	now = GetCurrentTimestamp();
	tables = count > 0 ? tables_by_hash() : NULL;
	for (uint32 i = 0; i < count; i++)
		put_row((ReturnSetInfo *) fcinfo->resultinfo, &shown[i], tables, now);
	return (Datum) 0;
}
