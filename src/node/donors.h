/*
 * donors.h: which members can supply a node copy, and how far logs may be truncated so that some
 * always can (donors.c).
 */
#ifndef ND_DONORS_H
#define ND_DONORS_H

#include "node_internal.h"

/* Does this node know how much of the group's log that member has? */
bool node__has_reported(const NodeGroup *g, NdNodeId id);
/* Is this data node an eligible donor in all data groups, as far as this node knows? */
bool node__whole(const Node *n, NdNodeId id);
/*
 * Return the index at which this data group's log may start: `wanted`, or a lower index if the
 * cluster has not released the entries in between.
 */
uint64_t node__agreed_cut(NodeGroup *g, uint64_t wanted);
/*
 * If g is group 1, return its last entry that most replicas of each placed group have. Returns
 * UINT64_MAX if there is no such limit.
 */
uint64_t node__index_on_placed_groups(const NodeGroup *g);
/*
 * On the leader: if a placed group depends on this follower, and it needs entries that only other
 * voters have, return one of those. Otherwise, return 0.
 */
NdNodeId node__better_leader_for(NodeGroup *g, NdNodeId follower);
/* Does the log of a witness that stays start above what some data voter has stored? */
bool node__witness_lacks_needed_entries(const NodeGroup *g);
/* Call this when a member wants to truncate the log further than the cluster has released. */
void node__hear_cuts(const NodeGroup *g);
/* On the leader of group 0: set what the next meta record releases for truncation. */
void node__give_up(const Node *n, WireMeta *m);

#endif
