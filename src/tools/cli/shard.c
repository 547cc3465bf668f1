/*
 * shard.c: the command "shard", which prints nodedb.shard_plan() and runs its commands.
 *
 * Invariants:
 * 1. Each step commits by itself, and the plan is derived from the catalogs. A repeated command
 *    therefore continues where an interrupted one has stopped.
 * 2. Only the commands of the printed plan run. The server has quoted the names in them.
 */
#include "cli.h"
#include "server.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

#define ATTEMPTS 10
#define RETRY_MS 1000

enum
{
	PLAN_TABLE,
	PLAN_ACTION,
	PLAN_SIZE,
	PLAN_REASON,
	PLAN_COMMAND
};

/* The cast fails for a table that does not exist. */
static const char plan_sql[] =
	"SELECT table_name AS \"TABLE\", action AS \"ACTION\", pg_size_pretty(bytes) AS \"SIZE\","
	" reason AS \"REASON\", command"
	" FROM nodedb.shard_plan($1, CASE WHEN $2::text[] IS NOT NULL THEN ARRAY("
	"SELECT format('%I.%I', coalesce(substring(name FROM '^([^.]*)[.]'), 'public'),"
	" substr(name, strpos(name, '.') + 1))::regclass FROM unnest($2) name) END, $3)";

static const char progress_sql[] =
	"SELECT format('node %s: %s, %s of about %s rows', node_id, state, coalesce(rows_copied, 0),"
	" greatest(rows_estimated, rows_copied, 0)) FROM nodedb.shard_builds WHERE node_id > 0"
	" ORDER BY state = 'ready', rows_copied NULLS FIRST LIMIT 1";

/* The plan must show the steps that have run through another node, so it needs strong reads. */
static bool open_database(Server *server)
{
	bool has_plan;

	if (!server_open_member(server) ||
		(server->named_database != NULL && !server_reconnect(server, server->named_database)) ||
		!server_value(server,
					  "SELECT set_config('nodedb.read_consistency', 'strong', false),"
					  " set_config('client_min_messages', 'warning', false)",
					  NO_PARAMETERS, NULL) ||
		!server_test(server, "SELECT to_regproc('nodedb.shard_plan') IS NOT NULL", NO_PARAMETERS,
					 &has_plan))
		return false;
	return has_plan ||
		   server_fail(
			   server, "this database does not have version 0.7 of extension \"nodedb\"", NULL,
			   "Name a replicated database with --dbname, or run ALTER EXTENSION nodedb UPDATE.");
}

/* Row -1 is the heading. */
static char *cell_text(const PGresult *plan, int row, int column)
{
	return text_one_line(
		format("%s", row < 0 ? PQfname(plan, column) : PQgetvalue(plan, row, column)));
}

static void print_plan(const PGresult *plan)
{
	int widths[PLAN_COMMAND] = {0};

	for (int column = 0; column < PLAN_REASON; column++)
	{
		widths[column] = (int) strlen(PQfname(plan, column));
		for (int row = 0; row < PQntuples(plan); row++)
			if (PQgetlength(plan, row, column) > widths[column])
				widths[column] = PQgetlength(plan, row, column);
	}
	for (int row = -1; row < PQntuples(plan); row++)
		for (int column = 0; column <= PLAN_REASON; column++)
		{
			char *text = cell_text(plan, row, column);

			printf("%-*s%s", widths[column], text, column == PLAN_REASON ? "\n" : "  ");
			free(text);
		}
	fflush(stdout);
}

static bool is_sharding(const PGresult *plan, int row)
{
	return strcmp(PQgetvalue(plan, row, PLAN_ACTION), "shard") == 0;
}

static bool check_groups(Server *server, bool is_dry_run)
{
	static const char hint[] =
		"Call nodedb.add_data_groups() and nodedb.set_replication_factor() first.";
	bool has_groups;
	bool has_factor;

	if (!server_test(server, "SELECT max(group_id) > 1 FROM nodedb.groups", NO_PARAMETERS,
					 &has_groups) ||
		!server_test(server, "SELECT nodedb.replication_factor() > 0", NO_PARAMETERS, &has_factor))
		return false;
	if (!has_groups && !is_dry_run)
		return server_fail(server, "cannot spread shards over a single data group", NULL, hint);
	if (!has_factor)
	{
		report_warning("without a replication factor, every node stores every shard");
		report_hint("%s", hint);
	}
	return true;
}

/* A conflict with the application has rolled the step back. */
static bool may_retry(const Server *server)
{
	return server->conn != NULL && !interrupt_pending() &&
		   (strcmp(server->sqlstate, "40001") == 0 || strcmp(server->sqlstate, "40P01") == 0 ||
			strcmp(server->sqlstate, "55P03") == 0);
}

static bool run_statement(Server *server, const char *sql)
{
	for (int attempt = 1; !server_run(server, (Operation){sql, .progress_sql = progress_sql}, NULL);
		 attempt++)
	{
		if (attempt == ATTEMPTS || !may_retry(server))
			return false;
		report_step("retrying: %s", server->error);
		sleep_ms(RETRY_MS);
	}
	return true;
}

/*
 * Sharding and ANALYZE call the functions of indexes, whose bodies may need the application's search
 * path. While that path is set, this program must qualify every name and operator.
 */
static bool use_search_path_of_owner(Server *server, const char *table)
{
	static const char sql[] =
		"SELECT set_config('search_path', concat_ws(', ', 'pg_catalog', nullif(replace(coalesce(("
		"SELECT substr(setting, length('search_path=') + 1) FROM pg_db_role_setting,"
		" unnest(setconfig) setting WHERE starts_with(setting, 'search_path=')"
		" AND setrole = relowner AND setdatabase IN"
		" (0, (SELECT oid FROM pg_database WHERE datname = current_database()))"
		" ORDER BY setdatabase DESC LIMIT 1), $2), '\"$user\"', relowner::regrole::text), '')),"
		" false) FROM pg_class WHERE oid = $1::regclass";
	char *usual = NULL;
	bool is_set =
		server_usual_search_path(server, &usual) &&
		server_run(server, (Operation){sql, PARAMETERS(table, usual), .deadline = 0}, NULL);

	free(usual);
	return is_set;
}

static bool reset_search_path(Server *server)
{
	return server_run(server, (Operation){.sql = "RESET search_path"}, NULL);
}

static bool run_for_table(Server *server, const char *table, const char *sql)
{
	return use_search_path_of_owner(server, table) && run_statement(server, sql) &&
		   reset_search_path(server);
}

/* The cluster completes the step of a killed command, perhaps after this plan was made. */
static bool was_done_meanwhile(Server *server, const char *column, const char *table)
{
	bool is_done = false;

	return strcmp(server->sqlstate, "42809") == 0 && reset_search_path(server) &&
		   server_test(server,
					   "SELECT action = 'shard' AND command IS NULL FROM nodedb.shard_plan($1)"
					   " WHERE table_name = $2::regclass",
					   PARAMETERS(column, table), &is_done) &&
		   is_done;
}

/* New shards have no statistics, and the application should not wait for autovacuum. */
static bool run_step(Server *server, const char *column, const PGresult *plan, int row)
{
	const char *table = PQgetvalue(plan, row, PLAN_TABLE);
	char *analyze = format("ANALYZE %s", table);
	bool is_done = (run_for_table(server, table, PQgetvalue(plan, row, PLAN_COMMAND)) ||
					was_done_meanwhile(server, column, table)) &&
				   (!is_sharding(plan, row) || run_for_table(server, table, analyze));

	free(analyze);
	return is_done;
}

static ExitStatus run_plan(Server *server, const char *column, const PGresult *plan, int step_count)
{
	int step = 0;

	interrupt_defer();
	for (int row = 0; row < PQntuples(plan); row++)
	{
		ExitStatus status;
		char *table;

		if (PQgetisnull(plan, row, PLAN_COMMAND))
			continue;
		table = cell_text(plan, row, PLAN_TABLE);
		report_step("step %d of %d: %s %s", ++step, step_count,
					is_sharding(plan, row) ? "sharding" : "making a reference table of", table);
		free(table);
		if (run_step(server, column, plan, row))
			continue;
		status = server_report(server);
		report_hint("The earlier steps are complete. Repeat the command to continue.");
		return status;
	}
	report_step("%s", step_count > 0 ? "the plan is complete" : "nothing is left to do");
	return EXIT_DONE;
}

static ExitStatus follow_plan(Server *server, const Options *options, const PGresult *plan)
{
	bool shards_any = false;
	int step_count = 0;

	for (int row = 0; row < PQntuples(plan); row++)
	{
		shards_any |= is_sharding(plan, row);
		step_count += !PQgetisnull(plan, row, PLAN_COMMAND);
	}
	if (!shards_any)
	{
		report_error("no table of database \"%s\" can be sharded by \"%s\"", server->database,
					 options->by);
		report_hint("Check the column's name, and name the application's database with --dbname.");
		return EXIT_FAILED;
	}
	if (step_count > 0 && !check_groups(server, options->dry_run != NULL))
		return server_report(server);
	if (options->dry_run != NULL)
		return EXIT_DONE;
	if (step_count > 0 && options->yes == NULL &&
		!prompt_confirm("Carry out this plan in database \"%s\"?", server->database))
		return EXIT_FAILED;
	return run_plan(server, options->by, plan, step_count);
}

ExitStatus command_shard(const Options *options)
{
	PGresult *plan = NULL;
	ExitStatus status;
	Server server;

	server_init(&server, options);
	if (open_database(&server))
		plan = server_execute(
			&server,
			&(Operation){plan_sql, PARAMETERS(options->by, options->tables, options->shards),
						 .deadline = 0});
	if (plan == NULL)
		return server_report(&server);
	print_plan(plan);
	status = follow_plan(&server, options, plan);
	PQclear(plan);
	server_close(&server);
	return status;
}
