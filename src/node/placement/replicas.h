/*
 * replicas.h: which nodes hold each data group, when the cluster has a replication factor.
 *
 * A node can have a group's log, its rows, both or neither. The driver manages the logs. The host
 * manages the rows, and reports their state here.
 */
#ifndef ND_NODE_REPLICAS_H
#define ND_NODE_REPLICAS_H

#include "node/node.h"

/* The state of one data group's rows on one node. The numbers are on the wire. */
typedef enum ReplicaState
{
	REPLICA_READY = 0,	 /* complete: sessions read and change them */
	REPLICA_COPYING = 1, /* incomplete: entries are applied, but sessions use another node */
	REPLICA_ABSENT = 2	 /* there are none: entries, if any arrive, count as replayed */
} ReplicaState;

typedef struct NodeReplica
{
	NdNodeId node;
	ReplicaState state; /* as that node last reported it */
	bool wanted;		/* the placement names this node */
	bool connected;
	bool lacks_vote;  /* it has lost its vote in a move, or has not received it yet */
	bool votes_early; /* it is COPYING, but has all rows and a vote */
} NodeReplica;

static inline bool node_replica_counts_toward_majority(const NodeReplica *replica)
{
	return (replica->state == REPLICA_READY || replica->votes_early) && !replica->lacks_vote;
}

/* One data group as this node sees it, whether or not it has a replica. */
typedef struct NodeGroupReplicas
{
	NdNodeId leader;  /* 0: not known */
	bool has_log;	  /* this node is a member of the group and follows its log */
	bool rows_wanted; /* the host must get or keep the rows; otherwise it must drop them */
	bool rows_stale;  /* the log cannot bring this node's rows up to date, so it must drop them */
	/* A COPYING group may become READY once the entries delivered so far are applied: no
	 * multi-group transaction is then applied in only some of this node's groups. */
	bool in_step;
	/* The group has long had no leader, and holds up this node's other groups. */
	bool rows_blocking;
	/* The group is detached, and a schema change waits for it, as does the rest of group 1. */
	bool blocks_schema_change;
	uint32_t count; /* the nodes that are wanted or have rows, including this one */
	NodeReplica replicas[RAFT_MEMBERS_MAX];
} NodeGroupReplicas;

/* Whether the group's only ready replica is on this node. */
static inline bool node_has_last_replica(const NodeGroupReplicas *group, NdNodeId node)
{
	bool has_one = false;

	for (uint32_t i = 0; i < group->count; i++)
	{
		if (group->replicas[i].state != REPLICA_READY)
			continue;
		if (group->replicas[i].node != node)
			return false;
		has_one = true;
	}
	return has_one;
}

/* Whether some data node lacks a group or may come to lack one. True before any rows are dropped. */
bool node_is_partial(const Node *n);
/* Whether the other groups must keep waiting for one that has long had no leader. */
bool node_waits_for_lost_group(const Node *n);
void node_group_replicas(const Node *n, NdGroupId group, NodeGroupReplicas *out);
/*
 * Report the durable state of this node's rows: between node_create() and the first node_work(), and
 * after each change. A group that was never reported is READY, also one that is added later. If this
 * node gets no replica of a new group, rows_wanted is false, and no entry with a part in that group
 * is delivered until the host has reported ABSENT.
 */
void node_set_replica_state(Node *n, NdGroupId group, ReplicaState state);
/*
 * Report whether a COPYING group has all its rows. Such a replica can survive a recovery, replace a
 * voter that is down, and does not hold up other loads. Each change of state resets this.
 */
void node_set_rows_complete(Node *n, NdGroupId group, bool is_complete);
/*
 * Let the other groups continue without one that is rows_blocking. The host must first report it as
 * COPYING, but keeps its rows up to date, and makes it READY again when it is in_step.
 */
void node_detach_replica(Node *n, NdGroupId group);

#endif
