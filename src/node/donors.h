/*
 * donors.h: which members lack nothing that was cut, so that others can be copied from them, and how
 * far logs may be cut so that some always are.
 */
#ifndef ND_DONORS_H
#define ND_DONORS_H

#include "node_internal.h"

/* In any data group, as far as this node knows. */
bool node__whole(const Node *n, NdNodeId id);
/*
 * The log of this data group may begin with the entry that is returned: `wanted`, or an earlier one
 * as long as the cluster has not given up what is between them.
 */
uint64_t node__agreed_cut(NodeGroup *g, uint64_t wanted);
/* Some member would cut this log farther than that. */
void node__hear_cuts(const NodeGroup *g);
/* At the leader of group 0: what the next record gives up. */
void node__give_up(const Node *n, WireMeta *m);

#endif
