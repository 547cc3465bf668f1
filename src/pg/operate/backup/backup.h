/*
 * backup.h: scheduled backups with pgBackRest. README.md has the design and the invariants.
 */
#ifndef NODEDB_OPERATE_BACKUP_H
#define NODEDB_OPERATE_BACKUP_H

#include "compat.h"

typedef struct BackupStatus
{
	uint64 age_seconds; /* of the cluster's last backup, or of the worker if there is none */
	char problem[256];	/* complete sentences, or empty */
} BackupStatus;

extern Size backup_shmem_size(void);
extern void backup_shmem_init(void *at, bool found);

/* For the home database's lease worker. Returns false if it must be called again soon. */
extern bool backup_start_if_needed(void);

/* This needs no transaction. The result is all zeros while backups are off. */
extern BackupStatus backup_status(void);

/* For _PG_init(). It acts only in a server that "nodedb restore" has started. */
extern void backup_relocate_tablespaces(void);

#endif
