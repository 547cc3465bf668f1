/*
 * archive.c: makes sure that a copy does not silently break this server's WAL archive.
 *
 * The WAL after a copy does not continue any earlier base backup of this server, because the files
 * come from another server.
 *
 * Invariants:
 * 1. The history of the copy's timeline says that it branched off before any checkpoint. Recovery
 *    of an older backup finds that history in the archive, and fails instead of ending early.
 * 2. With archiving on, the file pg_wal/<timeline>.nodedb_copy exists from the takeover until a
 *    base backup of that timeline has finished. Base backups do not include it.
 */
#include "operate/copy/prepare.h"

#include "state/member/backup_interval.h"

#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xlogarchive.h"
#include "storage/fd.h"

#define MARK_FORMAT "%s/%08X.nodedb_copy"
#define HISTORY_LINE "%u\t0/%X\treplaced by a nodedb copy of another server\n"
#define CHECK_INTERVAL_MS 10000
#define WARNING_INTERVAL_MS (3600 * 1000)

void archive_write_history(const char *directory, TimeLineID timeline)
{
	StringInfoData history;

	initStringInfo(&history);
	for (TimeLineID parent = 1; parent < timeline; parent++)
	{
		appendStringInfo(&history, HISTORY_LINE, parent, parent);
		/* Recovery stops looking for the latest timeline at the first one without a history. */
		if (parent >= GetWALInsertionTimeLine())
			copy_write_text(psprintf("%s/%08X.history", directory, parent + 1), history.data);
	}
	if (XLogArchivingActive())
		copy_write_text(psprintf(MARK_FORMAT, directory, timeline), "");
}

/* A copy that this server sends is a base backup too, but it cannot be restored. */
static bool describes_real_backup(const char *name)
{
	char path[MAXPGPATH];
	char line[MAXPGPATH];
	FILE *file;
	bool is_real = false;

	snprintf(path, sizeof(path), "%s/%s", XLOGDIR, name);
	file = AllocateFile(path, "r");
	if (file == NULL)
		return false;
	while (fgets(line, sizeof(line), file) != NULL)
		if (strncmp(line, "LABEL: ", 7) == 0)
			is_real = strcmp(line + 7, "nodedb copy\n") != 0;
	FreeFile(file);
	return is_real;
}

/* The backup history file of the latest base backup stays in pg_wal until the next one ends. */
bool copy_backup_is_needed(void)
{
	char mark[MAXPGPATH];
	TimeLineID timeline;
	List *names;
	ListCell *cell;
	bool found = false;

	if (!XLogArchivingActive() || RecoveryInProgress())
		return false;
	/* Scheduled backups start a new stanza by themselves. */
	if (strstr(XLogArchiveCommand, BACKUP_COMMAND_MARK) != NULL ||
		(nodedb_backup_interval > 0 && XLogArchiveCommand[0] == '\0'))
		return false;
	timeline = GetWALInsertionTimeLine();
	snprintf(mark, sizeof(mark), MARK_FORMAT, XLOGDIR, timeline);
	if (access(mark, F_OK) != 0)
		return false;
	names = copy_list_directory(XLOGDIR, LOG);
	foreach (cell, names)
	{
		const char *name = lfirst(cell);
		TimeLineID of_backup;
		XLogSegNo segment;

		if (!IsBackupHistoryFileName(name))
			continue;
		XLogFromFileName(name, &of_backup, &segment, wal_segment_size);
		found |= of_backup == timeline && describes_real_backup(name);
	}
	list_free_deep(names);
	if (found)
		(void) unlink(mark);
	return !found;
}

/* PostgreSQL queues only the history files that it has written itself. */
static void archive_history(void)
{
	List *names = copy_list_directory(XLOGDIR, LOG);
	ListCell *cell;

	foreach (cell, names)
		if (IsTLHistoryFileName((char *) lfirst(cell)))
			(void) XLogArchiveCheckDone(lfirst(cell));
	list_free_deep(names);
}

/* Releases up to 0.5 gave a copy a timeline without a history, on which pg_basebackup fails. */
static void add_missing_history(void)
{
	TimeLineID timeline = GetWALInsertionTimeLine();
	char path[MAXPGPATH];
	FILE *file;

	TLHistoryFilePath(path, timeline);
	if (timeline == 1 || access(path, F_OK) == 0 || errno != ENOENT)
		return;
	file = AllocateFile(path, "w");
	if (file != NULL)
		(void) fprintf(file, HISTORY_LINE, timeline - 1, timeline - 1);
	if (file == NULL || FreeFile(file) != 0)
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
}

void copy_archive_turn(void)
{
	static bool is_needed = true;
	static TimestampTz checked_at = 0;
	static TimestampTz warned_at = 0;
	TimestampTz now;

	if (!is_needed)
		return; /* the next copy restarts this process */
	now = GetCurrentTimestamp();
	if (!TimestampDifferenceExceeds(checked_at, now, CHECK_INTERVAL_MS))
		return;
	if (checked_at == 0)
		add_missing_history();
	checked_at = now;
	is_needed = copy_backup_is_needed();
	if (!is_needed || !TimestampDifferenceExceeds(warned_at, now, WARNING_INTERVAL_MS))
		return;
	warned_at = now;
	archive_history();
	ereport(WARNING,
			(errmsg("this node needs a new base backup"),
			 errdetail("It has received a copy of another node. Earlier base backups cannot be "
					   "recovered beyond that point."),
			 errhint("Take a full base backup of this node.")));
}
