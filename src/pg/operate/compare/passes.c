/*
 * passes.c: divides a round among several coordinators when the cluster has a replication factor.
 *
 * A coordinator can compare only the tables that its node holds. Each group is therefore compared by
 * its connected ready replica with the lowest node ID. Those nodes each make one *pass* over the
 * tables, in the order of their IDs. A group whose replicas change during a round may be left to the
 * next round.
 *
 * Steps and votes involve only group 1 and the group of their table. They therefore do not reach all
 * groups of a large cluster, and a group that has no majority holds up none of the others.
 */
#include "operate/compare/compare.h"

#include "capture/parts.h"
#include "capture/writeset.h"
#include "placement.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "shmem.h"

/* The node that compares a group, or 0 if the group has no majority. */
static NdNodeId coordinator_of(NdGroupId group)
{
	NdNodeId lowest = 0;
	NodeGroupReplicas all;

	if (replica_status_is_unavailable(group))
		return 0;
	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
	{
		const NodeReplica *replica = &all.replicas[i];

		if (replica->state == REPLICA_READY && replica->connected &&
			(lowest == 0 || replica->node < lowest))
			lowest = replica->node;
	}
	return lowest;
}

NdNodeId passes_next_node(NdNodeId after)
{
	NdNodeId next = 0;

	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
	{
		NdNodeId node = coordinator_of(group);

		if (node > after && (next == 0 || node < next))
			next = node;
	}
	return next;
}

bool passes_include(Oid relid)
{
	NdGroupId group;

	if (!replicas_are_partial())
		return true;
	group = placement_group(relid);
	return !replicas_group_is_remote(group) && coordinator_of(group) == nodedb_shared->self;
}

bool passes_order_with_table(const CompareRange *range)
{
	Oid relid = range_try_lock_table(range);
	NdGroupId group;

	if (!OidIsValid(relid))
		return false;
	group = placement_group(relid);
	if (replicas_group_is_remote(group) || replica_status_is_unavailable(group))
		return false;
	/* The transaction fails if a schema change gives the name to a table of another group. */
	writeset_relation_lock(relid, AccessShareLock);
	parts_include_groups(bms_make_singleton((int) group));
	return true;
}
