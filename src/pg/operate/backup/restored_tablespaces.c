/*
 * restored_tablespaces.c: keeps "nodedb restore" out of the tablespaces of the backed-up node.
 *
 * pgBackRest relocates the tablespaces in a backup. But PostgreSQL replays a later CREATE TABLESPACE
 * with its original location, where a running node may have its files.
 *
 * Invariant: only a server that the command has started for its recovery relocates anything.
 */
#include "backup.h"

#include "core/base/backup_names.h"

#include "access/xlog_internal.h"
#include "commands/tablespace.h"
#include "common/file_perm.h"

static void (*original_redo)(XLogReaderState *reader);

static xl_tblspc_create_rec *relocate(Oid tablespace)
{
	char *path = psprintf("%s/%u", getenv(BACKUP_TABLESPACES_VARIABLE), tablespace);
	xl_tblspc_create_rec *creation = palloc(sizeof(*creation) + strlen(path) + 1);

	creation->ts_id = tablespace;
	memcpy(creation->ts_path, path, strlen(path) + 1);
	if (pg_mkdir_p(path, pg_dir_create_mode) != 0)
		ereport(FATAL,
				(errcode_for_file_access(), errmsg("could not create directory \"%s\": %m", path)));
	pfree(path);
	return creation;
}

static void redo_tablespace(XLogReaderState *reader)
{
	xl_tblspc_create_rec *logged = (xl_tblspc_create_rec *) XLogRecGetData(reader);

	if ((XLogRecGetInfo(reader) & ~XLR_INFO_MASK) != XLOG_TBLSPC_CREATE ||
		logged->ts_path[0] == '\0')
	{
		original_redo(reader);
		return;
	}
	reader->record->main_data = (char *) relocate(logged->ts_id);
	original_redo(reader);
	pfree(reader->record->main_data);
	reader->record->main_data = (char *) logged;
}

void backup_relocate_tablespaces(void)
{
	if (getenv(BACKUP_TABLESPACES_VARIABLE) == NULL)
		return;
	original_redo = RmgrTable[RM_TBLSPC_ID].rm_redo;
	RmgrTable[RM_TBLSPC_ID].rm_redo = redo_tablespace;
}
