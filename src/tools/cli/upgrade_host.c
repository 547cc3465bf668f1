/*
 * upgrade_host.c: durable file operations and child processes for the command upgrade.
 *
 * Invariants:
 * 1. Files are changed only with the privileges of the data directory's owner.
 * 2. Each helper and its descendants share a lock on WORK. A command that can lock WORK exclusively
 *    therefore knows that none is left.
 */
#include "upgrade.h"

#include "text.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <grp.h>
#include <libgen.h>
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define POLL_MS 20
#define OPEN_DIRECTORIES_MAX 16

const char *host_helper_password = NULL;
static bool was_root = false;

/* ---- files ---- */

bool host_exists(const char *path)
{
	return access(path, F_OK) == 0;
}

bool host_fail(const char *verb, const char *path)
{
	report_error("could not %s \"%s\": %s", verb, path, strerror(errno));
	return false;
}

char *host_read(const char *path)
{
	FILE *file = fopen(path, "re");
	char *buffer = NULL;
	size_t size = 0;
	char *text = format("%s", file != NULL && getdelim(&buffer, &size, 0, file) > 0 ? buffer : "");

	free(buffer);
	if (file != NULL)
		fclose(file);
	return text;
}

char *host_parent(const char *path)
{
	return dirname(format("%s", path));
}

bool host_sync(const char *path)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	bool done = (fd >= 0 && fsync(fd) == 0) || host_fail("sync", path);

	if (fd >= 0)
		close(fd);
	return done;
}

bool host_rename(const char *from, const char *to)
{
	if (rename(from, to) != 0)
		return host_fail("rename", from);
	return host_sync(host_parent(to)) && host_sync(host_parent(from));
}

bool host_write(const char *path, const char *text)
{
	char *temporary = format("%s.tmp", path);
	FILE *file = fopen(temporary, "we");
	struct stat old;
	bool written;

	if (file == NULL)
		return host_fail("create", temporary);
	written =
		(stat(path, &old) != 0 || fchmod(fileno(file), old.st_mode) == 0) && fputs(text, file) >= 0;
	if (fclose(file) != 0 || !written)
		return host_fail("write", temporary);
	return host_sync(temporary) && host_rename(temporary, path);
}

glob_t host_list(const char *pattern)
{
	glob_t found = {0};

	if (glob(pattern, 0, NULL, &found) == GLOB_NOSPACE)
	{
		report_error("out of memory");
		exit(EXIT_FAILED);
	}
	return found;
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *place)
{
	(void) status;
	(void) type;
	(void) place;
	return remove(path);
}

bool host_remove(const char *pattern)
{
	glob_t found = host_list(pattern);

	for (size_t i = 0; i < found.gl_pathc; i++)
		if (nftw(found.gl_pathv[i], remove_entry, OPEN_DIRECTORIES_MAX, FTW_DEPTH | FTW_PHYS) != 0)
			return host_fail("remove", found.gl_pathv[i]);
	return found.gl_pathc == 0 || host_sync(host_parent(found.gl_pathv[0]));
}

/* An unreadable phase must not pass for a missing one, which would discard the new files. */
char *fact_get(const char *name)
{
	char *path = format(WORK "/%s", name);
	char *value = host_read(path);
	struct stat status;

	if (stat(path, &status) == 0 ? (size_t) status.st_size != strlen(value) : errno != ENOENT)
	{
		host_fail("read", path);
		exit(EXIT_FAILED);
	}
	return value;
}

bool fact_is(const char *name, const char *value)
{
	return strcmp(fact_get(name), value) == 0;
}

bool fact_set(const char *name, const char *value)
{
	return host_write(format(WORK "/%s", name), value);
}

/* ---- processes ---- */

bool host_become_owner(const char *directory)
{
	struct stat status;
	const struct passwd *owner;

	if (stat(directory, &status) != 0)
		return host_fail("find", directory);
	umask((status.st_mode & S_IRGRP) != 0 ? S_IWGRP | S_IRWXO : S_IRWXG | S_IRWXO);
	if (geteuid() == status.st_uid)
		return true;
	owner = getpwuid(status.st_uid);
	was_root = true;
	if (owner == NULL || initgroups(owner->pw_name, owner->pw_gid) != 0 ||
		setgid(owner->pw_gid) != 0 || setresuid(owner->pw_uid, owner->pw_uid, 0) != 0)
		return FAIL("Run the command as its owner or as root.", "\"%s\" belongs to another user",
					directory);
	return setenv("HOME", owner->pw_dir, true) == 0;
}

bool host_was_root(void)
{
	return was_root;
}

static void prepare_helper(pid_t parent)
{
	/* pg_upgrade would pass these on to its own servers, or refuse them. */
	const char *const *names = WORDS("PGHOST", "PGHOSTADDR", "PGSERVICE", "PGDATABASE",
									 "PGTARGETSESSIONATTRS", "PGCHANNELBINDING", "PGREQUIREAUTH");

	for (; *names != NULL; names++)
		unsetenv(*names);
	if (host_helper_password != NULL)
		setenv("PGPASSWORD", host_helper_password, true);
	setenv("PGOPTIONS", "-c nodedb.read_consistency=local -c statement_timeout=0", true);
	if (flock(open(WORK, O_RDONLY), LOCK_SH) != 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 ||
		getppid() != parent)
		_exit(127);
}

static pid_t start_program(RunMode mode, const char *const *words, const char *input)
{
	pid_t parent = getpid();
	pid_t child;

	/* A server that an earlier program has started may still write to the old file. */
	unlink(OUTPUT);
	child = fork();
	if (child != 0)
		return child;
	if (freopen(input != NULL ? input : "/dev/null", "r", stdin) != NULL &&
		freopen(OUTPUT, "a", stdout) != NULL && dup2(STDOUT_FILENO, STDERR_FILENO) >= 0 &&
		(mode != RUN_SERVICE || !was_root || (setresuid(0, 0, 0) == 0 && setgid(0) == 0)))
	{
		/* Ctrl-C must not reach it, because this program decides what to undo. */
		setsid();
		if (mode == RUN_HELPER)
			prepare_helper(parent);
		execvp(words[0], (char *const *) words);
	}
	perror(words[0]);
	_exit(127);
}

static void show_last_line(const char *program)
{
	char *output = host_read(OUTPUT);
	char *text = text_trim(output);
	char *line = strrchr(text, '\n');

	/* Only these programs describe their steps. */
	if (strstr(program, "/pg_upgrade") == NULL && strstr(program, "/initdb") == NULL)
		line = NULL;
	report_progress(line != NULL ? line + 1 : "PostgreSQL is working");
	free(output);
}

bool host_run(RunMode mode, const char *const *words, const char *input)
{
	pid_t child = start_program(mode, words, input);
	int status = -1;

	if (child < 0)
		return host_fail("start", words[0]);
	while (waitpid(child, &status, WNOHANG) == 0)
	{
		if (mode == RUN_HELPER && interrupt_pending())
			kill(child, SIGKILL);
		show_last_line(words[0]);
		sleep_ms(POLL_MS);
	}
	if (interrupt_pending())
		report_error("interrupted");
	else if (status != 0)
		report_error("%s failed:\n%s", words[0], text_trim(host_read(OUTPUT)));
	return status == 0 && !interrupt_pending();
}

pid_t host_postmaster(const char *data)
{
	long pid = strtol(host_read(format("%s/postmaster.pid", data)), NULL, 10);
	struct stat wanted;
	struct stat actual;

	/* After a crash, another process can have the number. */
	if (pid <= 0 || stat(data, &wanted) != 0 || stat(format("/proc/%ld/cwd", pid), &actual) != 0 ||
		wanted.st_dev != actual.st_dev || wanted.st_ino != actual.st_ino || pid == getpid())
		return 0;
	return (pid_t) pid;
}

static void stop_if_helper(const char *data)
{
	pid_t pid = host_postmaster(data);

	if (pid != 0 && strstr(host_read(format("%s/postmaster.opts", data)), "\"-b\"") != NULL)
		kill(pid, SIGINT);
}

void host_end_helpers(void)
{
	int fd = open(WORK, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return;
	while (flock(fd, LOCK_EX | LOCK_NB) != 0)
	{
		stop_if_helper(".");
		stop_if_helper(NEW_DATA);
		report_progress("the processes of the unfinished upgrade are ending");
		sleep_ms(5 * POLL_MS);
	}
	close(fd);
}
