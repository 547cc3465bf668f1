/*
 * replicated.c: lists the replicated databases of a recovered copy, and reads their ledgers.
 *
 * Database names may be in any encoding and contain any character, so they are exported in
 * hexadecimal.
 *
 * Invariant: the copy contains a group's entries up to the highest row of that group in any ledger.
 */
#include "operate/copy/prepare.h"

#include "state/member/databases.h"
#include "shmem.h"

#include "catalog/pg_tablespace_d.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#define LIST_FILE COPY_INCOMING "/replicated"
#define LEDGER_FILE COPY_INCOMING "/ledger_%u"

#define HEX(name) "pg_catalog.encode(pg_catalog.textsend(" name "::pg_catalog.text), 'hex')"

char *replicated_survey(void)
{
	return standalone_export(
		"SELECT d.oid, dattablespace, " HEX("datname") ", " HEX(
			"spcname") " "
					   "FROM pg_catalog.pg_database d JOIN pg_catalog.pg_tablespace s ON s.oid = "
					   "dattablespace "
					   "WHERE " OWN_REPLICATED(
						   "d.oid") " ORDER BY datname <> pg_catalog.current_database(), 1",
		LIST_FILE);
}

/* Find this server's version of a database other than the home database, and its tablespace. */
static void match_database(CopiedDatabase *database, const char *tablespace_hex)
{
	List *rows = own_query(psprintf("SELECT dattablespace FROM pg_catalog.pg_database "
									"WHERE oid = '%u' AND " OWN_MARKED("oid"),
									database->oid));

	if (rows != NIL)
		database->own_oid = database->oid;
	else
		rows = own_query(
			psprintf("SELECT oid FROM pg_catalog.pg_tablespace WHERE " HEX("spcname") " = '%s'",
					 tablespace_hex));
	database->own_tablespace =
		rows != NIL ? atooid(((char **) linitial(rows))[0]) : DEFAULTTABLESPACE_OID;
}

List *replicated_databases(void)
{
	List *lines = standalone_import(LIST_FILE);
	List *databases = NIL;
	ListCell *cell;

	foreach (cell, lines)
	{
		CopiedDatabase *database = palloc0(sizeof(CopiedDatabase));
		char *field = lfirst(cell);
		char *name_hex;

		database->oid = atooid(strsep(&field, "\t"));
		database->tablespace = atooid(strsep(&field, "\t"));
		name_hex = strsep(&field, "\t");
		if (field == NULL || strlen(name_hex) / 2 >= NAMEDATALEN)
			elog(ERROR, "nodedb: file \"%s\" has an invalid line", LIST_FILE);
		(void) hex_decode(name_hex, strlen(name_hex), database->name);
		if (databases == NIL)
		{
			database->own_oid = MyDatabaseId;
			database->own_tablespace = MyDatabaseTableSpace;
		}
		else
			match_database(database, field);
		databases = lappend(databases, database);
	}
	return databases;
}

/* A database that was just created may not have the extension yet. */
char *replicated_export_ledger(const CopiedDatabase *database)
{
	char *file = psprintf(LEDGER_FILE, database->oid);

	copy_write_text(file, "");
	return psprintf("DO $$BEGIN IF pg_catalog.to_regclass('nodedb.ledger') IS NOT NULL THEN\n"
					"EXECUTE %s; END IF; END$$" END_COMMAND,
					standalone_literal(standalone_export(
						"SELECT group_id, pg_catalog.max(index) FROM nodedb.ledger "
						"WHERE group_id > 0 GROUP BY 1",
						file)));
}

void replicated_write_vector(List *databases)
{
	uint64 *highest = palloc0(sizeof(uint64) * nodedb_shared->max_groups);
	StringInfoData vector;
	ListCell *cell;

	foreach (cell, databases)
	{
		List *lines =
			standalone_import(psprintf(LEDGER_FILE, ((CopiedDatabase *) lfirst(cell))->oid));
		ListCell *line;

		foreach (line, lines)
		{
			char *rest;
			uint64 group = strtou64(lfirst(line), &rest, 10);
			uint64 index = strtou64(rest, NULL, 10);

			if (group < nodedb_shared->max_groups)
				highest[group] = Max(highest[group], index);
		}
	}
	initStringInfo(&vector);
	for (uint32 group = 1; group < nodedb_shared->max_groups; group++)
		if (highest[group] != 0)
			appendStringInfo(&vector, "%u " UINT64_FORMAT "\n", group, highest[group]);
	copy_write_text(COPY_VECTOR_FILE, vector.data);
}
