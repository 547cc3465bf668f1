/*
 * clean.c: removes from a recovered copy what belongs to the sender alone, and recreates this
 * server's standard databases in it.
 *
 * Invariants:
 * 1. Of the sender's databases only the replicated ones and template0 remain.
 * 2. No other server is contacted: a subscription's publisher still serves the sender.
 * 3. The sender's other databases have no content in the copy, so nothing connects to them. They
 *    are named by OID, because their names may be in any encoding.
 * 4. No part of a replicated table, view or function is dropped with a labeled object.
 */
#include "operate/copy/prepare.h"

#include "nodedb.h"
#include "state/member/databases.h"
#include "state/replica/move_state.h"
#include "state/worker/databases_run.h"

#include "access/transam.h"
#include "miscadmin.h"
#include "storage/fd.h"

#define DATABASES_FILE COPY_INCOMING "/databases"
#define OWN_PART_FILE COPY_INCOMING "/own_part"

#define OTHER_DATABASE "datname <> 'template0' AND NOT " OWN_REPLICATED("oid")

/* Each drop is committed, because one transaction could not lock any number of tables. */
static const char drop_local_objects[] =
	"DO $$DECLARE t record; BEGIN\n"
	"FOR t IN SELECT c.oid::pg_catalog.regclass::pg_catalog.text AS name, c.relkind\n"
	"FROM pg_catalog.pg_class c WHERE (" OWN_TABLE
	") OR c.relkind = 'p' AND c.relpersistence = 't'\n"
	"LOOP EXECUTE pg_catalog.format('DROP %s TABLE IF EXISTS %s CASCADE',\n"
	"CASE t.relkind WHEN 'f' THEN 'FOREIGN' END, t.name); COMMIT; END LOOP;\n"
	"FOR t IN SELECT srvname FROM pg_catalog.pg_foreign_server s WHERE " OWN_SERVER "\n"
	"LOOP EXECUTE pg_catalog.format('DROP SERVER %I CASCADE', t.srvname); END LOOP;\n"
	"FOR t IN SELECT fdwname FROM pg_catalog.pg_foreign_data_wrapper w WHERE " OWN_WRAPPER "\n"
	"LOOP EXECUTE pg_catalog.format('DROP FOREIGN DATA WRAPPER %I CASCADE', t.fdwname); END LOOP;\n"
	"END$$" END_COMMAND;

/*
 * A repair by hand can leave the label on an object that replicated objects need (invariant 4). The
 * search follows references, and leads from an object to its unlabeled parts, such as triggers.
 */
static const char keep_needed_objects[] =
	"WITH RECURSIVE needed (classid, objid) AS (\n"
	"(SELECT tableoid, oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'm', 'v', 'p')\n"
	"AND relpersistence = 'p' AND oid >= 16384::pg_catalog.oid\n"
	"UNION SELECT tableoid, oid FROM pg_catalog.pg_proc WHERE oid >= 16384::pg_catalog.oid\n"
	"EXCEPT SELECT classoid, objoid FROM pg_catalog.pg_seclabel\n"
	"WHERE provider = 'nodedb' AND label = 'local'\n"
	"EXCEPT SELECT classid, objid FROM pg_catalog.pg_depend WHERE deptype IN ('e', 'i'))\n"
	"UNION SELECT step.* FROM needed n, LATERAL (\n"
	"SELECT refclassid, refobjid FROM pg_catalog.pg_depend\n"
	"WHERE classid = n.classid AND objid = n.objid\n"
	"UNION ALL SELECT classid, objid FROM pg_catalog.pg_depend\n"
	"WHERE refclassid = n.classid AND refobjid = n.objid AND deptype IN ('a', 'i')\n"
	"AND classid <> ALL ('{pg_publication_rel,pg_publication_namespace}'::pg_catalog.regclass[])\n"
	"AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger\n"
	"WHERE tableoid = classid AND oid = objid AND tgparentid <> 0)\n"
	"AND (deptype = 'i' OR NOT EXISTS (SELECT FROM pg_catalog.pg_seclabel\n"
	"WHERE objoid = objid AND classoid = classid AND provider = 'nodedb' AND label = 'local'))\n"
	") step) DELETE FROM pg_catalog.pg_seclabel WHERE provider = 'nodedb' AND label = 'local'\n"
	"AND classoid <> 'pg_catalog.pg_extension'::pg_catalog.regclass\n"
	"AND (classoid, objoid) IN (TABLE needed)" END_COMMAND;

/* An object that an earlier drop has taken with it is no longer found. */
static const char drop_labelled_objects[] =
	"DO $$DECLARE t record; BEGIN LOOP\n" OWN_LABELLED_OBJECTS " LIMIT 1 INTO t;\n"
	"EXIT WHEN NOT FOUND;\n"
	"EXECUTE pg_catalog.format('DROP %s %s CASCADE', t.type, t.identity); COMMIT;\n"
	"END LOOP; END$$" END_COMMAND;

/* A client's REINDEX CONCURRENTLY drops these only on the sender. See ddl/index_unshared.c. */
static const char drop_transient_indexes[] =
	"DO $$DECLARE t record; BEGIN\n"
	"FOR t IN SELECT DISTINCT objid::pg_catalog.regclass::pg_catalog.text AS name\n"
	"FROM pg_catalog.pg_depend JOIN pg_catalog.pg_index i ON indexrelid = objid\n"
	"WHERE classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND refclassid = classid\n"
	"AND refobjid = pg_catalog.to_regclass('nodedb.index_builds') AND deptype = 'n'\n"
	"AND NOT indisvalid\n"
	"LOOP EXECUTE pg_catalog.format('DROP INDEX %s', t.name); END LOOP;\n"
	"END$$" END_COMMAND;

/* No trigger fires: a user with the TRIGGER privilege may have added one. */
static const char delete_extension_rows[] =
	"DO $$DECLARE t record; BEGIN\n"
	"SET LOCAL session_replication_role = replica;\n"
	"FOR t IN " OWN_EXTENSION_ROWS "\n"
	"LOOP EXECUTE pg_catalog.format('DELETE FROM ONLY %s %s', t.name, t.clause); END LOOP;\n"
	"END$$" END_COMMAND;

/* Avoids lo_unlink(), which the redirection would turn into a replicated change. */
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
	"AND classid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass AND dbid =\n"
	"(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database());\n"
	"END$$" END_COMMAND;

/* These avoid DROP SUBSCRIPTION, which works only in the subscription's database. */
static const char drop_other_subscriptions[] =
	"DELETE FROM pg_catalog.pg_subscription WHERE subdbid IN\n"
	"(SELECT oid FROM pg_catalog.pg_database WHERE " OTHER_DATABASE ")" END_COMMAND;

static const char drop_subscriptions[] =
	"DO $$DECLARE shared pg_catalog.name[] := '{}'; kept pg_catalog.oid[]; BEGIN\n"
	"IF pg_catalog.to_regclass('nodedb.subscriptions') IS NOT NULL THEN\n"
	"shared := ARRAY(SELECT name FROM nodedb.subscriptions); END IF;\n"
	"DELETE FROM pg_catalog.pg_subscription WHERE subname <> ALL (shared) AND subdbid =\n"
	"(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database());\n"
	"kept := ARRAY(SELECT oid FROM pg_catalog.pg_subscription);\n"
	"DELETE FROM pg_catalog.pg_subscription_rel WHERE srsubid <> ALL (kept);\n"
	"DELETE FROM pg_catalog.pg_shdepend WHERE objid <> ALL (kept)\n"
	"AND classid = 'pg_catalog.pg_subscription'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_description WHERE objoid <> ALL (kept)\n"
	"AND classoid = 'pg_catalog.pg_subscription'::pg_catalog.regclass;\n"
	"DELETE FROM pg_catalog.pg_replication_origin\n"
	"WHERE roident < " CppAsString2(FIRST_CLUSTER_ORIGIN) ";\n"
														  "END$$" END_COMMAND;

char *clean_survey(void)
{
	return psprintf(
		"%s%s%s",
		standalone_export("SELECT oid FROM pg_catalog.pg_database WHERE " OTHER_DATABASE,
						  DATABASES_FILE),
		standalone_export(MOVE_UNREADY_GROUPS_SQL, COPY_UNREADY_FILE), replicated_survey());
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

/*
 * A condition for the standard databases that this server keeps. A replicated database of the copy
 * replaces the one with its name.
 */
static char *kept_standard_databases(List *replicated)
{
	static const char *const names[] = {"postgres", "template1"};
	StringInfoData condition;

	initStringInfo(&condition);
	appendStringInfoString(&condition, OTHER_DATABASE " AND datname IN (NULL");
	for (int i = 0; i < lengthof(names); i++)
	{
		bool is_replaced = false;
		ListCell *cell;

		foreach (cell, replicated)
			is_replaced |= strcmp(((CopiedDatabase *) lfirst(cell))->name, names[i]) == 0;
		if (!is_replaced)
			appendStringInfo(&condition, ", '%s'", names[i]);
	}
	appendStringInfoChar(&condition, ')');
	return condition.data;
}

static bool has_oid(List *replicated, Oid oid)
{
	ListCell *cell;

	foreach (cell, replicated)
		if (((CopiedDatabase *) lfirst(cell))->oid == oid)
			return true;
	return false;
}

/* These databases are empty on this server, or their content may be discarded (own.c). */
static void create_standard_databases(StringInfo script, List *replicated)
{
	/* The column with the provider's locale has different names in different major versions. */
	List *rows = own_query(psprintf(
		"%s WHERE %s",
		"SELECT oid, pg_catalog.format('%I TEMPLATE template0 STRATEGY file_copy ENCODING %s "
		"LC_COLLATE %L LC_CTYPE %L IS_TEMPLATE %s ALLOW_CONNECTIONS %s CONNECTION LIMIT %s %s', "
		"datname, encoding, datcollate, datctype, datistemplate::pg_catalog.text, "
		"datallowconn::pg_catalog.text, GREATEST(datconnlimit, -1), pg_catalog.format("
		"CASE datlocprovider WHEN 'i' THEN 'LOCALE_PROVIDER icu ICU_LOCALE %L' "
		"WHEN 'b' THEN 'LOCALE_PROVIDER builtin BUILTIN_LOCALE %L' ELSE 'LOCALE_PROVIDER libc' "
		"END, "
		"COALESCE(pg_catalog.to_jsonb(d) ->> 'datlocale', "
		"pg_catalog.to_jsonb(d) ->> 'daticulocale'))) "
		"FROM pg_catalog.pg_database d",
		kept_standard_databases(replicated)));
	ListCell *cell;

	foreach (cell, rows)
	{
		char **row = lfirst(cell);
		Oid oid = atooid(row[0]);

		appendStringInfo(script, "CREATE DATABASE %s", row[1]);
		if (oid < FirstNormalObjectId && !has_oid(replicated, oid))
			appendStringInfo(script, " OID %u", oid);
		appendStringInfoString(script, END_COMMAND);
	}
}

/*
 * For the standard databases and the tablespaces. A role that the cluster has dropped is skipped.
 */
static void restore_privileges_and_settings(StringInfo script, List *replicated)
{
	List *rows = own_query(psprintf(
		"WITH standard AS (SELECT * FROM pg_catalog.pg_database WHERE %s), %s",
		kept_standard_databases(replicated),
		"kept (kind, name, owner, acl, comment) AS ("
		"SELECT 'DATABASE', datname, datdba, datacl, "
		"pg_catalog.shobj_description(oid, 'pg_database') "
		"FROM standard UNION ALL "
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
		"JOIN standard d ON d.oid = setdatabase ORDER BY 2"));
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

/* ---- one replicated database ---- */

/* The commands that depend on what this server has in its version of the database. */
static void append_own_part(StringInfo script, const CopiedDatabase *database)
{
	cron_script(script, OidIsValid(database->own_oid));
	tablespaces_move_relations(script, database, OidIsValid(database->own_oid));
}

/* Runs in a worker that is connected to that database. */
static void write_own_part(void *database)
{
	StringInfoData script;

	initStringInfo(&script);
	append_own_part(&script, database);
	copy_write_text(OWN_PART_FILE, script.data);
}

/* Returns false if this server has dropped the database meanwhile. */
static bool fetch_own_part(StringInfo script, CopiedDatabase *database)
{
	char block[BLCKSZ];
	size_t len;
	FILE *file;

	if (!databases_run_unless_dropped(WORKER_DATABASE_TASK, database->own_oid, write_own_part,
									  database, sizeof(*database)))
	{
		database->own_oid = InvalidOid;
		return false;
	}
	file = AllocateFile(OWN_PART_FILE, "r");
	while (file != NULL && (len = fread(block, 1, sizeof(block), file)) > 0)
		appendBinaryStringInfo(script, block, (int) len);
	if (file == NULL || ferror(file))
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read file \"%s\": %m", OWN_PART_FILE)));
	FreeFile(file);
	return true;
}

/* Append the commands for a database. May run the script so far, and reset it. */
static void clean_database(StringInfo script, CopiedDatabase *database)
{
	appendStringInfoString(script, replicated_export_ledger(database));
	appendStringInfoString(script, drop_subscriptions);
	appendStringInfoString(script, drop_local_objects);
	appendStringInfoString(script, keep_needed_objects);
	appendStringInfoString(script, drop_labelled_objects);
	appendStringInfoString(script, drop_transient_indexes);
	appendStringInfoString(script, delete_extension_rows);
	appendStringInfoString(script, drop_local_large_objects);
	appendStringInfoString(script, own_export_objects(database));
	tablespaces_move_database(script, database);
	if (!OidIsValid(database->own_oid) || database->own_oid == MyDatabaseId ||
		!fetch_own_part(script, database))
		append_own_part(script, database);
}

static void run_script(StringInfo script, const CopiedDatabase *database)
{
	standalone_sql(database->name, script->data);
	resetStringInfo(script);
}

/* ---- the whole copy ---- */

void clean_copy(void)
{
	List *replicated = replicated_databases();
	CopiedDatabase *home = linitial(replicated);
	StringInfoData script;
	ListCell *cell;

	/*
	 * After a shutdown every prepared transaction has a file here. Without it the transaction
	 * counts as aborted by a crash. ROLLBACK PREPARED works only in the transaction's database.
	 */
	empty_directory(COPY_INCOMING "/pg_twophase");
	initStringInfo(&script);
	/* A subscription prevents dropping its database. */
	appendStringInfoString(&script, drop_other_subscriptions);
	drop_databases(&script);
	create_standard_databases(&script, replicated);
	tablespaces_create(&script);
	if (list_length(replicated) > 1)
		run_script(&script, home);
	for_each_from(cell, replicated, 1)
	{
		clean_database(&script, lfirst(cell));
		run_script(&script, lfirst(cell));
	}
	clean_database(&script, home);
	tablespaces_finish(&script);
	restore_privileges_and_settings(&script, replicated);
	run_script(&script, home);
	replicated_write_vector(replicated);
	/* The state of the sender's replication origins and logical slots. */
	empty_directory(COPY_INCOMING "/pg_logical");
	copy_make_directory(COPY_INCOMING "/pg_logical/mappings");
	copy_make_directory(COPY_INCOMING "/pg_logical/snapshots");
}
