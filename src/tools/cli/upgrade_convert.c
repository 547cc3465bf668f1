/*
 * upgrade_convert.c: builds the new version's files with pg_upgrade, adds nodedb's catalog entries
 * that no dump contains, and puts the files in the place of the old ones.
 *
 * Invariants:
 * 1. The old and the new tables are hard links to the same files, which nothing here writes to.
 * 2. The log, the configuration and all other files of the data directory stay where they are.
 */
#include "upgrade.h"

#include "store/store.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Leaves room for the file name in a sockaddr_un. */
#define SOCKET_DIRECTORY_MAX 85
#define REPORT_BYTES_MAX 1500
/* Does not match the history of a timeline. */
#define SEGMENT_FILES "0???????[!.]*"

/* The rows of a query in the old database become the table "old" in the new one. */
typedef struct Carried
{
	const char *query;
	const char *columns;
	const char *statement;
} Carried;

/* pg_upgrade preserves the OIDs of databases, roles, relations and types, but no others. */
static const Carried carried[] = {
	/* Replicated databases, node-local roles, tokens of dropped roles, and the upgrade's target. */
	{"SELECT * FROM pg_shseclabel WHERE provider ~ '^nodedb( |$)'",
	 "objoid oid, classoid oid, provider text, label text",
	 "INSERT INTO pg_shseclabel TABLE old EXCEPT TABLE pg_shseclabel"},
	/* ALTER ROLE ALL, which includes the cluster's scope. */
	{"SELECT * FROM pg_db_role_setting WHERE setdatabase = 0 AND setrole = 0"
	 " AND current_database() = 'template1'",
	 "setdatabase oid, setrole oid, setconfig text[]",
	 "INSERT INTO pg_db_role_setting TABLE old EXCEPT TABLE pg_db_role_setting"},
	/* The tokens of other dropped objects. */
	{"SELECT * FROM pg_seclabel WHERE provider ~ '^nodedb( |$)' AND objoid = 0",
	 "objoid oid, classoid oid, objsubid int, provider text, label text",
	 "INSERT INTO pg_seclabel TABLE old"},
	/* Data groups and node-local objects. Internal triggers have OIDs in their names. */
	{"SELECT a.*, label FROM (SELECT * FROM pg_seclabel WHERE provider = 'nodedb' AND objoid <> 0"
	 " AND (classoid, objoid) NOT IN (SELECT tableoid, oid FROM pg_trigger WHERE tgisinternal"
	 " UNION ALL SELECT tableoid, oid FROM pg_class WHERE relnamespace = 'pg_toast'::regnamespace)"
	 " OFFSET 0) l,"
	 " pg_identify_object_as_address(classoid, objoid, objsubid) a (type, names, arguments)"
	 " WHERE names[1] !~ '^pg_(toast_)?temp'",
	 "type text, names text[], arguments text[], label text",
	 "INSERT INTO pg_seclabel SELECT objid, classid, objsubid, 'nodedb', label"
	 " FROM (SELECT * FROM old WHERE type <> 'composite type' OFFSET 0) o,"
	 " pg_get_object_address(type, names, arguments) UNION ALL"
	 " SELECT format('%I.%I', VARIADIC names)::regclass, 'pg_class'::regclass, 0, 'nodedb', label"
	 " FROM old WHERE type = 'composite type'"},
	/* The marks of index_named.c, index_outdated.c and index_unshared.c in src/pg/ddl. */
	{"SELECT objid AS index, refclassid AS class, refobjid AS object"
	 " FROM pg_depend JOIN pg_index ON indexrelid = objid, pg_am a"
	 " WHERE classid = 'pg_class'::regclass AND deptype = 'n' AND refobjsubid = 0"
	 " AND amname = 'nodedb' AND (refclassid, refobjid) IN ((a.tableoid, a.oid),"
	 " ('pg_proc'::regclass, amhandler), (classid, indrelid))",
	 "index oid, class oid, object oid",
	 "INSERT INTO pg_depend SELECT c.tableoid, c.oid, 0, class, CASE class WHEN c.tableoid"
	 " THEN object WHEN a.tableoid THEN a.oid ELSE amhandler::oid END, 0, 'n'"
	 " FROM old JOIN pg_class c ON c.oid = index, pg_am a WHERE amname = 'nodedb'"},
	/* nodedb's own tables (src/pg/util/own_table.h). */
	{"SELECT oid FROM pg_class WHERE relrewrite = oid", "oid oid",
	 "UPDATE pg_class SET relrewrite = oid WHERE oid IN (TABLE old)"},
	{0}};

/*
 * Under pg_upgrade, a TOAST table has inherited its table's access method. And nodedb's function
 * needs the signature that PostgreSQL's has in the new version.
 */
static const char adjust_sql[] =
	"UPDATE pg_class SET relam = (SELECT oid FROM pg_am WHERE amname = 'heap')"
	" WHERE relkind = 't' AND relam = (SELECT oid FROM pg_am WHERE amname = 'nodedb');"
	"UPDATE pg_proc p SET (proargtypes, provariadic, proallargtypes, proargmodes, proargnames) ="
	" (b.proargtypes, b.provariadic, b.proallargtypes, b.proargmodes, b.proargnames) FROM pg_proc b"
	" WHERE p.prosrc = 'nodedb_publication_tables' AND b.prosrc = p.proname::text"
	" AND b.pronamespace = 'pg_catalog'::regnamespace;";

bool upgrade_create_new(const Upgrade *u)
{
	/* Checksums are the default since PostgreSQL 18. pg_upgrade copies the locale. */
	const char *no_checksums = u->new_major >= 18 ? "--no-data-checksums" : NULL;
	struct stat data;

	if (stat(".", &data) != 0)
		return host_fail("find", u->data);
	return host_run(RUN_HELPER,
					WORDS(format("%s/initdb", u->new_bindir), "-D", (NEW_DATA), "-A", "trust", "-U",
						  fact_get("superuser"), "--locale=C", "--encoding=UTF8", "--wal-segsize",
						  fact_get("segment_mb"), (data.st_mode & S_IRGRP) != 0 ? "-Ng" : "-N",
						  fact_is("checksums", "on") ? "--data-checksums" : no_checksums),
					NULL) &&
		   host_write(NEW_DATA "/" START_GUARD, "") &&
		   host_write(NEW_DATA "/postgresql.conf", fact_get("settings")) &&
		   host_write(WORK "/old.conf",
					  format("include '%s'\n%s", fact_get("config_file"), fact_get("settings")));
}

bool upgrade_run_sql(const Upgrade *u, bool is_new, const char *database, const char *sql)
{
	return host_write(WORK "/script", format("%s\n", sql)) &&
		   host_run(RUN_HELPER,
					WORDS(format("%s/postgres", is_new ? u->new_bindir : fact_get("old_bindir")),
						  "--single", "-b", "-D", is_new ? NEW_DATA : ".", "-c",
						  is_new ? "config_file=" NEW_DATA "/postgresql.conf"
								 : "config_file=" WORK "/old.conf",
						  "--shared_preload_libraries=nodedb", "--exit_on_error=on",
						  "--search_path=pg_catalog", "--statement_timeout=0", "--jit=off",
						  "--client_encoding=SQL_ASCII", "--", database),
					WORK "/script");
}

/* pg_upgrade's message refers to files that are about to be removed. */
static void show_reports(const char *output)
{
	glob_t files = host_list(NEW_DATA "/pg_upgrade_output.d/*/*.txt");

	(void) glob(NEW_DATA "/pg_upgrade_output.d/*/log/*.log", GLOB_APPEND, NULL, &files);
	for (size_t i = 0; i < files.gl_pathc; i++)
	{
		const char *name = strrchr(files.gl_pathv[i], '/') + 1;
		const char *text = strstr(output, name) != NULL ? host_read(files.gl_pathv[i]) : "";
		size_t length = strlen(text);

		if (length > 0)
			report_detail("%s ends with:\n%s", name,
						  text + (length > REPORT_BYTES_MAX ? length - REPORT_BYTES_MAX : 0));
	}
}

bool upgrade_run_pg_upgrade(const Upgrade *u, bool only_checks)
{
	char temporary[] = "/tmp/nodedb-upgrade-XXXXXX";
	const char *sockets = format("%s/" WORK, u->data);
	const char *old_options = format("-c config_file='%1$s/" WORK "/old.conf' -c ssl=off"
									 " -c hba_file='%1$s/" NEW_DATA "/pg_hba.conf'"
									 " -c synchronous_standby_names=",
									 u->data);
	const char *last = u->new_major >= 18 ? "--no-statistics" : NULL;
	bool done;

	if ((strlen(sockets) > SOCKET_DIRECTORY_MAX || strchr(sockets, ',') != NULL) &&
		(sockets = mkdtemp(temporary)) == NULL)
		return host_fail("create", temporary);
	/* The check logs in to the running server. */
	host_helper_password = only_checks ? PQpass(u->server.conn) : NULL;
	done = host_run(
		RUN_HELPER,
		WORDS(format("%s/pg_upgrade", u->new_bindir), "--link", "-b", fact_get("old_bindir"), "-d",
			  u->data, "-D", format("%s/" NEW_DATA, u->data), "-U", fact_get("superuser"), "-s",
			  sockets, "-p", fact_get("port"), "-P", fact_is("port", "50432") ? "50433" : "50432",
			  "-o", old_options, only_checks ? "--check" : last),
		NULL);
	host_helper_password = NULL;
	/* This script would delete the data directory. */
	done = host_remove("delete_old_cluster.sh") && done;
	if (done && only_checks && strstr(host_read(OUTPUT), " warning\n") != NULL)
		report_warning("pg_upgrade reports:\n%s", host_read(OUTPUT));
	show_reports(host_read(OUTPUT));
	if (sockets == temporary)
		rmdir(temporary);
	return done;
}

/* The rows travel as JSON, because binary upgrade mode cannot create a table to copy them into. */
static char *carry_script(const Upgrade *u, bool is_new, const char *database_oid)
{
	char *script = format("%s", is_new ? adjust_sql : "");

	for (int i = 0; carried[i].query != NULL; i++)
	{
		char *file = format("%s/" WORK "/rows.%s.%d", u->data, database_oid, i);

		if (is_new)
			script = format(
				"%sWITH old AS MATERIALIZED (SELECT * FROM "
				"json_to_recordset(convert_from(decode(rtrim("
				"pg_read_file('%s'), chr(10)), 'hex'), getdatabaseencoding())::json) r (%s)) %s;",
				script, file, carried[i].columns, carried[i].statement);
		else
			script = format("%sCOPY (SELECT encode(convert_to(coalesce(json_agg(r), '[]')::text,"
							" getdatabaseencoding()), 'hex') FROM (%s) r) TO '%s';",
							script, carried[i].query, file);
	}
	return script;
}

static bool carry_entries(const Upgrade *u, bool is_new)
{
	for (int i = 0; i < PQntuples(u->databases); i++)
	{
		size_t length;
		char *name =
			(char *) PQunescapeBytea((unsigned char *) PQgetvalue(u->databases, i, 1), &length);

		if (name == NULL)
			return host_fail("decode", PQgetvalue(u->databases, i, 1));
		if (!upgrade_run_sql(u, is_new, format("%.*s", (int) length, name),
							 carry_script(u, is_new, PQgetvalue(u->databases, i, 0))))
			return false;
	}
	return true;
}

static bool copy_files(const char *pattern, const char *directory)
{
	glob_t files = host_list(pattern);

	for (size_t i = 0; i < files.gl_pathc; i++)
		if (!host_run(RUN_HELPER, WORDS("cp", "-R", files.gl_pathv[i], directory), NULL) ||
			!host_sync(format("%s%s", directory, strrchr(files.gl_pathv[i], '/'))))
			return false;
	return host_sync(directory);
}

/* pg_upgrade returns to timeline 1, but nodedb takes another timeline for another node's rows. */
static bool keep_timeline(const Upgrade *u)
{
	return host_run(RUN_HELPER,
					WORDS(format("%s/pg_resetwal", u->new_bindir), "-D", (NEW_DATA), "-l",
						  format("%s%016d", fact_get("timeline"), 0)),
					NULL);
}

bool upgrade_convert(const Upgrade *u)
{
	report_step("running pg_upgrade");
	if (!carry_entries(u, false) || !upgrade_run_pg_upgrade(u, false))
		return false;
	report_step("restoring the node's catalog entries");
	return carry_entries(u, true) && copy_files("global/nodedb*", NEW_DATA "/global") &&
		   upgrade_run_sql(u, true, "template1",
						   format("COPY (SELECT system_identifier FROM pg_control_system())"
								  " TO '%s/" WORK "/answer'",
								  u->data)) &&
		   fact_set("identifier", fact_get("answer")) && keep_timeline(u);
}

bool upgrade_undo_conversion(void)
{
	/* pg_upgrade renames this file before it makes the first link. */
	if (!host_exists("global/pg_control") &&
		!host_rename("global/pg_control.old", "global/pg_control"))
		return false;
	return host_remove(format(NEW_DATA "/pg_tblspc/*/PG_%s_*", fact_get("new_major"))) &&
		   host_remove(NEW_DATA);
}

/* ---- the exchange ---- */

bool upgrade_replaces(const char *name)
{
	return strchr(name, '.') == NULL && strcmp(name, "pg_wal") != 0 &&
		   strcmp(name, "pg_stat_tmp") != 0;
}

/* The identity names the server that may use the log. */
static bool reassign_identity(const char *directory)
{
	StoreIdentity identity;
	uint64_t inode;
	Vfs *vfs;
	NdStatus status = vfs_posix_create(&vfs);

	if (status == ND_OK)
	{
		status = store_identity_read(vfs, directory, &identity, &inode);
		identity.host_id = (uint64_t) strtoll(fact_get("identifier"), NULL, 10);
		if (status == ND_OK)
			status = store_identity_write(vfs, directory, &identity);
		vfs_posix_destroy(vfs);
	}
	if (status != ND_OK)
		report_error("could not update \"%s/identity\": %s", directory, nd_status_text(status));
	return status == ND_OK;
}

/* What remains in NEW_DATA has not been moved yet, so a repeated call continues the work. */
bool upgrade_exchange(void)
{
	glob_t entries = host_list(NEW_DATA "/*");

	if (mkdir(OLD_DATA, S_IRWXU) != 0 && errno != EEXIST)
		return host_fail("create", OLD_DATA);
	for (size_t i = 0; i < entries.gl_pathc; i++)
	{
		const char *name = entries.gl_pathv[i] + strlen(NEW_DATA "/");

		if (upgrade_replaces(name) &&
			((host_exists(name) && !host_rename(name, format(OLD_DATA "/%s", name))) ||
			 !host_rename(entries.gl_pathv[i], name)))
			return false;
	}
	/* pg_wal can be on another disk. */
	return host_remove("pg_wal/" SEGMENT_FILES) && host_remove("pg_wal/*/" SEGMENT_FILES) &&
		   copy_files(NEW_DATA "/pg_wal/*", "pg_wal") &&
		   reassign_identity(fact_get("log_directory")) && reassign_identity("nodedb.member");
}
