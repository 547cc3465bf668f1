/*
 * worker.c: the worker "nodedb backup", which decides when this node archives its WAL and when it
 * takes a backup. README.md has the invariants.
 */
#include "backup.h"
#include "pgbackrest.h"

#include "internal.h"
#include "session/read.h"
#include "shmem.h"
#include "state/member/backup_interval.h"
#include "state/member/databases.h"
#include "state/member/runner.h"
#include "state/member/serving.h"
#include "state/member/witness.h"
#include "state/replica/whole_node.h"
#include "state/worker/background.h"

#include <signal.h>
#include <sys/wait.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xlogarchive.h"
#include "pgstat.h"
#include "storage/spin.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_holds_all_groups);

#define POLL_MS 500
#define FULL_EVERY 7
#define SWITCH_SECONDS 60 /* stands in for archive_timeout if that is 0 */
#define RETRY_SECONDS 60  /* after a failure, the other nodes have this long to do better */
#define ARCHIVE_FAILURE_SECONDS 60 /* as pgBackRest's default archive-timeout */
#define OVERLAP_SECONDS 5 /* covers differences between clocks, and pgBackRest's rounding */

/* The worker writes all fields. */
typedef struct BackupShared
{
	int pid;
	slock_t lock; /* protects the rest */
	TimestampTz age_since;
	BackupStatus status;
} BackupShared;

typedef enum Step
{
	STEP_NONE,
	STEP_STANZA, /* the child creates the stanza, and so tests the repository */
	STEP_RELOAD, /* the archive command is not loaded yet */
	STEP_BACKUP, /* the child takes the backup */
	STEP_RECORD
} Step;

typedef struct BackupWorker
{
	Runner runner;
	bool is_available; /* the extension has the tables */
	bool is_current;   /* this iteration has written a mark, so it has read current rows */
	bool is_runner;
	bool has_runner;

	/* The cluster's last backup, or zeros. */
	int64 last_term;
	TimestampTz last_at;
	bool is_last_own;

	Step step;
	TimestampTz step_at;
	int64 step_term;
	pid_t child;

	TimestampTz failed_at;
	char failure[sizeof(((BackupStatus *) NULL)->problem)];
	TimestampTz archive_needed_at;
	TimestampTz archive_worked_at;
	int64 archived_count;
	bool archiver_hangs; /* it does not even run the command that discards the WAL */
	TimestampTz switched_at;
	char final_segment[MAXFNAMELEN]; /* archiving ends after this segment; or empty */
} BackupWorker;

static BackupShared *shared = NULL;

Size backup_shmem_size(void)
{
	return MAXALIGN(sizeof(BackupShared));
}

void backup_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	memset(shared, 0, sizeof(*shared));
	SpinLockInit(&shared->lock);
}

static bool has_passed(TimestampTz since, int seconds)
{
	return GetCurrentTimestamp() >= since + seconds * USECS_PER_SEC;
}

/* ---- problems ---- */

/* Why this node cannot take backups at all, or NULL. */
static const char *find_obstacle(const BackupWorker *w)
{
	if (!w->is_available)
		return "Finish the upgrade with ALTER EXTENSION nodedb UPDATE.";
	if (!XLogArchivingActive())
		return "Set archive_mode to on, and restart the node.";
	if (pgbackrest_archiving() == ARCHIVING_FOREIGN)
		return "Set archive_command and archive_library to '', so that nodedb can archive the WAL.";
	if (!whole_node_may_create_slot())
		return "With a replication factor, only a node with nodedb.keep_all_data can take them.";
	return NULL;
}

static void note_failure(BackupWorker *w, const char *what)
{
	ereport(WARNING, (errmsg("could not back up this node"), errdetail("%s.", what),
					  errhint("See the preceding messages. Another node takes over if it can.")));
	snprintf(w->failure, sizeof(w->failure), "%s. See the server log.", what);
	w->failed_at = GetCurrentTimestamp();
	w->step = STEP_NONE;
}

static void publish_status(const BackupWorker *w)
{
	const char *problem = w->has_runner ? NULL : find_obstacle(w);
	BackupStatus status = {0};

	if (w->archiver_hangs)
		problem = "End this node's hanging archive command, because WAL accumulates.";
	if (problem != NULL || w->failed_at > w->last_at)
		strlcpy(status.problem, problem != NULL ? problem : w->failure, sizeof(status.problem));
	SpinLockAcquire(&shared->lock);
	shared->age_since = w->last_at != 0 ? w->last_at : MyStartTimestamp;
	shared->status = status;
	SpinLockRelease(&shared->lock);
}

BackupStatus backup_status(void)
{
	TimestampTz now = GetCurrentTimestamp();
	BackupStatus status = {0};

	if (nodedb_backup_interval == 0)
		return status;
	SpinLockAcquire(&shared->lock);
	status = shared->status;
	if (shared->age_since != 0 && shared->age_since < now)
		status.age_seconds = (now - shared->age_since) / USECS_PER_SEC;
	SpinLockRelease(&shared->lock);
	return status;
}

/* ---- the cluster's state ---- */

static void poll_cluster(void *arg)
{
	BackupWorker *w = arg;
	bool is_null;

	w->is_runner = false;
	w->is_available = runners_are_available();
	if (!w->is_available)
		return;
	if (internal_run("SELECT term, finished_at, stanza FROM nodedb.backups"
					 " WHERE starts_with(stanza, $1) ORDER BY term DESC, finished_at DESC LIMIT 1",
					 ARGUMENTS(ARGUMENT_TEXT(pgbackrest_cluster_prefix()))) > 0)
	{
		w->last_term = DatumGetInt64(internal_value(0, 1, &is_null));
		w->last_at = DatumGetTimestampTz(internal_value(0, 2, &is_null));
		w->is_last_own = strcmp(internal_text(0, 3), pgbackrest_stanza()) == 0;
	}
	w->has_runner = internal_run("SELECT FROM nodedb.runners JOIN nodedb.nodes USING (node_id)"
								 " WHERE work = $1 AND (connected OR is_self)",
								 ARGUMENTS(ARGUMENT_TEXT(w->runner.work))) > 0;
	w->is_runner = runner_poll(&w->runner, nodedb_backup_interval > 0 && find_obstacle(w) == NULL &&
											   has_passed(w->failed_at, RETRY_SECONDS));
}

/* ---- backups ---- */

static void enter_step(BackupWorker *w, Step step)
{
	w->step = step;
	w->step_at = GetCurrentTimestamp();
}

static bool backup_is_due(const BackupWorker *w)
{
	return !w->is_last_own || w->last_term != w->runner.term ||
		   pgbackrest_archiving() != ARCHIVING_ACTIVE ||
		   has_passed(w->last_at, nodedb_backup_interval);
}

static void start_backup(BackupWorker *w)
{
	bool is_full =
		internal_run("SELECT FROM nodedb.backups WHERE stanza = $1 AND backup_count % $2 <> 0",
					 ARGUMENTS(ARGUMENT_TEXT(pgbackrest_stanza()), ARGUMENT_INT4(FULL_EVERY))) == 0;

	ereport(LOG, (errmsg("starting %s backup into stanza \"%s\"",
						 is_full ? "a full" : "an incremental", pgbackrest_stanza())));
	w->child = pgbackrest_start_backup(is_full);
	enter_step(w, STEP_BACKUP);
}

static void record_backup(void *arg)
{
	const BackupWorker *w = arg;

	runner_fence(w->runner.work, w->step_term);
	internal_run("INSERT INTO nodedb.backups AS b VALUES ($1, $2, $3, 1, $4) ON CONFLICT (stanza)"
				 " DO UPDATE SET finished_at = $3, backup_count = b.backup_count + 1, term = $4",
				 ARGUMENTS(ARGUMENT_TEXT(pgbackrest_stanza()), ARGUMENT_INT8(nodedb_shared->self),
						   {TIMESTAMPTZOID, TimestampTzGetDatum(w->step_at)},
						   ARGUMENT_INT8(w->step_term)));
}

static void watch_child(BackupWorker *w)
{
	int status = 0;

	if (w->step == STEP_NONE)
		(void) kill(w->child, SIGTERM);
	if (waitpid(w->child, &status, WNOHANG) != w->child)
		return;
	w->child = 0;
	if (w->step != STEP_NONE && status != 0)
		note_failure(w, psprintf("The program pgbackrest failed: %s", wait_result_to_str(status)));
	else if (w->step != STEP_NONE)
		enter_step(w, w->step == STEP_STANZA ? STEP_RELOAD : STEP_RECORD);
}

static void advance_backup(void *arg)
{
	BackupWorker *w = arg;

	/* A backup survives a moment without readiness, such as an election, but not a takeover. */
	if (w->step_term != w->runner.term || nodedb_backup_interval == 0)
		w->step = STEP_NONE;
	if (w->child != 0)
		watch_child(w);
	else if (w->step == STEP_NONE && w->is_runner && backup_is_due(w))
	{
		w->child = pgbackrest_start_stanza();
		w->step_term = w->runner.term;
		enter_step(w, STEP_STANZA);
	}
	if (w->step != STEP_RELOAD || pgbackrest_archiving() == ARCHIVING_FOREIGN)
		return;
	if (pgbackrest_archiving() == ARCHIVING_ACTIVE)
		start_backup(w);
	else if (has_passed(w->step_at, ARCHIVE_FAILURE_SECONDS))
		note_failure(w, "The new archive_command has not taken effect");
	else
		pgbackrest_set_archiving(true);
}

/* ---- the archive ---- */

/* Invariant 3. The commit also gives recovery a place to stop while the cluster is idle. */
static void write_mark(void *arg)
{
	const Argument *now = ARGUMENTS({TIMESTAMPTZOID, TimestampTzGetDatum(GetCurrentTimestamp())});
	bool was_whole = whole_node_may_stream();

	read_know_local_groups();
	if (was_whole && whole_node_may_stream() &&
		internal_run("UPDATE nodedb.archive_mark SET complete_until = $1", now) == 0)
		internal_run("INSERT INTO nodedb.archive_mark VALUES ($1)", now);
}

static bool archive_is_needed(const BackupWorker *w)
{
	return nodedb_backup_interval > 0 && (!w->is_current || w->is_last_own || w->step != STEP_NONE);
}

/* Archive the WAL up to a little after the successor's backup. Returns whether that is done. */
static bool finish_archive(BackupWorker *w)
{
	XLogSegNo segment;

	if (!has_passed(w->archive_needed_at, OVERLAP_SECONDS))
		return false;
	if (w->final_segment[0] == '\0')
	{
		XLByteToPrevSeg(RequestXLogSwitch(false), segment, wal_segment_size);
		XLogFileName(w->final_segment, GetWALInsertionTimeLine(), segment, wal_segment_size);
	}
	return !XLogArchiveIsBusy(w->final_segment);
}

/* PostgreSQL counts no failure for a command that hangs, crashes or is missing, so watch progress. */
static bool archive_is_stuck(BackupWorker *w)
{
	int64 count = pgstat_fetch_stat_archiver()->archived_count;
	char newest[MAXFNAMELEN];
	XLogSegNo current;

	XLByteToSeg(GetFlushRecPtr(NULL), current, wal_segment_size);
	XLogFileName(newest, GetWALInsertionTimeLine(), current - 1, wal_segment_size);
	if (count != w->archived_count || !XLogArchiveIsReady(newest))
		w->archive_worked_at = GetCurrentTimestamp();
	w->archived_count = count;
	return has_passed(w->archive_worked_at, ARCHIVE_FAILURE_SECONDS);
}

static void tend_archive(void *arg)
{
	BackupWorker *w = arg;
	Archiving archiving = pgbackrest_archiving();
	bool is_idle = archiving == ARCHIVING_IDLE && XLogArchivingActive();
	bool is_failing = archive_is_stuck(w);

	w->archiver_hangs = is_idle && is_failing;
	if (is_idle)
		return;
	if (archiving != ARCHIVING_ACTIVE || !XLogArchivingActive())
	{
		/* Without a command, PostgreSQL would keep all WAL. */
		if (w->step == STEP_NONE && archiving != ARCHIVING_FOREIGN && archiving != ARCHIVING_IDLE &&
			(archiving != ARCHIVING_UNSET || XLogArchivingActive()))
			pgbackrest_set_archiving(false);
		w->archive_worked_at = GetCurrentTimestamp();
		return;
	}
	if (!archive_is_needed(w))
	{
		if (is_failing || finish_archive(w))
			pgbackrest_set_archiving(false);
		return;
	}
	w->archive_needed_at = GetCurrentTimestamp();
	w->final_segment[0] = '\0';
	if (is_failing && w->is_runner)
		note_failure(w, "The archive command fails or hangs");
	if (XLogArchiveTimeout == 0 && !is_failing && has_passed(w->switched_at, SWITCH_SECONDS))
	{
		(void) RequestXLogSwitch(false);
		w->switched_at = GetCurrentTimestamp();
	}
}

/* ---- the process ---- */

static bool worker_is_needed(void)
{
	return pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   !witness_is_self() &&
		   (nodedb_backup_interval > 0 || pgbackrest_archiving() == ARCHIVING_ACTIVE ||
			pgbackrest_archiving() == ARCHIVING_STALE);
}

bool backup_start_if_needed(void)
{
	static BackgroundWorkerHandle *handle = NULL;

	return !worker_is_needed() || shared->pid != 0 || worker_is_running(&handle) ||
		   worker_start(WORKER_BACKUP, DATABASE_ID_HOME, &handle);
}

static void run_iteration(BackupWorker *w, MemoryContext context)
{
	w->is_current = w->is_available && pgbackrest_archiving() == ARCHIVING_ACTIVE &&
					serving_reason_is_healthy(serving_check().reason) &&
					background_try_queries(write_mark, w, context);
	if (!background_try_queries(poll_cluster, w, context))
		return;
	if (!background_try_queries(advance_backup, w, context))
		note_failure(w, "The backup could not be started");
	(void) background_try_queries(tend_archive, w, context);
	if (w->step == STEP_RECORD && w->is_runner && background_try_queries(record_backup, w, context))
		w->step = STEP_NONE;
	publish_status(w);
}

void nodedb_backup_main(Oid database, MemoryContext context)
{
	BackupWorker w = {.runner.work = "backups",
					  .archive_worked_at = MyStartTimestamp,
					  .switched_at = MyStartTimestamp};

	worker_claim_or_exit(&shared->pid);
	do
	{
		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		background_sleep(POLL_MS);
		run_iteration(&w, context);
		background_report_statistics();
		pgstat_report_activity(w.step != STEP_NONE ? STATE_RUNNING : STATE_IDLE,
							   w.step != STEP_NONE ? "taking a backup" : "");
	} while (worker_is_needed() || w.is_runner);
}

/* holds_all_groups() returns boolean. It also works on a restored server. */
Datum nodedb_holds_all_groups(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(whole_node_may_stream());
}
