/*
 * lane_sockets.h: gives a session descriptors for the sockets of its node's lanes (lanes.h).
 *
 * The session that has connected a lane deposits the socket with the raft worker
 * (raft_worker/lane_keeper.c). Other sessions borrow a duplicate, and keep it for their later links.
 *
 * Invariant: a descriptor is used only while the process holds the lane, and only if the lane still
 * has the ID under which the socket was deposited.
 */
#ifndef NODEDB_REMOTE_LANE_SOCKETS_H
#define NODEDB_REMOTE_LANE_SOCKETS_H

#include "lanes.h"

#define LANE_LOANS_MAX 16

/* Accompanies a lane's socket. */
typedef struct LaneLabel
{
	uint64 id;
	uint32 index; /* in LaneTable.lanes */
} LaneLabel;

/* A message to lane_request_sockets. It carries the socket to deposit, or one to which the loans are sent. */
typedef struct LaneRequest
{
	LaneLabel deposit; /* if loan_count is 0 */
	uint32 loan_count;
	uint32 loans[LANE_LOANS_MAX]; /* indexes */
} LaneRequest;

/* The caller holds the lane, and keeps its own descriptor. Returns false on failure. */
extern bool lane_sockets_deposit(const ChannelOps *ops, const Lane *lane, int fd);
/* The descriptor for a lane that the caller holds, or -1. This may wait briefly. */
extern int lane_sockets_get(const ChannelOps *ops, Lane *lane);
/* Whether that would not have to borrow the socket. */
extern bool lane_sockets_has(const Lane *lane);

#endif
