/*
 * backup_names.h: the names that scheduled backups (src/pg/operate/backup) store and that
 * "nodedb restore" reads. They are a stored format.
 */
#ifndef NODEDB_BACKUP_NAMES_H
#define NODEDB_BACKUP_NAMES_H

/* A stanza's name is nodedb1-CLUSTER-nodeID-pgMAJOR-TIMELINE, where 1 is the format number. */
#define BACKUP_STANZA_PREFIX "nodedb1-"

/* The data directory has copies of the three configuration files, with this suffix. */
#define BACKUP_CONFIG_SUFFIX ".nodedb-backup"

/* This environment variable tells a recovering server where to put new tablespaces. */
#define BACKUP_TABLESPACES_VARIABLE "NODEDB_RESTORED_TABLESPACES"

#endif
