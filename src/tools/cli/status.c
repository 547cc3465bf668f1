/*
 * status.c: the commands status and ready.
 *
 * Both need only the contacted node, so they also work without a majority.
 */
#include "member.h"
#include "settings.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define WATCH_MS 2000
#define RETRY_MS 200
#define COLUMNS_MAX 16

/* nodedb.status() without its lists of nodes and groups, which the table replaces. */
#define DIAGNOSIS                                                                                  \
	"regexp_replace(replace(nodedb.status(), 'NOT CONNECTED below', 'shown as \"away\" above'),"   \
	" E'\\nnodes: [^\\n]*(\\n  [^\\n]*)*(\\n(sequencer )?group [^\\n]*)*', '')"

static const char table_sql[] =
	"SELECT node_id || CASE WHEN is_self THEN '*' ELSE '' END AS \"ID\", name AS \"NAME\","
	" address AS \"ADDRESS\", zone AS \"ZONE\","
	" CASE WHEN witness THEN 'witness' ELSE role END AS \"ROLE\", state AS \"STATE\","
	" CASE WHEN ready THEN 'yes' ELSE 'no' END AS \"READY\","
	" CASE WHEN tls THEN 'yes' WHEN NOT tls THEN 'no' END AS \"TLS\","
	" leads AS \"LEADS\", clients AS \"CLIENTS\", lag AS \"LAG\","
	" CASE WHEN ready IS NOT TRUE THEN reason END AS \"REASON\""
	" FROM" MEMBERS "ORDER BY node_id";

static const char json_sql[] =
	"SELECT json_build_object('node_id', (SELECT node_id FROM nodedb.nodes WHERE is_self),"
	" 'ready', r.ready, 'reason', r.reason, 'detail', r.detail, 'status', nodedb.status(),"
	" 'nodes', (SELECT coalesce(jsonb_agg(m ORDER BY node_id), '[]') FROM" MEMBERS "),"
	" 'groups', (SELECT coalesce(jsonb_agg(g ORDER BY group_id), '[]') FROM nodedb.groups g))"
	" FROM nodedb.ready() r";

/* ---- status ---- */

static int display_width(const char *text, int encoding)
{
	int width = 0;

	for (; *text != '\0'; text += PQmblenBounded(text, encoding))
		width += PQdsplen(text, encoding) > 0 ? PQdsplen(text, encoding) : 0;
	return width;
}

/* Row -1 is the heading. */
static const char *cell_text(PGresult *rows, int row, int column)
{
	if (row < 0)
		return PQfname(rows, column);
	if (PQgetisnull(rows, row, column))
		return column == PQnfields(rows) - 1 ? "" : "-";
	return text_one_line(PQgetvalue(rows, row, column));
}

/* A column whose values are all null is left out. */
static void print_table(PGresult *rows, int encoding)
{
	int widths[COLUMNS_MAX] = {0};
	bool shown[COLUMNS_MAX] = {false};

	for (int row = -1; row < PQntuples(rows); row++)
		for (int column = 0; column < PQnfields(rows); column++)
		{
			int width = display_width(cell_text(rows, row, column), encoding);

			widths[column] = width > widths[column] ? width : widths[column];
			shown[column] |= row >= 0 && !PQgetisnull(rows, row, column);
		}
	for (int row = -1; row < PQntuples(rows); row++)
	{
		int padding = 0;

		for (int column = 0; column < PQnfields(rows); column++)
		{
			const char *text = cell_text(rows, row, column);

			if (!shown[column] || text[0] == '\0')
				continue;
			printf("%*s%s", padding, "", text);
			padding = widths[column] - display_width(text, encoding) + 2;
		}
		putchar('\n');
	}
}

/* Keep the connection of the previous round. Otherwise, try all hosts again. */
static bool open_node(Server *server)
{
	if (server->conn != NULL && server->extension != NULL)
		return server_is_supported(server);
	return server_open_node(server);
}

static bool print_status(Server *server, bool as_json)
{
	PGresult *rows = NULL;
	char *text = NULL;
	bool complete =
		open_node(server) &&
		server_value(server, as_json ? json_sql : "SELECT " DIAGNOSIS, NO_PARAMETERS, &text) &&
		(as_json || (rows = server_query(server, table_sql, NO_PARAMETERS)) != NULL);

	if (complete && PQntuples(rows) > 0)
	{
		print_table(rows, PQclientEncoding(server->conn));
		putchar('\n');
	}
	if (complete)
		settings_print_status(server, text, as_json);
	if (complete && !as_json)
		report_equivalents(text);
	PQclear(rows);
	free(text);
	return complete;
}

ExitStatus command_status(const Options *options)
{
	bool as_json = options->json != NULL;
	Server server;

	server_init(&server, options);
	if (options->watch == NULL)
		return print_status(&server, as_json) ? EXIT_DONE : server_report(&server);
	for (;;)
	{
		if (!as_json && isatty(STDOUT_FILENO))
			fputs("\033[H\033[J", stdout);
		if (!print_status(&server, as_json))
			server_report(&server);
		if (!as_json)
			putchar('\n');
		if (fflush(stdout) != 0)
			return EXIT_FAILED;
		sleep_ms(WATCH_MS);
	}
}

/* ---- ready ---- */

/* Set *reason to NULL if the node is ready. */
static bool read_readiness(Server *server, const char *node, char **reason, bool *is_witness)
{
	static Member member;

	if (!open_node(server))
		return false;
	if (node == NULL)
		return server_test(server, "SELECT witness FROM nodedb.nodes WHERE is_self", NO_PARAMETERS,
						   is_witness) &&
			   server_value(
				   server,
				   "SELECT concat_ws(': ', reason, detail) FROM nodedb.ready() WHERE NOT ready",
				   NO_PARAMETERS, reason);
	if (member.id == NULL && !member_find(server, node, &member))
		return false;
	*is_witness = member.is_witness;
	return server_value(server,
						"SELECT CASE WHEN node_id IS NULL THEN 'the node is not a member'"
						" WHEN ready IS NOT TRUE THEN coalesce(reason, 'its state is unknown') END"
						" FROM (SELECT) one LEFT JOIN nodedb.nodes ON node_id = $1",
						PARAMETERS(member.id), reason);
}

ExitStatus command_ready(const Options *options)
{
	double deadline = deadline_after(options->timeout_seconds);
	Server server;

	server_init(&server, options);
	for (;;)
	{
		char *reason = NULL;
		bool is_witness = false;
		bool answered = read_readiness(&server, options->argument, &reason, &is_witness);
		bool is_ready = answered && reason == NULL;

		if (is_ready || is_witness || options->wait == NULL || deadline_passed(deadline))
		{
			if (!answered)
				return server_report(&server);
			if (options->quiet == NULL)
				printf("%s%s\n", is_ready ? "ready" : "not ready: ", is_ready ? "" : reason);
			if (options->quiet == NULL && !is_ready)
				report_equivalents(reason);
			if (is_witness && options->wait != NULL)
				report_hint("A witness serves no clients, so it never becomes ready. \"nodedb "
							"status\" shows whether it is working.");
			free(reason);
			return is_ready ? EXIT_DONE : EXIT_FAILED;
		}
		report_progress(answered ? reason : server.error);
		free(reason);
		sleep_ms(RETRY_MS);
	}
}
