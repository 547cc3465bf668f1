/*
 * upgrade_check.c: describes the running server, and refuses what the command upgrade cannot
 * preserve. Nothing here changes the node or its cluster.
 */
#include "upgrade.h"

#include "text.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define USE_LOGICAL "Use logical replication, as docs/upgrading.md describes."

/* Each column is a fact. The last one has the settings that a server needs under pg_upgrade. */
static const char facts_sql[] =
	"SELECT current_setting('server_version_num')::int / 10000 AS old_major,"
	" (SELECT setting FROM pg_config WHERE name = 'BINDIR') AS old_bindir,"
	" current_setting('data_directory') AS old_data, current_setting('config_file') AS config_file,"
	" current_setting('port') AS port, pg_get_userbyid(10) AS superuser,"
	" current_setting('data_checksums') AS checksums,"
	" pg_size_bytes(current_setting('wal_segment_size')) >> 20 AS segment_mb,"
	" coalesce(nullif(current_setting('nodedb.directory'), ''), 'nodedb') AS log_directory,"
	" current_setting('archive_mode') AS archive_mode,"
	" current_setting('nodedb.backup_interval') AS backup_interval,"
	" left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) AS timeline,"
	" pg_read_file('postmaster.pid') AS pid_file,"
	" EXISTS (SELECT FROM pg_tablespace WHERE starts_with(pg_tablespace_location(oid),"
	"  current_setting('data_directory') || '/')) AS has_inner_tablespace,"
	" (SELECT string_agg(format(E'%s = ''%s''\\n', name, replace(setting, '''', '''''')), '')"
	"  FROM pg_settings WHERE name IN ('shared_preload_libraries', 'dynamic_library_path',"
	"  'max_locks_per_transaction', 'max_connections', 'max_worker_processes')) AS settings";

typedef struct Obstacle
{
	const char *what;
	const char *names_sql;
	const char *hint;
} Obstacle;

static const Obstacle of_server[] = {
	{"a replication factor", "SELECT nodedb.replication_factor()", USE_LOGICAL},
	{"replication slots", "SELECT slot_name FROM pg_replication_slots",
	 "Drop them, and create them again after the upgrade of the last node."},
	{"subscriptions", "SELECT subname FROM pg_subscription",
	 "Drop them, and create them again after the upgrade of the last node."},
	/* The cluster's origins have higher IDs, and keep their progress in a table. */
	{"node-local replication origins",
	 "SELECT roname FROM pg_replication_origin WHERE roname !~ '^pg_' AND roident < 32768",
	 "Note their positions, and drop them."},
	{"an unfinished node copy",
	 "SELECT step FROM nodedb.copies WHERE direction = 'in' AND step <> 'failed'",
	 "Wait until the node has restarted with it."},
	{"prepared transactions", "SELECT gid FROM pg_prepared_xacts", "Commit or roll back each one."},
	{"WAL that it fails to archive",
	 "SELECT last_failed_wal FROM pg_stat_archiver WHERE current_setting('archive_mode') <> 'off'"
	 " AND last_failed_time > coalesce(last_archived_time, '-infinity')",
	 "Repair archiving first, because the upgrade discards the old WAL."},
	{"databases that allow no connections",
	 "SELECT datname FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'",
	 "Drop them, or use ALTER DATABASE ... ALLOW_CONNECTIONS true."},
	{0}};

static const Obstacle of_database[] = {
	{"unfinished index builds",
	 "SELECT indexrelid::regclass FROM pg_index JOIN pg_class c ON c.oid = indexrelid"
	 " WHERE relfilenode <> 0 AND NOT (indisvalid AND indisready)",
	 "Wait for them, or drop the invalid indexes."},
	{0}};

/* The user's objects that depend on collations of provider %1$s, other than C and POSIX. */
#define COLLATED_SQL                                                                               \
	"WITH c AS (SELECT oid FROM pg_collation WHERE collprovider = '%1$s' AND collversion <> '')"   \
	" SELECT 'the default collation' FROM pg_database WHERE datname = current_database()"          \
	" AND datlocprovider = '%1$s' AND datcollversion <> ''"                                        \
	" UNION SELECT attrelid::regclass::text FROM pg_attribute WHERE attcollation IN (TABLE c)"     \
	" AND NOT attisdropped UNION SELECT pg_describe_object(classid, objid, 0) FROM pg_depend"      \
	" WHERE refclassid = 'pg_collation'::regclass AND refobjid IN (TABLE c)"
#define LIBRARY_SQL                                                                                \
	"SELECT coalesce(min(pg_collation_actual_version(oid)), 'none') FROM pg_collation"             \
	" WHERE collprovider = '%s' AND (collprovider = 'c' OR collname = 'und-x-icu')"

bool upgrade_gather_facts(Upgrade *u)
{
	PGresult *row = server_query(&u->server, facts_sql, NO_PARAMETERS);

	if (row == NULL)
		return report_failure(u);
	for (int i = 0; i < PQnfields(row); i++)
		if (!fact_set(PQfname(row, i), PQgetvalue(row, 0, i)))
			return false;
	if (!fact_is("pid_file", host_read("postmaster.pid")) || host_postmaster(".") == 0)
		return FAIL("Run the command on the node's machine, and connect directly to its server.",
					"the contacted server does not run in \"%s\"", u->data);
	return fact_set("new_major", format("%d", u->new_major)) &&
		   fact_set("was_drained", u->self.is_drained ? "t" : "f");
}

static bool check_obstacles(Upgrade *u, const Obstacle *obstacle, const char *place)
{
	for (; obstacle->what != NULL; obstacle++)
	{
		char *names = NULL;

		if (!server_value(&u->server,
						  format("SELECT string_agg(n::text, ', ') FROM (%s LIMIT 10) o (n)",
								 obstacle->names_sql),
						  NO_PARAMETERS, &names))
			return report_failure(u);
		if (names != NULL)
			return FAIL(obstacle->hint, "cannot upgrade a node with %s%s: %s", obstacle->what,
						place, text_one_line(names));
	}
	return true;
}

static bool check_databases(Upgrade *u, const Obstacle *obstacles)
{
	for (int i = 0; i < PQntuples(u->databases) && !u->self.is_witness; i++)
	{
		if (!server_visit(&u->server, PQgetvalue(u->databases, i, 1)))
			return report_failure(u);
		if (!check_obstacles(u, obstacles, format(" in database \"%s\"", u->server.database)))
			return false;
	}
	return server_reconnect(&u->server, u->server.home) || report_failure(u);
}

bool upgrade_check_node(Upgrade *u)
{
	u->databases = server_query(
		&u->server, "SELECT oid, " SERVER_LOGIN_NAME " FROM pg_database WHERE datallowconn",
		NO_PARAMETERS);
	if (u->databases == NULL)
		return report_failure(u);
	return check_obstacles(u, of_server, "") && check_databases(u, of_database);
}

/* ---- the new version ---- */

/* Run a query for one value on both servers. */
static bool ask_both(Upgrade *u, const char *sql, char **of_old, char **of_new)
{
	if (!server_value(&u->server, sql, NO_PARAMETERS, of_old))
		return report_failure(u);
	if (!upgrade_run_sql(u, true, "postgres",
						 format("COPY (%s) TO '%s/" WORK "/answer'", sql, u->data)))
		return false;
	*of_new = text_trim(fact_get("answer"));
	return true;
}

/* Another library can sort and hash differently, so indexes and the nodes' locks would disagree. */
static bool check_collations(Upgrade *u, const char *provider, const char *library)
{
	char *of_old = NULL;
	char *of_new = NULL;

	if (!ask_both(u, format(LIBRARY_SQL, provider), &of_old, &of_new))
		return false;
	return strcmp(of_old, of_new) == 0 ||
		   check_databases(
			   u, (Obstacle[]){{format("%s collations, whose version would change from %s to %s,",
									   library, of_old, of_new),
								format(COLLATED_SQL, provider),
								"Install a build of PostgreSQL with the same library."},
							   {0}});
}

bool upgrade_check_collations(Upgrade *u)
{
	return check_collations(u, "c", "libc") && check_collations(u, "i", "ICU");
}

static bool check_compression(Upgrade *u)
{
	char *of_old = NULL;
	char *of_new = NULL;

	if (!ask_both(u,
				  "SELECT 'lz4' = ANY (enumvals) FROM pg_settings"
				  " WHERE name = 'default_toast_compression'",
				  &of_old, &of_new))
		return false;
	return of_old[0] == 'f' || of_new[0] == 't' ||
		   FAIL("Install a build of PostgreSQL that supports lz4.",
				"the new server could not read values that are compressed with lz4");
}

/* Settings of the cluster, of roles and of databases must exist in the new version too. */
static bool check_stored_settings(Upgrade *u)
{
	char *of_old = NULL;
	char *of_new = NULL;
	Obstacle unknown[] = {{"settings that the new version lacks", NULL,
						   "Remove them with ALTER SYSTEM, ALTER ROLE or ALTER DATABASE, or from "
						   "postgresql.conf followed by \"nodedb share-settings\"."},
						  {0}};

	if (!ask_both(u, "SELECT quote_literal(array_agg(lower(name))) FROM pg_settings", &of_old,
				  &of_new))
		return false;
	unknown[0].names_sql =
		format("SELECT n FROM (SELECT lower(split_part(unnest(setconfig), '=', 1))"
			   " FROM pg_db_role_setting UNION SELECT name FROM nodedb.shared_settings"
			   " WHERE coalesce(value, base) IS NOT NULL) s (n)"
			   " WHERE strpos(n, '.') = 0 AND n = ANY (%s) AND n <> ALL (%s)",
			   of_old, of_new);
	return u->self.is_witness || check_obstacles(u, unknown, "");
}

/* For this setting, the new program reads the files and loads the libraries as at a start. */
static bool check_configuration(const Upgrade *u)
{
	bool is_valid =
		host_write(NEW_DATA "/postgresql.auto.conf", host_read("postgresql.auto.conf")) &&
		host_run(RUN_HELPER,
				 WORDS("/bin/sh", "-c",
					   format("exec \"$0\" -C shared_memory_size %s \"$@\"", fact_get("arguments")),
					   format("%s/postgres", u->new_bindir), "-b", "-D", (NEW_DATA), "-c",
					   format("config_file=%s", fact_get("config_file")), "-c",
					   format("data_directory=%s/" NEW_DATA, u->data)),
				 NULL);

	if (!is_valid)
		return FAIL("Correct it, and repeat the command.",
					"PostgreSQL %d does not accept this server's configuration", u->new_major);
	return host_write(NEW_DATA "/postgresql.auto.conf", "");
}

/* Without its configuration and environment, pgBackRest cannot reach the real repository. */
static bool check_pgbackrest(const Upgrade *u)
{
	static const char script[] =
		"exec env -i PATH=\"$PATH\" pgbackrest stanza-create --no-config --no-online --stanza=check"
		" --log-level-file=off --pg1-path=\"$0\" --repo1-path=\"$1\" --lock-path=\"$1\"";

	if (u->self.is_witness || fact_is("backup_interval", "0") || fact_is("archive_mode", "off"))
		return true;
	if (!host_remove(WORK "/repository"))
		return false;
	return host_run(RUN_HELPER,
					WORDS("/bin/sh", "-c", script, format("%s/" NEW_DATA, u->data),
						  format("%s/" WORK "/repository", u->data)),
					NULL) ||
		   FAIL("Install a pgBackRest that supports this version, or reset nodedb.backup_interval.",
				"scheduled backups would fail with PostgreSQL %d", u->new_major);
}

static bool check_files(void)
{
	glob_t entries = host_list(NEW_DATA "/*");
	struct stat data;
	struct stat entry;

	if (stat(".", &data) != 0)
		return host_fail("find", ".");
	for (size_t i = 0; i < entries.gl_pathc; i++)
	{
		const char *name = entries.gl_pathv[i] + strlen(NEW_DATA "/");

		if (upgrade_replaces(name) && lstat(name, &entry) == 0 &&
			(S_ISLNK(entry.st_mode) || (S_ISDIR(entry.st_mode) && entry.st_dev != data.st_dev)))
			return FAIL("Move it into the data directory.",
						"cannot upgrade a node whose \"%s\" is a link or a mount point", name);
	}
	return true;
}

/* A running witness refuses to list its tables, so pg_upgrade checks it only after its stop. */
bool upgrade_check_new_version(Upgrade *u)
{
	return check_files() && check_stored_settings(u) && check_configuration(u) &&
		   check_compression(u) && check_pgbackrest(u) && upgrade_check_collations(u) &&
		   (u->self.is_witness || upgrade_run_pg_upgrade(u, true));
}
