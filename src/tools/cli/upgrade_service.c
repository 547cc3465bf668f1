/*
 * upgrade_service.c: stops and starts the node's server for the command upgrade: with the user's
 * commands, with pg_ctlcluster for a cluster of Debian's postgresql-common, or with pg_ctl.
 *
 * Invariant: postgresql-common never lists the upgraded data under the old version, because purging
 * that version's package would delete it.
 */
#include "upgrade.h"

#include "text.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define POLL_MS 100
#define SYSTEMD_MARK "/run/systemd/system"
#define PUBLIC_DIRECTORY_MODE 0755

/* Replace each occurrence. If `next` is not NULL, one of its characters must follow. */
static char *replace_all(const char *text, const char *from, const char *to, const char *next)
{
	char *result = "";

	for (const char *at; (at = strstr(text, from)) != NULL; text = at + strlen(from))
		result = format("%s%.*s%s", result, (int) (at - text), text,
						next == NULL || strchr(next, at[strlen(from)]) != NULL ? to : from);
	return format("%s%s", result, text);
}

char *service_new_path(const char *path, int new_major)
{
	char *parent = host_parent(path);
	const char *version = strrchr(parent, '/');

	if (version == NULL || text_number(version + 1) < 0)
		return NULL;
	return format("%s/%d%s", host_parent(parent), new_major, path + strlen(parent));
}

static bool is_debian(void)
{
	return !fact_is("debian_name", "");
}

static bool is_same_file(const char *a, const char *b)
{
	struct stat one;
	struct stat other;

	return stat(a, &one) == 0 && stat(b, &other) == 0 && one.st_dev == other.st_dev &&
		   one.st_ino == other.st_ino;
}

static bool examine_debian(const Upgrade *u)
{
	const char *own_root = getenv("PG_CLUSTER_CONF_ROOT");
	const char *root = own_root != NULL ? own_root : "/etc/postgresql";
	const char *bindir = format("/usr/lib/postgresql/%d/bin", u->new_major);
	char *directory = host_parent(fact_get("config_file"));
	char *moved = service_new_path(directory, u->new_major);

	if (moved == NULL || !is_same_file(host_parent(host_parent(directory)), root))
		return true;
	if (host_exists(moved))
		return FAIL("If that cluster is unused, remove it with pg_dropcluster.",
					"\"%s\" exists already", moved);
	if (access(directory, W_OK) != 0 || access(host_parent(directory), W_OK) != 0 ||
		access(host_exists(host_parent(moved)) ? host_parent(moved) : root, W_OK) != 0)
		return FAIL("Let the owner of the data directory write to it and to its parents.",
					"cannot move \"%s\" to \"%s\"", directory, moved);
	if (u->options->start_command == NULL && !is_same_file(bindir, u->new_bindir))
		return FAIL("Install them there, or use --start-command.",
					"pg_ctlcluster needs the new programs in \"%s\"", bindir);
	if (u->options->start_command == NULL && own_root == NULL && host_exists(SYSTEMD_MARK) &&
		!host_was_root())
		return FAIL("Run the command as root.", "cannot control the server's systemd service");
	return fact_set("debian_name", strrchr(directory, '/') + 1);
}

/* The arguments of the running server, quoted for the shell. */
static char *read_arguments(void)
{
	char *words = strstr(text_trim(host_read("postmaster.opts")), " \"");

	if (words == NULL)
		return "";
	words[strlen(words) - 1] = '\0';
	return format("'%s'",
				  replace_all(replace_all(words + 2, "'", "'\\''", NULL), "\" \"", "' '", NULL));
}

/* pg_upgrade and pg_ctl pass these paths through a shell. */
static bool check_path(const char *path)
{
	return strpbrk(path, "\"'`$\\\n\r=") == NULL ||
		   FAIL("Use a path without quotes, backslashes, \"$\" and \"=\".",
				"cannot pass \"%s\" to pg_upgrade", path);
}

bool service_examine(const Upgrade *u)
{
	pid_t pid = host_postmaster(".");
	char *log = realpath(format("/proc/%d/fd/2", pid), NULL);
	struct stat status;
	bool keeps_log =
		log != NULL && stat(log, &status) == 0 && S_ISREG(status.st_mode) && access(log, W_OK) == 0;

	if (pid == 1)
		return FAIL("Start the server with pg_ctl in a container that has both versions.",
					"cannot stop a server that is the main process of its container");
	if (!check_path(u->data) || !check_path(u->new_bindir) || !check_path(fact_get("old_bindir")) ||
		!check_path(fact_get("config_file")) || (keeps_log && !check_path(log)))
		return false;
	return fact_set("server_log", keeps_log ? log : format("%s/server.log", u->data)) &&
		   fact_set("arguments", read_arguments()) && examine_debian(u);
}

static bool run_user_command(const Upgrade *u, const char *command, const char *bindir)
{
	return host_run(RUN_SERVICE,
					WORDS("env", format("NODEDB_BINDIR=%s", bindir), format("PGDATA=%s", u->data),
						  "/bin/sh", "-c", command),
					NULL);
}

static bool run_pg_ctlcluster(const char *major, const char *action)
{
	return host_run(RUN_SERVICE,
					WORDS("pg_ctlcluster", "--", fact_get(major), fact_get("debian_name"), action),
					NULL);
}

bool service_stop(const Upgrade *u)
{
	double deadline = deadline_after(u->options->timeout_seconds);
	pid_t pid = host_postmaster(".");
	bool is_asked = true;

	if (pid == 0)
		return true;
	if (u->options->stop_command != NULL)
		is_asked = run_user_command(u, u->options->stop_command, fact_get("old_bindir"));
	else if (is_debian())
		is_asked = run_pg_ctlcluster("old_major", "stop");
	else
		kill(pid, SIGINT);
	while (is_asked && host_postmaster(".") != 0)
	{
		if (deadline_passed(deadline))
			return FAIL("See its log.", "the server has not stopped");
		report_progress("the server is shutting down");
		sleep_ms(POLL_MS);
	}
	return is_asked;
}

/* The last -D replaces a relative one. It names the configuration unless an argument does. */
static bool run_pg_ctl(const Upgrade *u, const char *bindir)
{
	const char *arguments = fact_get("arguments");
	const char *config = fact_get("config_file");
	bool names_file = strstr(arguments, "config_file=") || strstr(arguments, "config-file=");
	const char *places = names_file ? format("-D '%s' -c config_file='%s'", u->data, config)
									: format("-D '%s'", host_parent(config));

	return host_run(RUN_SERVER,
					WORDS("env", format("PGPORT=%s", fact_get("port")), format("%s/pg_ctl", bindir),
						  "start", "-D", u->data, "-t", "86400", "-l", fact_get("server_log"), "-o",
						  format("%s %s", arguments, places)),
					NULL) ||
		   FAIL(format("See \"%s\".", fact_get("server_log")), "could not start the server");
}

bool service_start(const Upgrade *u, bool is_new)
{
	const char *bindir = is_new ? u->new_bindir : fact_get("old_bindir");
	const char *major = is_new ? "new_major" : "old_major";
	bool is_started;

	if (!host_remove(START_GUARD))
		return false;
	if (host_postmaster(".") != 0)
		return true;
	report_step("starting PostgreSQL %s", fact_get(major));
	if (u->options->start_command != NULL)
		is_started = run_user_command(u, u->options->start_command, bindir);
	else
		is_started = is_debian() ? run_pg_ctlcluster(major, "start") : run_pg_ctl(u, bindir);
	/* A service manager or a killed command may have been faster. */
	return is_started || host_postmaster(".") != 0;
}

/* ---- postgresql-common ---- */

static bool make_parent(const char *path)
{
	mode_t mask = umask(0);
	bool exists = mkdir(host_parent(path), PUBLIC_DIRECTORY_MODE) == 0 || errno == EEXIST;

	umask(mask);
	return exists && host_sync(host_parent(host_parent(path)));
}

static bool rewrite_paths(const Upgrade *u, const char *pattern)
{
	const char *directory = host_parent(fact_get("config_file"));
	const char *name = fact_get("debian_name");
	const char *major = fact_get("old_major");
	const char *old_data = fact_get("old_data");
	const char *const changes[][2] = {
		{old_data, is_same_file(old_data, ".") ? old_data : u->data},
		{directory, service_new_path(directory, u->new_major)},
		{format("/%s-%s.pid", major, name), format("/%d-%s.pid", u->new_major, name)},
		{format("'%s/%s", major, name), format("'%d/%s", u->new_major, name)}};
	glob_t files = host_list(pattern);

	for (size_t i = 0; i < files.gl_pathc; i++)
	{
		const char *old = host_read(files.gl_pathv[i]);
		const char *text = old;

		for (size_t k = 0; k < sizeof(changes) / sizeof(changes[0]); k++)
			text = replace_all(text, changes[k][0], changes[k][1], "/'\" \n");
		if (strcmp(text, old) != 0 && !host_write(files.gl_pathv[i], text))
			return false;
	}
	return true;
}

/* A directory that cannot be renamed, such as a mount point, keeps its name. */
static bool move_data(Upgrade *u)
{
	char *moved = service_new_path(u->data, u->new_major);

	if (moved == NULL || !fact_is("old_data", u->data) || fact_is("has_inner_tablespace", "t") ||
		strcmp(strrchr(host_parent(u->data), '/') + 1, fact_get("old_major")) != 0 ||
		!make_parent(moved) || rename(u->data, moved) != 0)
		return true;
	report_step("the data directory is now \"%s\"", moved);
	u->data = moved;
	return host_sync("..") && host_sync(host_parent(fact_get("old_data")));
}

bool service_move(Upgrade *u)
{
	const char *old = host_parent(fact_get("config_file"));
	const char *moved = service_new_path(old, u->new_major);

	if (!is_debian())
		return true;
	if (!make_parent(moved))
		return host_fail("create", host_parent(moved));
	return (!host_exists(old) || host_rename(old, moved)) && move_data(u) &&
		   rewrite_paths(u, format("%s/*.conf", moved)) &&
		   rewrite_paths(u, format("%s/*/*.conf", moved)) &&
		   rewrite_paths(u, "postgresql.auto.conf") &&
		   (!host_was_root() || !host_exists(SYSTEMD_MARK) || getenv("PG_CLUSTER_CONF_ROOT") ||
			host_run(RUN_SERVICE, WORDS("systemctl", "daemon-reload"), NULL));
}
