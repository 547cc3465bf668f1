/*
 * need.c: tells whether this node needs a copy, and whether the cluster can do without it meanwhile.
 */
#include "copy.h"

#include "placement.h"
#include "shmem.h"
#include "state/replica/move_state.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"

bool copy_is_wanted(void)
{
	return pg_atomic_read_u32(&copy_shared->wanted) != 0;
}

bool copy_others_suffice(uint32 *others, uint32 *voters)
{
	*others = *voters = 0;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		if (nodedb_shared->members[i].role != RAFT_VOTER)
			continue;
		(*voters)++;
		*others += nodedb_shared->members[i].node != nodedb_shared->self &&
				   nodedb_shared->member_connected[i];
	}
	LWLockRelease(nodedb_shared->status_lock);
	return *others > *voters / 2;
}

bool copy_is_urgent(void)
{
	uint32 others;
	uint32 voters;

	return copy_shared->log_needs_copy && !copy_others_suffice(&others, &voters);
}

/* The copy would replace the only rows of such a group, so the driver would never let it finish. */
NdGroupId copy_last_replica(void)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];

	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
		if (replica_status_is_placed(group) &&
			move_replica_state(move_phase(group)) != REPLICA_ABSENT &&
			replicas_ready_nodes(group, nodes) == 0)
			return group;
	return 0;
}
