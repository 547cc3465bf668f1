/*
 * promotion.h: decides when a learner may become a voter (promotion.c).
 */
#ifndef ND_PROMOTION_H
#define ND_PROMOTION_H

#include "node_internal.h"

/* May the leader of g promote this learner, once it has caught up in g? */
bool node__may_promote(const NodeGroup *g, NdNodeId id);
/* Record a learner's progress in a group that has stopped on this node. */
void node__note_learner_progress(NodeGroup *g, NdNodeId from, const WireGossip *gossip);
/* Report this node's progress while it waits for its promotion. */
void node__promotion_ticks(Node *n);

#endif
