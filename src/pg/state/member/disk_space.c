/*
 * disk_space.c: the backends' part of handling full disks (disk_space.h).
 */
#include "disk_space.h"

#include "health.h"
#include "hooks.h"
#include "placement.h"
#include "serving.h"

#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "utils/lsyscache.h"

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

void disk_space_check_write(Relation rel)
{
	NdGroupId group;

	if (likely(nodedb_health == NULL || pg_atomic_read_u32(&nodedb_health->full_group_count) == 0))
		return;
	/* nodedb's own workers and tables keep the cluster running, and need little space. */
	if (is_freeing_space || (MyBackendType != B_BACKEND && !IsLogicalWorker()) ||
		strcmp(get_namespace_name(RelationGetNamespace(rel)), "nodedb") == 0)
		return;
	group = placement_group(RelationGetRelid(rel));
	if (group <= ENTRY_GROUPS_MAX && nodedb_health->group_lacks_space[group])
		ereport(
			ERROR,
			(errcode(ERRCODE_DISK_FULL),
			 errmsg("could not write to table \"%s\": the disks are almost full",
					RelationGetRelationName(rel)),
			 errdetail("At least half of the nodes that store the table have only their reserve "
					   "of disk space left."),
			 errhint(DISK_SPACE_REMEDY)));
}
