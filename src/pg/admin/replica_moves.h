/*
 * replica_moves.h: what the functions that create a cluster or remove a node need from
 * replica_moves.c.
 */
#ifndef NODEDB_REPLICA_MOVES_H
#define NODEDB_REPLICA_MOVES_H

#include "nodedb.h"

/* Raise an error unless a cluster with this many data groups can have the factor. */
extern void replica_moves_check_factor(int factor, uint32 data_groups);

/* Commit a factor that has been checked, without waiting for the moves. 0 means every node. */
extern void replica_moves_set_factor(int factor);

/* Raise an error if removing the node would lose a group, and warn if it lowers the redundancy. */
extern void replica_moves_check_removal(NdNodeId node);

/*
 * Wait until no move is pending and `removed` is not a member. `removed` may be 0. If it is this node,
 * wait until the node has learned of its removal, which follows the moves of its own replicas.
 */
extern void replica_moves_await(NdNodeId removed);

#endif
