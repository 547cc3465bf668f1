/*
 * healing.h: moves that need no command, in a cluster with a replication factor. The replicas of a
 * node that stays down are recreated elsewhere, and nodes that join or return get their share.
 */
#ifndef ND_NODE_HEALING_H
#define ND_NODE_HEALING_H

#include "node/calls.h"

/* Each node has its own settings, and those of the majority take effect. All zero is "off". */
typedef struct NodeHealingSettings
{
	uint64_t replace_after_ms; /* 0: never */
	bool auto_rebalance;
	uint64_t rebalance_delay_ms; /* after a node has joined or returned */
} NodeHealingSettings;

/* The numbers are on the wire. */
typedef enum NodeRoom
{
	NODE_ROOM_AMPLE = 0,
	NODE_ROOM_SCARCE = 1,	 /* the node gets no further replicas automatically */
	NODE_ROOM_OVERFILLED = 2 /* ... and a load has failed for lack of space, so it is redirected */
} NodeRoom;

/* Both can be called at any time. */
void node_set_healing(Node *n, const NodeHealingSettings *settings);
void node_set_room(Node *n, NodeRoom room);

/* Whether the member has been down for so long that its replicas are replaced where possible. */
bool node_is_member_lost(const Node *n, NdNodeId member);

/*
 * The handler of CALL_GROUP_SIZES on the leader of group 0. The request has a u32 size in MB, or
 * PLACEMENT_SIZE_UNKNOWN, for each group from 2. The reply is the u64 index of a committed placement
 * record whose sizes are close enough to them.
 */
CallStatus node_serve_group_sizes(Node *n, CallRequest *request, NdBuf *reply);

#endif
