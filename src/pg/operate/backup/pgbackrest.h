/*
 * pgbackrest.h: runs pgBackRest for this node, as a child process and as the archive command.
 */
#ifndef NODEDB_PGBACKREST_H
#define NODEDB_PGBACKREST_H

#include "compat.h"

/* The beginning of the names of all stanzas of this cluster, and the name of this node's. */
extern char *pgbackrest_cluster_prefix(void);
extern char *pgbackrest_stanza(void);

typedef enum Archiving
{
	ARCHIVING_UNSET,
	ARCHIVING_FOREIGN, /* the administrator's own command or library */
	ARCHIVING_IDLE,	   /* nodedb's command that discards the WAL */
	ARCHIVING_STALE,   /* into the stanza of another node, timeline, version or cluster */
	ARCHIVING_ACTIVE
} Archiving;

/* What the loaded archive_command does. */
extern Archiving pgbackrest_archiving(void);

/* ---- These need a transaction, and pgbackrest_start_backup() a connection to SPI. ---- */

/* Store the command for ARCHIVING_ACTIVE or ARCHIVING_IDLE, and request a reload. */
extern void pgbackrest_set_archiving(bool is_active);

/* Start a child process. It writes its errors to the server log, and ends with this process. */
extern pid_t pgbackrest_start_stanza(void);
extern pid_t pgbackrest_start_backup(bool is_full);

#endif
