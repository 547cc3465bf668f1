/*
 * move_host.h: connects the driver's placement (node/placement/replicas.h) with this node's rows.
 */
#ifndef NODEDB_RAFT_WORKER_MOVE_HOST_H
#define NODEDB_RAFT_WORKER_MOVE_HOST_H

#include "nodedb.h"

/* Report the stored states. Call this between node_create() and the first node_work(). */
extern void move_host_start(void);
/* Call this in each iteration of the loop, after node_work(). True: the driver has new work. */
extern bool move_host_turn(uint64 now_ms);
/* Report the states that have changed since the last call. */
extern void move_host_report_states(void);
/* The index for node_applied_durable(). It stands still while a move needs the group's log. */
extern uint64 move_host_durable_index(NdGroupId group);

#endif
