/*
 * split.h: adds a data group on the nodes of another one, so that a schema change can give it tables
 * without copying their rows. split.c has the protocol.
 */
#ifndef ND_NODE_SPLIT_H
#define ND_NODE_SPLIT_H

#include "node/node.h"

typedef struct NodeSplit
{
	NdGroupId source;
	NdGroupId target; /* the new group */
	TxnId txn;		  /* the schema change */
	uint64_t index;	  /* an entry of group 1 at which that transaction holds a reservation */
} NodeSplit;

/*
 * As node_add_groups() for the one group `split->target`. The source must be placed. The call stays
 * ND_BUSY while a replica of the source is being moved, and returns ND_NOTFOUND if another request
 * has added that group instead.
 */
NdStatus node_split_group(Node *n, const NodeSplit *split, NodeGrowth *growth);

#endif
