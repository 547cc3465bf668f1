/*
 * takeover.c: replaces this server's files with those of a copy, without an external supervisor.
 *
 * COPY_INCOMING holds another server's files, prepared to start as this server. Once it contains
 * the file COMPLETE, the postmaster exchanges its own directories with those of the copy, either
 * - at startup, when it loads this library and has read only its configuration and pg_control, or
 * - when it releases its shared memory, at shutdown or after one of its processes has crashed.
 *
 * Invariants:
 * 1. Only the process that holds the data directory's lock file exchanges directories, and only if
 *    no other process is attached to the shared memory.
 * 2. Each directory of the copy contains a file named NEW. Every step can therefore be repeated,
 *    and a start after a crash resumes the takeover.
 * 3. Each exchange is atomic (RENAME_EXCHANGE), so pg_control always exists.
 * 4. "global" is exchanged first and the WAL last. In between, pg_control names a timeline that
 *    this server never had, so a start without this library finds no checkpoint and fails.
 * 5. Nothing is renamed across file systems. Files for pg_wal or a tablespace are staged in a
 *    COPY_INCOMING directory there. pg_wal itself stays, so it may be a link or a mount point.
 * 6. The takeover commits by renaming COPY_INCOMING to COPY_REPLACED. If a step before that fails,
 *    COMPLETE becomes ABANDONED and all steps are undone. The old tables still fit the replicated
 *    log then, because only a start with the new tables changes the log.
 */
#include "nodedb.h"

#include "hooks.h"
#include "operate/copy/copy.h"
#include "operate/copy/takeover.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "common/relpath.h"
#include "miscadmin.h"
#include "storage/copydir.h"
#include "storage/fd.h"
#include "storage/ipc.h"

#define MARK "NEW"
#define COMPLETE COPY_INCOMING "/" COPY_COMPLETE
#define ABANDONED COPY_INCOMING "/ABANDONED" /* contains the reason */
#define WAL_FILES COPY_INCOMING "/" COPY_WAL_FILES
#define STAGED_WAL XLOGDIR "/" COPY_INCOMING

#ifndef RENAME_EXCHANGE
#define RENAME_EXCHANGE 2
#endif

/* The directories that hold data. The rest is configuration or is recreated at startup. */
static const char *const directories[] = {
	"global",	   "base",		"pg_xact",	  "pg_multixact", "pg_subtrans", "pg_commit_ts",
	"pg_twophase", "pg_tblspc", "pg_logical", "pg_stat",	  "pg_replslot"};

/* Two directories that are exchanged. */
typedef struct Exchange
{
	char *staged;
	char *live;
} Exchange;

static bool exists(const char *path)
{
	return access(path, F_OK) == 0;
}

static char *mark_of(const char *directory)
{
	return psprintf("%s/%s", directory, MARK);
}

static int exchange(const char *a, const char *b)
{
	return renameat2(AT_FDCWD, a, AT_FDCWD, b, RENAME_EXCHANGE);
}

/* The locations of the tablespaces in this pg_tblspc. In-place tablespaces move with pg_tblspc. */
static List *list_locations(const char *links)
{
	List *names = copy_list_directory(links, LOG);
	List *locations = NIL;
	ListCell *cell;

	foreach (cell, names)
	{
		char target[MAXPGPATH];
		ssize_t len =
			readlink(psprintf("%s/%s", links, (char *) lfirst(cell)), target, sizeof(target) - 1);

		if (len > 0)
			locations = lappend(locations, psprintf("%s%.*s", target[0] == '/' ? "" : "pg_tblspc/",
													(int) len, target));
	}
	return locations;
}

static List *add_exchange(List *exchanges, const char *parent, const char *name)
{
	Exchange *e = palloc(sizeof(Exchange));

	e->staged = psprintf("%s/%s/%s", parent, COPY_INCOMING, name);
	e->live = psprintf("%s/%s", parent, name);
	return lappend(exchanges, e);
}

/* The same list before, during and after a takeover. */
static List *list_exchanges(void)
{
	List *locations = list_locations(
		exists(mark_of(COPY_INCOMING "/pg_tblspc")) ? COPY_INCOMING "/pg_tblspc" : "pg_tblspc");
	List *exchanges = NIL;
	ListCell *cell;

	for (int i = 0; i < lengthof(directories); i++)
		exchanges = add_exchange(exchanges, ".", directories[i]);
	foreach (cell, locations)
		exchanges = add_exchange(exchanges, lfirst(cell), TABLESPACE_VERSION_DIRECTORY);
	/* A copy that release 0.5 or earlier has sealed brings a whole pg_wal. */
	if (exists(COPY_INCOMING "/" XLOGDIR))
		exchanges = add_exchange(exchanges, ".", XLOGDIR);
	return exchanges;
}

bool takeover_sealed(void)
{
	return exists(COMPLETE);
}

char *takeover_abandoned(void)
{
	FILE *file = AllocateFile(ABANDONED, "r");
	char reason[WIRE_COPY_TEXT_MAX];

	if (file == NULL)
		return NULL;
	if (fgets(reason, sizeof(reason), file) == NULL)
		strlcpy(reason, "see the server log", sizeof(reason));
	FreeFile(file);
	return pstrdup(reason);
}

/* ---- the postmaster: steps return NULL or an error message, because an ERROR would end it ---- */

static char *sync_directory(const char *path)
{
	return fsync_fname_ext(path, true, false, LOG) == 0
			   ? NULL
			   : psprintf("could not fsync directory \"%s\"", path);
}

static char *exchange_durably(const Exchange *e)
{
	char *failure;

	if (exchange(e->staged, e->live) != 0)
		return psprintf("could not exchange \"%s\" and \"%s\": %m", e->staged, e->live);
	failure = sync_directory(psprintf("%s/..", e->live));
	return failure != NULL ? failure : sync_directory(psprintf("%s/..", e->staged));
}

static char *install_wal(void)
{
	List *names = copy_list_directory(WAL_FILES, LOG);
	ListCell *cell;

	if (names == NIL && !exists(COPY_INCOMING "/" XLOGDIR))
		return psprintf("could not find the WAL of the copy in \"%s\"", WAL_FILES);
	foreach (cell, names)
	{
		char *staged = psprintf("%s/%s", STAGED_WAL, (char *) lfirst(cell));
		char *live = psprintf("%s/%s", XLOGDIR, (char *) lfirst(cell));

		if (rename(staged, live) != 0 && (errno != ENOENT || !exists(live)))
			return psprintf("could not rename \"%s\" to \"%s\": %m", staged, live);
	}
	return sync_directory(XLOGDIR);
}

static char *install_copy(void)
{
	List *exchanges = list_exchanges();
	char *failure = NULL;
	ListCell *cell;

	foreach (cell, exchanges)
	{
		const Exchange *e = lfirst(cell);

		if (exists(mark_of(e->staged)))
			failure = exchange_durably(e);
		else if (!exists(e->staged))
			failure = psprintf("could not find directory \"%s\"", e->staged);
		if (failure != NULL)
			return failure;
	}
	failure = install_wal();
	if (failure == NULL && rename(COPY_INCOMING, COPY_REPLACED) != 0)
		failure = psprintf("could not rename \"%s\" to \"%s\": %m", COPY_INCOMING, COPY_REPLACED);
	return failure;
}

static void require_step(const char *failure)
{
	if (failure != NULL)
		ereport(FATAL,
				(errcode(ERRCODE_IO_ERROR),
				 errmsg("could not restore the files that this server had before the node copy: "
						"%s",
						failure),
				 errhint("No file has been lost. Correct the cause and start the server.")));
}

static void roll_back(void)
{
	List *names = copy_list_directory(WAL_FILES, LOG);
	List *exchanges = list_exchanges();
	ListCell *cell;

	(void) unlink(COPY_KEY);
	foreach (cell, names)
		(void) unlink(psprintf("%s/%s", XLOGDIR, (char *) lfirst(cell)));
	for (int i = list_length(exchanges) - 1; i >= 0; i--)
	{
		const Exchange *e = list_nth(exchanges, i);

		if (exists(mark_of(e->live)) && !exists(mark_of(e->staged)))
			require_step(exchange_durably(e));
	}
}

static void abandon_copy(const char *reason)
{
	FILE *file;

	ereport(WARNING, (errmsg("nodedb could not install the copy: %s", reason),
					  errdetail("The server starts with its previous files.")));
	if (rename(COMPLETE, ABANDONED) != 0)
		require_step(psprintf("could not rename \"%s\": %m", COMPLETE));
	require_step(sync_directory(COPY_INCOMING));
	file = AllocateFile(ABANDONED, "w");
	if (file != NULL)
	{
		(void) fputs(reason, file);
		FreeFile(file);
	}
	roll_back();
}

/*
 * Segments of the old timeline stay only until they are archived. The others include recycled ones,
 * whose stale content a checkpoint would otherwise send to the archive.
 */
static void remove_old_wal(void)
{
	List *added = copy_list_directory(COPY_REPLACED "/" COPY_WAL_FILES, LOG);
	List *names = copy_list_directory(XLOGDIR, LOG);
	const char *first = NULL;
	ListCell *cell;

	foreach (cell, added)
		if (IsXLogFileName((char *) lfirst(cell)))
			first = lfirst(cell);
	if (first == NULL)
		return;
	foreach (cell, names)
	{
		const char *name = lfirst(cell);

		if (!IsXLogFileName(name) || strcmp(name, first) >= 0 ||
			exists(psprintf("%s/archive_status/%s.ready", XLOGDIR, name)))
			continue;
		(void) unlink(psprintf("%s/%s", XLOGDIR, name));
		(void) unlink(psprintf("%s/archive_status/%s.done", XLOGDIR, name));
	}
	if (exists(XLOGDIR "/summaries"))
		(void) rmtree(XLOGDIR "/summaries", false);
}

/* What follows the commit. A failure leaves only garbage, and the next start repeats these steps. */
static void finish_takeover(void)
{
	List *exchanges;
	List *locations;
	ListCell *cell;

	if (exists(COPY_INCOMING) || !exists(COPY_REPLACED))
		return;
	/* The marks and the old WAL are needed for as long as a crash could undo the commit. */
	fsync_fname(".", true);
	exchanges = list_exchanges();
	foreach (cell, exchanges)
		(void) unlink(mark_of(((Exchange *) lfirst(cell))->live));
	(void) unlink(mark_of(XLOGDIR));
	locations = list_locations("pg_tblspc");
	foreach (cell, locations)
		(void) rename(psprintf("%s/%s", (char *) lfirst(cell), COPY_INCOMING),
					  psprintf("%s/%s", (char *) lfirst(cell), COPY_REPLACED));
	if (exists(STAGED_WAL))
		remove_old_wal();
	(void) rmdir(STAGED_WAL);
}

static void take_over(void)
{
	char *failure;

	ereport(LOG, (errmsg("nodedb is installing the copy in \"%s\"", COPY_INCOMING)));
	failure = install_copy();
	if (failure != NULL)
	{
		abandon_copy(failure);
		return;
	}
	finish_takeover();
	ereport(LOG, (errmsg("the copy is in place; the previous files are in \"%s\"", COPY_REPLACED)));
}

/*
 * Check invariant 1. Line 1 of postmaster.pid has the PID, which is negative in single-user mode.
 * Line 7 has the key and ID of the shared memory.
 */
static bool is_alone(bool has_memory)
{
	FILE *file = fopen("postmaster.pid", "r");
	char line[MAXPGPATH];
	long pid = 0;
	unsigned long key;
	int id = -1;
	struct shmid_ds memory;

	for (int i = 1; file != NULL && fgets(line, sizeof(line), file) != NULL; i++)
	{
		if (i == 1)
			pid = labs(atol(line));
		if (i == 7 && sscanf(line, "%lu %d", &key, &id) != 2)
			id = -1;
	}
	if (file != NULL)
		fclose(file);
	if (pid != (long) getpid())
		return false;
	return !has_memory || (id >= 0 && shmctl(id, IPC_STAT, &memory) == 0 && memory.shm_nattch == 1);
}

static void at_shmem_exit(int code, Datum arg)
{
	if (!IsUnderPostmaster && takeover_sealed() && is_alone(true))
		take_over();
}

/* Register the callback for each new shared memory, because releasing it clears the callbacks. */
void takeover_shmem_startup(void)
{
	if (!IsUnderPostmaster)
		on_shmem_exit(at_shmem_exit, (Datum) 0);
}

void takeover_init(void)
{
	if (IsUnderPostmaster || !is_alone(false))
		return;
	if (takeover_sealed())
		take_over();
	else if (exists(ABANDONED))
		roll_back();
	else
	{
		finish_takeover();
		return;
	}
	LocalProcessControlFile(true);
}

/* ---- the receiver ---- */

static bool is_mount_point(const char *path)
{
	struct statx st;
	struct statx parent;

	if (statx(AT_FDCWD, path, 0, STATX_TYPE, &st) != 0 ||
		statx(AT_FDCWD, ".", 0, STATX_TYPE, &parent) != 0)
		return false; /* the takeover finds out, and rolls back */
	return (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0 ||
		   st.stx_dev_major != parent.stx_dev_major || st.stx_dev_minor != parent.stx_dev_minor;
}

/* Test the exchange with two scratch directories. Returns NULL or an error message. */
static const char *try_exchange(const char *parent)
{
	char *a = psprintf("%s/nodedb_exchange_a", parent);
	char *b = psprintf("%s/nodedb_exchange_b", parent);
	const char *trouble = NULL;

	if ((MakePGDirectory(a) != 0 && errno != EEXIST) ||
		(MakePGDirectory(b) != 0 && errno != EEXIST))
		trouble = psprintf("could not create a directory in \"%s\": %m", parent);
	else if (exchange(a, b) != 0)
		trouble = psprintf("the file system of \"%s\" cannot exchange two directories: %m", parent);
	(void) rmdir(a);
	(void) rmdir(b);
	return trouble;
}

const char *takeover_trouble(void)
{
	List *parents = lcons(DataDir, list_locations("pg_tblspc"));
	const char *trouble = NULL;
	ListCell *cell;

	for (int i = 0; i < lengthof(directories); i++)
	{
		struct stat st;

		if (lstat(directories[i], &st) == 0 && S_ISLNK(st.st_mode))
			return psprintf("directory \"%s\" is a symbolic link", directories[i]);
		if (is_mount_point(directories[i]))
			return psprintf("directory \"%s\" is a mount point", directories[i]);
	}
	foreach (cell, parents)
		if (trouble == NULL)
			trouble = try_exchange(lfirst(cell));
	return trouble;
}

/* It runs in error handling too, so it only warns about what it cannot remove. */
void takeover_remove(const char *name)
{
	List *parents = list_concat(list_locations("pg_tblspc"), list_make2(XLOGDIR, "."));
	ListCell *cell;

	/* A partly removed copy must not look complete. */
	if (unlink(psprintf("%s/%s", name, COPY_COMPLETE)) == 0)
		(void) sync_directory(name);
	(void) unlink(psprintf("%s/KEY", name));
	foreach (cell, parents)
	{
		char *path = psprintf("%s/%s", (char *) lfirst(cell), name);

		if (exists(path))
			(void) rmtree(path, true);
	}
}

void takeover_prepare(void)
{
	List *names = copy_list_directory(WAL_FILES, ERROR);
	List *locations = list_locations(COPY_INCOMING "/pg_tblspc");
	List *exchanges;
	ListCell *cell;

	copy_make_directory(STAGED_WAL);
	foreach (cell, names)
		copy_file(psprintf("%s/%s", WAL_FILES, (char *) lfirst(cell)),
				  psprintf("%s/%s", STAGED_WAL, (char *) lfirst(cell)));
	copy_write_text(mark_of(COPY_INCOMING "/pg_tblspc"), "");
	exchanges = list_exchanges();
	foreach (cell, exchanges)
	{
		const Exchange *e = lfirst(cell);

		copy_make_directory(e->staged);
		copy_write_text(mark_of(e->staged), "");
	}
	locations = list_concat(locations, list_make2(XLOGDIR, "."));
	foreach (cell, locations)
	{
		copy_sync(psprintf("%s/%s", (char *) lfirst(cell), COPY_INCOMING));
		fsync_fname(lfirst(cell), true);
	}
}

void takeover_seal(void)
{
	copy_write_text(COMPLETE, "");
	fsync_fname(COMPLETE, false);
	fsync_fname(COPY_INCOMING, true);
}
