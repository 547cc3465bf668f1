/*
 * member_health.h: the members' health as this node sees it, and whether a member can safely stop
 * (member_health.c).
 */
#ifndef ND_MEMBER_HEALTH_H
#define ND_MEMBER_HEALTH_H

#include "node.h"

typedef struct MemberHealth
{
	bool known;			 /* it has reported since it connected; older versions do not */
	WireHealth said;	 /* its last report */
	uint32_t latency_us; /* round-trip time between the hosts; 0 if unknown */
	int64_t clock_us;	 /* its clock minus this node's; valid if latency_us is */
	uint32_t lost;		 /* connections lost since this node started */
	bool flaps;			 /* three connections were lost in the last five minutes */
} MemberHealth;

/*
 * Send a health report to all connected members. The host calls this about once per second and
 * fills in sent, lag, disk_us, clients and ready. The driver fills in the rest.
 */
void node_tell_health(Node *n, const WireHealth *own);
uint32_t node_leads(const Node *n); /* groups */
/* Returns false if there is no such peer. */
bool node_member_health(const Node *n, NdNodeId member, MemberHealth *out);

/*
 * Would every group keep its quorum without this member? In both cases, `why` gets the reason,
 * without a final period. The answer uses only this node's knowledge, so ask a connected node.
 */
#define NODE_WHY_BYTES 160
bool node_may_stop(const Node *n, NdNodeId member, char why[NODE_WHY_BYTES]);

/* ---- internal to the driver ---- */

#define HEALTH_LOSSES 3

typedef struct PeerHealth
{
	bool known;
	WireHealth said;
	uint64_t heard_us; /* this host's clock when the report arrived */
	uint32_t latency_us;
	int64_t clock_us;
	uint32_t lost;
	uint64_t lost_ticks[HEALTH_LOSSES]; /* ring buffer of the latest losses */
} PeerHealth;

typedef struct OwnHealth
{
	bool told; /* the host has called node_tell_health() */
	bool ready;
	uint64_t reached; /* sum of the committed, durable indexes in the last report */
	uint64_t reached_before;
} OwnHealth;

struct NodePeer;

void node__take_health(Node *n, NdNodeId from, const WireHealth *h);
void node__peer_lost(const Node *n, struct NodePeer *p);

#endif
