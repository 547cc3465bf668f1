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

#include "capture/oid_hashes.h"
#include "capture/writeset_internal.h"
#include "core/base/adoption_checks.h"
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
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_adoption_report);

#define FINDINGS_BYTES (256 << 10) /* for each database */
#define OBJECTS_SHOWN 5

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
	bool found;

	if (rel == NULL)
		return false;
	/* This evaluates the constant parts of the key's expressions. */
	before = rights_of_role(rel->rd_rel->relowner, NULL);
	key = RelationGetPartitionKey(rel);
	rights_back(&before);
	found = oid_hashes_in_expression((Node *) key->partexprs);
	for (int i = 0; key->strategy == PARTITION_STRATEGY_HASH && i < key->partnatts; i++)
		found |= value_holds_oids(key->parttypid[i]) &&
				 get_func_namespace(key->partsupfunc[i].fn_oid) != nodedb_schema_oid();
	table_close(rel, AccessShareLock);
	return found;
}

static char *given_values(void)
{
	List *tables = objects_query(
		"SELECT partrelid FROM pg_catalog.pg_partitioned_table JOIN pg_catalog.pg_class c"
		" ON c.oid = partrelid WHERE (partstrat = 'h' OR partexprs IS NOT NULL)"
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
	for (int i = 0; i < adoption_check_count; i++)
	{
		if ((adoption_checks[i].of_server && !databases_current_is_home()) ||
			(findings->outcome[0] != '\0' &&
			 strcmp(findings->outcome, adoption_checks[i].outcome) != 0))
			continue;
		internal_read(psprintf("%s%s%s ORDER BY 1", objects_local, given, adoption_checks[i].query),
					  NULL, 0);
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
			const AdoptionCheck *check = &adoption_checks[(unsigned char) at[0]];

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
	for (int i = 0; i < Min(list_length(rows), OBJECTS_SHOWN); i++)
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

static int compare_details(const ListCell *a, const ListCell *b)
{
	const Row *one = lfirst(a);
	const Row *other = lfirst(b);
	int order = strcmp(one->detail, other->detail);

	return order != 0 ? order : strcmp(one->object, other->object);
}

void report_warn_of_changes(List *local)
{
	List *rows = collect_rows(local, "");
	int end;

	list_sort(rows, compare_details);
	for (int first = 0; first < list_length(rows); first = end)
	{
		const Row *row = list_nth(rows, first);
		char *objects = describe_row(row);

		for (end = first + 1;
			 end < list_length(rows) && ((Row *) list_nth(rows, end))->detail == row->detail; end++)
			if (end - first < OBJECTS_SHOWN)
				objects = psprintf("%s, %s", objects, describe_row(list_nth(rows, end)));
		if (end - first > OBJECTS_SHOWN)
			objects = psprintf("%s and %d more", objects, end - first - OBJECTS_SHOWN);
		/* Sessions come and go, so they are reported at the end. */
		if (strcmp(row->outcome, "reconnect") != 0)
			ereport(WARNING, (errmsg("the adoption affects %s", objects),
							  errdetail_internal("%s", row->detail)));
	}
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
