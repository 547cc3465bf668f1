/*
 * lanes.h: the shared state with which processes open and close links without their raft workers.
 *
 * A node numbers its *lanes* to each other node. That node dedicates at most one branch process to
 * each lane and database. A session claims a lane for the life of a link, so the sessions that share
 * a branch take turns without asking it. README.md describes the design.
 *
 * Invariants:
 * 1. A lane holds the ID of its link until the coordinator closes the link, and these IDs ascend.
 * 2. A branch begins a link from a channel only if the relay has not seen that link or a later one
 *    of the lane. No link is therefore served by two branches at once.
 * 3. The process that clears BranchSlot.is_direct ends the link, or gives it to the relay.
 */
#ifndef NODEDB_REMOTE_LANES_H
#define NODEDB_REMOTE_LANES_H

#include "link_port.h"

#include "transport/channel.h"

#define LANES_MAX 64 /* they are numbered from 1 */

/* The raft worker writes the first four fields. No epoch is used twice, not even for another node. */
typedef struct LanePeer
{
	pg_atomic_uint32 node;
	pg_atomic_uint32 stream_epoch;	/* changes when the node's links are lost; 0: disconnected */
	pg_atomic_uint32 channel_epoch; /* changes when its channels must close; 0: it can have none */
	ChannelRoute route;				/* changes only while channel_epoch is 0 */
	pg_atomic_uint64 retry_ms;		/* sessions connect no channel before this monotonic_ms() */
	pg_atomic_uint64 lanes[LANES_MAX + 1]; /* 0: free */
} LanePeer;

extern LanePeer *lane_peers; /* RAFT_MEMBERS_MAX */

extern Size lanes_shmem_size(void);
extern void lanes_shmem_init(void *at, bool found);

/* ---- the coordinator's node ---- */

/* Returns NULL if the raft worker has not published the node yet. */
extern LanePeer *lanes_find_peer(NdNodeId node);
/* Returns the ID for the lane's next link, or 0 if the lane is in use. */
extern uint64 lanes_claim(LanePeer *peer, int lane);
/* This is safe in a signal handler. */
extern void lanes_release(LanePeer *peer, int lane);
extern bool lanes_have_link(NdNodeId node, uint64 link);

/* ---- the branch's node ---- */

/* Give a link from a channel to the calling, idle branch. Returns false if it must use the relay. */
extern bool lanes_begin_link(BranchSlot *slot, const LinkRecord *record, const LinkOpen *open);
/* End this link, unless it has ended or the relay has taken it over. Returns whether it did. */
extern bool lanes_end_link(BranchSlot *slot, uint64 link);
/* Take the link over for the relay. If this returns false, the branch will not begin it either. */
extern bool lanes_take_link(BranchSlot *slot, uint64 link);
/* The branch's current link if the relay does not know it, or 0. */
extern uint64 lanes_direct_link(BranchSlot *slot, uint64 *opened_ms);
/* Keep the branch from beginning links. Returns false, and changes nothing, if it is not idle. */
extern bool lanes_revoke(BranchSlot *slot);
/* After lanes_revoke(): assign the relayed link that the slot describes, and set its lane or 0. */
extern void lanes_assign(BranchSlot *slot, uint16 lane);

#endif
