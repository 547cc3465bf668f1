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

/* A disk is full below half of its reserve, and exhausted below a quarter. */
#define FULL_RESERVE_PARTS 2
#define EXHAUSTED_RESERVE_PARTS 4

/* The disks without which PostgreSQL panics. */
typedef enum ExhaustedDisk
{
	EXHAUSTED_NONE,
	EXHAUSTED_DATA,
	EXHAUSTED_WAL
} ExhaustedDisk;

/* Whether less than one of so many parts of the disk's reserve is free. */
extern bool disk_space_is_below_reserve(const char *path, uint64 parts);
/* Returns "the data directory" or "pg_wal" if that disk is exhausted, and otherwise NULL. */
extern const char *disk_space_exhausted(void);

/* Call it before a row version is added. Raises 53100 if the table's nodes lack space. */
extern void disk_space_check_write(Relation rel);
/* Call it before a notification or a message is captured. Raises 53100 to save the log's reserve. */
extern void disk_space_check_message(void);
/* Call it before a row change is replayed. Raises 53100 if this node must wait for space. */
extern void disk_space_check_replay(Relation rel);

#endif
