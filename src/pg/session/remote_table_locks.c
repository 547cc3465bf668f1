/*
 * remote_table_locks.c: takes the locks of LOCK TABLE in branches (remote_table_locks.h).
 *
 * A node that stalls loses its cluster locks. For a local table that is safe, because the applier
 * then meets the session's own lock and aborts it. The appliers of a remote table run on other nodes,
 * so a branch must hold the lock in their way.
 *
 * Invariants:
 * 1. The branch has applied the commits of the lock's earlier holders before it takes the lock.
 * 2. The group's base comes from that branch, and so never covers a conflicting commit. If the branch
 *    is lost, COMMIT keeps its last base, and any other use of the group fails with 40001.
 */
#include "remote_table_locks.h"

#include "read.h"

#include "capture/parts.h"
#include "state/member/cluster_version.h"
#include "scale/remote/planner.h"
#include "scale/remote/protocol.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"

#include "access/table.h"
#include "libpq/pqformat.h"

/* No other transaction can see a table that this one has created. */
static void add_table(StringInfo *requests, Oid relid, LOCKMODE mode)
{
	Relation rel = table_open(relid, NoLock);

	if (row_storage_is_remote(rel) && rel->rd_createSubid == InvalidSubTransactionId)
	{
		StringInfo *request = &requests[replicas_table_group(rel)];

		if (*request == NULL)
		{
			*request = makeStringInfo();
			pq_sendbyte(*request, mode);
		}
		protocol_put_table(*request, rel);
	}
	table_close(rel, NoLock);
}

void remote_table_locks_take(const List *relids, LOCKMODE mode)
{
	StringInfo requests[ENTRY_GROUPS_MAX + 1] = {0};
	ListCell *cell;

	if (nodedb_shared == NULL || remote_is_empty() || !cluster_runs_0_7())
		return;
	foreach (cell, relids)
		if (nodedb_relid_is_distributed(lfirst_oid(cell)))
			add_table(requests, lfirst_oid(cell), mode);
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
	{
		if (requests[group] == NULL)
			continue;
		read_know(group);
		(void) remote_call(group, REMOTE_SERVICE_TABLE_LOCK, requests[group], true);
		/* A weak lock alone makes no part, and COMMIT would not ask the branch. */
		parts_include_groups(bms_make_singleton((int) group));
	}
}
