/*
 * replicas.h: where the rows of each data group are, in shared memory.
 *
 * A table is *remote* if this node has no ready replica of its group. It is then an ordinary table
 * with all its indexes, but sessions reach its rows on another node (remote/).
 *
 * Invariants:
 * 1. Group 1 is never remote.
 * 2. A group becomes ready or stops being ready only while this node holds ACCESS EXCLUSIVE on all
 *    its tables. A table's locality is therefore fixed for a transaction that has locked it.
 */
#ifndef NODEDB_REPLICAS_H
#define NODEDB_REPLICAS_H

#include "nodedb.h"

#include "node/placement/replicas.h"

#include "utils/rel.h"

extern Size replicas_shmem_size(void);
extern void replicas_shmem_init(void *at, bool found);

/* Whether any node may lack a group. If not, nothing below matters. This is one memory read. */
extern bool replicas_are_partial(void);

/* Whether some group is remote on this node. */
extern bool replicas_lack_groups(void);
extern ReplicaState replicas_local_state(NdGroupId group);
extern bool replicas_group_is_remote(NdGroupId group);
/* placement_group(), cached until the relcache entry changes. */
extern NdGroupId replicas_table_group(Relation rel);
/* Whether this is a replicated table with storage whose group is remote. */
extern bool replicas_table_is_remote(Relation rel);
/* Lets a schema change correct that answer for a replicated table (ddl/row_access.c). */
extern bool (*replicas_locality_hook)(Relation rel, bool remote);

/* Counts the times that any group has become ready here or has stopped being ready. */
extern uint64 replicas_change_count(void);
/* That count after the group's last such change, or 0. */
extern uint64 replicas_changed_at(NdGroupId group);

/* What the raft worker published last. */
extern void replicas_get(NdGroupId group, NodeGroupReplicas *out);
/* A group whose only ready replica is on this node, or 0. */
extern NdGroupId replicas_find_sole_group(NdNodeId node);

/*
 * How well another node can serve a transaction's rows, from best to worst. It comes from health
 * reports and can be out of date, so it only decides which replica is asked first.
 */
typedef enum ReplicaRank
{
	REPLICA_RANK_READY,
	REPLICA_RANK_BUSY, /* it has just had no free branch */
	REPLICA_RANK_LAGGING,
	REPLICA_RANK_DRAINED, /* or it is shutting down */
	REPLICA_RANK_NOT_READY,
	REPLICA_RANK_DAMAGED
} ReplicaRank;

extern ReplicaRank replicas_rank(NdNodeId node);
/* The node has refused a transaction for lack of a free branch. */
extern void replicas_note_busy(NdNodeId node);
/*
 * The other connected nodes that have a ready replica, with the leader first. Nodes with damaged
 * tables are omitted unless there is no other. `nodes` has room for RAFT_MEMBERS_MAX.
 */
extern uint32 replicas_ready_nodes(NdGroupId group, NdNodeId *nodes);

/* For the raft worker. */
extern void replicas_publish(NdGroupId group, const NodeGroupReplicas *replicas);
extern void replicas_publish_partial(bool partial);

/* For the process that copies and drops rows, once the state is durable. Wakes the raft worker. */
extern void replicas_set_local_state(NdGroupId group, ReplicaState state);

#endif
