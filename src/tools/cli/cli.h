/*
 * cli.h: the command line of the nodedb program, its exit statuses and its commands.
 */
#ifndef NODEDB_CLI_H
#define NODEDB_CLI_H

/* Scripts depend on these values, which the manual lists. */
typedef enum ExitStatus
{
	EXIT_DONE = 0,
	EXIT_FAILED = 1, /* also the answer "no" of ready and check */
	EXIT_USAGE = 2,
	EXIT_NO_CONNECTION = 3,
	EXIT_INTERRUPTED = 130
} ExitStatus;

/* The parsed command line. An option that was not given is NULL. A flag that was given is "". */
typedef struct Options
{
	const char *argument; /* the node or the seed list */

	const char *host;
	const char *port;
	const char *username;
	const char *dbname;
	const char *no_password;
	const char *password;
	const char *quiet;

	const char *advertise;
	const char *against;
	const char *by;
	const char *cluster;
	const char *cancel;
	const char *check;
	const char *command;
	const char *data_groups;
	const char *replication_factor;
	const char *discard_own;
	const char *dry_run;
	const char *force;
	const char *json;
	const char *listen;
	const char *local_databases; /* converted by server_encode_names() */
	const char *name;
	const char *new_bindir;
	const char *no_drain;
	const char *pgdata;
	const char *replaces;
	const char *restore_point;
	const char *scope;
	const char *shards;
	const char *tables; /* converted to the text of an SQL array */
	const char *time;
	const char *start_command;
	const char *stop_command;
	const char *timeout;
	const char *token;
	const char *token_file;
	const char *until_restart;
	const char *wait;
	const char *watch;
	const char *witness;
	const char *yes;
	const char *zone;

	int timeout_seconds; /* --timeout or the command's default; 0 means no limit */
} Options;

extern ExitStatus command_check(const Options *options);
extern ExitStatus command_drain(const Options *options);
extern ExitStatus command_init(const Options *options);
extern ExitStatus command_join(const Options *options);
extern ExitStatus command_ready(const Options *options);
extern ExitStatus command_rebuild(const Options *options);
extern ExitStatus command_remove(const Options *options);
extern ExitStatus command_restore(const Options *options);
extern ExitStatus command_resume(const Options *options);
extern ExitStatus command_rolling_restart(const Options *options);
extern ExitStatus command_shard(const Options *options);
extern ExitStatus command_share_hba(const Options *options);
extern ExitStatus command_share_settings(const Options *options);
extern ExitStatus command_status(const Options *options);
extern ExitStatus command_upgrade(const Options *options);

#endif
