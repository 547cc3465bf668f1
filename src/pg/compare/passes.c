/*
 * passes.c: divides a round among several coordinators when the cluster has a replication factor.
 *
 * A coordinator can compare only the tables that its node holds. Each group is therefore compared by
 * its connected ready replica with the lowest node ID. Those nodes each make one *pass* over the
 * tables, in the order of their IDs. A group whose replicas change during a round may be left to the
 * next round.
 */
#include "compare/compare.h"

#include "placement.h"
#include "replicas.h"
#include "shmem.h"

/* The node that compares a group, or 0 if no replica is connected. */
static NdNodeId coordinator_of(NdGroupId group)
{
	NdNodeId lowest = 0;
	NodeGroupReplicas all;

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

bool passes_include(Relation rel)
{
	return !replicas_are_partial() ||
		   (!replicas_table_is_remote(rel) &&
			coordinator_of(replicas_table_group(rel)) == nodedb_shared->self);
}
