/*
 * report.c: nodedb.adoption_report(), which lists what an adoption would refuse, change or leave on
 * this node.
 *
 * Invariants:
 * 1. The report changes nothing, and needs the extension only in the caller's database.
 * 2. An adoption refuses exactly the rows with the outcome "refused". Those come first, so they are
 *    never omitted from a report that is too long.
 */
#include "operate/adoption/adoption_internal.h"

#include "capture/writeset_internal.h"
#include "state/member/databases.h"
#include "internal.h"
#include "util/catalog_scan.h"

#include "access/table.h"
#include "catalog/pg_database.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/partcache.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_adoption_report);

#define FINDINGS_BYTES (256 << 10) /* for each database */
#define REFUSALS_SHOWN 5

/* A query that returns the description of each object to which the outcome and the detail apply. */
typedef struct Check
{
	const char *outcome;
	bool of_server; /* it reads only shared catalogs */
	const char *query;
	const char *detail;
} Check;

#define DESCRIBE "SELECT pg_describe_object(c.tableoid, c.oid, 0) FROM "
#define IS_LOCAL "(c.tableoid, c.oid) IN (TABLE local)"
#define IS_ORDINARY                                                                                \
	"c.relpersistence <> 't' AND (c.relkind = 'p' OR c.relkind = 'r' AND c.relam IN ("             \
	"SELECT oid FROM pg_catalog.pg_am WHERE amname IN ('heap', 'nodedb')))"

/* The queries can use `local` (objects.c), and the arrays in `given` (find_in_database()). */
static const Check checks[] = {
	{"refused", true,
	 "SELECT format('prepared transaction %L', gid) FROM pg_catalog.pg_prepared_xacts",
	 "Commit it or roll it back first."},
	{"refused", false, DESCRIBE "pg_catalog.pg_class c WHERE " IS_ORDINARY " AND " IS_LOCAL,
	 "It has a partition, a child or a dependency that cannot be replicated, such as a foreign "
	 "table. Remove that link."},
	{"refused", false, DESCRIBE "pg_catalog.pg_class c, given WHERE c.oid = ANY (hashed_by_oid)",
	 "It is partitioned by the hash of a type, such as an enum, whose hash values can differ "
	 "between nodes. Partition it by LIST, or by the hash of another type."},
	{"refused", false,
	 DESCRIBE
	 "pg_catalog.pg_class c WHERE c.relpersistence = 'u' AND EXISTS (WITH RECURSIVE r (oid) AS ("
	 "SELECT confrelid FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND confrelid <> c.oid"
	 " UNION SELECT confrelid FROM pg_catalog.pg_constraint JOIN r ON r.oid = conrelid)"
	 " SELECT FROM r WHERE r.oid = c.oid)",
	 "It is part of a cycle of foreign keys between unlogged tables, so it cannot be made logged. "
	 "Drop one of the foreign keys, and add it again after the adoption."},
	{"refused", false,
	 DESCRIBE "pg_namespace c WHERE nspname = 'nodedb'"
			  " AND EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid = c.tableoid AND "
			  "refobjid = c.oid)"
			  " AND NOT EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'nodedb')",
	 "The extension needs a schema with this name. Rename the schema."},
	{"refused", false,
	 DESCRIBE
	 "pg_catalog.pg_extension c JOIN pg_catalog.pg_available_extensions() a ON a.name = c.extname"
	 " WHERE c.extname = 'nodedb' AND c.extversion <> a.default_version",
	 "It is not at its newest version. Run ALTER EXTENSION nodedb UPDATE."},
	{"rewritten", false,
	 "SELECT format('%s (%s)', pg_describe_object(c.tableoid, c.oid, 0), pg_size_pretty("
	 "pg_relation_size(c.oid))) FROM pg_catalog.pg_class c"
	 " WHERE c.relpersistence = 'u' AND c.relkind = 'r' AND " IS_ORDINARY,
	 "It is unlogged, and is rewritten as a logged table. Clients cannot use it meanwhile."},
	{"local", false,
	 "SELECT pg_describe_object(classid, objid, 0) FROM local, pg_identify_object(classid, objid, "
	 "0)"
	 " WHERE type IN ('table', 'foreign table', 'view', 'materialized view', 'function',"
	 " 'procedure') AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c"
	 " WHERE c.tableoid = classid AND c.oid = objid AND (c.relpersistence = 't' OR " IS_ORDINARY
	 "))",
	 "It is a foreign table or has its own access method, or it depends on such a table. Other "
	 "nodes do not get it."},
	{"local", false, DESCRIBE "pg_catalog.pg_foreign_server c",
	 "Foreign servers are not replicated. Create it on each node that needs it."},
	{"local", false, DESCRIBE "pg_catalog.pg_extension c WHERE extname = 'pg_cron'",
	 "Each node has its own jobs. The existing jobs keep running on this node."},
	{"local", true, DESCRIBE "pg_catalog.pg_subscription c",
	 "It keeps running on this node only. The rows that it writes are replicated."},
	{"local", true,
	 "SELECT format('replication slot %I', slot_name) FROM pg_catalog.pg_replication_slots WHERE "
	 "NOT "
	 "temporary",
	 "Other nodes do not get it."},
	{"local", true, DESCRIBE "pg_catalog.pg_tablespace c WHERE c.oid >= 16384",
	 "Each node has its own tablespaces. Create it on a server before that server joins."},
	{"limited", false,
	 DESCRIBE "pg_catalog.pg_class c JOIN pg_catalog.pg_index i ON i.indexrelid = c.oid"
			  " WHERE NOT i.indisvalid AND c.relkind = 'i'",
	 "It is invalid, and other nodes get it in that state. Drop it or rebuild it first."},
	{"limited", true,
	 "SELECT 'setting max_prepared_transactions'"
	 " WHERE current_setting('max_prepared_transactions') <> '0'",
	 "PREPARE TRANSACTION fails for a transaction that has used a replicated table."},
	{"limited", true,
	 "SELECT format('setting default_table_access_method of role %s', setrole::pg_catalog.regrole)"
	 " FROM pg_catalog.pg_db_role_setting, unnest(setconfig) item WHERE setrole <> 0"
	 " AND starts_with(item, 'default_table_access_method=')"
	 " AND item <> 'default_table_access_method=nodedb'",
	 "The tables that this role creates after the adoption are not replicated. Reset the setting."},
	{"limited", true,
	 "SELECT format('standby %s', application_name) FROM pg_catalog.pg_stat_replication r"
	 " JOIN pg_catalog.pg_stat_activity a USING (pid, application_name)"
	 " WHERE a.datid IS NULL AND r.state <> 'backup'",
	 "It cannot read the adopted tables until it loads nodedb too. Commits no longer wait for it, "
	 "even if it is synchronous."},
	{"limited", false,
	 "SELECT 'setting default_table_access_method' FROM pg_catalog.pg_db_role_setting"
	 " JOIN pg_catalog.pg_database d ON d.oid = setdatabase, unnest(setconfig) item"
	 " WHERE setrole = 0 AND d.datname = current_database()"
	 " AND starts_with(item, 'default_table_access_method=')"
	 " AND item <> 'default_table_access_method=nodedb'",
	 "The adoption replaces the database's value with nodedb, and leave_cluster() does not restore "
	 "it."},
	{"reconnect", false, "SELECT format('session %s', unnest(listeners)) FROM given",
	 "It ran LISTEN before the adoption, and does not receive the notifications of other nodes "
	 "until it runs LISTEN again."},
	{"reconnect", false,
	 "SELECT DISTINCT format('session %s', l.pid) FROM pg_catalog.pg_locks l"
	 " JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = current_database()"
	 " JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid"
	 " WHERE l.locktype = 'advisory' AND l.granted AND a.xact_start IS NULL",
	 "It holds an advisory lock. A lock that was acquired before the adoption does not exclude "
	 "sessions on other nodes."},
};

/* What a worker has found: for each object a byte with its check's index, and its description. */
typedef struct Findings
{
	char outcome[16]; /* in: run only the checks with this outcome; empty: all */
	int encoding;	  /* in: of the caller's database */
	int omitted;
	int length;
	char text[FINDINGS_BYTES];
} Findings;

typedef struct Row
{
	Oid database; /* InvalidOid: the server */
	const char *object;
	const char *outcome;
	const char *detail;
} Row;

/* ---- in each database ---- */

static bool is_hashed_by_oid(Oid relid)
{
	Relation rel = try_table_open(relid, AccessShareLock);
	PartitionKey key;
	Rights before;
	bool found = false;

	if (rel == NULL)
		return false;
	/* This evaluates the constant parts of the key's expressions. */
	before = rights_of_role(rel->rd_rel->relowner, NULL);
	key = RelationGetPartitionKey(rel);
	rights_back(&before);
	for (int i = 0; i < key->partnatts; i++)
		found |= value_holds_oids(key->parttypid[i]);
	table_close(rel, AccessShareLock);
	return found;
}

static char *given_values(void)
{
	List *tables = objects_query(
		"SELECT partrelid FROM pg_catalog.pg_partitioned_table JOIN pg_catalog.pg_class c"
		" ON c.oid = partrelid WHERE partstrat = 'h'"
		" AND c.relpersistence <> 't'");
	List *listeners = sessions_local_listeners();
	StringInfoData sql;
	ListCell *cell;

	initStringInfo(&sql);
	appendStringInfoString(&sql,
						   ", given (hashed_by_oid, listeners) AS (SELECT '{}'::pg_catalog.oid[]");
	foreach (cell, tables)
		if (is_hashed_by_oid(lfirst_oid(cell)))
			appendStringInfo(&sql, " || '%u'::pg_catalog.oid", lfirst_oid(cell));
	appendStringInfoString(&sql, ", '{}'::int[]");
	foreach (cell, listeners)
		appendStringInfo(&sql, " || %d", lfirst_int(cell));
	appendStringInfoString(&sql, ") ");
	return sql.data;
}

static void add_finding(Findings *findings, int check, char *object)
{
	int size = (int) strlen(object) + 1;

	if (findings->omitted > 0 || findings->length + 1 + size > FINDINGS_BYTES)
	{
		findings->omitted++;
		return;
	}
	for (char *c = object; *c != '\0' && findings->encoding != GetDatabaseEncoding(); c++)
		if (IS_HIGHBIT_SET(*c))
			*c = '?';
	findings->text[findings->length] = (char) check;
	memcpy(findings->text + findings->length + 1, object, size);
	findings->length += 1 + size;
}

static void find_in_database(void *arg)
{
	Findings *findings = arg;
	char *given = given_values();
	Rights caller;

	session_internal_begin(&caller);
	(void) SPI_execute("SET LOCAL jit = off", false, 0);
	for (int i = 0; i < (int) lengthof(checks); i++)
	{
		if ((checks[i].of_server && !databases_current_is_home()) ||
			(findings->outcome[0] != '\0' && strcmp(findings->outcome, checks[i].outcome) != 0))
			continue;
		internal_read(psprintf("%s%s%s ORDER BY 1", objects_local, given, checks[i].query), NULL,
					  0);
		for (uint64 row = 0; row < SPI_processed; row++)
		{
			char *object = internal_text(row, 1);

			if (object != NULL) /* else it was dropped meanwhile */
				add_finding(findings, i, object);
		}
	}
	session_internal_end(&caller);
}

/* ---- in the calling session ---- */

List *report_local_databases(FunctionCallInfo fcinfo, int argument)
{
	List *local = NIL;
	ArrayIterator names;
	Datum name;
	bool is_null;

	if (PG_ARGISNULL(argument))
		return state_local_databases();
	names = array_create_iterator(PG_GETARG_ARRAYTYPE_P(argument), 0, NULL);
	while (array_iterate(names, &name, &is_null))
	{
		Oid database;

		if (is_null)
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("local_databases must not contain null values")));
		database = get_database_oid(TextDatumGetCString(name), false);
		if (databases_is_replicated(database))
			ereport(
				ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("database \"%s\" cannot stay local", TextDatumGetCString(name)),
				 database == databases_home_oid()
					 ? errdetail("The database that nodedb.database names is always replicated.")
					 : errdetail("Its adoption has already begun.")));
		local = lappend_oid(local, database);
	}
	return local;
}

/* This avoids SQL, because the caller's snapshot may be as old as its transaction. */
List *report_databases(List *local)
{
	Oid home = databases_home_oid();
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	List *others = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);

		if (form->oid != home && strcmp(NameStr(form->datname), "template0") != 0 &&
			!database_is_invalid_form(form) && !list_member_oid(local, form->oid))
			others = lappend_oid(others, form->oid);
	}
	catalog_scan_end(scan);
	list_sort(others, list_oid_cmp);
	return lcons_oid(home, others);
}

static List *add_row(List *rows, Oid database, const char *object, const char *outcome,
					 const char *detail)
{
	Row *row = palloc(sizeof(Row));

	*row = (Row){database, object, outcome, detail};
	return lappend(rows, row);
}

static List *collect_rows(List *local, const char *outcome)
{
	Findings *findings = palloc(sizeof(Findings));
	List *databases = report_databases(local);
	List *rows = NIL;
	ListCell *cell;

	foreach (cell, databases)
	{
		Oid database = lfirst_oid(cell);

		memset(findings, 0, sizeof(Findings));
		strlcpy(findings->outcome, outcome, sizeof(findings->outcome));
		findings->encoding = GetDatabaseEncoding();
		databases_run(database, find_in_database, findings, sizeof(Findings));
		for (char *at = findings->text; at < findings->text + findings->length;
			 at += 1 + strlen(at + 1) + 1)
		{
			const Check *check = &checks[(unsigned char) at[0]];

			rows = add_row(rows, check->of_server ? InvalidOid : database, pstrdup(at + 1),
						   check->outcome, check->detail);
		}
		if (findings->omitted > 0)
			rows = add_row(rows, database, psprintf("%d more objects", findings->omitted),
						   "omitted", "The report for this database is too long.");
	}
	pfree(findings);
	return rows;
}

static char *describe_row(const Row *row)
{
	if (!OidIsValid(row->database))
		return pstrdup(row->object);
	return psprintf("%s in database \"%s\"", row->object, get_database_name(row->database));
}

void report_refuse(List *local)
{
	List *rows = collect_rows(local, "refused");
	StringInfoData detail;

	if (rows == NIL)
		return;
	initStringInfo(&detail);
	for (int i = 0; i < Min(list_length(rows), REFUSALS_SHOWN); i++)
	{
		const Row *row = list_nth(rows, i);

		appendStringInfo(&detail, "%s%s: %s", i > 0 ? "\n" : "", describe_row(row), row->detail);
	}
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot adopt %s", describe_row(linitial(rows))),
					errdetail_internal("%s", detail.data),
					errhint("See nodedb.adoption_report() for all objects. To keep a database on "
							"this node only, name it in local_databases.")));
}

void report_warn_of_sessions(List *local)
{
	List *rows = collect_rows(local, "reconnect");
	ListCell *cell;

	foreach (cell, rows)
		ereport(WARNING, (errmsg("%s should reconnect before clients use other nodes",
								 describe_row(lfirst(cell))),
						  errdetail_internal("%s", ((const Row *) lfirst(cell))->detail)));
}

/* adoption_report(local_databases text[]) */
Datum nodedb_adoption_report(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	List *local = report_local_databases(fcinfo, 0);
	List *rows = collect_rows(local, "");
	ListCell *cell;

	foreach (cell, local)
		if (get_database_name(lfirst_oid(cell)) != NULL)
			rows = add_row(rows, lfirst_oid(cell), "database", "local",
						   "It is named in local_databases. This node cannot receive a node copy "
						   "while it has a local database.");
	InitMaterializedSRF(fcinfo, 0);
	foreach (cell, rows)
	{
		const Row *row = lfirst(cell);
		char *database = get_database_name(row->database);
		Datum values[] = {CStringGetTextDatum(database != NULL ? database : ""),
						  CStringGetTextDatum(row->object), CStringGetTextDatum(row->outcome),
						  CStringGetTextDatum(row->detail)};
		bool nulls[] = {database == NULL, false, false, false};

		tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	}
	return (Datum) 0;
}
