/*
 * change.h: administrative changes to a running cluster, which any node can request (change.c).
 */
#ifndef ND_CHANGE_H
#define ND_CHANGE_H

#include "member_health.h"
#include "node.h"

/* These values are part of the wire format. */
typedef enum NodeChangeKind
{
	/* Move leaders and clients away from `node`; if `number` is 1, only until it restarts. */
	NODE_CHANGE_DRAIN = 1,
	NODE_CHANGE_RESUME = 2,			/* undo a drain */
	NODE_CHANGE_NAME = 3,			/* rename `node` to `name` */
	NODE_CHANGE_VOTERS = 4,			/* use `number` voters; 0 means all members */
	NODE_CHANGE_TOKEN = 5,			/* set the hash of the join token */
	NODE_CHANGE_LEADER = 6,			/* make `node` the leader of group `number` */
	NODE_CHANGE_BALANCE = 7,		/* give each group its preferred leader (balance.c) */
	NODE_CHANGE_PREFERRED_ZONE = 8, /* prefer leaders in zone `name`; empty means no preference */
	NODE_CHANGE_KEY = 9, /* replace the key of `node`, which must not be connected, with `key` */
	/* These change the goal of the data groups; replica_goal.h tells when it is reached. */
	NODE_CHANGE_FACTOR = 10,	/* keep `number` replicas of each group; 0 means on every node */
	NODE_CHANGE_MOVE = 11,		/* move the replica of group `number` from `node` to `target` */
	NODE_CHANGE_REBALANCE = 12, /* spread the replicas over the zones, and evenly over the nodes */
} NodeChangeKind;

typedef struct NodeChange
{
	NodeChangeKind kind;
	NdNodeId node;
	uint32_t number;
	char name[ND_NAME_MAX];
	union /* a request has room for one of these */
	{
		uint8_t token_hash[WIRE_TOKEN_HASH_BYTES];
		WireKey key;
		NdNodeId target;
	};
	/* Used by the driver. The caller initializes it to zero. */
	uint64_t again_tick;
	/* the reason for ND_BUSY or ND_INVALID, or empty if it is unknown */
	char why[NODE_WHY_BYTES];
} NodeChange;

/*
 * Request a change. Repeat the call about once per tick while it returns ND_BUSY. ND_OK means that
 * the change has taken effect, as far as this node knows. The change may also take effect after the
 * caller gives up.
 *
 * After these errors nothing has changed: ND_NOTFOUND (no such member or group), ND_INVALID (see
 * `why`) and ND_VERSION (a member is too old for this change).
 */
NdStatus node_change(Node *n, NodeChange *c);

/* Is this node drained? If so, the host should disconnect its clients. */
bool node_drained(const Node *n);

#endif
