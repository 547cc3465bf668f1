/*
 * disk_space.h: refuses new rows before the disks are completely full, and tells the cluster when a
 * command frees space. ../../raft_worker/README.md explains the levels.
 */
#ifndef NODEDB_DISK_SPACE_H
#define NODEDB_DISK_SPACE_H

#include "compat.h"

#include "utils/rel.h"

#define DISK_SPACE_REMEDY                                                                          \
	"Drop or truncate tables, delete other files, or enlarge the disks. Writes then resume "       \
	"automatically."

/* Let the logs use their reserve for a few seconds, if they are full. */
extern void disk_space_open_reserve(void);

/* Call it before a row version is added. Raises 53100 if the table's nodes lack space. */
extern void disk_space_check_write(Relation rel);

#endif
