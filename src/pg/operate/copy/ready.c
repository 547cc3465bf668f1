/*
 * ready.c: prepares another server's files to replace the files of this server.
 *
 * The copy is started in single-user mode while this server keeps running. It performs crash
 * recovery, so its tables contain a prefix of the sender's commits. The sender's node-local objects
 * are then removed. Finally the copy gets this server's tablespaces, data checksum setting, WAL
 * segment size and system identifier, and a timeline that neither server has used.
 *
 * Invariants:
 * 1. Recovery can be repeated after a crash of this process, but the later steps cannot. The file
 *    KEY is absent while they run, so a crash then invalidates the copy (receiver.c).
 * 2. Nothing is synced before the end, because a machine crash invalidates the copy anyway.
 */
#include "operate/copy/prepare.h"

#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "common/controldata_utils.h"
#include "miscadmin.h"
#include "storage/bufpage.h"

#define ROLES_FILE COPY_INCOMING "/roles"
#define HIDDEN_KEY COPY_KEY ".hidden"
/* The copy is ready. The file contains tablespaces_signature() as of then. */
#define READY_FILE COPY_INCOMING "/READY"
#define WAL_FILES COPY_INCOMING "/" COPY_WAL_FILES

static void rename_file(const char *from, const char *to)
{
	if (rename(from, to) != 0)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not rename file \"%s\" to \"%s\": %m", from, to)));
}

static void recover_copy(void)
{
	standalone_sql(
		nodedb_database,
		psprintf("%s%s", standalone_export("SELECT name FROM (" OWN_ROLES_QUERY ") r", ROLES_FILE),
				 clean_survey()));
}

/* The new, empty WAL contains the system identifier and the timeline, so it is created last. */
static void take_identity(void)
{
	ControlFileData *copy = standalone_control();
	TimeLineID timeline = Max(GetWALInsertionTimeLine(), copy->checkPointCopy.ThisTimeLineID) + 1;
	/* Above the LSNs of the copy's pages, and above what this server has archived. */
	XLogRecPtr start = Max(copy->checkPoint + copy->xlog_seg_size, GetXLogInsertRecPtr());
	XLogSegNo segment;
	char name[MAXFNAMELEN];
	char *argv[] = {standalone_program("pg_resetwal"),
					psprintf("--wal-segsize=%d", wal_segment_size >> 20),
					"-l",
					name,
					"-D",
					psprintf("%s/%s", DataDir, COPY_INCOMING),
					NULL};
	List *written;
	ListCell *cell;

	if (copy->state != DB_SHUTDOWNED)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the server that prepared the node copy did not shut down cleanly")));
	if (DataChecksumsEnabled() && copy->data_checksum_version == 0)
		pages_set_checksums();
	copy->data_checksum_version = DataChecksumsEnabled() ? PG_DATA_CHECKSUM_VERSION : 0;
	copy->system_identifier = GetSystemIdentifier();
	update_controlfile(COPY_INCOMING, copy, false);
	XLByteToSeg(start, segment, wal_segment_size);
	XLogFileName(name, timeline, segment + 1, wal_segment_size);
	standalone_run(argv, "/dev/null", "could not create the WAL of the copy");

	copy_make_directory(WAL_FILES);
	written = copy_list_directory(COPY_INCOMING "/" XLOGDIR, ERROR);
	foreach (cell, written)
		if (IsXLogFileName((char *) lfirst(cell)))
			rename_file(psprintf("%s/%s/%s", COPY_INCOMING, XLOGDIR, (char *) lfirst(cell)),
						psprintf("%s/%s", WAL_FILES, (char *) lfirst(cell)));
	copy_remove_tree(COPY_INCOMING "/" XLOGDIR);
	archive_write_history(WAL_FILES, timeline);
}

void receiver_make_ready(void)
{
	char *tablespaces;

	if (takeover_sealed() || access(READY_FILE, F_OK) == 0)
		return;
	copy_step(&copy_shared->in, COPY_RECOVERING);
	recover_copy();
	own_refuse_roles(standalone_import(ROLES_FILE));
	rename_file(COPY_KEY, HIDDEN_KEY);
	tablespaces = tablespaces_signature();
	clean_copy();
	take_identity();
	tablespaces_link();
	copy_step(&copy_shared->in, COPY_SYNCING);
	takeover_prepare();
	copy_write_text(READY_FILE, tablespaces);
	rename_file(HIDDEN_KEY, COPY_KEY);
}

void receiver_seal(void)
{
	List *lines = standalone_import(READY_FILE);

	if (lines == NIL || strcmp(linitial(lines), tablespaces_signature()) != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the tablespaces of this server changed during the copy")));
	/* The old timeline ends here, and only complete segments are archived. */
	if (XLogArchivingActive())
		XLogFlush(RequestXLogSwitch(false));
	takeover_seal();
}
