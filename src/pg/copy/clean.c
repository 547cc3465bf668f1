/*
 * clean.c: removes from a recovered copy what belongs to the sender alone, and recreates this
 * server's standard databases in it.
 *
 * Invariants:
 * 1. Of the sender's databases only the replicated one and template0 remain.
 * 2. No other server is contacted: a subscription's publisher still serves the sender.
 * 3. The sender's other databases have no content in the copy, so nothing connects to them. They
 *    are named by OID, because their names may be in any encoding.
 */
#include "copy/prepare.h"

#include "access/transam.h"

#define DATABASES_FILE COPY_INCOMING "/databases"
#define REPLICATED_FILE COPY_INCOMING "/replicated"

#define OTHER_DATABASE "datname NOT IN ('template0', pg_catalog.current_database())"
#define STANDARD_DATABASE "datname IN ('postgres', 'template1') AND " OTHER_DATABASE

/* Each drop is committed, because one transaction could not lock any number of tables. */
static const char drop_local_objects[] =
	"DO $$DECLARE t record; BEGIN\n"
	"FOR t IN SELECT c.oid::pg_catalog.regclass::pg_catalog.text AS name, c.relkind\n"
	"FROM pg_catalog.pg_class c WHERE (" OWN_TABLE
	") OR c.relkind = 'p' AND c.relpersistence = 't'\n"
	"LOOP EXECUTE pg_catalog.format('DROP %s TABLE IF EXISTS %s CASCADE',\n"
	"CASE t.relkind WHEN 'f' THEN 'FOREIGN' END, t.name); COMMIT; END LOOP;\n"
	"FOR t IN SELECT srvname FROM pg_catalog.pg_foreign_server s\n"
	"WHERE " OWN_NOT_IN_EXTENSION(
		"pg_foreign_server",
		"s.oid") "\n"
				 "LOOP EXECUTE pg_catalog.format('DROP SERVER %I CASCADE', t.srvname); END LOOP;\n"
				 "FOR t IN SELECT fdwname FROM pg_catalog.pg_foreign_data_wrapper w\n"
				 "WHERE " OWN_NOT_IN_EXTENSION(
					 "pg_foreign_data_wrapper",
					 "w.oid") "\n"
							  "LOOP EXECUTE pg_catalog.format('DROP FOREIGN DATA WRAPPER %I "
							  "CASCADE', t.fdwname); END LOOP;\n"
							  "END$$" END_COMMAND;

/* An object that an earlier drop has taken with it is no longer found. */
static const char drop_labelled_objects[] =
	"DO $$DECLARE t record; BEGIN LOOP\n" OWN_LABELLED_OBJECTS " LIMIT 1 INTO t;\n"
	"EXIT WHEN NOT FOUND;\n"
	"EXECUTE pg_catalog.format('DROP %s %s CASCADE', t.type, t.identity); COMMIT;\n"
	"END LOOP; END$$" END_COMMAND;

/* No trigger fires: a user with the TRIGGER privilege may have added one. */
static const char delete_extension_rows[] =
	"DO $$DECLARE t record; BEGIN\n"
	"SET LOCAL session_replication_role = replica;\n"
	"FOR t IN " OWN_EXTENSION_ROWS "\n"
	"LOOP EXECUTE pg_catalog.format('DELETE FROM ONLY %s %s', t.name, t.clause); END LOOP;\n"
	"END$$" END_COMMAND;

/* Avoids lo_unlink(), which the planner hook would turn into a replicated change. */
static const char drop_local_large_objects[] =
	"DO $$DECLARE gone pg_catalog.oid[]; BEGIN\n"
	"IF pg_catalog.to_regclass('nodedb.large_objects') IS NULL THEN RETURN; END IF;\n"
	"gone := ARRAY(SELECT oid FROM pg_catalog.pg_largeobject_metadata\n"
	"EXCEPT SELECT object FROM nodedb.large_objects);\n"
	"DELETE FROM pg_catalog.pg_largeobject WHERE loid = ANY (gone);\n"
	"DELETE FROM pg_catalog.pg_largeobject_metadata WHERE oid = ANY (gone);\n"
	"DELETE FROM pg_catalog.pg_description WHERE objoid = ANY (gone)\n"
	"AND classoid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_shdepend WHERE objid = ANY (gone)\n"
	"AND classid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass;\n"
	"END$$" END_COMMAND;

/* Avoids DROP SUBSCRIPTION, which works only in the subscription's database. */
static const char drop_subscriptions[] =
	"DELETE FROM pg_catalog.pg_subscription_rel;\n"
	"DELETE FROM pg_catalog.pg_subscription;\n"
	"DELETE FROM pg_catalog.pg_shdepend\n"
	"WHERE classid = 'pg_catalog.pg_subscription'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_description\n"
	"WHERE classoid = 'pg_catalog.pg_subscription'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_replication_origin" END_COMMAND;

char *clean_survey(void)
{
	return psprintf(
		"%s%s",
		standalone_export("SELECT oid FROM pg_catalog.pg_database WHERE " OTHER_DATABASE,
						  DATABASES_FILE),
		standalone_export("SELECT pg_catalog.unnest(ARRAY[oid, dattablespace]) FROM "
						  "pg_catalog.pg_database WHERE datname = pg_catalog.current_database()",
						  REPLICATED_FILE));
}

static void drop_databases(StringInfo script)
{
	List *databases = standalone_import(DATABASES_FILE);
	ListCell *cell;

	appendStringInfoString(
		script,
		"UPDATE pg_catalog.pg_database SET datistemplate = false, "
		"datname = pg_catalog.concat('nodedb_drop_', oid) WHERE " OTHER_DATABASE END_COMMAND);
	foreach (cell, databases)
		appendStringInfo(script, "DROP DATABASE nodedb_drop_%u" END_COMMAND,
						 atooid((char *) lfirst(cell)));
}

/* These databases are empty on this server, or their content may be discarded (own.c). */
static void create_standard_databases(StringInfo script, Oid replicated)
{
	/* The column with the provider's locale has different names in different major versions. */
	List *rows = own_query(
		"SELECT oid, pg_catalog.format('%I TEMPLATE template0 STRATEGY file_copy ENCODING %s "
		"LC_COLLATE %L LC_CTYPE %L IS_TEMPLATE %s ALLOW_CONNECTIONS %s CONNECTION LIMIT %s %s', "
		"datname, encoding, datcollate, datctype, datistemplate::pg_catalog.text, "
		"datallowconn::pg_catalog.text, GREATEST(datconnlimit, -1), pg_catalog.format("
		"CASE datlocprovider WHEN 'i' THEN 'LOCALE_PROVIDER icu ICU_LOCALE %L' "
		"WHEN 'b' THEN 'LOCALE_PROVIDER builtin BUILTIN_LOCALE %L' ELSE 'LOCALE_PROVIDER libc' "
		"END, "
		"COALESCE(pg_catalog.to_jsonb(d) ->> 'datlocale', "
		"pg_catalog.to_jsonb(d) ->> 'daticulocale'))) "
		"FROM pg_catalog.pg_database d WHERE " STANDARD_DATABASE);
	ListCell *cell;

	foreach (cell, rows)
	{
		char **row = lfirst(cell);
		Oid oid = atooid(row[0]);

		appendStringInfo(script, "CREATE DATABASE %s", row[1]);
		if (oid < FirstNormalObjectId && oid != replicated)
			appendStringInfo(script, " OID %u", oid);
		appendStringInfoString(script, END_COMMAND);
	}
}

/*
 * For the standard databases and the tablespaces. A role that the cluster has dropped is skipped.
 */
static void restore_privileges_and_settings(StringInfo script)
{
	List *rows = own_query(
		"WITH kept (kind, name, owner, acl, comment) AS ("
		"SELECT 'DATABASE', datname, datdba, datacl, "
		"pg_catalog.shobj_description(oid, 'pg_database') "
		"FROM pg_catalog.pg_database WHERE " STANDARD_DATABASE " UNION ALL "
		"SELECT 'TABLESPACE', spcname, spcowner, spcacl, "
		"pg_catalog.shobj_description(oid, 'pg_tablespace') "
		"FROM pg_catalog.pg_tablespace WHERE oid >= 16384::pg_catalog.oid) "
		"SELECT pg_catalog.format('ALTER %s %I OWNER TO %s', kind, name, "
		"owner::pg_catalog.regrole), 1 FROM kept "
		"UNION ALL SELECT pg_catalog.format('COMMENT ON %s %I IS %L', kind, name, comment), 1 "
		"FROM kept "
		"UNION ALL SELECT pg_catalog.format('REVOKE ALL ON %s %I FROM PUBLIC', kind, name), 2 "
		"FROM kept WHERE acl IS NOT NULL "
		"UNION ALL SELECT pg_catalog.format('GRANT %s ON %s %I TO %s %s', privilege_type, kind, "
		"name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::pg_catalog.regrole::pg_catalog.text "
		"END, CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), 3 "
		"FROM kept, pg_catalog.aclexplode(acl) "
		"UNION ALL SELECT pg_catalog.format('UPDATE pg_catalog.pg_tablespace SET spcoptions = %L "
		"WHERE spcname = %L', spcoptions, spcname), 4 FROM pg_catalog.pg_tablespace "
		"UNION ALL SELECT pg_catalog.format('INSERT INTO pg_catalog.pg_db_role_setting SELECT oid, "
		"%L::pg_catalog.regrole, %L FROM pg_catalog.pg_database WHERE datname = %L', "
		"setrole::pg_catalog.regrole, setconfig, datname), 4 FROM pg_catalog.pg_db_role_setting "
		"JOIN pg_catalog.pg_database d ON d.oid = setdatabase WHERE " STANDARD_DATABASE
		" ORDER BY 2");
	ListCell *cell;

	foreach (cell, rows)
		appendStringInfo(
			script,
			"DO $$BEGIN EXECUTE %s; EXCEPTION WHEN undefined_object THEN NULL; END$$" END_COMMAND,
			standalone_literal(((char **) lfirst(cell))[0]));
}

static void empty_directory(const char *path)
{
	copy_remove_tree(path);
	copy_make_directory(path);
}

void clean_copy(void)
{
	List *replicated = standalone_import(REPLICATED_FILE);
	StringInfoData script;

	/*
	 * After a shutdown every prepared transaction has a file here. Without it the transaction
	 * counts as aborted by a crash. ROLLBACK PREPARED works only in the transaction's database.
	 */
	empty_directory(COPY_INCOMING "/pg_twophase");
	initStringInfo(&script);
	appendStringInfoString(&script, drop_subscriptions);
	appendStringInfoString(&script, drop_local_objects);
	appendStringInfoString(&script, drop_labelled_objects);
	appendStringInfoString(&script, delete_extension_rows);
	appendStringInfoString(&script, drop_local_large_objects);
	cron_script(&script);
	drop_databases(&script);
	create_standard_databases(&script, atooid((char *) linitial(replicated)));
	tablespaces_script(&script, atooid((char *) lsecond(replicated)));
	restore_privileges_and_settings(&script);
	standalone_sql(nodedb_database, script.data);
	/* The state of the sender's replication origins and logical slots. */
	empty_directory(COPY_INCOMING "/pg_logical");
	copy_make_directory(COPY_INCOMING "/pg_logical/mappings");
	copy_make_directory(COPY_INCOMING "/pg_logical/snapshots");
}
