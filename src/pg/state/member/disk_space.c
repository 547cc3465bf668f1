/*
 * disk_space.c: the backends' part of handling full disks (disk_space.h).
 */
#include "disk_space.h"

#include "health.h"
#include "hooks.h"
#include "placement.h"
#include "serving.h"
#include "state/applier/stuck.h"
#include "store/vfs.h"

#include <sys/statvfs.h>

#include "catalog/pg_tablespace.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "utils/lsyscache.h"

#define MEASURE_EVERY_ROWS 64
#define FREES_SPACE_MS 10000 /* the nodes must learn of the command, and then commit it */

static bool is_freeing_space = false; /* an event trigger must not make the command fail */

static bool frees_space(const Node *statement)
{
	return IsA(statement, DropStmt) || IsA(statement, TruncateStmt) || IsA(statement, DropdbStmt) ||
		   IsA(statement, DropOwnedStmt);
}

void disk_space_open_reserve(void)
{
	pg_atomic_write_u64(&nodedb_health->frees_space_until_ms, serving_clock_ms() + FREES_SPACE_MS);
}

void disk_space_utility(UtilityCall *call)
{
	if (nodedb_health == NULL || is_freeing_space || !frees_space(call->pstmt->utilityStmt))
	{
		utility_next(call);
		return;
	}
	disk_space_open_reserve();
	is_freeing_space = true;
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		is_freeing_space = false;
	}
	PG_END_TRY();
	disk_space_open_reserve(); /* it may have waited long for its locks */
}

bool disk_space_is_below_reserve(const char *path, uint64 parts)
{
	struct statvfs disk;

	return statvfs(path, &disk) == 0 &&
		   (uint64) disk.f_bavail * disk.f_frsize <
			   vfs_posix_reserve_bytes((uint64) disk.f_blocks * disk.f_frsize) / parts;
}

const char *disk_space_exhausted(void)
{
	ExhaustedDisk disk = nodedb_health == NULL
							 ? EXHAUSTED_NONE
							 : (ExhaustedDisk) pg_atomic_read_u32(&nodedb_health->exhausted_disk);

	return disk == EXHAUSTED_NONE ? NULL : disk == EXHAUSTED_DATA ? "the data directory" : "pg_wal";
}

/* nodedb's own tables keep the cluster running, and need little space. */
static bool is_internal(Relation rel)
{
	return RelationGetNamespace(rel) == nodedb_schema_oid();
}

static bool group_lacks(const volatile bool *lacks, Relation rel)
{
	NdGroupId group = placement_group(RelationGetRelid(rel));

	return group <= ENTRY_GROUPS_MAX && lacks[group];
}

/* The reports do not name the full tablespace. If this node has one too, assume that it is the same. */
static bool may_be_in_full_tablespace(Oid relid)
{
	Oid tablespace = get_rel_tablespace(relid);
	char path[32];

	if (!OidIsValid(tablespace))
		tablespace = MyDatabaseTableSpace;
	snprintf(path, sizeof(path), "pg_tblspc/%u", tablespace);
	return tablespace != DEFAULTTABLESPACE_OID &&
		   (!nodedb_health->tablespace_is_full ||
			disk_space_is_below_reserve(path, FULL_RESERVE_PARTS));
}

static bool needs_full_tablespace(Relation rel)
{
	bool needs = false;
	List *relids;
	ListCell *cell;

	if (!group_lacks(nodedb_health->group_lacks_tablespace, rel))
		return false;
	relids = lappend_oid(RelationGetIndexList(rel), RelationGetRelid(rel));
	foreach (cell, relids)
		needs |= may_be_in_full_tablespace(lfirst_oid(cell));
	list_free(relids);
	return needs;
}

void disk_space_check_message(void)
{
	if (nodedb_health != NULL && nodedb_health->log_uses_reserve && !is_freeing_space)
		ereport(ERROR, (errcode(ERRCODE_DISK_FULL),
						errmsg("could not write to the replicated log: no space left on device"),
						errdetail("The remaining space is kept for commands that free some."),
						errhint(DISK_SPACE_REMEDY)));
}

void disk_space_check_write(Relation rel)
{
	const char *exhausted = disk_space_exhausted();

	if (likely(nodedb_health == NULL ||
			   (exhausted == NULL && pg_atomic_read_u32(&nodedb_health->full_group_count) == 0)))
		return;
	if (is_freeing_space || (MyBackendType != B_BACKEND && !IsLogicalWorker()) || is_internal(rel))
		return;
	if (group_lacks(nodedb_health->group_lacks_space, rel) || needs_full_tablespace(rel))
		ereport(
			ERROR,
			(errcode(ERRCODE_DISK_FULL),
			 errmsg("could not write to table \"%s\": the disks are almost full",
					RelationGetRelationName(rel)),
			 errdetail("At least half of the nodes that store the table have only their reserve "
					   "of disk space left."),
			 errhint(DISK_SPACE_REMEDY)));
	if (exhausted != NULL)
		ereport(ERROR, (errcode(ERRCODE_DISK_FULL),
						errmsg("could not write to table \"%s\": the disk of %s is full",
							   RelationGetRelationName(rel), exhausted),
						errhint("Use another node.")));
}

/* Replay can use up the last of the reserve between two measurements of the raft worker. */
static const char *measure_during_replay(void)
{
	static uint32 rows = 0;
	const char *exhausted = disk_space_exhausted();

	if (exhausted != NULL || ++rows < MEASURE_EVERY_ROWS)
		return exhausted;
	if (disk_space_is_below_reserve(DataDir, EXHAUSTED_RESERVE_PARTS))
		return "the data directory";
	rows = 0;
	return NULL;
}

void disk_space_check_replay(Relation rel)
{
	const char *exhausted = measure_during_replay();

	if (likely(exhausted == NULL) || is_internal(rel))
		return;
	/*
	 * If the group takes no more rows, only a few are left, and a DROP must get past them. But the
	 * backlog of a node that was already waiting has no such bound.
	 */
	if (group_lacks(nodedb_health->group_lacks_space, rel) && !stuck_now())
		return;
	ereport(ERROR, (errcode(ERRCODE_DISK_FULL), errmsg("the disk of %s is full", exhausted)));
}
