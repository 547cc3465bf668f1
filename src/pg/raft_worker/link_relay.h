/*
 * link_relay.h: carries the records of links (remote/link.h) between this node's processes and the
 * raft workers of other nodes.
 */
#ifndef NODEDB_LINK_RELAY_H
#define NODEDB_LINK_RELAY_H

#include "nodedb.h"

extern void link_relay_start(void);
/* Call this in every iteration, before node_work(). It reads two flags if there are no links. */
extern void link_relay_turn(uint64 now_ms);
/*
 * How many transactions of other nodes use this node, and began to before a monotonic_ms(). Unless
 * `visit` is NULL, it is called for the coordinator of each.
 */
extern uint32 link_relay_count_branches(uint64 opened_before_ms,
										void (*visit)(NdNodeId node, uint32 pid));

#endif
