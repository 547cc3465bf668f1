/*
 * restored_server.c: runs pgBackRest and PostgreSQL for the command restore (restored_server.h).
 */
#include "restored_server.h"

#include "core/base/backup_names.h"
#include "terminal.h"
#include "text.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libgen.h>
#include <limits.h>
#include <pg_config.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define POLL_MS 50
#define PRIVATE_PORT "5432" /* only names the socket */
#define TAIL_BYTES 4096
#define LATER_TABLESPACES "%s/pg_later" /* no tablespace in the backup can have this name */

/* A formatted string that lasts until the end of the enclosing block. */
#define TEXT(...) format_into((char[2 *PATH_MAX]){0}, __VA_ARGS__)

static __attribute__((format(printf, 2, 3))) char *format_into(char *out, const char *pattern, ...)
{
	va_list arguments;

	va_start(arguments, pattern);
	vsnprintf(out, (size_t) 2 * PATH_MAX, pattern, arguments);
	va_end(arguments);
	return out;
}

/* ---- files ---- */

static bool require_empty(const char *path)
{
	DIR *directory = opendir(path);
	const struct dirent *entry = NULL;

	if (directory == NULL && errno == ENOENT)
		return true;
	if (directory == NULL)
	{
		report_error("could not open directory \"%s\": %m", path);
		return false;
	}
	do
		entry = readdir(directory);
	while (entry != NULL && (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0));
	closedir(directory);
	if (entry != NULL)
		report_error("directory \"%s\" is not empty", path);
	return entry == NULL;
}

static int remove_entry(const char *path, const struct stat *file, int type, struct FTW *walk)
{
	(void) file;
	(void) type;
	return walk->level > 0 ? remove(path) : 0;
}

static void empty_directory(const char *path)
{
	if (nftw(TEXT("%s/", path), remove_entry, 16, FTW_DEPTH | FTW_PHYS) != 0 && errno != ENOENT)
		report_warning("could not empty directory \"%s\": %m", path);
}

/* The end of a file, in a static buffer. It is empty if the file cannot be read. */
static char *read_tail(const char *path)
{
	static char tail[TAIL_BYTES + 1];
	FILE *file = fopen(path, "re");
	size_t length = 0;

	if (file != NULL)
	{
		(void) fseek(file, -TAIL_BYTES, SEEK_END);
		length = fread(tail, 1, TAIL_BYTES, file);
		fclose(file);
	}
	tail[length] = '\0';
	return tail;
}

static bool close_file(FILE *file, const char *path)
{
	bool is_written = file != NULL && fflush(file) == 0 && fsync(fileno(file)) == 0;

	if (!is_written)
		report_error("could not write file \"%s\": %m", path);
	if (file != NULL)
		fclose(file);
	return is_written;
}

static bool write_file(const char *path, const char *text)
{
	FILE *file = fopen(path, "we");

	if (file != NULL)
		fputs(text, file);
	return close_file(file, path);
}

static void write_setting(FILE *file, const char *name, const char *value)
{
	if (file == NULL || value == NULL)
		return;
	fprintf(file, "%s = '", name);
	for (const char *c = value; *c != '\0'; c++)
		fprintf(file, strchr("\\'\n", *c) != NULL ? "\\%c" : "%c", *c == '\n' ? 'n' : *c);
	fputs("'\n", file);
}

/* Replace the settings that describe the node that was backed up. */
static bool write_settings(const RestoredServer *r)
{
	const Options *options = r->options;
	const char *path = TEXT("%s/postgresql.auto.conf", r->data);
	FILE *file = fopen(path, "ae");
	bool is_socket = options->host != NULL && options->host[0] == '/';

	write_setting(file, "archive_mode", "off");
	write_setting(file, "archive_command", "");
	write_setting(file, "nodedb.directory", "");
	write_setting(file, "nodedb.peers", "");
	write_setting(file, "nodedb.listen", options->listen);
	write_setting(file, "nodedb.advertise", options->advertise ? options->advertise : "");
	write_setting(file, "port", options->port);
	write_setting(file, is_socket ? "unix_socket_directories" : "listen_addresses", options->host);
	return close_file(file, path);
}

static bool install_configuration(const RestoredServer *r, const char *name, bool is_required)
{
	const char *copy = TEXT("%s/%s" BACKUP_CONFIG_SUFFIX, r->data, name);

	if (rename(copy, TEXT("%s/%s", r->data, name)) == 0 || (errno == ENOENT && !is_required))
		return true;
	report_error("could not rename file \"%s\": %m", copy);
	return false;
}

/* ---- processes ---- */

/* The child gets SIGINT if this program dies. Its output goes to `log`, or to standard error. */
static pid_t start_program(const char *const *arguments, const char *log)
{
	pid_t child = fork();
	int output;

	if (child < 0)
		report_error("could not start \"%s\": %m", arguments[0]);
	if (child != 0)
		return child < 0 ? 0 : child;
	output = log ? open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600) : STDERR_FILENO;
	if (output >= 0 && prctl(PR_SET_PDEATHSIG, SIGINT) == 0 && dup2(output, STDOUT_FILENO) >= 0 &&
		dup2(output, STDERR_FILENO) >= 0)
		execvp(arguments[0], (char *const *) arguments);
	report_error("could not run \"%s\": %m", arguments[0]);
	_exit(127);
}

static int64_t restored_bytes;

static int count_bytes(const char *path, const struct stat *file, int type, struct FTW *walk)
{
	(void) path;
	(void) walk;
	restored_bytes += type == FTW_F ? file->st_size : 0;
	return 0;
}

/* Run a program to its end. If `filled` is not NULL, that directory's size shows the progress. */
static bool run_program(const char *const *arguments, const char *filled)
{
	pid_t child = start_program(arguments, NULL);
	double report_at = deadline_after(2);
	int status = -1;

	while (child != 0 && waitpid(child, &status, WNOHANG) == 0)
	{
		if (interrupt_pending())
			kill(child, SIGTERM);
		if (filled != NULL && deadline_passed(report_at))
		{
			restored_bytes = 0;
			(void) nftw(filled, count_bytes, 16, 0);
			report_progress(TEXT("restored %lld MB", (long long) (restored_bytes >> 20)));
			report_at = deadline_after(5);
		}
		sleep_ms(POLL_MS);
	}
	if (status != 0)
		report_error("%s failed", arguments[0]);
	return status == 0;
}

/* Look next to this program, in Debian's place, and in PATH. The result is in a static buffer. */
static const char *find_program(const Backup *backup, const char *name)
{
	static char path[PATH_MAX];
	char own[PATH_MAX];

	if (strcmp(backup->major, PG_MAJORVERSION) == 0 && realpath("/proc/self/exe", own) != NULL)
	{
		snprintf(path, sizeof(path), "%s/%s", dirname(own), name);
		if (access(path, X_OK) == 0)
			return path;
	}
	snprintf(path, sizeof(path), "/usr/lib/postgresql/%s/bin/%s", backup->major, name);
	return access(path, X_OK) == 0 ? path : name;
}

static void stop_postmaster(RestoredServer *r)
{
	server_close(&r->server);
	if (r->postmaster != 0 && kill(r->postmaster, SIGINT) == 0)
		while (waitpid(r->postmaster, NULL, WNOHANG) == 0)
			sleep_ms(POLL_MS);
	r->postmaster = 0;
}

/* Returns true at the end of recovery. */
static bool run_recovery(RestoredServer *r, const char *target)
{
	const char *arguments[] = {
		find_program(r->backup, "postgres"),
		"-D",
		r->data,
		"-k",
		r->private,
		"-p",
		PRIVATE_PORT,
		TEXT("--hba_file=%s/pg_hba.conf", r->private),
		TEXT("--restore_command=pgbackrest --stanza=%s --pg1-path=\"$PWD\" --no-archive-async "
			 "--log-level-console=warn archive-get %%f %%p",
			 r->backup->stanza),
		"--listen_addresses=",
		"--ssl=off",
		"--nodedb.http_listen=",
		"--logging_collector=off",
		"--log_destination=stderr",
		"--log_min_messages=warning",
		"--lc_messages=C",
		"--hot_standby=off",
		"--max_logical_replication_workers=0",
		"--cron.max_running_jobs=0",
		"--recovery_target_timeline=current",
		"--recovery_target_action=promote",
		target,
		NULL};

	if (setenv(BACKUP_TABLESPACES_VARIABLE, TEXT(LATER_TABLESPACES, r->tablespaces), 1) != 0)
		return false;
	r->postmaster = start_program(arguments, r->log);
	unsetenv(BACKUP_TABLESPACES_VARIABLE);
	while (r->postmaster != 0 && !interrupt_pending())
	{
		const char *line;

		if (waitpid(r->postmaster, NULL, WNOHANG) != 0)
			r->postmaster = 0;
		else if (strstr(read_tail(TEXT("%s/postmaster.pid", r->data)), "\nready") != NULL)
			return true;
		else if ((line = strrchr(text_trim(read_tail(r->log)), '\n')) != NULL)
			report_progress(line + 1);
		sleep_ms(POLL_MS);
	}
	return false;
}

static void report_log(const RestoredServer *r)
{
	char *rest = read_tail(r->log);

	for (const char *line; (line = strsep(&rest, "\n")) != NULL;)
		if (strstr(line, "FATAL") || strstr(line, "PANIC") || strcasestr(line, "error") ||
			strstr(line, "could not"))
			report_detail("%s", line);
}

/* ---- the steps ---- */

bool restored_server_init(RestoredServer *r, const Options *options)
{
	const char *path = options->argument;
	char private[] = "/tmp/nodedb-restore-XXXXXX";

	r->options = options;
	if (!require_empty(path))
		return false;
	if ((mkdir(path, 0700) != 0 && errno != EEXIST) || chmod(path, 0700) != 0 ||
		(r->data = realpath(path, NULL)) == NULL)
	{
		report_error("could not create directory \"%s\": %m", path);
		return false;
	}
	r->tablespaces = format("%s-tablespaces", r->data);
	r->log = format("%s/restored.log", r->data);
	/* The descriptor keeps the lock until the program ends. */
	if (flock(open(r->data, O_RDONLY | O_CLOEXEC), LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
	{
		report_error("another restore is using directory \"%s\"", path);
		return false;
	}
	if (!require_empty(r->tablespaces))
		return false;
	if (mkdtemp(private) == NULL)
	{
		report_error("could not create directory \"%s\": %m", private);
		return false;
	}
	r->private = format("%s", private);
	/* These would send the connection to another server. */
	unsetenv("PGHOSTADDR");
	unsetenv("PGSERVICE");
	server_init(&r->server, &(Options){.host = r->private,
									   .port = PRIVATE_PORT,
									   .username = options->username,
									   .no_password = ""});
	return write_file(TEXT("%s/pg_hba.conf", private), "local all all trust\n");
}

bool restored_server_fetch(RestoredServer *r, const Backup *backup)
{
	const char *arguments[] = {"pgbackrest",
							   TEXT("--stanza=%s", backup->stanza),
							   TEXT("--set=%s", backup->label),
							   TEXT("--pg1-path=%s", r->data),
							   TEXT("--tablespace-map-all=%s", r->tablespaces),
							   TEXT("--spool-path=%s", r->private),
							   "--no-link-all",
							   "--reset-link-map",
							   "--reset-tablespace-map",
							   "--reset-db-include",
							   "--reset-db-exclude",
							   "--type=none",
							   r->backup != NULL ? "--delta" : "--no-delta",
							   "restore",
							   NULL};

	stop_postmaster(r);
	empty_directory(TEXT(LATER_TABLESPACES, r->tablespaces));
	r->backup = backup;
	report_step("restoring backup %s of stanza %s", backup->label, backup->stanza);
	if (!run_program(arguments, r->data))
		return false;
	return write_file(TEXT("%s/recovery.signal", r->data), "") && write_file(r->log, "") &&
		   write_settings(r) && install_configuration(r, "postgresql.conf", true) &&
		   install_configuration(r, "pg_hba.conf", true) &&
		   install_configuration(r, "pg_ident.conf", false);
}

Recovery restored_server_recover(RestoredServer *r, const char *target)
{
	bool is_recovered;

	report_step("replaying the archived WAL");
	is_recovered = run_recovery(r, target);
	if (!is_recovered && r->postmaster == 0 &&
		(strstr(read_tail(r->log), "before configured recovery target was reached") != NULL ||
		 strstr(read_tail(r->log), "stop point is before consistent recovery point") != NULL))
	{
		target = NULL;
		is_recovered = run_recovery(r, NULL);
	}
	if (!is_recovered)
	{
		report_error(interrupt_pending() ? "interrupted" : "recovery failed");
		report_log(r);
		return RECOVERY_FAILED;
	}
	if (server_open_node(&r->server))
		return target != NULL ? RECOVERY_AT_TARGET : RECOVERY_AT_END;
	server_report(&r->server);
	report_hint("Use -U to name a superuser of the restored cluster.");
	return RECOVERY_FAILED;
}

void restored_server_close(RestoredServer *r, bool discard)
{
	stop_postmaster(r);
	empty_directory(r->private);
	rmdir(r->private);
	if (discard && r->backup != NULL)
	{
		empty_directory(r->data);
		empty_directory(r->tablespaces);
	}
}

bool restored_server_publish(RestoredServer *r)
{
	const char *arguments[] = {
		find_program(r->backup, "pg_ctl"), "-s", "-D", r->data, "-l", r->log, "start", NULL};

	report_step("starting the server, which logs to \"%s\"", r->log);
	if (write_file(r->log, "") && run_program(arguments, NULL))
		return true;
	report_log(r);
	report_hint(
		"The cluster was created. Correct its settings in \"%s\", and start it with pg_ctl.",
		r->data);
	return false;
}
