/*
 * progress.h: decides whether this node is sick, by comparing its progress with that of its peers.
 * src/pg/raft_worker/README.md explains the measure. There is no I/O and no clock here.
 *
 * Invariants:
 * 1. A trouble counts only for the time in which recent reports show that peers do not have it.
 * 2. A node is sick only while another node is ready.
 * 3. A node that can serve, because it is merely slow or has recovered, is sick only while most of
 *    its peers are healthy.
 */
#ifndef ND_PROGRESS_H
#define ND_PROGRESS_H

#include "member_health.h"

#define PROGRESS_OUTPACED_MS 2000 /* for which most peers must have been ahead */
#define PROGRESS_STALLED_MS 3000  /* for which one ready peer must have been ahead */
#define PROGRESS_HOLD_MS 1000	  /* the first time that a recovered node stays out of service */
#define PROGRESS_HOLD_MS_MAX 16000

/* An earlier trouble can cause a later one, so the first that applies is reported. */
typedef enum Trouble
{
	TROUBLE_NONE = 0,
	TROUBLE_FLUSH,		/* a flush of the log does not finish */
	TROUBLE_SLOW_LOG,	/* flushes finish, but take long */
	TROUBLE_LINKS,		/* most links lose or delay packets */
	TROUBLE_RECEIVE,	/* a peer has committed entries that this node does not get */
	TROUBLE_APPLY,		/* the oldest committed entry does not get applied */
	TROUBLE_SLOW_APPLY, /* entries get applied, but only a small part of those that wait */
	TROUBLE_UNREACHED,	/* data groups are unavailable from this node */
	TROUBLE_RECOVERING	/* no trouble is left, but the node has not yet returned to service */
} Trouble;

/* What a peer has last reported. */
typedef struct ProgressPeer
{
	bool healthy; /* its report is recent, and it is ready, drained or a witness */
	bool ready;
	uint32_t catch_up_ms;
	uint32_t flush_us;
	uint64_t stored;
	uint32_t unreached_group_count;

	/* Poor links delay reports and hold up the peers, so these do not depend on `healthy`. */
	bool link_is_poor;			/* the link between the peer and this node */
	bool was_healthy;			/* in the last few seconds */
	uint32_t flawed_link_count; /* of its other links, at that time */
} ProgressPeer;

typedef struct ProgressSample
{
	uint64_t now_ms; /* not 0 */
	uint64_t flush_count;
	bool flushing;
	uint64_t slow_flush_us; /* how long the last flush took, if the last few were slow; else 0 */
	uint64_t stored;		/* committed entries in the log, as in WireHealth.reached */
	uint64_t applied;		/* a count of the applied commits */
	uint64_t backlog;		/* the commits that wait to be applied */
	bool applying;
	uint32_t catch_up_ms;
	bool applier_is_stuck;
	bool other_is_current; /* another member is ready, and has last reported no backlog */
	uint32_t unreached_group_count;
	const ProgressPeer *peers; /* including those that are down */
	uint32_t peer_count;
} ProgressSample;

/* For how long some peers have been ahead of this node, and for how long they have not. */
typedef struct ProgressLead
{
	uint64_t ahead_ms;
	uint64_t shared_ms;
} ProgressLead;

typedef struct ProgressWait
{
	uint64_t since_ms; /* 0: the node does not have this trouble */
	uint64_t position;
	ProgressLead most;
	ProgressLead one;
} ProgressWait;

/* It starts zeroed. */
typedef struct Progress
{
	Trouble trouble;		/* the result: the node is sick unless this is TROUBLE_NONE */
	bool outpaced;			/* the result: most peers do not have that trouble */
	bool peers_are_current; /* the result: most peers are healthy and have no backlog */
	uint32_t wait_ms;		/* the result: the age of the oldest work that makes no progress */
	bool is_idle;			/* the result: it has no commit to apply, and no work that stalls */
	bool far_behind;		/* the result: it has a long backlog, and another member has none */

	ProgressWait waits[TROUBLE_RECOVERING];
	uint64_t sampled_ms;
	uint64_t flush_count;
	uint64_t flushed_ms;
	uint64_t poor_links_ms; /* when most links were last poor */
	uint64_t troubled_ms;	/* the last sign of trouble while the node was sick */
	uint64_t hold_ms;
	uint64_t peers_current_ms; /* when peers_are_current was last true */
	uint64_t backlog_since_ms; /* 0: the backlog is not long */
} Progress;

/* What this node remembers of one peer's reports. It starts zeroed. */
typedef struct ProgressReports
{
	NdNodeId node;
	uint64_t sent;	  /* of the last report, by the peer's clock */
	uint64_t seen_ms; /* when this node first saw that report */
	uint64_t was_healthy_until_ms;
	uint32_t flawed_link_count;
} ProgressReports;

/* Call this for each sample. Releases before 0.7 do not rate their links. */
ProgressPeer progress_describe_peer(ProgressReports *reports, NdNodeId node,
									const MemberHealth *health, bool is_connected, bool rates_links,
									uint64_t now_ms);

/* Take a sample and update the results. Call it at least five times per second. */
void progress_step(Progress *p, const ProgressSample *sample);

/* The reason that the results give for not serving, or SERVING_READY. */
ServingReason progress_serving_reason(const Progress *p);

/* This node's ProgressSample.stored (member_health.c). */
uint64_t node_stored_position(const Node *n);

#endif
