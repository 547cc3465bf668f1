/*
 * lanes.h: the shared state with which processes open and close links without their raft workers.
 *
 * A *lane* is a channel to a branch process that another node has dedicated to it. A session claims a
 * lane for the life of a link, so the sessions of a node take turns on one connection without asking
 * the branch. README.md describes the design.
 *
 * Invariants:
 * 1. A lane holds the ID of its link until the coordinator closes the link, and these IDs ascend.
 * 2. A branch begins a link from a channel only if the relay has not seen that link or a later one
 *    of the lane. No link is therefore served by two branches at once.
 * 3. The process that clears BranchSlot.is_direct ends the link, or gives it to the relay.
 * 4. Only the process that holds a lane changes it, or reads or writes its socket.
 */
#ifndef NODEDB_REMOTE_LANES_H
#define NODEDB_REMOTE_LANES_H

#include "link_port.h"

#include "shmem.h"
#include "transport/channel.h"

#define LANES_MAX 1024 /* to all other nodes */
#define LANE_DATABASE_BUCKETS 31
#define LANE_PAIR_TYPE (SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC)
#define LANE_PAIR_RECEIVE 0
#define LANE_PAIR_SEND 1

/* The raft worker writes the first four fields. No epoch is used twice, not even for another node. */
typedef struct LanePeer
{
	pg_atomic_uint32 node;
	pg_atomic_uint32 stream_epoch;	/* changes when the node's links are lost; 0: disconnected */
	pg_atomic_uint32 channel_epoch; /* changes when its channels must close; 0: it can have none */
	ChannelRoute route;				/* changes only while channel_epoch is 0 */
	pg_atomic_uint64 retry_ms;		/* sessions connect no channel before this monotonic_ms() */
	/* Likewise for some databases, because the node has refused them a lane; 0 after a success. */
	pg_atomic_uint64 full_until_ms[LANE_DATABASE_BUCKETS];
	pg_atomic_uint64 stalled_until_ms; /* a session has lately queued for a lane in vain */
} LanePeer;

/* Where a lane leads: a peer's channel_epoch and a database ID. 0: the lane is not connected. */
typedef uint64 LaneTarget;

typedef struct Lane
{
	pg_atomic_uint32 holder; /* its process number plus 1; 0: the lane is free */
	pg_atomic_uint64 link;
	pg_atomic_uint64 claimed_ms;
	uint64 id; /* that of the link that has offered its channel */
	TlsTraffic traffic;
} Lane;

/* A process's place in the queue for lanes. */
typedef struct LaneWaiter
{
	pg_atomic_uint64 state; /* 0, the target that it awaits, or the index plus 1 of its new lane */
	pg_atomic_uint64 rank;	/* the lowest is served first */
} LaneWaiter;

typedef struct LaneTable
{
	pg_atomic_uint32 capacity; /* raft worker: how many sockets it can keep */
	pg_atomic_uint32 end;	   /* the lanes from here on have never been used */
	pg_atomic_uint32 has_requests;
	pg_atomic_uint32 waiter_count;
	pg_atomic_uint64 arrival_count;
	LanePeer peers[RAFT_MEMBERS_MAX];
	pg_atomic_uint64 targets[LANES_MAX]; /* apart from the lanes, because they seldom change */
	Lane lanes[LANES_MAX];
	LaneWaiter waiters[FLEXIBLE_ARRAY_MEMBER]; /* MaxBackends */
} LaneTable;

extern LaneTable *lane_table;
extern LanePeer *lane_peers; /* those of the table */
/* A socket pair from sessions to the raft worker, which all inherit from the postmaster. */
extern int lane_request_sockets[2];

extern Size lanes_shmem_size(void);
extern void lanes_shmem_init(void *at, bool found);

/* ---- the coordinator's node ---- */

/* Returns NULL if the raft worker has not published the node yet. */
extern LanePeer *lanes_find_peer(NdNodeId node);

static inline LaneTarget lanes_make_target(uint32 epoch, Oid database)
{
	return (uint64) epoch << 32 | database;
}

static inline uint32 lanes_target_epoch(LaneTarget target)
{
	return (uint32) (target >> 32);
}

static inline uint32 lanes_index(const Lane *lane)
{
	return (uint32) (lane - lane_table->lanes);
}

static inline LaneTarget lanes_target_of(const Lane *lane)
{
	return pg_atomic_read_u64(&lane_table->targets[lanes_index(lane)]);
}

extern bool lanes_target_is_current(LaneTarget target);
extern void lanes_set_target(Lane *lane, LaneTarget target);
extern bool lanes_try_claim(Lane *lane);
/* Claim the first free lane that has this target and passes the filter, if any. May return NULL. */
extern Lane *lanes_claim(LaneTarget target, bool (*filter)(const Lane *));
/* Claim a lane that is not connected. May return NULL. */
extern Lane *lanes_claim_unused(void);
/*
 * Queue for a lane, at the front if the transaction has other branches. Returns NULL if the lanes do
 * not change hands, if the wait could be a deadlock, or if an interrupt is pending.
 */
extern Lane *lanes_await(LaneTarget target, bool has_branches, uint32 wait_event);
/* Pass the lane to the next waiting session, or free it. This is safe in a signal handler. */
extern void lanes_release(Lane *lane);
extern bool lanes_is_mine(Lane *lane);
extern bool lanes_have_link(uint64 link);

/* ---- the branch's node ---- */

/* Give a link from a channel to the calling, idle branch. Returns false if it must use the relay. */
extern bool lanes_begin_link(BranchSlot *slot, const LinkRecord *record, const LinkOpen *open);
/* End this link, unless it has ended or the relay has taken it over. Returns whether it did. */
extern bool lanes_end_link(BranchSlot *slot, uint64 link);
/* Take the link over for the relay. If this returns false, the branch will not begin it either. */
extern bool lanes_take_link(BranchSlot *slot, uint64 link);
/* The branch's current link if the relay does not know it, or 0. */
extern uint64 lanes_direct_link(BranchSlot *slot, uint64 *opened_ms);
/* Keep the branch from beginning links. It closes its channel once it is idle. */
extern void lanes_retire(BranchSlot *slot, bool only_if_idle);
/* Give an idle, retired branch the relayed link that the slot describes, and a lane or 0. */
extern void lanes_assign(BranchSlot *slot, uint64 lane);

#endif
