/*
 * own.c: finds what only this server has and a copy would destroy.
 *
 * A copy replaces the transaction IDs, role OIDs and WAL that the pages of other databases refer
 * to, so those databases cannot stay. A server with objects of its own therefore receives no copy
 * until the user has moved them or has allowed discarding them. What a copy keeps is in clean.c
 * and tablespaces.c.
 *
 * Invariants:
 * 1. A refusal lists everything that was found, or says how much it has omitted.
 * 2. The check runs before the first file is requested, and again before the copy is sealed.
 * 3. Nothing marks an index, a policy or a similar object of a replicated table as node-local. Only
 *    a comparison with the prepared copy finds those, together with the objects that other nodes
 *    have dropped or renamed since. It causes a refusal or a warning (`keeps_objects` in copy.h).
 */
#include "operate/copy/prepare.h"

#include <unistd.h>

#include "access/xact.h"
#include "core/base/created_objects.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "state/worker/databases_run.h"
#include "commands/dbcommands.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "internal.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "shmem.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

/* Leaves room for the number of omitted objects. */
#define LIST_BYTES (COPY_DETAIL_BYTES - 100)

#define IS_STANDARD "datname IN ('postgres', 'template1')"

/* The remains of a CREATE DATABASE or DROP DATABASE, which this server would remove itself. */
#define IS_LEFTOVER                                                                                \
	"(NOT datallowconn AND datname IN (pg_catalog.concat('nodedb_new_', oid), "                    \
	"pg_catalog.concat('nodedb_dropped_', oid)))"

static const char server_objects[] =
	"SELECT pg_catalog.format('database %I', datname) FROM pg_catalog.pg_database "
	"WHERE datname <> 'template0' AND NOT " OWN_REPLICATED(
		"oid") " AND NOT " IS_LEFTOVER " AND NOT (" IS_STANDARD " AND datallowconn) "
			   "UNION ALL SELECT pg_catalog.format('replication slot %I', slot_name) "
			   "FROM pg_catalog.pg_replication_slots WHERE NOT temporary AND NOT EXISTS "
			   "(SELECT FROM pg_catalog.pg_database d WHERE d.oid = datoid AND " OWN_REPLICATED(
				   "d.oid") ") "
							"UNION ALL SELECT pg_catalog.format('subscription %I', subname) "
							"FROM pg_catalog.pg_subscription JOIN pg_catalog.pg_database d "
							"ON d.oid = subdbid WHERE NOT " OWN_REPLICATED(
								"d.oid") " "
										 "UNION ALL SELECT pg_catalog.format('prepared transaction "
										 "%L', gid) "
										 "FROM pg_catalog.pg_prepared_xacts "
										 "UNION ALL SELECT pg_catalog.format('replication origin "
										 "%I', roname) "
										 "FROM pg_catalog.pg_replication_origin WHERE NOT "
										 "pg_catalog.starts_with(roname, 'pg_') AND roident "
										 "< " CppAsString2(FIRST_CLUSTER_ORIGIN);

static const char local_objects[] =
	"SELECT pg_catalog.pg_describe_object(c.tableoid, c.oid, 0) FROM pg_catalog.pg_class c "
	"WHERE c.relpersistence <> 't' AND " OWN_TABLE " "
	"UNION ALL SELECT pg_catalog.pg_describe_object(s.tableoid, s.oid, 0) "
	"FROM pg_catalog.pg_foreign_server s WHERE " OWN_SERVER " "
	"UNION ALL SELECT pg_catalog.pg_describe_object(w.tableoid, w.oid, 0) "
	"FROM pg_catalog.pg_foreign_data_wrapper w WHERE " OWN_WRAPPER;

/*
 * Temporary schemas remain after their sessions end, but are no reason to refuse a copy. Users cannot
 * create a schema whose name starts with "pg_".
 */
static const char labelled_objects[] =
	"SELECT pg_catalog.concat_ws(' ', type, identity) FROM (" OWN_LABELLED_OBJECTS ") o "
	"WHERE NOT (type = 'schema' AND pg_catalog.starts_with(identity, 'pg_'))";

/* The sorted digests of the objects in one database of the copy, by this server's OID for it. */
#define OBJECTS_FILE COPY_INCOMING "/objects_%u"

/*
 * The digest and name of each object in a database, of any kind. Every part of a table has a
 * dependency, and every other node-local object has a label. An object that belongs to an extension
 * or is created with another object is left out.
 */
static const char all_objects[] =
	"SELECT pg_catalog.encode(pg_catalog.sha256(pg_catalog.textsend(title)), 'hex') digest, title "
	"FROM (SELECT classid, objid FROM pg_catalog.pg_depend "
	"UNION SELECT classoid, objoid FROM pg_catalog.pg_seclabel "
	"WHERE provider = 'nodedb' AND label = 'local' "
	"EXCEPT SELECT classid, objid FROM pg_catalog.pg_depend WHERE deptype IN ('e', 'i', 'P')) d, "
	"pg_catalog.pg_identify_object(classid, objid, 0) o, "
	"pg_catalog.concat_ws(' ', o.type, o.identity) title "
	"WHERE objid >= 16384::pg_catalog.oid "
	"AND o.identity !~ '(^| )pg_(temp|toast|toast_temp)(_[0-9]+)?([.]|$)'";

/* ---- queries ---- */

List *own_query(const char *query)
{
	MemoryContext caller = CurrentMemoryContext;
	List *rows = NIL;
	bool begins = !IsTransactionState();
	Rights before;

	if (begins)
		background_begin();
	session_internal_begin(&before);
	setting_save("quote_all_identifiers", "off");
	internal_read(query, NULL, 0);
	MemoryContextSwitchTo(caller);
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		TupleDesc columns = SPI_tuptable->tupdesc;
		char **row = palloc(sizeof(char *) * columns->natts);

		for (int column = 0; column < columns->natts; column++)
			row[column] = SPI_getvalue(SPI_tuptable->vals[i], columns, column + 1);
		rows = lappend(rows, row);
	}
	session_internal_end(&before);
	if (begins)
		background_commit();
	MemoryContextSwitchTo(caller);
	return rows;
}

/* Older versions of the extension's script lack some tables. */
static bool has_table(const char *name)
{
	return own_query(psprintf("SELECT 1 WHERE pg_catalog.to_regclass('%s') IS NOT NULL", name)) !=
		   NIL;
}

/* Append the first column of each row. It is NULL for an object that was dropped meanwhile. */
static List *add_found(List *found, const char *query)
{
	List *rows = own_query(query);
	ListCell *cell;

	foreach (cell, rows)
		if (((char **) lfirst(cell))[0] != NULL)
			found = lappend(found, ((char **) lfirst(cell))[0]);
	return found;
}

static char *join_found(List *found, int bytes_max)
{
	StringInfoData text;
	ListCell *cell;

	initStringInfo(&text);
	foreach (cell, found)
	{
		if (text.len + (int) strlen(lfirst(cell)) + 2 > bytes_max)
		{
			appendStringInfo(&text, "%s%d more objects", text.len > 0 ? " and " : "",
							 list_length(found) - foreach_current_index(cell));
			break;
		}
		appendStringInfo(&text, "%s%s", text.len > 0 ? ", " : "", (char *) lfirst(cell));
	}
	return text.data;
}

/* Append the node-local objects of the current database, which is replicated. */
static List *add_local_objects(List *found)
{
	List *extension_tables = own_query(OWN_EXTENSION_ROWS);
	ListCell *cell;

	/* Cluster-wide slots do not count, because they are recreated after a copy. */
	found = add_found(
		found,
		psprintf("SELECT pg_catalog.format('replication slot %%I', slot_name) FROM "
				 "pg_catalog.pg_replication_slots WHERE NOT temporary AND datoid = '%u' %s",
				 MyDatabaseId,
				 has_table("nodedb.slots") ? "AND slot_name NOT IN (SELECT name FROM nodedb.slots)"
										   : ""));
	found =
		add_found(found, psprintf("SELECT pg_catalog.format('subscription %%I', subname) "
								  "FROM pg_catalog.pg_subscription WHERE subdbid = '%u' %s",
								  MyDatabaseId,
								  has_table("nodedb.subscriptions")
									  ? "AND subname NOT IN (SELECT name FROM nodedb.subscriptions)"
									  : ""));
	found = add_found(add_found(found, local_objects), labelled_objects);
	foreach (cell, extension_tables)
	{
		char **row = lfirst(cell);

		if (own_query(psprintf("SELECT 1 WHERE EXISTS (SELECT FROM ONLY %s %s)", row[0], row[1])) !=
			NIL)
			found = lappend(found, psprintf("rows of table %s", row[0]));
	}
	return add_found(
		found, psprintf("SELECT pg_catalog.format('large object %%s', oid) FROM (SELECT oid FROM "
						"pg_catalog.pg_largeobject_metadata %s) o",
						has_table("nodedb.large_objects")
							? "EXCEPT SELECT object FROM nodedb.large_objects"
							: ""));
}

char *own_export_objects(const CopiedDatabase *database)
{
	if (!OidIsValid(database->own_oid))
		return "";
	return standalone_export(
		psprintf("SELECT digest FROM (%s) o ORDER BY digest COLLATE pg_catalog.\"C\"", all_objects),
		psprintf(OBJECTS_FILE, database->own_oid));
}

static int compare_digest(const void *digest, const void *cell)
{
	return strcmp(digest, lfirst((const ListCell *) cell));
}

/* Append the objects of the current database that the prepared copy lacks. */
static List *add_missing_objects(List *found)
{
	char *file = psprintf(OBJECTS_FILE, MyDatabaseId);
	List *copied;
	List *rows;
	ListCell *cell;

	/* The cluster has dropped the database. */
	if (access(file, F_OK) != 0 && errno == ENOENT)
		return found;
	copied = standalone_import(file);
	rows = own_query(psprintf("%s ORDER BY title", all_objects));
	foreach (cell, rows)
	{
		char **row = lfirst(cell);

		if (copied == NIL || bsearch(row[0], list_head(copied), list_length(copied),
									 sizeof(ListCell), compare_digest) == NULL)
			found = lappend(found, row[1]);
	}
	return found;
}

/* ---- other databases: a process can read the catalogs of only one database ---- */

typedef struct Inspection
{
	bool compares;
	char found[COPY_DETAIL_BYTES];
} Inspection;

static void run_inspection(void *arg)
{
	Inspection *inspection = arg;
	List *found;
	ListCell *cell;
	char *text;

	if (inspection->compares)
		found = add_missing_objects(NIL);
	else
		found = databases_current_is_replicated() ? add_local_objects(NIL)
												  : add_found(NIL, CREATED_OBJECTS_QUERY);
	foreach (cell, found)
		lfirst(cell) = psprintf("%s in database %s", (char *) lfirst(cell),
								quote_identifier(get_database_name(MyDatabaseId)));
	text = join_found(found, LIST_BYTES / 3);
	/* The reader's database may have another encoding. */
	for (char *c = text; *c != '\0'; c++)
		if (IS_HIGHBIT_SET(*c))
			*c = '?';
	strlcpy(inspection->found, text, sizeof(inspection->found));
}

static List *inspect_database(List *found, Oid database, bool compares)
{
	Inspection inspection = {.compares = compares};

	(void) databases_run_unless_dropped(WORKER_COPY_INSPECTOR, database, run_inspection,
										&inspection, sizeof(inspection));
	return inspection.found[0] != '\0' ? lappend(found, pstrdup(inspection.found)) : found;
}

/* ---- refusals ---- */

static void refuse_copy(List *found, CopyFailure failure, const char *remedy)
{
	if (found == NIL)
		return;
	copy_shared->failure = failure;
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("a copy would replace objects that only this server has: %s",
						   join_found(found, 150)),
					errdetail("These objects would be lost: %s.", join_found(found, LIST_BYTES)),
					errhint("%s, then call nodedb.rebuild(). To discard them, call "
							"nodedb.rebuild(discard_own => true).",
							remedy)));
}

void receiver_refuse_own(void)
{
	List *others;
	List *found;
	ListCell *cell;

	if (copy_shared->discard_own)
		return;
	found = add_found(NIL, server_objects);
	others = own_query(
		"SELECT oid FROM pg_catalog.pg_database WHERE (" IS_STANDARD
		" AND datallowconn OR " OWN_MARKED("oid") ") AND datname <> pg_catalog.current_database()");
	foreach (cell, others)
		found = inspect_database(found, atooid(((char **) lfirst(cell))[0]), false);
	found = add_local_objects(found);
	refuse_copy(found, COPY_FAILURE_REFUSED, "Move these objects to another server or drop them");
}

static List *find_missing_objects(void)
{
	List *found = add_missing_objects(NIL);
	List *others = own_query("SELECT oid FROM pg_catalog.pg_database WHERE "
							 "datname <> pg_catalog.current_database() AND " OWN_MARKED("oid"));
	ListCell *cell;

	foreach (cell, others)
		found = inspect_database(found, atooid(((char **) lfirst(cell))[0]), true);
	return found;
}

/* Damaged catalogs are a reason for a copy, so an error in reading them must not prevent it. */
static void warn_of_missing_objects(void)
{
	MemoryContext caller = CurrentMemoryContext;

	PG_TRY();
	{
		List *found = find_missing_objects();

		if (found != NIL)
			ereport(WARNING,
					(errmsg("nodedb: the copy lacks these objects of this node: %s",
							join_found(found, PG_INT32_MAX)),
					 errdetail("They are node-local, or other nodes have dropped or renamed them."),
					 errhint("Create the node-local objects again after the copy.")));
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(caller);
		error = CopyErrorData();
		FlushErrorState();
		AbortOutOfAnyTransaction();
		MemoryContextSwitchTo(caller);
		copy_shared->failure = COPY_FAILURE_NONE;
		ereport(WARNING, (errmsg("nodedb: could not list the objects that the copy lacks: %s",
								 error->message)));
	}
	PG_END_TRY();
}

void receiver_compare_objects(void)
{
	List *found;

	if (!copy_shared->keeps_objects || copy_shared->log_needs_copy)
	{
		warn_of_missing_objects();
		return;
	}
	found = find_missing_objects();
	if (found == NIL)
		return;
	copy_shared->failure = COPY_FAILURE_REFUSED;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("an automatic copy would discard objects that it lacks: %s",
					join_found(found, 150)),
			 errdetail("These objects are node-local, or other nodes have dropped or renamed "
					   "them: %s.",
					   join_found(found, LIST_BYTES - 50)),
			 errhint("If one of them causes the error, run SET nodedb.replicate_ddl = off and drop "
					 "it. Otherwise, save their definitions and call nodedb.rebuild(), which "
					 "discards them.")));
}

/*
 * A role that the copy lacks was either dropped by the cluster while this node was behind, or never
 * known to it. In the first case another node has reported the role in nodedb.node_roles.
 */
void own_refuse_roles(List *copied)
{
	List *found = NIL;
	List *roles;
	ListCell *role;

	if (copy_shared->discard_own)
		return;
	roles = own_query(psprintf(
		"SELECT name, pg_catalog.format('role %%I', rolname) FROM (" OWN_ROLES_QUERY ") r %s",
		has_table("nodedb.node_roles")
			? psprintf("WHERE rolname NOT IN (SELECT role FROM nodedb.node_roles "
					   "WHERE node_id <> %u)",
					   nodedb_shared->self)
			: ""));
	foreach (role, roles)
	{
		char **row = lfirst(role);
		bool is_copied = false;
		ListCell *cell;

		foreach (cell, copied)
			is_copied |= strcmp(lfirst(cell), row[0]) == 0;
		if (!is_copied)
			found = lappend(found, row[1]);
	}
	refuse_copy(found, COPY_FAILURE_FINAL, "Create these roles on another node");
}
