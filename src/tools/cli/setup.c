/*
 * setup.c: the commands init and join, which also prepare the server.
 *
 * Invariants:
 * 1. Every step can be repeated, so the remedy after a failure is to run the command again.
 * 2. The settings of a server that is already a member are never changed.
 * 3. The only database that is ever dropped is a home database that this run has created, and only
 *    while the server is not a member.
 * 4. If the server refuses the command and is not a member, the changed settings are restored.
 */
#include "member.h"
#include "own_objects.h"
#include "repeat.h"
#include "settings.h"
#include "terminal.h"
#include "text.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RELOAD_SECONDS 30
#define TOKEN_BYTES_MAX 1024
#define CHANGED_SETTINGS_MAX 3

typedef struct ChangedSetting
{
	const char *name;
	char *before; /* its value in postgresql.auto.conf, or NULL */
} ChangedSetting;

typedef struct Setup
{
	Server server;
	bool is_member;
	bool created_database;
	char *first_database; /* where the session was before it created the home database */
	ChangedSetting changed[CHANGED_SETTINGS_MAX];
	int changed_count;
} Setup;

/* ---- preparing the server ---- */

/* Run a utility command, which takes no parameters. The server quotes the values. */
static bool run_formatted(Server *server, const char *pattern, const char *a, const char *b)
{
	char *sql = NULL;
	bool done = server_value(server, "SELECT format($1::text, $2::text, $3::text)",
							 PARAMETERS(pattern, a, b), &sql) &&
				server_run(server, (Operation){.sql = sql}, NULL);

	free(sql);
	return done;
}

static bool change_setting(Setup *setup, const char *name, const char *value)
{
	Server *server = &setup->server;
	ChangedSetting change = {.name = name};

	if (value == NULL)
		return true;
	report_step("setting %s to \"%s\" in postgresql.auto.conf", name, value);
	if (!server_value(server,
					  "SELECT setting FROM pg_file_settings WHERE name = $1"
					  " AND sourcefile LIKE '%/postgresql.auto.conf' ORDER BY seqno DESC",
					  PARAMETERS(name), &change.before) ||
		!run_formatted(server, "ALTER SYSTEM SET %s = %L", name, value))
	{
		free(change.before);
		return false;
	}
	setup->changed[setup->changed_count++] = change;
	return server_value(server, "SELECT pg_reload_conf()", NO_PARAMETERS, NULL) &&
		   server_wait(server,
					   "SELECT format('%s has not taken effect; see the server log', name),"
					   " source = 'command line' OR context = 'postmaster'"
					   " FROM pg_settings WHERE name = $1 AND setting <> $2",
					   PARAMETERS(name, value), deadline_after(RELOAD_SECONDS)) &&
		   /* The postmaster accepts this connection after it has signaled all its processes. */
		   server_reconnect(server, server->database);
}

static void restore_settings(Setup *setup)
{
	Server *server = &setup->server;

	while (setup->changed_count > 0)
	{
		const ChangedSetting *change = &setup->changed[--setup->changed_count];

		report_step("restoring the previous value of %s", change->name);
		if (!run_formatted(server,
						   change->before != NULL ? "ALTER SYSTEM SET %s = %L"
												  : "ALTER SYSTEM RESET %s",
						   change->name, change->before) ||
			!server_value(server, "SELECT pg_reload_conf()", NO_PARAMETERS, NULL))
			report_warning("could not restore %s: %s", change->name, server->error);
	}
}

static bool configure(Setup *setup, const Options *options)
{
	Server *server = &setup->server;
	bool is_default;

	if (!server_test(server,
					 "SELECT source = 'default' FROM pg_settings WHERE name = 'nodedb.listen'",
					 NO_PARAMETERS, &is_default))
		return false;
	if (is_default && options->listen == NULL)
		return server_fail(server, "this server has no address for other nodes",
						   "The default of nodedb.listen is reachable only from this machine.",
						   "Add --listen with the address of this server, such as --listen "
						   "10.0.0.1. For a cluster on one machine, use --listen 127.0.0.1:PORT.");
	interrupt_defer();
	return change_setting(setup, "nodedb.advertise", options->advertise) &&
		   change_setting(setup, "nodedb.listen", options->listen) &&
		   change_setting(setup, "nodedb.zone", options->zone);
}

/* command: a CREATE DATABASE command, or NULL for the server's default encoding and locale. */
static bool create_home(Setup *setup, const char *command)
{
	Server *server = &setup->server;

	report_step("creating database \"%s\"", server->home);
	if (command != NULL
			? !server_run(server, (Operation){.sql = command}, NULL)
			: !run_formatted(server, "CREATE DATABASE %I TEMPLATE template0", server->home, NULL))
		return false;
	setup->created_database = true;
	return server_reconnect(server, server->home);
}

static bool create_extension(Server *server)
{
	report_step("creating extension \"nodedb\"");
	return server_run(server, (Operation){.sql = "CREATE EXTENSION nodedb"}, NULL);
}

static bool drop_home(Setup *setup)
{
	Server *server = &setup->server;

	setup->created_database = false;
	return server_reconnect(server, setup->first_database) &&
		   run_formatted(server, "DROP DATABASE %I", server->home, NULL);
}

/* A node has no rows in nodedb.nodes until it has started, but it has left member state 0. */
static bool read_membership(Setup *setup)
{
	return server_test(&setup->server,
					   "SELECT value <> 0 FROM nodedb.metrics WHERE name = 'nodedb_member_state'",
					   NO_PARAMETERS, &setup->is_member);
}

static bool open_server(Setup *setup, const Options *options)
{
	Server *server = &setup->server;

	memset(setup, 0, sizeof(*setup));
	server_init(server, options);
	if (!server_open(server) || !server_is_supported(server))
		return false;
	if (strcmp(PQparameterStatus(server->conn, "is_superuser"), "on") != 0)
		return server_fail(server, "only a superuser can create or join a cluster", NULL,
						   "Use -U, or run the command with sudo -u postgres.");
	return server->extension == NULL || read_membership(setup);
}

/* The raft worker can still complete a command whose statement was canceled or disconnected. */
static bool was_refused(const Server *server)
{
	return server->conn != NULL && server->sqlstate[0] != '\0' &&
		   strcmp(server->sqlstate, "57014") != 0;
}

/* Report a failure before any request to create or join a cluster. */
static ExitStatus report_failed_preparation(Setup *setup)
{
	ExitStatus status = server_report(&setup->server);

	interrupt_acknowledge();
	restore_settings(setup);
	return status;
}

static bool prepare_server(Setup *setup, const Options *options)
{
	Server *server = &setup->server;

	if (!setup->is_member && !configure(setup, options))
		return false;
	interrupt_defer();
	setup->first_database = format("%s", server->database);
	return (server->is_at_home || create_home(setup, NULL)) &&
		   (server->extension != NULL || create_extension(server));
}

/* ---- init ---- */

static bool create_cluster(Server *server, const Options *options, char **token)
{
	report_step("creating the cluster");
	return server_run(
		server,
		(Operation){"SELECT nodedb.init_cluster(name => " NODE_NAME ", scope => $2,"
					" data_groups => coalesce($3, 1), local_databases => " SERVER_NAMES(
						"$4") ","
							  " replication_factor => $5::int)",
					PARAMETERS(options->name, options->scope != NULL ? options->scope : "server",
							   options->data_groups, options->local_databases,
							   options->replication_factor),
					.progress_sql =
						"SELECT format('database \"%s\": %s', datname, coalesce(nullif(query, ''),"
						" 'preparing')) FROM pg_stat_activity"
						" WHERE backend_type = 'nodedb database task' AND datname IS NOT NULL"},
		token);
}

ExitStatus command_init(const Options *options)
{
	bool to_file = options->token_file != NULL && strcmp(options->token_file, "-") != 0;
	int output = STDOUT_FILENO;
	Setup setup;
	char *token = NULL;
	ExitStatus status;

	if (!open_server(&setup, options))
		return server_report(&setup.server);
	if (setup.is_member && repeat_is_finished(&setup.server, options, NULL, &status))
		return status;
	if (to_file && access(options->token_file, F_OK) == 0)
	{
		report_error("file \"%s\" already exists", options->token_file);
		return EXIT_FAILED;
	}
	if (!prepare_server(&setup, options))
		return report_failed_preparation(&setup);
	/* The token is shown only once, so the file must be writable before the cluster exists. */
	if (to_file)
		output = open(options->token_file, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (output < 0)
	{
		report_error("could not create file \"%s\": %m", options->token_file);
		restore_settings(&setup);
		return EXIT_FAILED;
	}
	if (!create_cluster(&setup.server, options, &token))
	{
		if (to_file)
			unlink(options->token_file);
		server_report(&setup.server);
		if (was_refused(&setup.server) && read_membership(&setup) && !setup.is_member)
			restore_settings(&setup);
		if (interrupt_received())
			report_hint("Run the same command again to finish creating the cluster.");
		return EXIT_FAILED;
	}
	if (dprintf(output, "%s\n", token) < 0 || (to_file && close(output) != 0))
	{
		report_error("the cluster was created, but its join token could not be written: %m");
		report_hint("Run SELECT nodedb.rotate_token() to get a new token.");
		return EXIT_FAILED;
	}
	report_step("created the cluster; keep the join token secret, and pass it to \"nodedb join\"");
	return member_await_self(&setup.server, 0);
}

/* ---- join ---- */

static char *read_token_file(const char *path)
{
	FILE *file = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
	char text[TOKEN_BYTES_MAX + 1];
	size_t length = file != NULL ? fread(text, 1, sizeof(text), file) : 0;

	if (file == NULL || ferror(file))
	{
		report_error("could not read file \"%s\": %m", path);
		exit(EXIT_FAILED);
	}
	if (file != stdin)
		fclose(file);
	return format("%.*s", length <= TOKEN_BYTES_MAX ? (int) text_from_utf16(text, length) : 0,
				  text);
}

/* Exits if there is no token. Messages never repeat it. */
static const char *obtain_token(const Options *options)
{
	static char *text;
	const char *variable = getenv("NODEDB_TOKEN");
	const char *token;

	if (options->token != NULL)
		text = format("%s", options->token);
	else if (options->token_file != NULL)
		text = read_token_file(options->token_file);
	else if (variable != NULL && variable[0] != '\0')
		text = format("%s", variable);
	else if (isatty(STDIN_FILENO))
		text = prompt_secret("Join token: ");
	token = text != NULL ? text_token(text) : NULL;
	if (token != NULL)
		return token;
	report_error(text == NULL ? "no join token was given" : "invalid join token");
	report_hint("Pass the token that \"nodedb init\" printed, with --token-file or in the "
				"environment variable NODEDB_TOKEN.");
	exit(text == NULL ? EXIT_USAGE : EXIT_FAILED);
}

static bool join_cluster(Server *server, const Options *options, const char *token,
						 const char *replaces)
{
	Operation join = {
		.parameters = PARAMETERS(options->name, options->argument, token, replaces),
		.deadline = deadline_after(options->timeout_seconds),
		.progress_sql =
			"SELECT coalesce((" COPY_PROGRESS "), CASE WHEN EXISTS (SELECT FROM"
			" nodedb.nodes) THEN 'the node is catching up'"
			" WHEN EXISTS (SELECT FROM nodedb.groups) THEN 'the cluster has admitted this"
			" server but has not connected to it; check the firewall and --advertise'"
			" ELSE 'the cluster has not admitted this server yet' END)"};

	join.sql = options->witness != NULL ? "SELECT nodedb.join_cluster($2, $3, " NODE_NAME
										  ", replaces => $4, witness => true)"
										: "SELECT nodedb.join_cluster($2, $3, " NODE_NAME
										  ", replaces => $4)";
	report_step("joining the cluster at %s", options->argument);
	/* Keep the token out of the server log. */
	return server_value(server,
						"SELECT set_config('log_parameter_max_length', '0', false),"
						" set_config('log_parameter_max_length_on_error', '0', false),"
						" set_config('pgaudit.log_parameter', 'off', false),"
						" set_config('auto_explain.log_min_duration', '-1', false)",
						NO_PARAMETERS, NULL) &&
		   server_run(server, join, NULL);
}

/* If the cluster has refused the encoding or locale of the new home database, use the cluster's. */
static bool recreate_home(Setup *setup)
{
	Server *server = &setup->server;
	char *hint = format("%s", server->hint != NULL ? server->hint : "");
	const char *command = setup->created_database ? text_create_database(hint) : NULL;
	bool recreated = false;

	if (command != NULL)
	{
		report_step("the cluster has a different encoding or locale");
		recreated = drop_home(setup) && create_home(setup, command) && create_extension(server);
	}
	free(hint);
	return recreated;
}

static ExitStatus report_failed_join(Setup *setup)
{
	static const char next_steps[] =
		"\"nodedb status\" shows what it waits for, and \"nodedb ready --wait\" waits until a "
		"data node is ready. To undo the join, run \"nodedb remove\" on another node.";
	Server *server = &setup->server;
	bool refused = was_refused(server);
	bool is_known;

	server_report(server);
	interrupt_acknowledge();
	is_known = setup->is_member || read_membership(setup);
	if (setup->is_member)
		report_hint("This server is already a member. %s", next_steps);
	else if (!refused || !is_known)
		report_hint("Repeat the command, unless the cluster has already accepted this server. In "
					"that case the join continues. %s",
					next_steps);
	else
	{
		restore_settings(setup);
		if (setup->created_database && !drop_home(setup))
			report_warning("could not drop database \"%s\": %s", server->home, server->error);
	}
	return EXIT_FAILED;
}

/*
 * The server itself refuses a copy only after it has become a member. Without a member to ask, it
 * is unknown whether there will be a copy, so the user decides. Prints the cause of a failure.
 */
static bool may_receive_copy(Server *server, Server *member, const Options *options)
{
	char *objects = NULL;

	if (!own_objects_find(server, member, &objects))
	{
		server_report(server);
		return false;
	}
	if (objects == NULL)
		return true;
	if (member != NULL)
		report_error("this server would refuse the copy of the cluster's data, so it has not "
					 "joined");
	else
		report_warning("this server has objects that can block the copy of the cluster's data");
	report_detail("A copy would replace %s.", objects);
	free(objects);
	report_hint("%s", member != NULL
						  ? OWN_OBJECTS_REMEDY
						  : "A cluster with scope \"server\" always sends a copy. Add "
							"--against to find out before this server becomes a member.");
	return member == NULL && (options->yes != NULL || prompt_confirm("Join anyway?"));
}

ExitStatus command_join(const Options *options)
{
	const char *token = obtain_token(options);
	double deadline = deadline_after(options->timeout_seconds);
	const char *replaces = options->replaces;
	Server against;
	Server *member = NULL;
	Member replaced;
	Setup setup;
	ExitStatus status;

	if (!open_server(&setup, options))
		return server_report(&setup.server);
	if (setup.is_member && repeat_is_finished(&setup.server, options, token, &status))
		return status;
	if (options->against != NULL && !setup.is_member)
	{
		member = &against;
		if (!server_open_against(member, options) ||
			(replaces != NULL && !member_find(member, replaces, &replaced)))
			return server_report(member);
		replaces = replaces != NULL ? replaced.id : NULL;
	}
	/* A witness receives no copy. */
	if (!setup.is_member && options->witness == NULL &&
		!may_receive_copy(&setup.server, member, options))
		return EXIT_FAILED;
	if (member != NULL)
		server_close(member);
	if (!prepare_server(&setup, options))
		return report_failed_preparation(&setup);
	if (setup.is_member)
		replaces = NULL;
	if (!join_cluster(&setup.server, options, token, replaces) &&
		!(recreate_home(&setup) && join_cluster(&setup.server, options, token, replaces)))
		return report_failed_join(&setup);
	status = member_await_self(&setup.server, deadline);
	if (status == EXIT_DONE && options->witness == NULL)
		settings_warn_of_restart(&setup.server);
	return status;
}
