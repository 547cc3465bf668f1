/*
 * check.c: the command check, which inspects a server before it creates or joins a cluster.
 *
 * The server may not have loaded the library yet, so the queries use only PostgreSQL's catalogs.
 * They predict what the server checks when it joins (src/pg/state/member/node_properties.c).
 *
 * Invariants:
 * 1. Nothing is changed on either server.
 * 2. Every line of output is a setting or a comment, so all of it can go into postgresql.conf.
 */
#include "adoption.h"
#include "own_objects.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

/*
 * Describes a server as a JSON object. Without the library, a setting of nodedb is whatever the
 * configuration file says, or its default.
 */
static const char facts_sql[] =
	"SELECT jsonb_build_object("
	" 'major', current_setting('server_version_num')::int / 10000,"
	" 'architecture', substring(version() from ' on ([^-, ]+)'),"
	" 'libc', (SELECT pg_collation_actual_version(oid) FROM pg_collation WHERE collprovider = 'c'"
	"  AND collversion IS NOT NULL LIMIT 1),"
	" 'icu', (SELECT pg_collation_actual_version(oid) FROM pg_collation"
	"  WHERE collname = 'und-x-icu' AND collnamespace = 'pg_catalog'::regnamespace),"
	" 'home', $1::text,"
	" 'locale', (SELECT concat_ws(', ', pg_encoding_to_char(encoding), datcollate, datctype,"
	"  to_jsonb(d) ->> 'daticulocale', to_jsonb(d) ->> 'datlocale') FROM pg_database d"
	"  WHERE datname = $1),"
	" 'election_timeout', coalesce(current_setting('nodedb.election_timeout', true), '600ms'),"
	" 'max_groups', coalesce(current_setting('nodedb.max_groups', true), '64'),"
	" 'wal_level', current_setting('wal_level'),"
	" 'has_certificate', current_setting('nodedb.tls_cert_file', true) <> '',"
	" 'tls', (SELECT jsonb_object_agg(file, coalesce((SELECT setting FROM pg_file_settings"
	"  WHERE name = 'nodedb.tls_' || file ORDER BY seqno DESC LIMIT 1),"
	"  current_setting('nodedb.tls_' || file, true), ''))"
	"  FROM unnest('{cert_file, key_file, ca_file}'::text[]) file),"
	" 'libraries', (SELECT coalesce(jsonb_agg(library ORDER BY n), '[]')"
	"  FROM unnest(string_to_array(coalesce((SELECT setting FROM pg_file_settings"
	"   WHERE name = 'shared_preload_libraries' ORDER BY seqno DESC LIMIT 1),"
	"   current_setting('shared_preload_libraries')), ',')) WITH ORDINALITY u (item, n),"
	"  btrim(item) library WHERE library <> ''),"
	" 'extensions', (SELECT jsonb_object_agg(extname, extversion) FROM pg_extension))";

/*
 * Each rule returns a row for each problem: a sentence, and optionally a setting and its value. It
 * can read the facts about this server as "here" and about the member as "member", which is null
 * without --against.
 */
#define RULE(query)                                                                                \
	"WITH facts AS (SELECT $1::jsonb AS here, $2::jsonb AS member),"                               \
	" problems (problem, name, value) AS (" query ")"                                              \
	" SELECT problem, name, replace(replace(value, E'\\\\', E'\\\\\\\\'), '''', ''''''),"          \
	" sourcefile LIKE '%/postgresql.auto.conf' FROM problems LEFT JOIN pg_settings USING (name)"
#define NO_SETTING ", NULL::text, NULL::text"
#define IS_NODEDB "~ '(^|[/\"])nodedb([.]so)?\"?$'"

static const char *const rules[] = {
	RULE("SELECT 'nodedb needs PostgreSQL 15 to 18.'" NO_SETTING
		 " FROM facts WHERE (here ->> 'major')::int NOT BETWEEN 15 AND 18"),
	RULE("SELECT 'This server is a standby. A node must be a primary.'" NO_SETTING
		 " WHERE pg_is_in_recovery()"),
	RULE("SELECT 'Install the nodedb package for this server before you restart it.'" NO_SETTING
		 " WHERE NOT EXISTS (SELECT FROM pg_available_extensions WHERE name = 'nodedb')"),
	RULE("SELECT 'Install and load nodedb on the standbys of this server first. The library raises"
		 " max_worker_processes, and a standby with a lower value stops its recovery.'" NO_SETTING
		 " WHERE NOT EXISTS (SELECT FROM pg_settings WHERE name = 'nodedb.database') AND EXISTS"
		 " (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary"
		 "  UNION ALL SELECT FROM pg_stat_replication r JOIN pg_stat_activity USING (pid)"
		 "  WHERE datid IS NULL AND r.state <> 'backup')"),
	RULE("SELECT 'The server must load ' || string_agg(library, ', ') || '. This needs a restart.',"
		 " 'shared_preload_libraries', concat_ws(', ', (SELECT string_agg(l, ', ')"
		 "  FROM facts, jsonb_array_elements_text(here -> 'libraries') l), string_agg(library, ', "
		 "'))"
		 " FROM facts, LATERAL (SELECT l FROM jsonb_array_elements_text(member -> 'libraries') l"
		 "  WHERE NOT l " IS_NODEDB " AND NOT here -> 'libraries' ? l"
		 "  UNION ALL SELECT 'nodedb' WHERE NOT EXISTS (SELECT"
		 "  FROM jsonb_array_elements_text(here -> 'libraries') l WHERE l " IS_NODEDB ")"
		 " ) missing (library) HAVING count(*) > 0"),
	RULE("SELECT 'Restart the server, so that it loads nodedb.'" NO_SETTING
		 " FROM facts WHERE NOT EXISTS (SELECT FROM pg_settings WHERE name = 'nodedb.database')"
		 " AND EXISTS (SELECT FROM jsonb_array_elements_text(here -> 'libraries') l"
		 " WHERE l " IS_NODEDB ")"),
	RULE("SELECT 'Restart the server, so that it uses the new nodedb.tls_* settings.'" NO_SETTING
		 " FROM facts, jsonb_each_text(here -> 'tls') t JOIN pg_settings"
		 " ON name = 'nodedb.tls_' || t.key WHERE setting <> t.value LIMIT 1"),
	RULE("SELECT why, name, 'on' FROM (VALUES"
		 " ('restart_after_crash', 'A node restarts by itself after it has received a copy.'),"
		 " ('fsync', 'Without fsync, a power failure can corrupt the tables of this node.')"
		 ") v (name, why) WHERE NOT current_setting(name)::boolean"),
	RULE("SELECT 'Copying a node needs a replication slot. This needs a restart.',"
		 " 'max_replication_slots', '10' WHERE current_setting('max_replication_slots') = '0'"),

	RULE("SELECT format('The %s is %s here, but %s on the member. Install the same release.', what,"
		 " here ->> key, member ->> key)" NO_SETTING " FROM facts, (VALUES"
		 " ('major', 'PostgreSQL major version'), ('architecture', 'CPU architecture'),"
		 " ('libc', 'version of the C library''s collations'),"
		 " ('icu', 'version of ICU''s collations')) v (key, what)"
		 " WHERE here ->> key <> member ->> key"),
	RULE("SELECT 'All nodes need the same home database. This needs a restart.', 'nodedb.database',"
		 " member ->> 'home' FROM facts WHERE here ->> 'home' <> member ->> 'home'"),
	/* Without the library, the value is not normalized: 1s, 1000ms and 1000 are the same. */
	RULE("SELECT 'All nodes need the same election timeout. This needs a restart.',"
		 " 'nodedb.election_timeout', member ->> 'election_timeout' FROM facts"
		 " WHERE regexp_replace(here ->> 'election_timeout', '^([0-9]+)$', E'\\\\1ms')::interval"
		 " <> (member ->> 'election_timeout')::interval"),
	RULE("SELECT 'This node must be able to hold all Raft groups. This needs a restart.',"
		 " 'nodedb.max_groups', member ->> 'max_groups' FROM facts"
		 " WHERE (here ->> 'max_groups')::int < (member ->> 'max_groups')::int"),
	RULE("SELECT 'Cluster-wide replication slots need logical decoding on every node. This needs a"
		 " restart.', 'wal_level', 'logical' FROM facts"
		 " WHERE member ->> 'wal_level' = 'logical' AND here ->> 'wal_level' <> 'logical'"),
	RULE("SELECT format('Database \"%s\" has the encoding and locale (%s) here, but (%s) on the"
		 " member. Drop it, and \"nodedb join\" creates it correctly.', here ->> 'home',"
		 " here ->> 'locale', member ->> 'locale')" NO_SETTING " FROM facts"
		 " WHERE here ->> 'home' = member ->> 'home' AND here ->> 'locale' <> member ->> 'locale'"),
	RULE("SELECT format('Install version %s of extension \"%s\", which the cluster uses.', value,"
		 " key)" NO_SETTING " FROM facts, jsonb_each_text(member -> 'extensions') WHERE NOT EXISTS"
		 " (SELECT FROM pg_available_extension_versions WHERE name = key AND version = value)"),
	RULE("SELECT 'The cluster uses company certificates. Set nodedb.tls_cert_file,"
		 " nodedb.tls_key_file and nodedb.tls_ca_file. This needs a restart.'" NO_SETTING
		 " FROM facts WHERE (member ->> 'has_certificate')::boolean"
		 " AND here -> 'tls' ->> 'cert_file' = ''"),
};

/* Return the number of problems, or -1 after a failure. */
static int apply_rule(Server *server, const char *rule, const char *here, const char *member)
{
	PGresult *rows = server_query(server, rule, PARAMETERS(here, member));
	int count = rows != NULL ? PQntuples(rows) : -1;

	for (int row = 0; row < count; row++)
	{
		printf("# %s\n", text_one_line(PQgetvalue(rows, row, 0)));
		if (PQgetvalue(rows, row, 3)[0] == 't')
			puts("# postgresql.auto.conf overrides this line, so use ALTER SYSTEM instead.");
		if (!PQgetisnull(rows, row, 1))
			printf("%s = '%s'\n", PQgetvalue(rows, row, 1),
				   text_one_line(PQgetvalue(rows, row, 2)));
	}
	PQclear(rows);
	return count;
}

static bool read_facts(Server *server, char **facts)
{
	if (strcmp(PQparameterStatus(server->conn, "is_superuser"), "on") != 0)
		return server_fail(server, "only a superuser can check a server", NULL,
						   "Use -U, or run the command with sudo -u postgres.");
	return server_value(server, facts_sql, PARAMETERS(server->home), facts);
}

/* Add the extensions of the member's other replicated databases. */
static bool add_other_extensions(Server *member, char **facts)
{
	PGresult *databases =
		server_query(member,
					 "SELECT " SERVER_LOGIN_NAME " FROM nodedb.databases JOIN pg_database"
					 " ON datname = name WHERE replicated AND datallowconn"
					 " AND name <> current_database()",
					 NO_PARAMETERS);
	bool complete = databases != NULL;

	for (int i = 0; complete && i < PQntuples(databases); i++)
	{
		char *before = *facts;

		complete = server_visit(member, PQgetvalue(databases, i, 0)) &&
				   server_value(member,
								"SELECT jsonb_set($1, '{extensions}', ($1::jsonb -> 'extensions')"
								" || jsonb_object_agg(extname, extversion)) FROM pg_extension"
								" HAVING count(*) > 0 UNION ALL SELECT $1 LIMIT 1",
								PARAMETERS(before), facts);
		if (complete)
			free(before);
	}
	PQclear(databases);
	return complete;
}

/* Return the number of problems, or -1 after a failure. */
static int check_tls_files(Server *server, const char *facts)
{
	char *problem = NULL;
	bool has_files;

	/* The check is in a library of the package. Another rule reports a missing package. */
	if (!server_test(server,
					 "SELECT bool_or(set_config('nodedb_check.' || key, value, false) <> '')"
					 " AND EXISTS (SELECT FROM pg_available_extension_versions"
					 " WHERE name = 'nodedb' AND version !~ '^0[.][0-5]$')"
					 " FROM jsonb_each_text($1::jsonb -> 'tls')",
					 PARAMETERS(facts), &has_files))
		return -1;
	if (!has_files)
		return 0;
	if (!server_value(server, "LOAD '$libdir/nodedb_check'", NO_PARAMETERS, NULL) ||
		!server_value(server, "SELECT nullif(current_setting('nodedb_check.problem'), '')",
					  NO_PARAMETERS, &problem))
		return -1;
	if (problem == NULL)
		return 0;
	printf("# Correct the files that nodedb.tls_*_file name: %s.\n", text_one_line(problem));
	free(problem);
	return 1;
}

/* The same. Without a member, the objects are no problem, because init adopts them. */
static int check_own_objects(Server *server, Server *member)
{
	char *objects = NULL;

	if (!own_objects_find(server, member, &objects))
		return -1;
	if (objects == NULL)
		return 0;
	if (member != NULL)
		printf("# This server would refuse the copy of the cluster's data, which replaces %s.\n"
			   "# " OWN_OBJECTS_REMEDY "\n",
			   objects);
	else
		printf(
			"# Before this server joins a cluster, check it with --against, because it has %s.\n",
			objects);
	free(objects);
	return member != NULL;
}

/* The same, for all checks. Also counts the rows of the adoption report. */
static int count_problems(Server *server, Server *member, const char *facts,
						  const char *member_facts, const Options *options, int *adoption_rows)
{
	int problems = check_tls_files(server, facts);
	bool is_member = false;
	int found;

	for (size_t i = 0; problems >= 0 && i < sizeof(rules) / sizeof(rules[0]); i++)
	{
		found = apply_rule(server, rules[i], facts, member_facts);
		problems = found < 0 ? -1 : problems + found;
	}
	if (problems < 0 || (server->has_library && server->extension != NULL &&
						 !server_test(server, "SELECT EXISTS (SELECT FROM nodedb.nodes)",
									  NO_PARAMETERS, &is_member)))
		return -1;
	if (is_member)
		return problems;
	found = check_own_objects(server, member);
	if (found == 0 && member == NULL &&
		(options->scope == NULL || strcmp(options->scope, "server") == 0))
		found = adoption_print_report(server, options->local_databases, adoption_rows);
	return found < 0 ? -1 : problems + found;
}

ExitStatus command_check(const Options *options)
{
	Server server;
	Server member;
	char *facts = NULL;
	char *member_facts = NULL;
	int adoption_rows = 0;
	int problems;

	server_init(&server, options);
	if (!server_open(&server) || !read_facts(&server, &facts))
		return server_report(&server);
	if (options->against != NULL &&
		!(server_open_against(&member, options) && read_facts(&member, &member_facts) &&
		  add_other_extensions(&member, &member_facts) && server_reconnect(&member, member.home)))
	{
		report_error("could not inspect the member that --against names");
		return server_report(&member);
	}
	problems = count_problems(&server, options->against != NULL ? &member : NULL, facts,
							  member_facts, options, &adoption_rows);
	if (problems < 0)
		return server_report(&server);
	if (problems == 0)
		puts(adoption_rows == 0
				 ? "# Nothing needs to change."
				 : "# Nothing needs to change if you accept these effects of \"nodedb init\".");
	return problems == 0 ? EXIT_DONE : EXIT_FAILED;
}
