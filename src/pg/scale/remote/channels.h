/*
 * channels.h: the channels (transport/channel.h) of a backend or a branch, and waiting for them.
 *
 * Invariants:
 * 1. A channel carries nothing after its peer's channel_epoch has changed.
 * 2. A channel that fails closes its socket at once, which tells the other end. Its entry stays
 *    valid until it is released.
 * 3. Data that this process does not read wakes it at most twice.
 */
#ifndef NODEDB_REMOTE_CHANNELS_H
#define NODEDB_REMOTE_CHANNELS_H

#include "lanes.h"

typedef struct Channel
{
	ChannelSocket *socket; /* NULL: closed */
	LanePeer *peer;
	uint64 last_link; /* at the coordinator, like the next */
	int lane;
	uint32 epoch;
	int fd;
	uint32 watched;	 /* epoll events */
	int blocked_len; /* of a batch that must be sent again */
	bool is_readable;
	bool is_held;
} Channel;

/*
 * Begin a channel, which the caller then holds. Returns NULL if there can be none now. A coordinator
 * names the lane, and may lose its least recently used channel. A branch passes 0.
 */
extern Channel *channels_prepare(NdNodeId node, int lane, const ChannelSecret *secret);
/* Continue to connect, and wait briefly if that is not finished. Returns true once it is. */
extern bool channels_connect(Channel *channel, uint32 wait_event);
/* Claim a free lane to which there is a channel, and hold that. Sets its last_link. May be NULL. */
extern Channel *channels_claim(LanePeer *peer);
/* Hold a channel that may have a batch. Returns NULL if there is none. */
extern Channel *channels_hold_readable(void);
/* This is safe in a signal handler. */
extern void channels_release(Channel *channel);

extern bool channels_is_open(Channel *channel);
extern void channels_close(Channel *channel);
extern void channels_close_all(void);

/* Returns false if the channel has failed, or if it is full and has set blocked_len. */
extern bool channels_send(Channel *channel, const char *batch, int len);
/* Returns NULL if no wait has found a batch. The result is valid until the next call. */
extern const char *channels_receive(Channel *channel, int *len);
/* Make channels_hold_readable() and channels_receive() return the last batch again. */
extern void channels_unread(Channel *channel);
/* Like latch_wait(), but a channel also ends the wait. */
extern void channels_wait(long ms, uint32 wait_event);

#endif
