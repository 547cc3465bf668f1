/*
 * tablespaces.c: replaces the sender's tablespaces in a copy by those of this server.
 *
 * The sender's tablespaces arrive as directories in pg_tblspc. This server's are created in the
 * copy, in a directory COPY_INCOMING of their locations, which takeover.c later exchanges. A
 * relation goes to the first of these that exists:
 *  - the tablespace that it has on this server, if that is not the database's default;
 *  - this server's tablespace with the same name as the one that it had on the sender;
 *  - the default tablespace that the database has on this server.
 * A database that this server lacks gets the tablespace with the sender's name, or pg_default.
 *
 * Invariants:
 * 1. No relation remains in a tablespace of the sender when that is removed.
 * 2. Until the sender's tablespaces are gone, this server's have the name nodedb_keep_<OID here>.
 */
#include "operate/copy/prepare.h"

#include <sys/stat.h>
#include <unistd.h>

#include "catalog/pg_tablespace_d.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#define LINKS COPY_INCOMING "/pg_tblspc"
#define CREATED "oid >= 16384::pg_catalog.oid"
#define OF_SENDER                                                                                  \
	"(SELECT oid FROM pg_catalog.pg_tablespace WHERE " CREATED                                     \
	" AND NOT pg_catalog.starts_with(spcname, 'nodedb_keep_'))"

/* The OIDs of the sender's tablespaces, as the names of their directories. */
static List *sender_directories = NIL;

static char *name_in_copy(Oid tablespace)
{
	return tablespace == DEFAULTTABLESPACE_OID ? "pg_default"
											   : psprintf("nodedb_keep_%u", tablespace);
}

/* The directory where the copy's files of a tablespace wait; empty for an in-place tablespace. */
static char *make_staging_directory(Oid tablespace)
{
	char *link = psprintf("pg_tblspc/%u", tablespace);
	char location[PATH_MAX];
	char *staging;
	struct stat st;

	if (lstat(link, &st) != 0 || realpath(link, location) == NULL)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", link)));
	if (!S_ISLNK(st.st_mode))
		return "";
	staging = psprintf("%s/%s", location, COPY_INCOMING);
	copy_remove_tree(staging);
	copy_make_directory(staging);
	return staging;
}

/* ALTER DATABASE needs a session in another database, and no relation in its target. */
void tablespaces_move_database(StringInfo script, const CopiedDatabase *database)
{
	if (database->tablespace == DEFAULTTABLESPACE_OID &&
		database->own_tablespace == DEFAULTTABLESPACE_OID)
		return;
	if (database->own_tablespace == DEFAULTTABLESPACE_OID)
		appendStringInfo(
			script,
			"DO $$DECLARE t record; BEGIN\n"
			"FOR t IN SELECT c.oid::pg_catalog.regclass AS name, s.spcname\n"
			"FROM pg_catalog.pg_class c, pg_catalog.pg_tablespace s WHERE s.oid = '%u'\n"
			"AND c.reltablespace = '%u' AND c.relnamespace <> 'pg_toast'::pg_catalog.regnamespace\n"
			"LOOP EXECUTE pg_catalog.format('ALTER TABLE %%s SET TABLESPACE %%I', t.name, "
			"t.spcname); COMMIT; END LOOP; END$$" END_COMMAND,
			database->tablespace, DEFAULTTABLESPACE_OID);
	standalone_sql(database->name, script->data);
	resetStringInfo(script);
	standalone_sql("template0", psprintf("ALTER DATABASE %s SET TABLESPACE %s" END_COMMAND,
										 standalone_identifier(database->name),
										 name_in_copy(database->own_tablespace)));
}

/* Rows of an OID of a tablespace and a name, as a VALUES list that is never empty. */
static char *values_list(List *rows)
{
	StringInfoData values;
	ListCell *cell;

	initStringInfo(&values);
	appendStringInfoString(&values, "VALUES (NULL, NULL)");
	foreach (cell, rows)
	{
		char **row = lfirst(cell);

		appendStringInfo(&values, ",\n('%s', %s)", name_in_copy(atooid(row[0])),
						 standalone_literal(row[1]));
	}
	return values.data;
}

static List *own_tablespaces(void)
{
	return own_query("SELECT oid, spcname FROM pg_catalog.pg_tablespace WHERE " CREATED);
}

void tablespaces_move_relations(StringInfo script, const CopiedDatabase *database, bool is_here)
{
	List *placed = NIL;

	if (is_here)
		placed = own_query("SELECT reltablespace, oid::pg_catalog.regclass FROM "
						   "pg_catalog.pg_class WHERE reltablespace <> 0 AND " CREATED);
	appendStringInfo(
		script,
		"DO $$DECLARE t record; BEGIN\n"
		"FOR t IN SELECT c.oid::pg_catalog.regclass AS name,\n"
		"COALESCE(placed.space, named.space, '%s') AS space FROM pg_catalog.pg_class c\n"
		"LEFT JOIN pg_catalog.pg_tablespace s ON s.oid = c.reltablespace\n"
		"LEFT JOIN (%s) placed (space, name)\n"
		"ON placed.name = c.oid::pg_catalog.regclass::pg_catalog.text\n"
		"LEFT JOIN (%s) named (space, name) ON named.name = s.spcname\n"
		"WHERE c.relkind IN ('r', 'i', 'm', 'p', 'I') AND NOT c.relisshared\n"
		"AND c.relnamespace <> 'pg_toast'::pg_catalog.regnamespace\n"
		"AND (s.oid IS NOT NULL OR placed.space IS NOT NULL)\n"
		"LOOP EXECUTE pg_catalog.format('ALTER TABLE %%s SET TABLESPACE %%I', t.name, t.space);\n"
		"COMMIT; END LOOP; END$$" END_COMMAND,
		name_in_copy(database->own_tablespace), values_list(placed),
		values_list(own_tablespaces()));
}

/* Avoids DROP TABLESPACE, which fails on the files of transactions that never committed. */
static const char drop_sender_tablespaces[] =
	"DO $$BEGIN\n"
	"IF EXISTS (SELECT FROM pg_catalog.pg_class WHERE reltablespace IN " OF_SENDER ")\n"
	"OR EXISTS (SELECT FROM pg_catalog.pg_database WHERE dattablespace IN " OF_SENDER ")\n"
	"THEN RAISE 'could not empty a tablespace of the sender'; END IF;\n"
	"DELETE FROM pg_catalog.pg_shdepend WHERE objid IN " OF_SENDER "\n"
	"AND classid = 'pg_catalog.pg_tablespace'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_shdepend WHERE refobjid IN " OF_SENDER "\n"
	"AND refclassid = 'pg_catalog.pg_tablespace'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_shdescription WHERE objoid IN " OF_SENDER "\n"
	"AND classoid = 'pg_catalog.pg_tablespace'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_tablespace WHERE oid IN " OF_SENDER ";\n"
	"END$$" END_COMMAND;

void tablespaces_create(StringInfo script)
{
	List *own = own_tablespaces();
	ListCell *cell;

	sender_directories = copy_list_directory(LINKS, ERROR);
	/* A user may have chosen a name with our prefix. */
	appendStringInfoString(script, "UPDATE pg_catalog.pg_tablespace SET spcname = "
								   "pg_catalog.concat('nodedb_drop_', oid) WHERE "
								   "pg_catalog.starts_with(spcname, 'nodedb_keep_')" END_COMMAND);
	foreach (cell, own)
	{
		Oid oid = atooid(((char **) lfirst(cell))[0]);

		appendStringInfo(script, "CREATE TABLESPACE %s LOCATION %s" END_COMMAND, name_in_copy(oid),
						 standalone_literal(make_staging_directory(oid)));
	}
}

void tablespaces_finish(StringInfo script)
{
	List *own = own_tablespaces();
	ListCell *cell;

	appendStringInfoString(script, drop_sender_tablespaces);
	foreach (cell, own)
	{
		char **row = lfirst(cell);

		appendStringInfo(
			script,
			"UPDATE pg_catalog.pg_tablespace SET spcname = %s WHERE spcname = '%s'" END_COMMAND,
			standalone_literal(row[1]), name_in_copy(atooid(row[0])));
	}
}

void tablespaces_link(void)
{
	List *names;
	ListCell *cell;

	foreach (cell, sender_directories)
		copy_remove_tree(psprintf("%s/%s", LINKS, (char *) lfirst(cell)));
	names = copy_list_directory(LINKS, ERROR);
	foreach (cell, names)
	{
		char *link = psprintf("%s/%s", LINKS, (char *) lfirst(cell));
		char location[MAXPGPATH];
		ssize_t len = readlink(link, location, sizeof(location) - 1);

		if (len < 0 && errno == EINVAL)
			continue; /* in place */
		location[Max(len, 0)] = '\0';
		get_parent_directory(location);
		if (len < 0 || unlink(link) != 0 || symlink(location, link) != 0)
			ereport(ERROR, (errcode_for_file_access(),
							errmsg("could not create symbolic link \"%s\": %m", link)));
	}
}

char *tablespaces_signature(void)
{
	List *rows = own_query("SELECT pg_catalog.encode(pg_catalog.sha256(pg_catalog.textsend("
						   "pg_catalog.array_agg((oid, spcname) ORDER BY oid)::pg_catalog.text)), "
						   "'hex') FROM pg_catalog.pg_tablespace");

	return ((char **) linitial(rows))[0];
}
