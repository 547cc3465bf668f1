/*
 * extension.c: CREATE, ALTER and DROP EXTENSION on every node.
 *
 * The command travels; each node runs the extension's script from its own files. A node that lacks them refuses the command before its commit (preparation.h).
 * Rolling upgrades need another check, for an update of nodedb itself and while a member runs 0.6: each node keeps rows of nodedb.available_extensions about itself
 * (a chore of the lease worker), and the command reads them when it has its reservation.
 *
 * Invariants:
 * 1. The version travels by name: what is the default may differ from node to node. Extensions that CASCADE adds take the default, which must be the same everywhere.
 * 2. What a script changes in tables is not captured, but those tables are shipped after it (extension_rows.c). Its event triggers fire at the origin only, and are replicated (extension_script.c).
 * 3. nodedb itself is updated in the same way. Its files may be there before its library runs (a package is installed, the server not restarted yet), so each node
 *    tells of the library that runs as well: as an extension of that name.
 * 4. A node where an administrator has made the extension before (nodedb.replicate_ddl = off) leaves it as it is.
 * 5. A node that joins has the cluster's newest version of nodedb from the start: it passes over the updates to older ones that it finds in the log.
 * 6. Only the home database has rows in nodedb.available_extensions. A command in another database asks it.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "settings.h"

#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "session/session.h"
#include "shmem.h"
#include "util/catalog_scan.h"

#include "catalog/pg_extension.h"
#include "catalog/pg_type_d.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define TELL_POLL_MS 20
#define ROWS_FORMAT_OF_0_7 2	/* as in cluster_runs_0_7() */
#define NEEDED_BYTES 8192
#define LIBRARY "nodedb.so"
#define LIBRARY_VERSION "0.7"	/* the newest of nodedb that this library works with: default_version of nodedb.control */

bool
ddl_is_extension(Node *stmt)
{
	return IsA(stmt, CreateExtensionStmt) || IsA(stmt, AlterExtensionStmt);
}

const char *
ddl_extension_name(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateExtensionStmt:
			return ((CreateExtensionStmt *) stmt)->extname;
		case T_AlterExtensionStmt:
			return ((AlterExtensionStmt *) stmt)->extname;
		case T_AlterExtensionContentsStmt:
			return ((AlterExtensionContentsStmt *) stmt)->extname;
		default:
			elog(ERROR, "nodedb: command %d names no extension", (int) nodeTag(stmt));
	}
}

/* ---- the version ---- */

typedef struct Wanted
{
	const char *name;
	const char *version;		/* NULL: the default */
	bool		cascade;
	MemoryContext context;		/* of what is found */
	char	   *found;			/* the version; NULL: not on this node */
	char	   *needed;			/* the result of NEEDED */
} Wanted;

static void
read_options(Node *stmt, Wanted *w)
{
	List	   *options = IsA(stmt, CreateExtensionStmt) ? ((CreateExtensionStmt *) stmt)->options : ((AlterExtensionStmt *) stmt)->options;
	ListCell   *lc;

	memset(w, 0, sizeof(*w));
	w->name = ddl_extension_name(stmt);
	w->context = CurrentMemoryContext;
	foreach(lc, options)
	{
		DefElem    *option = lfirst_node(DefElem, lc);

		if (strcmp(option->defname, "new_version") == 0)
			w->version = defGetString(option);
		else if (strcmp(option->defname, "cascade") == 0)
			w->cascade = defGetBoolean(option);
	}
}

static char *
kept_value(const Wanted *w, int column)
{
	char	   *value = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, column);

	return value == NULL ? NULL : MemoryContextStrdup(w->context, value);
}

static void
find_default(void *arg)
{
	Wanted	   *w = arg;
	Oid			types[] = {TEXTOID};
	Datum		values[] = {CStringGetTextDatum(w->name)};

	if (SPI_execute_with_args("SELECT default_version FROM pg_catalog.pg_available_extensions WHERE name = $1", 1, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not look for an extension");
	if (SPI_processed > 0)
		w->found = kept_value(w, 1);
}

static void
find_version(Wanted *w)
{
	if (w->version != NULL)
		w->found = pstrdup(w->version);
	else
		session_internal(find_default, w);
}

char *
ddl_extension_text(Node *stmt)
{
	StringInfoData text;
	Wanted		w;
	ListCell   *lc;

	if (!ddl_is_extension(stmt))
		return NULL;
	read_options(stmt, &w);
	find_version(&w);
	if (w.found == NULL)
		return NULL;			/* it will fail here */
	initStringInfo(&text);
	if (IsA(stmt, AlterExtensionStmt))
	{
		appendStringInfo(&text, "ALTER EXTENSION %s UPDATE TO %s", quote_identifier(w.name), quote_literal_cstr(w.found));
		return text.data;
	}
	appendStringInfo(&text, "CREATE EXTENSION IF NOT EXISTS %s", quote_identifier(w.name));
	foreach(lc, ((CreateExtensionStmt *) stmt)->options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "schema") == 0)
			appendStringInfo(&text, " SCHEMA %s", quote_identifier(defGetString(lfirst_node(DefElem, lc))));
	appendStringInfo(&text, " VERSION %s%s", quote_literal_cstr(w.found), w.cascade ? " CASCADE" : "");
	return text.data;
}

bool
ddl_extension_is_current(AlterExtensionStmt *stmt, Oid extension)
{
	SysScanDesc scan = catalog_scan_by_oid(ExtensionRelationId, ExtensionOidIndexId, Anum_pg_extension_oid, extension);
	HeapTuple	row = systable_getnext(scan);
	bool		is_null;
	char	   *installed = row == NULL ? NULL : TextDatumGetCString(heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(scan->heap_rel), &is_null));
	Wanted		w;

	catalog_scan_end(scan);
	read_options((Node *) stmt, &w);
	find_version(&w);
	return installed != NULL && w.found != NULL && strcmp(installed, w.found) == 0;
}

static void
find_newer(void *arg)
{
	Wanted	   *w = arg;
	Oid			types[] = {TEXTOID};
	Datum		values[] = {CStringGetTextDatum(w->version)};

	if (SPI_execute_with_args("SELECT extversion FROM pg_catalog.pg_extension"
							  " WHERE string_to_array(CASE extname WHEN 'nodedb' THEN extversion END, '.')::int[] > string_to_array($1, '.')::int[]",
							  1, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not look for an extension");
	if (SPI_processed > 0)
		w->found = kept_value(w, 1);
}

bool
ddl_extension_is_newer(AlterExtensionStmt *stmt)
{
	Wanted		w;

	read_options((Node *) stmt, &w);
	if (strcmp(w.name, "nodedb") == 0 && w.version != NULL)
		session_internal(find_newer, &w);
	return w.found != NULL;
}

/* ---- do the others have it? ---- */

/* A question to the home database. It has no pointers, because another process may answer it. */
typedef struct Inquiry
{
	NdNodeId	node;
	char		needed[NEEDED_BYTES];	/* the result of NEEDED */
	char		library[NAMEDATALEN];	/* the version that the node must run; empty: any */
	/* answers */
	char		lacking[NAMEDATALEN];	/* what the node lacks; empty: nothing */
	char		lacking_version[NAMEDATALEN];
	bool		silent;			/* it has not told what it has */
	bool		old_library;
} Inquiry;

/* This extension and those that it needs and this database lacks, as JSON: name, version, and whether that must be the default. */
#define NEEDED \
	"WITH RECURSIVE needed (name, version, as_default) AS (" \
	"    SELECT $1 COLLATE \"C\", $2 COLLATE \"C\", false" \
	"  UNION" \
	"    SELECT r.name::pg_catalog.text COLLATE \"C\", e.default_version COLLATE \"C\", true" \
	"    FROM needed n JOIN pg_catalog.pg_available_extension_versions v ON v.name = n.name AND v.version = n.version" \
	"      CROSS JOIN pg_catalog.unnest(v.requires) r (name) JOIN pg_catalog.pg_available_extensions e ON e.name = r.name" \
	"    WHERE $3 AND e.installed_version IS NULL)" \
	" SELECT pg_catalog.json_agg(n) FROM needed n"

#define LACKING \
	"SELECT n.name, n.version FROM pg_catalog.json_to_recordset($2::pg_catalog.json) n (name pg_catalog.text, version pg_catalog.text, as_default pg_catalog.bool)" \
	" WHERE NOT EXISTS (SELECT FROM nodedb.available_extensions a WHERE a.node_id = $1 AND a.name = n.name AND a.version = n.version AND (a.is_default OR NOT n.as_default))" \
	" ORDER BY n.as_default DESC, n.name COLLATE \"C\""

static void
find_needed(void *arg)
{
	Wanted	   *w = arg;
	Oid			types[] = {TEXTOID, TEXTOID, BOOLOID};
	Datum		values[] = {CStringGetTextDatum(w->name), CStringGetTextDatum(w->found), BoolGetDatum(w->cascade)};

	if (SPI_execute_with_args(NEEDED, 3, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not look for an extension");
	w->needed = kept_value(w, 1);
	if (strlen(w->needed) >= NEEDED_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("extension \"%s\" requires too many other extensions", w->name),
				 errhint("Create some of them first.")));
}

static void
find_lacking(void *arg)
{
	Inquiry    *q = arg;
	Oid			types[] = {INT4OID, TEXTOID};
	Datum		values[] = {Int32GetDatum(q->node), CStringGetTextDatum(q->needed)};

	if (SPI_execute_with_args("SELECT FROM nodedb.available_extensions WHERE node_id = $1", 1, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not read nodedb.available_extensions");
	q->silent = SPI_processed == 0;
	if (q->silent)
		return;
	if (SPI_execute_with_args(LACKING, 2, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not read nodedb.available_extensions");
	if (SPI_processed > 0)
	{
		char	   *version = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 2);

		strlcpy(q->lacking, SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1), NAMEDATALEN);
		strlcpy(q->lacking_version, version != NULL ? version : "", NAMEDATALEN);
	}
}

static void
find_library(void *arg)
{
	Inquiry    *q = arg;
	Oid			types[] = {INT4OID, TEXTOID};
	Datum		values[] = {Int32GetDatum(q->node), CStringGetTextDatum(q->library)};

	if (SPI_execute_with_args("SELECT FROM nodedb.available_extensions WHERE node_id = $1 AND name = '" LIBRARY "'"
							  " AND string_to_array(version, '.')::int[] >= string_to_array($2, '.')::int[]", 2, types, values, NULL, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not read nodedb.available_extensions");
	q->old_library = SPI_processed == 0;
}

/* As of now, whatever the transaction's snapshot shows. */
static void
answer_inquiry(void *arg)
{
	Inquiry    *q = arg;

	PushActiveSnapshot(GetLatestSnapshot());
	session_internal(find_lacking, q);
	if (!q->silent && q->lacking[0] == '\0' && q->library[0] != '\0')
		session_internal(find_library, q);
	PopActiveSnapshot();
}

static void
look_at_node(Inquiry *q)
{
	if (databases_current_is_home())
		answer_inquiry(q);
	else
		databases_run(databases_home_oid(), answer_inquiry, q, sizeof(*q));
}

static void
check_node(Wanted *w, const NodeMember *member, bool connected)
{
	TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);
	Inquiry		q = {.node = member->node};

	strlcpy(q.needed, w->needed, sizeof(q.needed));
	if (strcmp(w->name, "nodedb") == 0)
		strlcpy(q.library, w->found, sizeof(q.library));
	look_at_node(&q);
	/* One that has just joined is about to tell. */
	while (q.silent && connected && GetCurrentTimestamp() < until)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, TELL_POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		look_at_node(&q);
	}
	if (q.silent)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("node \"%s\" has not reported its available extensions yet", member->name),
				 errhint("Make sure that the node is running, and try again. A running node reports its extensions within a minute.")));
	if (q.old_library)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("node \"%s\" has not loaded the library of nodedb %s yet", member->name, w->found),
				 errdetail("Nothing has been changed on any node."),
				 errhint("Restart that server, and try again. The node reports its new version within a minute.")));
	if (q.lacking[0] != '\0')
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_FILE),
				 errmsg("extension \"%s\" version \"%s\" is not available on node \"%s\"", q.lacking, q.lacking_version, member->name),
				 errdetail("Nothing has been changed on any node."),
				 errhint("Install the same package on that node, and try again. The node reports new extensions within a minute.")));
}

void
ddl_extension_check(Node *stmt)
{
	NodeMember *members;
	bool		connected[RAFT_MEMBERS_MAX];
	uint32		n;
	Wanted		w;

	read_options(stmt, &w);
	if (cluster_runs_0_7() && strcmp(w.name, "nodedb") != 0)
		return;
	find_version(&w);
	if (w.found == NULL)
		return;					/* PostgreSQL says so */
	session_internal(find_needed, &w);
	members = palloc(RAFT_MEMBERS_MAX * sizeof(NodeMember));
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	n = nodedb_shared->n_members;
	memcpy(members, nodedb_shared->members, n * sizeof(NodeMember));
	memcpy(connected, nodedb_shared->member_connected, sizeof(connected));
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; i < n; i++)
		if (members[i].node != nodedb_shared->self && !members[i].witness)
			check_node(&w, &members[i], connected[i]);
	pfree(members);
	/* A successful update thereby tells the administrator that commits are safe under the new rules. */
	if (strcmp(w.name, "nodedb") == 0 && strverscmp(w.found, "0.7") >= 0 &&
		!ddl_await_format(WIRE_FORMAT_ROWS, ROWS_FORMAT_OF_0_7, nodedb_commit_timeout))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("not all members of the cluster run nodedb 0.7 yet"),
				 errdetail("Nothing has been changed on any node."),
				 errhint("Upgrade and start all nodes, including the witnesses, and try again.")));
}

/* ---- what this node has ---- */

/* Returns JSON. With the many scripts of PostGIS installed, this takes tens of milliseconds. */
static Datum
list_available(void)
{
	if (SPI_execute("SELECT pg_catalog.json_agg(m) FROM (SELECT v.name, v.version, v.version IS NOT DISTINCT FROM e.default_version AS is_default"
					" FROM pg_catalog.pg_available_extension_versions v JOIN pg_catalog.pg_available_extensions e ON e.name = v.name"
					" UNION ALL SELECT '" LIBRARY "', '" LIBRARY_VERSION "', true) m", false, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not list the available extensions");
	return CStringGetTextDatum(SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1));
}

static void
publish(void *arg)
{
	Oid			types[] = {INT4OID, JSONOID};
	Datum		values[] = {Int32GetDatum(nodedb_shared->self), list_available()};

#define MINE " pg_catalog.json_to_recordset($2) m (name pg_catalog.text, version pg_catalog.text, is_default pg_catalog.bool) "
	if (SPI_execute_with_args(psprintf("DELETE FROM nodedb.available_extensions a WHERE a.node_id = $1 AND NOT EXISTS (SELECT FROM" MINE
									   "WHERE m.name = a.name AND m.version = a.version AND m.is_default = a.is_default) OR %s",
									   nodedb_sql_has_left("a.node_id")),
							  2, types, values, NULL, false, 0) != SPI_OK_DELETE ||
		SPI_execute_with_args("INSERT INTO nodedb.available_extensions SELECT $1, m.name, m.version, m.is_default FROM" MINE
							  "WHERE NOT EXISTS (SELECT FROM nodedb.available_extensions a WHERE a.node_id = $1 AND a.name = m.name AND a.version = m.version)",
							  2, types, values, NULL, false, 0) != SPI_OK_INSERT)
		elog(ERROR, "nodedb: could not update nodedb.available_extensions");
#undef MINE
}

bool
ddl_publish_extensions(void)
{
	session_internal(publish, NULL);
	return true;
}
