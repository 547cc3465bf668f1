/*
 * split_internal.h: what the driver's other files need from split.c.
 */
#ifndef ND_NODE_SPLIT_INTERNAL_H
#define ND_NODE_SPLIT_INTERNAL_H

#include "replicas_internal.h"
#include "split.h"

/* The request to the leader of group 0 has the same bytes as the record. */
NdStatus node__encode_split(const NodeSplit *split, NdBuf *out);
bool node__decode_split(const uint8_t *data, size_t len, NodeSplit *split);
/* On the leader of group 0, in the place of node__place_new_groups(). */
NdStatus node__place_split(Node *n, const NodeSplit *split);

bool node__is_split_record(const RaftEntry *e);
/* As node__take_placement(). */
NdStatus node__take_split(Node *n, const RaftEntry *e);
/* The meta record at this index has added the group. */
void node__note_group_added(Node *n, NdGroupId group, uint64_t index);
/* Call this in each review, before the node's report is made. */
void node__review_splits(Node *n);
/* Whether this node may still have to apply the schema change that gives the group its tables. */
bool node__awaits_split(const NodeGroup *g);
/* Whether the group must keep its replicas, because a group that was split off may need their rows. */
bool node__is_being_split(const NodeGroup *g);

/* grow.c: node_add_groups(), for a split unless that is NULL. */
NdStatus node__add_groups(Node *n, NodeGrowth *growth, const NodeSplit *split);

#endif
