/*
 * subscription_catalog.c: replicates the catalog rows of the cluster's subscriptions.
 *
 * The commands cannot be replayed, because they contact the publisher, and workers change these
 * catalogs too. So the origin stores the result in nodedb.subscriptions.change, and the applier of
 * that row writes it to its own catalogs. A change (format 1) is a JSON object with these keys:
 *
 *   name     the subscription's name before the change, or null if it is new
 *   columns  the changed columns of pg_subscription, plus "owner" and "comment"; null for a drop
 *   tables   for each changed table's qualified name, [state, LSN], or null if it was removed
 *
 * Invariants:
 * 1. All changes of a subscription update one row, so every node makes them in the same order.
 * 2. A change contains no OID. Its transaction keeps the tables that it names from being renamed.
 * 3. Applying a change contacts no other server, and no node-local object makes it fail.
 */
#include "origin_catalog.h"
#include "subscription_internal.h"

#include "capture/writeset.h"
#include "nodedb.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/pg_subscription.h"
#include "commands/comment.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/logicallauncher.h"
#include "replication/origin.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define CHANGE_COLUMN 5

/* For subscription $1. A condition and a parenthesis follow. */
#define TABLES_AS_JSON                                                                             \
	"(SELECT jsonb_object_agg(srrelid::pg_catalog.regclass::pg_catalog.text, "                     \
	"jsonb_build_array(srsubstate, srsublsn))"                                                     \
	" FROM pg_catalog.pg_subscription_rel WHERE srsubid = $1"
#define IS_WRITTEN_NOW "xmin = pg_current_xact_id_if_assigned()::xid"
/* The members of an object that differ between the descriptions $1 and $2. */
#define DIFFERENCE(member)                                                                         \
	"(SELECT coalesce(jsonb_object_agg(key, b.value), '{}')"                                       \
	" FROM jsonb_each($1::jsonb -> '" member "') a FULL JOIN jsonb_each($2::jsonb -> '" member     \
	"') b USING (key) WHERE a.value IS DISTINCT FROM b.value)"
/* The bootstrap superuser has an empty name here, because its name can differ between nodes. */
#define OWNER_NAME(oid) "CASE " oid " WHEN 10 THEN '' ELSE pg_get_userbyid(" oid ") END"

bool subscription__has_tables(void)
{
	return OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("subscriptions", nodedb_schema_oid()));
}

static int64 query_number(const char *sql, const Argument *arguments)
{
	return internal_run(sql, arguments) > 0 ? subscription__number(0, 1) : 0;
}

static char *query_text(const char *sql, const Argument *arguments)
{
	return internal_run(sql, arguments) > 0 ? internal_text(0, 1) : NULL;
}

int64 subscription__id(Oid subid)
{
	if (!subscription__has_tables())
		return 0;
	return query_number("SELECT id FROM " SHARED_SUBSCRIPTIONS " WHERE s.oid = $1",
						ARGUMENTS(ARGUMENT_OID(subid)));
}

bool subscription__lock(int64 id)
{
	return internal_run("SELECT FROM nodedb.subscriptions WHERE id = $1 FOR UPDATE",
						ARGUMENTS(ARGUMENT_INT8(id))) > 0;
}

/* ---- at the origin ---- */

char *subscription__describe(Oid subid)
{
	char *json = query_text(
		"SELECT jsonb_build_object('tables', coalesce(" TABLES_AS_JSON "), '{}'),"
		" 'columns', to_jsonb(s) - '{oid, subdbid, subowner}'::pg_catalog.text[] || "
		"jsonb_build_object("
		"  'comment', obj_description(oid, 'pg_subscription'),"
		"  'owner', " OWNER_NAME("subowner") ")) FROM pg_catalog.pg_subscription s WHERE oid = $1",
		ARGUMENTS(ARGUMENT_OID(subid)));

	return MemoryContextStrdup(TopTransactionContext, json != NULL ? json : "{}");
}

char *subscription__change_since(Oid subid, const char *before)
{
	static const char tables[] = DIFFERENCE("tables");
	static const char columns[] = DIFFERENCE("columns");
	char *after = subscription__describe(subid);

	return query_text(psprintf("SELECT jsonb_build_object('name', $1::jsonb #> '{columns,subname}',"
							   " 'tables', %s, 'columns', CASE WHEN $2 <> '{}' THEN %s END)",
							   tables, columns),
					  ARGUMENTS(ARGUMENT_TEXT(before), ARGUMENT_TEXT(after)));
}

char *subscription__worker_change(Oid subid)
{
	return query_text(
		"SELECT jsonb_build_object('name', subname, 'tables', coalesce(tables, '{}'), 'columns',"
		" CASE WHEN " IS_WRITTEN_NOW " THEN jsonb_build_object('subenabled', subenabled,"
		" 'subskiplsn', subskiplsn, 'subtwophasestate', subtwophasestate) ELSE '{}' END)"
		" FROM pg_catalog.pg_subscription, " TABLES_AS_JSON " AND " IS_WRITTEN_NOW ") t (tables)"
		" WHERE oid = $1 AND (tables IS NOT NULL OR " IS_WRITTEN_NOW ")",
		ARGUMENTS(ARGUMENT_OID(subid)));
}

void subscription__send(int64 id, const char *change)
{
	const Argument *arguments = ARGUMENTS(ARGUMENT_INT8(id), ARGUMENT_TEXT(change));
	/* Unlike a cast, pg_get_object_address() locks the table, and looks the name up again. */
	uint64 count = internal_run("SELECT objid FROM jsonb_object_keys($2::jsonb -> 'tables') t,"
								" pg_get_object_address('table', parse_ident(t), '{}')",
								arguments);

	for (uint64 i = 0; i < count; i++)
		writeset_relation_lock((Oid) subscription__number(i, 1), AccessShareLock);
	internal_run("UPDATE nodedb.subscriptions SET change = $2::jsonb || '{\"format\": 1}',"
				 " name = coalesce($2::jsonb #>> '{columns,subname}', name) WHERE id = $1",
				 arguments);
}

/* ---- replication origins ---- */

static RepOriginId find_or_create_origin(Oid subid, Oid relid)
{
	char *name = OidIsValid(relid) ? psprintf("pg_%u_%u", subid, relid) : psprintf("pg_%u", subid);
	RepOriginId origin = replorigin_by_name(name, true);

	return origin != InvalidRepOriginId ? origin : replorigin_create(name);
}

void subscription__set_origin(Oid subid, Oid relid, XLogRecPtr lsn)
{
	origin_catalog_set_progress(find_or_create_origin(subid, relid), lsn);
}

/* An origin whose worker has not exited yet remains until the next call. */
void subscription__drop_unused_origins(void)
{
	List *names = NIL;
	ListCell *cell;

	internal_run(
		"SELECT roname FROM pg_catalog.pg_replication_origin WHERE roname ~ '^pg_[0-9]+(_[0-9]+)?$'"
		" AND split_part(roname, '_', 2) NOT IN (SELECT oid::pg_catalog.text FROM "
		"pg_catalog.pg_subscription)"
		" OR roname IN (SELECT concat_ws('_', 'pg', srsubid, srrelid)"
		"  FROM pg_catalog.pg_subscription_rel WHERE srsubstate = 'r')",
		NULL);
	for (uint64 i = 0; i < SPI_processed; i++)
		names = lappend(names, internal_text(i, 1));
	foreach (cell, names)
		origin_catalog_drop_if_unused(lfirst(cell));
}

/* ---- in the applier; $1 is the change ---- */

/* Returns the OID for a new subscription. Its origin has the row already if it was node-local. */
static Oid choose_oid(const Argument *change)
{
	Oid subid =
		(Oid) query_number("SELECT oid FROM pg_catalog.pg_subscription WHERE " IS_OF_THIS_DATABASE
						   " AND $1 -> 'columns' @> jsonb_build_object('subname', subname,"
						   " 'subconninfo', subconninfo, 'subslotname', subslotname)",
						   change);
	Relation rel;

	if (OidIsValid(subid))
		return subid;
	rel = table_open(SubscriptionRelationId, RowExclusiveLock);
	subid = GetNewOidWithIndex(rel, SubscriptionObjectIndexId, Anum_pg_subscription_oid);
	table_close(rel, NoLock);
	pgstat_create_subscription(subid);
	(void) find_or_create_origin(subid, InvalidOid);
	return subid;
}

static void rename_local_namesake(const Argument *change, Oid subid)
{
	if (internal_run(
			"UPDATE pg_catalog.pg_subscription SET subname = concat('local_', oid, '_', subname)"
			" WHERE subname = $1 #>> '{columns,subname}' AND oid <> $2"
			" AND " IS_OF_THIS_DATABASE " RETURNING subname",
			ARGUMENTS(*change, ARGUMENT_OID(subid))) > 0)
		ereport(WARNING,
				(errmsg("nodedb: renamed a node-local subscription to \"%s\"", internal_text(0, 1)),
				 errdetail("A subscription of the cluster has its name.")));
}

static void write_columns(const Argument *change, Oid subid, Oid owner)
{
	internal_run(
		"WITH gone AS (DELETE FROM pg_catalog.pg_subscription s WHERE oid = $2 RETURNING s)"
		" INSERT INTO pg_catalog.pg_subscription SELECT * FROM jsonb_populate_record((TABLE gone),"
		" ($1 -> 'columns') || jsonb_strip_nulls(jsonb_build_object("
		" 'oid', $2, 'subdbid', $3, 'subowner', nullif($4, 0))))",
		ARGUMENTS(*change, ARGUMENT_OID(subid), ARGUMENT_OID(MyDatabaseId), ARGUMENT_OID(owner)));
	if (OidIsValid(owner))
		changeDependencyOnOwner(SubscriptionRelationId, subid, owner);
	if (internal_run("SELECT $1 #>> '{columns,comment}' WHERE $1 -> 'columns' ? 'comment'",
					 change) > 0)
		CreateComments(subid, SubscriptionRelationId, 0, internal_text(0, 1));
	ApplyLauncherWakeupAtCommit();
}

static void write_tables(const Argument *change, Oid subid)
{
	const Argument *arguments = ARGUMENTS(*change, ARGUMENT_OID(subid));

	internal_run("DELETE FROM pg_catalog.pg_subscription_rel WHERE srsubid = $2 AND srrelid IN"
				 " (SELECT to_regclass(t) FROM jsonb_object_keys($1 -> 'tables') t)",
				 arguments);
	internal_run("INSERT INTO pg_catalog.pg_subscription_rel"
				 " SELECT $2, to_regclass(key), (value ->> 0)::\"char\", (value ->> 1)::pg_lsn"
				 " FROM jsonb_each($1 -> 'tables')"
				 " WHERE value <> 'null' AND to_regclass(key) IS NOT NULL",
				 arguments);
}

static void drop_subscription(Oid subid)
{
	internal_run("DELETE FROM pg_catalog.pg_subscription WHERE oid = $1",
				 ARGUMENTS(ARGUMENT_OID(subid)));
	deleteSharedDependencyRecordsFor(SubscriptionRelationId, subid, 0);
	DeleteComments(subid, SubscriptionRelationId, 0);
	pgstat_drop_subscription(subid);
	subscription__drop_unused_origins();
}

static void apply_change(void *json)
{
	const Argument *change = ARGUMENTS({JSONBOID, PointerGetDatum(json)});
	char *name = query_text("SELECT $1 ->> 'name'", change);
	char *columns = query_text("SELECT $1 ->> 'columns'", change);
	Oid owner = (Oid) query_number(
		"SELECT oid FROM pg_catalog.pg_authid WHERE $1 #>> '{columns,owner}' = " OWNER_NAME("oid"),
		change);
	Oid subid = InvalidOid;

	if (name != NULL)
		subid = get_subscription_oid(name, true);
	else if (OidIsValid(owner))
		subid = choose_oid(change);
	else
		ereport(WARNING, (errmsg("nodedb: this node cannot run subscription \"%s\"",
								 query_text("SELECT $1 #>> '{columns,subname}'", change)),
						  errdetail("Its owner does not exist on this node.")));
	rename_local_namesake(change, subid);
	if (!OidIsValid(subid))
		return;
	write_tables(change, subid);
	if (columns == NULL)
		drop_subscription(subid);
	else if (strcmp(columns, "{}") != 0)
		write_columns(change, subid, owner);
	CommandCounterIncrement();
}

void subscription_row_applied(Relation rel, TupleTableSlot *slot)
{
	bool is_null;
	Datum change;

	if (strcmp(RelationGetRelationName(rel), "subscriptions") != 0 ||
		RelationGetNamespace(rel) != nodedb_schema_oid())
		return;
	change = slot_getattr(slot, CHANGE_COLUMN, &is_null);
	if (!is_null)
		session_internal(apply_change, PG_DETOAST_DATUM(change));
}
