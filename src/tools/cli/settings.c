/*
 * settings.c: the commands share-settings and share-hba, and the settings in the command status.
 */
#include "settings.h"

#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

#define LOAD_SECONDS 10
#define HBA_BYTES_MAX 65536

/* A cluster that does not share its settings lists only the differences that change results. */
static const char lines_sql[] =
	"WITH d AS MATERIALIZED (TABLE nodedb.setting_differences),"
	" c AS (SELECT current_setting('nodedb.settings_version') <> '0' AS shares),"
	" v AS (SELECT name, setting, changes_results, min(node_id) AS node_id,"
	"  bool_and(is_local) AS is_local, string_agg(node_name || CASE WHEN is_local AND shares"
	"  THEN ' (node-local)' ELSE '' END, ', ' ORDER BY node_id) AS nodes"
	"  FROM d, c WHERE differs AND (shares OR changes_results) GROUP BY 1, 2, 3),"
	" p AS (SELECT pending, node_id, node_name, string_agg(name, ', ' ORDER BY name) AS names"
	"  FROM d WHERE pending IS NOT NULL GROUP BY 1, 2, 3)"
	" SELECT line FROM ("
	" SELECT 1, format('%s: %s is %s', CASE WHEN changes_results THEN 'RESULTS DEPEND ON THE NODE'"
	"  ELSE 'setting differs' END, name, string_agg(format('%L on %s', setting, nodes), '; '"
	"  ORDER BY node_id)) FROM v GROUP BY name, changes_results"
	" UNION ALL SELECT 2, '  what to do: Run \"nodedb share-settings\" on the node whose settings"
	" are right. If a difference remains, use ALTER SYSTEM SET.'"
	" FROM c WHERE EXISTS (SELECT FROM v WHERE name NOT LIKE '%.conf' GROUP BY name"
	"  HAVING NOT shares OR count(*) FILTER (WHERE NOT is_local) > 1)"
	"  AND NOT (shares AND EXISTS (SELECT FROM p))"
	" UNION ALL SELECT 3, '  what to do: Run \"nodedb share-hba\" on the node whose rules are"
	" right.' WHERE EXISTS (SELECT FROM v WHERE name LIKE '%.conf' AND NOT is_local GROUP BY name"
	"  HAVING count(*) > 1)"
	" UNION ALL SELECT 4, format('%s needed on %s for: %s', pending,"
	"  string_agg(node_name, ', ' ORDER BY node_id), names) FROM p GROUP BY pending, names"
	" ) l (part, line) ORDER BY part, line";

static bool can_list_settings(Server *server)
{
	bool can = false;

	return server_test(server,
					   "SELECT coalesce(has_table_privilege("
					   "to_regclass('nodedb.setting_differences'), 'SELECT'), false)",
					   NO_PARAMETERS, &can) &&
		   can;
}

static void print_lines(Server *server)
{
	PGresult *lines = server_query(server, lines_sql, NO_PARAMETERS);

	if (lines == NULL)
		report_warning("could not compare the settings: %s", server->error);
	for (int i = 0; i < PQntuples(lines); i++)
		puts(text_one_line(PQgetvalue(lines, i, 0)));
	PQclear(lines);
}

void settings_print_status(Server *server, const char *status, bool as_json)
{
	bool can_list = can_list_settings(server);
	char *rows = NULL;

	if (can_list && as_json)
		(void) server_value(server,
							"SELECT coalesce(jsonb_agg(d ORDER BY name, node_id), '[]')"
							" FROM nodedb.setting_differences d",
							NO_PARAMETERS, &rows);
	if (rows != NULL)
		printf("%.*s, \"settings\" : %s}\n", (int) strlen(status) - 1, status, rows);
	else
		puts(status);
	if (can_list && !as_json)
		print_lines(server);
	free(rows);
}

void settings_warn_of_restart(Server *server)
{
	char *names = NULL;

	if (server->conn == NULL || !can_list_settings(server))
		return;
	/* A new node is ready a moment before it has loaded the cluster's settings. */
	if (server_wait(
			server,
			"SELECT 'the node is loading its settings' FROM nodedb.settings_versions"
			" WHERE name = 'loaded' AND version > current_setting('nodedb.settings_version')::int",
			NO_PARAMETERS, deadline_after(LOAD_SECONDS)) &&
		server_value(server,
					 "SELECT string_agg(name, ', ' ORDER BY name) FROM pg_settings"
					 " WHERE pending_restart",
					 NO_PARAMETERS, &names) &&
		names != NULL)
	{
		report_warning("this server needs a restart to use the new values of: %s", names);
		report_hint("Restart it before you send clients to it.");
	}
	free(names);
}

/* ---- commands ---- */

static ExitStatus run_share(const Options *options, Operation operation, const char *what)
{
	Server server;
	bool is_current = false;

	server_init(&server, options);
	if (!server_open_member(&server) ||
		!server_test(&server, "SELECT to_regclass('nodedb.shared_settings') IS NOT NULL",
					 NO_PARAMETERS, &is_current))
		return server_report(&server);
	if (!is_current)
	{
		report_error("this command needs version 0.7 of extension \"nodedb\"");
		report_hint("Upgrade all nodes, and run ALTER EXTENSION nodedb UPDATE.");
		return EXIT_FAILED;
	}
	interrupt_defer();
	if (!server_run(&server, operation, NULL))
		return server_report(&server);
	report_step("shared %s", what);
	print_lines(&server);
	return EXIT_DONE;
}

ExitStatus command_share_settings(const Options *options)
{
	return run_share(options, (Operation){.sql = "SELECT nodedb.share_settings()"},
					 "this node's settings");
}

/* Exits if the file cannot be read completely, because part of the rules would be other rules. */
static const char *read_rules(const char *path)
{
	static char text[HBA_BYTES_MAX + 1];
	FILE *file = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
	size_t length = file != NULL ? fread(text, 1, HBA_BYTES_MAX, file) : 0;

	if (file == NULL || ferror(file))
	{
		report_error("could not read file \"%s\": %m", path);
		exit(EXIT_FAILED);
	}
	if (file != stdin)
		fclose(file);
	if (length == HBA_BYTES_MAX || strlen(text) != length)
	{
		report_error("file \"%s\" is too large, or is not a text file", path);
		exit(EXIT_FAILED);
	}
	return text;
}

ExitStatus command_share_hba(const Options *options)
{
	const char *rules = options->argument != NULL ? read_rules(options->argument) : NULL;

	return run_share(
		options, (Operation){.sql = "SELECT nodedb.share_hba($1)", .parameters = PARAMETERS(rules)},
		"pg_hba.conf and pg_ident.conf");
}
