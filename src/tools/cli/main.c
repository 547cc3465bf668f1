/*
 * main.c: parses the command line of the nodedb program, prints its help and runs a command.
 *
 * The two tables below drive both the parser and the help, so the help cannot omit an option.
 */
#include "cli.h"
#include "server.h"
#include "terminal.h"
#include "text.h"

#include <getopt.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define COUNT(array) ((int) (sizeof(array) / sizeof((array)[0])))
#define LONG_OPTION_BASE 256

enum
{
	CHECK = 1 << 0,
	INIT = 1 << 1,
	JOIN = 1 << 2,
	STATUS = 1 << 3,
	READY = 1 << 4,
	DRAIN = 1 << 5,
	RESUME = 1 << 6,
	REMOVE = 1 << 7,
	REBUILD = 1 << 8,
	RESTART = 1 << 9,
	SHARE = 1 << 10,
	RESTORE = 1 << 11,
	UPGRADE = 1 << 12,
	SHARD = 1 << 13,
	ALL = (1 << 14) - 1
};

typedef struct Command
{
	const char *name;
	int bit;
	int default_timeout_seconds;
	ExitStatus (*run)(const Options *options);
	const char *argument; /* in brackets if it is optional, and empty if there is none */
	const char *summary;
} Command;

static const Command commands[] = {
	{"check", CHECK, 0, command_check, "", "print the settings that a server must change"},
	{"init", INIT, 0, command_init, "", "create a cluster, and print its join token"},
	{"join", JOIN, 0, command_join, "SEED[,SEED...]", "add this server to a cluster"},
	{"status", STATUS, 0, command_status, "", "show all nodes, and this node's problems"},
	{"ready", READY, 0, command_ready, "[NODE]", "test whether a node can serve clients"},
	{"drain", DRAIN, 120, command_drain, "[NODE]", "move clients and leadership away from a node"},
	{"resume", RESUME, 0, command_resume, "[NODE]", "return a drained node to service"},
	{"remove", REMOVE, 0, command_remove, "NODE", "remove a node from the cluster"},
	{"rebuild", REBUILD, 0, command_rebuild, "[NODE]", "replace this node's data with a copy"},
	{"restore", RESTORE, 0, command_restore, "DIRECTORY",
	 "create a cluster from a scheduled backup"},
	{"rolling-restart", RESTART, 600, command_rolling_restart, "",
	 "restart all nodes, one at a time"},
	{"upgrade", UPGRADE, 600, command_upgrade, "", "move this node to a new major version"},
	{"shard", SHARD, 0, command_shard, "", "shard a database's tables"},
	{"share-settings", SHARE, 0, command_share_settings, "", "give all nodes this node's settings"},
	{"share-hba", SHARE, 0, command_share_hba, "[FILE]", "give all nodes one pg_hba.conf"},
};

typedef struct Option
{
	const char *name;
	char letter; /* or 0 */
	int commands;
	const char *value; /* NULL for a flag */
	size_t offset;	   /* in Options */
	const char *help;
} Option;

#define AT(field) offsetof(Options, field)

static const Option option_table[] = {
	{"against", 0, CHECK | JOIN, "MEMBER", AT(against),
	 "compare with this host or connection string"},
	{"listen", 0, INIT | JOIN | RESTORE, "HOST[:PORT]", AT(listen),
	 "address for connections from other nodes"},
	{"advertise", 0, INIT | JOIN | RESTORE, "HOST[:PORT]", AT(advertise),
	 "address that other nodes use, if different"},
	{"name", 0, INIT | JOIN | RESTORE, "NAME", AT(name), "name of this node"},
	{"zone", 0, INIT | JOIN, "ZONE", AT(zone), "zone of this node"},
	{"scope", 0, CHECK | INIT, "SCOPE", AT(scope), "\"server\" (default) or \"database\""},
	{"local-databases", 0, CHECK | INIT, "LIST", AT(local_databases),
	 "databases that are not replicated"},
	{"data-groups", 0, INIT, "NUMBER", AT(data_groups), "number of data groups (default: 1)"},
	{"replication-factor", 0, INIT, "NUMBER", AT(replication_factor),
	 "nodes per data group (default: all)"},
	{"token-file", 0, INIT | JOIN | RESTORE, "FILE", AT(token_file),
	 "file for the join token, or - for a pipe"},
	{"token", 0, JOIN, "TOKEN", AT(token), "join token (visible to other users in ps)"},
	{"witness", 0, JOIN, NULL, AT(witness), "join as a witness, which stores no tables"},
	{"replaces", 0, JOIN, "NODE", AT(replaces), "dead node to replace; a name needs --against"},
	{"time", 0, RESTORE, "TIME", AT(time), "recover to this time"},
	{"restore-point", 0, RESTORE, "NAME", AT(restore_point), "recover to this restore point"},
	{"cluster", 0, RESTORE, "ID", AT(cluster), "choose among several clusters' backups"},
	{"json", 0, STATUS, NULL, AT(json), "print JSON"},
	{"watch", 0, STATUS, NULL, AT(watch), "repeat every two seconds"},
	{"wait", 0, READY, NULL, AT(wait), "wait until the node is ready"},
	{"until-restart", 0, DRAIN, NULL, AT(until_restart), "end the drain when the node restarts"},
	{"force", 0, DRAIN, NULL, AT(force), "drain even if the node is not safe to stop"},
	{"no-drain", 0, REMOVE, NULL, AT(no_drain), "do not wait for the node's clients"},
	{"discard-own", 0, REBUILD, NULL, AT(discard_own), "discard data that only this node has"},
	{"command", 'c', RESTART, "COMMAND", AT(command), "shell command that restarts one node"},
	{"pgdata", 'D', UPGRADE, "DIR", AT(pgdata), "data directory"},
	{"new-bindir", 'B', UPGRADE, "DIR", AT(new_bindir), "the new version's programs"},
	{"check", 0, UPGRADE, NULL, AT(check), "only check"},
	{"cancel", 0, UPGRADE, NULL, AT(cancel), "undo an unfinished upgrade"},
	{"stop-command", 0, UPGRADE, "COMMAND", AT(stop_command), "stops the server"},
	{"start-command", 0, UPGRADE, "COMMAND", AT(start_command), "starts it from $NODEDB_BINDIR"},
	{"by", 0, SHARD, "COLUMN", AT(by), "distribution column"},
	{"tables", 0, SHARD, "LIST", AT(tables), "shard only these"},
	{"shards", 0, SHARD, "NUMBER", AT(shards), "shards per table"},
	{"dry-run", 0, SHARD, NULL, AT(dry_run), "only print the plan"},
	{"timeout", 't', JOIN | READY | DRAIN | REMOVE | REBUILD | RESTART | UPGRADE, "SECONDS",
	 AT(timeout), "give up after this time; 0 means never"},
	{"yes", 'y', JOIN | REMOVE | REBUILD | RESTART | UPGRADE | SHARD, NULL, AT(yes),
	 "do not ask for confirmation"},

	{"dbname", 'd', ALL, "DBNAME", AT(dbname), "connection string, URI or first database"},
	{"host", 'h', ALL, "HOSTNAME", AT(host), "database server host or socket directory"},
	{"port", 'p', ALL, "PORT", AT(port), "database server port"},
	{"username", 'U', ALL, "USERNAME", AT(username), "user name to connect as"},
	{"no-password", 'w', ALL, NULL, AT(no_password), "never prompt for a password"},
	{"password", 'W', ALL, NULL, AT(password), "force a password prompt"},
	{"quiet", 'q', ALL, NULL, AT(quiet), "do not show progress"},
};

/* ---- help ---- */

static void print_options(int bit, bool common)
{
	for (int i = 0; i < COUNT(option_table); i++)
	{
		const Option *o = &option_table[i];
		int width;

		if ((o->commands == ALL) != common || (o->commands & bit) == 0)
			continue;
		width = o->letter != 0 ? printf("  -%c, ", o->letter) : printf("      ");
		width += printf("--%s%s%s", o->name, o->value ? "=" : "", o->value ? o->value : "");
		printf("%*s%s\n", 31 - width, "", o->help);
	}
}

static void print_help(const Command *command)
{
	if (command == NULL)
	{
		puts("nodedb creates and operates a nodedb cluster.\n\n"
			 "Usage:\n  nodedb COMMAND [OPTION]...\n\nCommands:");
		for (int i = 0; i < COUNT(commands); i++)
			printf("  %s %-*s%s\n", commands[i].name, 21 - (int) strlen(commands[i].name),
				   commands[i].argument, commands[i].summary);
	}
	else
	{
		printf("nodedb %s: %s\n\nUsage:\n  nodedb %s [OPTION]... %s\n\nOptions:\n", command->name,
			   command->summary, command->name, command->argument);
		print_options(command->bit, false);
	}
	if (command == NULL)
		puts("\nOptions of all commands:");
	print_options(ALL, true);
	puts("  -V, --version                show the version\n"
		 "  -?, --help                   show this help, or the options of a command\n");
	if (command == NULL || strstr(command->argument, "NODE") != NULL)
		puts("NODE is a node's name or ID. [NODE] defaults to the node that you connect to.");
	if (command != NULL && command->bit == JOIN)
		puts("SEED is the HOST[:PORT] of a member's node port. The token can also be in\n"
			 "NODEDB_TOKEN. On a terminal, nodedb prompts for a missing token.");
	if (command != NULL && command->bit == RESTART)
		puts("COMMAND can use $NODEDB_NODE_ID, $NODEDB_NODE_NAME and $NODEDB_NODE_HOST.");
	if (command != NULL && command->default_timeout_seconds != 0)
		printf("The default timeout is %d seconds for each %s.\n", command->default_timeout_seconds,
			   command->bit == UPGRADE ? "wait" : "node");
	puts("Exit status: 0 success, 1 failure, 2 wrong usage, 3 no connection, 130 interrupted.");
}

/* ---- parsing ---- */

[[noreturn]] static void exit_with_usage_hint(void)
{
	report_hint("Try \"nodedb --help\" for more information.");
	exit(EXIT_USAGE);
}

#define USAGE_ERROR(...) (report_error(__VA_ARGS__), exit_with_usage_hint())

static const char **option_field(Options *options, const Option *option)
{
	return (const char **) ((char *) options + option->offset);
}

static const Command *find_command(const char *name)
{
	for (int i = 0; i < COUNT(commands); i++)
		if (strcmp(commands[i].name, name) == 0)
			return &commands[i];
	USAGE_ERROR("unrecognized command \"%s\"", name);
}

static bool takes_address(const Option *option)
{
	return option->offset == AT(listen) || option->offset == AT(advertise) ||
		   option->offset == AT(against);
}

/* Returns true if the user asks for help. */
static bool parse_options(int argc, char **argv, Options *options)
{
	struct option long_options[COUNT(option_table) + 3] = {{"help", no_argument, NULL, 'H'},
														   {"version", no_argument, NULL, 'V'}};
	char letters[2 * COUNT(option_table) + 2] = "V";
	bool wants_help = false;
	int code;

	for (int i = 0; i < COUNT(option_table); i++)
	{
		const Option *o = &option_table[i];

		long_options[i + 2] = (struct option){o->name, o->value ? required_argument : no_argument,
											  NULL, LONG_OPTION_BASE + i};
		if (o->letter != 0)
			sprintf(letters + strlen(letters), "%c%s", o->letter, o->value ? ":" : "");
	}
	/* getopt_long() uses "?" for errors, and starts its messages with argv[0]. */
	argv[0] = "nodedb";
	for (int i = 1; i < argc && i <= 2; i++)
		if (strcmp(argv[i], "-?") == 0)
			argv[i] = "--help";
	while ((code = getopt_long(argc, argv, letters, long_options, NULL)) != -1)
	{
		if (code == '?')
			exit_with_usage_hint();
		if (code == 'V')
		{
			puts("nodedb " NODEDB_VERSION);
			exit(EXIT_DONE);
		}
		wants_help |= code == 'H';
		if (optarg != NULL && code >= LONG_OPTION_BASE &&
			takes_address(&option_table[code - LONG_OPTION_BASE]))
			optarg = text_trim(optarg);
		for (int i = 0; i < COUNT(option_table); i++)
			if (code == LONG_OPTION_BASE + i || code == option_table[i].letter)
				*option_field(options, &option_table[i]) = option_table[i].value ? optarg : "";
	}
	return wants_help;
}

static void require_number(const char *name, const char *value)
{
	if (value != NULL && text_number(value) < 0)
		USAGE_ERROR("option --%s needs a whole number, not \"%s\"", name, value);
}

static void validate_shard_options(Options *options)
{
	if (options->by == NULL || options->by[0] == '\0')
		USAGE_ERROR("command \"shard\" needs --by");
	if (options->shards != NULL && text_number(options->shards) < 1)
		USAGE_ERROR("option --shards needs a positive number, not \"%s\"", options->shards);
	if (options->tables != NULL && (options->tables = text_name_array(options->tables)) == NULL)
		USAGE_ERROR("option --tables needs names that are separated by commas");
}

static void validate_options(const Command *command, Options *options)
{
	for (int i = 0; i < COUNT(option_table); i++)
		if (*option_field(options, &option_table[i]) != NULL &&
			(option_table[i].commands & command->bit) == 0)
			USAGE_ERROR("command \"%s\" has no option --%s", command->name, option_table[i].name);
	require_number("timeout", options->timeout);
	require_number("data-groups", options->data_groups);
	require_number("replication-factor", options->replication_factor);
	if (options->replaces != NULL && options->against == NULL && text_number(options->replaces) < 0)
		USAGE_ERROR("option --replaces needs a node ID, or --against to look up a node name");
	if (options->local_databases != NULL &&
		(options->local_databases = text_name_array(options->local_databases)) == NULL)
		USAGE_ERROR("option --local-databases needs names that are separated by commas; put a "
					"name with spaces or commas in double quotes");
	if (options->local_databases != NULL)
		options->local_databases = server_encode_names(options->local_databases);
	if (options->scope != NULL && strcmp(options->scope, "server") != 0 &&
		strcmp(options->scope, "database") != 0)
		USAGE_ERROR("option --scope must be \"server\" or \"database\"");
	if (options->token != NULL && options->token_file != NULL)
		USAGE_ERROR("options --token and --token-file cannot be used together");
	if (options->password != NULL && options->no_password != NULL)
		USAGE_ERROR("options --password and --no-password cannot be used together");
	if (options->time != NULL && options->restore_point != NULL)
		USAGE_ERROR("options --time and --restore-point cannot be used together");
	if (options->time != NULL && text_time_us(options->time) < 0)
		USAGE_ERROR(
			"option --time needs a time with a UTC offset, such as \"2026-05-04 12:30:00+02\"");
	if (options->restore_point != NULL && options->restore_point[0] == '\0')
		USAGE_ERROR("option --restore-point needs a name");
	if (command->bit == RESTORE && options->listen == NULL)
		USAGE_ERROR("command \"restore\" needs --listen");
	if (command->bit == RESTORE)
		require_number("port", options->port);
	if (command->bit == READY && options->timeout != NULL && options->wait == NULL)
		USAGE_ERROR("option --timeout needs --wait");
	if (command->bit == RESTART && (options->command == NULL || options->command[0] == '\0'))
		USAGE_ERROR("command \"rolling-restart\" needs --command");
	if (command->bit == UPGRADE && (options->pgdata == NULL || options->new_bindir == NULL))
		USAGE_ERROR("command \"upgrade\" needs --pgdata and --new-bindir");
	if (options->check != NULL && options->cancel != NULL)
		USAGE_ERROR("options --check and --cancel cannot be used together");
	if (command->bit == SHARD)
		validate_shard_options(options);
	options->timeout_seconds =
		options->timeout != NULL ? text_number(options->timeout) : command->default_timeout_seconds;
}

int main(int argc, char **argv)
{
	Options options = {0};
	bool wants_help = parse_options(argc, argv, &options);
	const Command *command = optind < argc ? find_command(argv[optind++]) : NULL;
	ExitStatus status;

	if (wants_help)
	{
		print_help(command);
		return EXIT_DONE;
	}
	if (command == NULL)
		USAGE_ERROR("no command was given");
	if (command->argument[0] != '\0' && optind < argc)
		options.argument = argv[optind++];
	/* The extra argument is not shown, because it could be a misplaced token. */
	if (optind < argc)
		USAGE_ERROR("too many arguments for command \"%s\"", command->name);
	if (options.argument == NULL && command->argument[0] != '\0' && command->argument[0] != '[')
		USAGE_ERROR("command \"%s\" needs the argument %s", command->name, command->argument);
	validate_options(command, &options);

	/* An ignored SIGCHLD is inherited, and would hide the exit status of the restart command. */
	signal(SIGCHLD, SIG_DFL);
	terminal_init(options.quiet != NULL);
	status = command->run(&options);
	if (fflush(stdout) != 0 || ferror(stdout))
	{
		report_error("could not write to standard output");
		return EXIT_FAILED;
	}
	return status != EXIT_DONE && interrupt_received() ? EXIT_INTERRUPTED : status;
}
