/*
 * backup_interval.h: the setting that turns scheduled backups on (operate/backup).
 */
#ifndef NODEDB_BACKUP_INTERVAL_H
#define NODEDB_BACKUP_INTERVAL_H

extern int nodedb_backup_interval; /* in seconds; 0 means off */

/* Ends every archive_command that nodedb has set. */
#define BACKUP_COMMAND_MARK " # set by nodedb.backup_interval"

#endif
