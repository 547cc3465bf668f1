/*
 * upgrade.h: what the files of the command upgrade share. README.md has the steps and invariants.
 *
 * The working directory is the data directory. A function that fails prints the cause and returns
 * false or NULL.
 */
#ifndef NODEDB_CLI_UPGRADE_H
#define NODEDB_CLI_UPGRADE_H

#include "member.h"
#include "terminal.h"

#include <glob.h>
#include <sys/types.h>

#define WORK "nodedb_upgrade"
#define NEW_DATA WORK "/new"
#define OLD_DATA WORK "/old"
#define OUTPUT WORK "/output"		   /* of the last program */
#define START_GUARD "nodedb.upgrading" /* src/pg/state/member/conversion.h */

#define WORDS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define FAIL(hint, ...) (report_error(__VA_ARGS__), report_hint("%s", hint), false)

typedef struct Upgrade
{
	const Options *options;
	char *data; /* absolute, like new_bindir */
	char *new_bindir;
	int new_major;
	Server server;
	Member self;
	PGresult *databases; /* their OIDs and their names as SERVER_LOGIN_NAME */
} Upgrade;

static inline bool report_failure(const Upgrade *u)
{
	server_report(&u->server);
	return false;
}

/* ---- upgrade_host.c: files and processes ---- */

extern bool host_exists(const char *path);
/* Print that the operation on this path has failed with errno. */
extern bool host_fail(const char *verb, const char *path);
/* Returns an empty string if the file cannot be read. */
extern char *host_read(const char *path);
/* These changes are atomic and durable. */
extern bool host_write(const char *path, const char *text);
extern bool host_rename(const char *from, const char *to);
extern bool host_sync(const char *path);
/* Remove the matching files and directories, if there are any. */
extern bool host_remove(const char *pattern);
extern glob_t host_list(const char *pattern);
extern char *host_parent(const char *path);

/* A fact is a file in WORK, which a repeated command reads. A missing fact is an empty string. */
extern char *fact_get(const char *name);
extern bool fact_is(const char *name, const char *value);
extern bool fact_set(const char *name, const char *value);

/* Continue as the owner of this directory. Only RUN_SERVICE gets root's privileges back. */
extern bool host_become_owner(const char *directory);
extern bool host_was_root(void);

typedef enum RunMode
{
	RUN_HELPER, /* it and its descendants count for host_end_helpers() */
	RUN_SERVER, /* it starts the node's server */
	RUN_SERVICE /* the same, as the user who has started this program */
} RunMode;

/* If not NULL, helpers log in with this password. */
extern const char *host_helper_password;
/* Run a program, and show its last line as progress. `input` is a file or NULL. */
extern bool host_run(RunMode mode, const char *const *words, const char *input);
/* Wait for all helpers, including those of a killed command, and stop the servers among them. */
extern void host_end_helpers(void);
/* The postmaster of this data directory, or 0. */
extern pid_t host_postmaster(const char *data);

/* ---- upgrade_check.c ---- */

/* Ask the running server for the facts. */
extern bool upgrade_gather_facts(Upgrade *u);
/* Refuse a node with objects that an upgrade would lose. Also lists the databases. */
extern bool upgrade_check_node(Upgrade *u);
extern bool upgrade_check_collations(Upgrade *u);
/* Refuse settings, collations and files that do not suit the new, empty server. */
extern bool upgrade_check_new_version(Upgrade *u);

/* ---- upgrade_convert.c ---- */

extern bool upgrade_create_new(const Upgrade *u);
/* Run one line of SQL in single-user mode. */
extern bool upgrade_run_sql(const Upgrade *u, bool is_new, const char *database, const char *sql);
extern bool upgrade_run_pg_upgrade(const Upgrade *u, bool only_checks);
/* Fill NEW_DATA from the stopped server, or undo that. */
extern bool upgrade_convert(const Upgrade *u);
extern bool upgrade_undo_conversion(void);
/* Whether the entry of NEW_DATA with this name replaces that of the data directory. */
extern bool upgrade_replaces(const char *name);
/* Move the new files into the data directory, and give them the node's log. */
extern bool upgrade_exchange(void);

/* ---- upgrade_service.c ---- */

/* Find out how the server was started, and refuse it if it could not be started again. */
extern bool service_examine(const Upgrade *u);
extern bool service_stop(const Upgrade *u);
extern bool service_start(const Upgrade *u, bool is_new);
/* Turn .../15/main into .../18/main. Returns NULL for a path of another form. */
extern char *service_new_path(const char *path, int new_major);
/* Register a cluster of postgresql-common under its new version. This can change u->data. */
extern bool service_move(Upgrade *u);

#endif
