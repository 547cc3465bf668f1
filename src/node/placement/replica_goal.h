/*
 * replica_goal.h: the replication factor, and the moves that remain until every data group is on
 * the nodes that group 0 names for it.
 *
 * The factor is set, and replicas are moved, with node_change() (change.h). That call returns ND_OK
 * once the new goal is committed and known here. The moves then proceed by themselves, and
 * node_pending_moves() tells which of them remain.
 */
#ifndef ND_NODE_REPLICA_GOAL_H
#define ND_NODE_REPLICA_GOAL_H

#include "replicas.h"

/* A replica that has yet to be created, dropped, or both. */
typedef struct NodeMove
{
	NdGroupId group;
	NdNodeId from;		/* drops its replica; 0: the group only gains one */
	NdNodeId to;		/* gets a replica; 0: the group only loses one */
	ReplicaState state; /* of `to`, as it last reported; ABSENT while the move waits its turn */
} NodeMove;

/* The committed replication factor. 0 means that every node holds every group. */
uint32_t node_replication_factor(const Node *n);

/*
 * Return the number of unfinished moves, as far as this node knows, and store the first `capacity`
 * of them in `out`. A move is finished when the new replica is ready and votes, and the old one has
 * dropped its rows or is not connected.
 */
uint32_t node_pending_moves(const Node *n, NodeMove *out, uint32_t capacity);

/*
 * Set whether this node holds every data group. Like the zone, the attribute can be changed at any
 * time, and appears in node_members() once it is committed.
 *
 * Such a node holds each group in addition to the factor's replicas, and has no vote in groups 2 and
 * above. It counts as a replica, and votes, only while there are too few other data nodes.
 */
void node_set_keep_all_data(Node *n, bool keep);

#endif
