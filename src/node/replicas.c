/*
 * replicas.c: which nodes hold each data group (replicas.h, replica_goal.h).
 *
 * A replication factor cannot be set yet, so every data node holds every group.
 */
#include <string.h>

#include "replica_goal.h"
#include "witness.h"

bool node_is_partial(const Node *n)
{
	return n->meta.replication_factor > 0;
}

uint32_t node_replication_factor(const Node *n)
{
	return n->meta.replication_factor;
}

void node_group_replicas(const Node *n, NdGroupId group, NodeGroupReplicas *out)
{
	const NodeGroup *g = node__group(n, group);

	memset(out, 0, sizeof(*out));
	out->leader = g != NULL ? g->leader : 0;
	out->has_log = g != NULL;
	out->rows_wanted = true;
	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		NdNodeId id = n->goal.members[i].node;
		bool connected = id == n->config.self || node__connected(n, id);

		if (!node__member_is_witness(&n->goal.members[i]))
			out->replicas[out->count++] = (NodeReplica){id, REPLICA_READY, true, connected};
	}
}

void node_set_replica_state(Node *n, NdGroupId group, ReplicaState state)
{
	if (state != REPLICA_READY)
		node__log(n, 2, "group %u lacks rows, but the cluster has no replication factor", group);
}

uint32_t node_pending_moves(const Node *n, NodeMove *out, uint32_t capacity)
{
	(void) n;
	(void) out;
	(void) capacity;
	return 0;
}

void node_set_keep_all_data(Node *n, bool keep)
{
	n->attributes.keep_all_data = keep;
}
