/*
 * check.c: the command check, which inspects a server before it creates or joins a cluster.
 *
 * The server may not have loaded the library yet, so the queries use only PostgreSQL's catalogs.
 * They predict what the server checks when it joins (src/pg/shared/node_properties.c).
 *
 * Invariants:
 * 1. Nothing is changed on either server.
 * 2. Every line of output is a setting or a comment, so all of it can go into postgresql.conf.
 */
#include "server.h"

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
	" 'scope', current_setting('nodedb.scope', true),"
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
	RULE("SELECT why, name, 'on' FROM (VALUES"
		 " ('restart_after_crash', 'A node restarts by itself after it has received a copy.'),"
		 " ('fsync', 'Without fsync, a power failure can corrupt the tables of this node.')"
		 ") v (name, why) WHERE NOT current_setting(name)::boolean"),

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
	RULE("SELECT format('Move or drop database \"%s\". This server would refuse the copy of the"
		 " cluster''s data that replaces it.', datname)" NO_SETTING " FROM facts, pg_database"
		 " WHERE member ->> 'scope' = 'server' AND here ->> 'scope' IS DISTINCT FROM 'server'"
		 " AND datname NOT IN ('postgres', 'template0', 'template1', member ->> 'home')"),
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
	PGresult *databases = server_query(member,
									   "SELECT name FROM nodedb.databases JOIN pg_database"
									   " ON datname = name WHERE replicated AND datallowconn"
									   " AND name <> current_database()",
									   NO_PARAMETERS);
	bool complete = databases != NULL;

	for (int i = 0; complete && i < PQntuples(databases); i++)
	{
		char *before = *facts;

		complete = server_reconnect(member, PQgetvalue(databases, i, 0)) &&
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

/* --against takes a host or a connection string. The other connection options also apply. */
static bool read_member_facts(Server *member, const Options *options, char **facts)
{
	Options member_options = *options;

	if (is_connection_string(options->against))
		member_options.dbname = options->against;
	else
	{
		member_options.host = options->against;
		member_options.dbname = NULL;
	}
	server_init(member, &member_options);
	return server_open_member(member) && read_facts(member, facts) &&
		   add_other_extensions(member, facts);
}

ExitStatus command_check(const Options *options)
{
	Server server;
	Server member;
	char *facts = NULL;
	char *member_facts = NULL;
	int problems = 0;

	server_init(&server, options);
	if (!server_open(&server) || !read_facts(&server, &facts))
		return server_report(&server);
	if (options->against != NULL && !read_member_facts(&member, options, &member_facts))
	{
		report_error("could not inspect the member that --against names");
		return server_report(&member);
	}
	for (size_t i = 0; i < sizeof(rules) / sizeof(rules[0]); i++)
	{
		int found = apply_rule(&server, rules[i], facts, member_facts);

		if (found < 0)
			return server_report(&server);
		problems += found;
	}
	if (problems == 0)
		puts("# Nothing needs to change.");
	return problems == 0 ? EXIT_DONE : EXIT_FAILED;
}
