/*
 * replica_status.h: the replication factor and the unfinished moves, for the functions and views
 * that administrators use. replicas.h has what statements need.
 *
 * Nothing here affects how a transaction reads or commits.
 */
#ifndef NODEDB_REPLICA_STATUS_H
#define NODEDB_REPLICA_STATUS_H

#include "compat.h"

#include "node/recovery/recovery.h"
#include "node/placement/replica_goal.h"
#include "node/routes.h"
#include "nodes/pg_list.h"
#include "port/atomics.h"

#define REPLICA_STATUS_MOVES 512

/* The raft worker writes this with the rest of its status. */
typedef struct ReplicaStatus
{
	pg_atomic_uint32 factor; /* 0: every node */
	pg_atomic_uint32 move_count;
	pg_atomic_uint32 blocked_move_count;
	pg_atomic_uint32 unavailable_group_count;
	pg_atomic_uint32 under_replicated_group_count;
	pg_atomic_uint32
		stalled_group_count;   /* groups that lack their part of a committed transaction */
	NdGroupId stalled_group;   /* the first of them, or 0; protected by status_lock */
	NodeStalledCommit stalled; /* its oldest such transaction; likewise */
	NodeMove moves[REPLICA_STATUS_MOVES]; /* the first of them; protected by status_lock */
	/*
	 * The recoveries that are running, began in the last day, or have left this node unable to
	 * apply a schema change; protected by status_lock.
	 */
	uint32 recovery_count;
	RecoveryStatus recoveries[ENTRY_GROUPS_MAX];
} ReplicaStatus;

/* The voting replicas of a data group. */
typedef struct ReplicaCounts
{
	uint32 voters;	  /* that have all rows */
	uint32 connected; /* of those, including this node */
	uint32 serving;	  /* of the connected ones, those that are ready for sessions */
} ReplicaCounts;

/* The committed replication factor, or 0 if every node holds every group. */
extern uint32 replica_status_factor(void);

/* The first data group whose rows are not complete on this node, or 0. */
extern NdGroupId replica_status_missing_group(void);

/* Whether only some of the nodes may hold this group. */
extern bool replica_status_is_placed(NdGroupId group);

/* Whether this node follows the group's log. */
extern bool replica_status_has_log(NdGroupId group);

/* Whether a finished recovery has left transactions half applied, or may have. */
static inline bool replica_status_has_lost_parts(const RecoveryStatus *recovery)
{
	return !recovery->is_running &&
		   (recovery->report.lost_count > 0 || recovery->report.has_unnamed);
}

/* The IDs of the data nodes that are connected and not silent, including this one. */
extern List *replica_status_responding_nodes(void);

/* ---- the caller of these functions holds status_lock ---- */

/* The member with this ID, or NULL. */
extern const NodeMember *replica_status_member(NdNodeId node);
extern bool replica_status_is_connected(NdNodeId node);
extern ReplicaCounts replica_status_count(NdGroupId group);
/* Whether this node reaches no majority of the voting replicas of a placed group. */
extern bool replica_status_is_unavailable(NdGroupId group);
/* Whether this node reaches fewer ready replicas of a group than the factor asks for. */
extern bool replica_status_is_under_replicated(NdGroupId group);
/* Whether this node has the only rows of a group that was recovered with losses. */
extern bool replica_status_is_sole_survivor(NdGroupId group);
/* The node whose mover has to take the next step of a move. */
extern NdNodeId replica_status_working_node(const NodeMove *move);
/* Why a move cannot proceed, as a palloc'd clause, or NULL if this node knows of no obstacle. */
extern char *replica_status_obstacle(const NodeMove *move);
/* "group 2 from node 1 to node 4", or the like. */
extern char *replica_status_describe(const NodeMove *move);

#endif
