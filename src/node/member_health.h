/*
 * member_health.h: the members' health as this node sees it, and whether a member can safely stop
 * (member_health.c).
 */
#ifndef ND_MEMBER_HEALTH_H
#define ND_MEMBER_HEALTH_H

#include "link_quality.h"
#include "node.h"
#include "serving_reason.h"

typedef struct MemberHealth
{
	bool known;			 /* it has reported since it connected; older versions do not */
	bool is_awaited;	 /* it has just connected, and its first report may be on its way */
	WireHealth said;	 /* its last report */
	uint32_t latency_us; /* round-trip time between the hosts; 0 if unknown */
	int64_t clock_us;	 /* its clock minus this node's; valid if latency_us is */
	uint32_t lost;		 /* connections lost since this node started */
	bool flaps;			 /* three connections were lost in the last five minutes */
	bool silent;		 /* it is connected, but has sent nothing for several seconds */
	bool link_is_poor;	 /* in either direction */
} MemberHealth;

/*
 * Send a health report to all connected members. The host calls this about once per second and
 * fills in all fields except echoed, held, reached, leads and those about links.
 */
void node_tell_health(Node *n, const WireHealth *own);
/*
 * Send an additional report. A host that fills in `serving` must report several times per second,
 * because the other members take its silence for a partition.
 */
void node_repeat_health(Node *n, const WireHealth *own);
uint32_t node_leads(const Node *n); /* groups */
/* Returns false if there is no such peer. */
bool node_member_health(const Node *n, NdNodeId member, MemberHealth *out);

/* These are inline because backends use them, and do not link the driver. */
static inline uint32_t member_health_reported_reason(const WireHealth *h)
{
	if (h->serving > 0)
		return h->serving - 1;
	return h->ready ? SERVING_READY : SERVING_STARTING;
}

/* Why a connected member cannot serve: a ServingReason, or a number of a newer version. */
static inline uint32_t member_health_reason(const MemberHealth *h)
{
	if (h->silent)
		return SERVING_UNRESPONSIVE;
	return h->known ? member_health_reported_reason(&h->said) : SERVING_READY;
}

/*
 * Has a majority of the voters, including this node, sent something within about the last second?
 * The time is counted in ticks, so a pause of this node does not look like the others' silence.
 */
bool node_hears_majority(const Node *n);
/* Has a connected member stored more committed entries than this node? */
bool node_is_behind(const Node *n);

/*
 * Would every group keep its quorum without this member? In both cases, `why` gets the reason,
 * without a final period. The answer uses only this node's knowledge, so ask a connected node.
 */
#define NODE_WHY_BYTES 160
bool node_may_stop(const Node *n, NdNodeId member, char why[NODE_WHY_BYTES]);
/*
 * Would two members lose their connection without this one, because their own link is broken? If
 * so, `ends` gets their IDs, unless it is NULL.
 */
bool node_is_only_path(const Node *n, NdNodeId member, NdNodeId ends[2]);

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
	LinkQuality link;
} PeerHealth;

typedef struct OwnHealth
{
	uint32_t reason;  /* the ServingReason in the last report */
	uint64_t reached; /* sum of the committed, durable indexes in the last report */
	uint64_t reached_before;
	uint32_t catch_up_ms; /* as in the last report */
} OwnHealth;

/* A member that needs less time than this to catch up is as good as one without a backlog. */
#define HEALTH_CAUGHT_UP_MS 1000

struct NodePeer;

void node__take_health(Node *n, NdNodeId from, const WireHealth *h);
void node__peer_lost(const Node *n, struct NodePeer *p);

#endif
