/*
 * channels.h: a process's ends of channels (transport/channel.h), and waiting for them.
 *
 * A process has at most one channel of its *own*: a branch that of its lane, and a session the one
 * that it is connecting. A session also has a *shared* channel for each lane that it holds.
 *
 * Invariants:
 * 1. A channel carries nothing after its peer's channel_epoch has changed.
 * 2. A channel that fails closes its connection at once, which tells the other end. Its entry stays
 *    valid until it is released.
 * 3. Data that this process does not read wakes it at most once.
 * 4. A channel that is released in the middle of a TLS record is closed.
 */
#ifndef NODEDB_REMOTE_CHANNELS_H
#define NODEDB_REMOTE_CHANNELS_H

#include "lanes.h"

typedef struct Channel
{
	Lane *lane; /* only for a shared channel, like the next */
	TlsRecords *records;
	LanePeer *peer;
	uint32 epoch;
	int blocked_len; /* of a batch that must be sent again */
	bool is_open;
	bool is_readable;
	bool is_held;
} Channel;

/* ---- the own channel ---- */

/* Replace it with a new one. Returns NULL if there can be none now. */
extern Channel *channels_prepare(NdNodeId node, const ChannelSecret *secret);
/* Continue to connect, and wait briefly if that is not finished. Returns true once it is. */
extern bool channels_connect(uint32 wait_event);
/* Make the connection that of a lane that the caller holds. The caller must still close it. */
extern bool channels_share(Lane *lane, Oid database);
/* Returns NULL if it is closed. */
extern Channel *channels_own(void);
extern void channels_close_own(void);
/* Make channels_receive() return its last batch again. */
extern void channels_unread(void);
/* Like latch_wait(), but a branch's channel also ends the wait. */
extern void channels_wait(long ms, uint32 wait_event);

/* ---- shared channels ---- */

/* Hold the channel of a lane that the caller holds. Returns NULL on failure. */
extern Channel *channels_hold(LanePeer *peer, Lane *lane);
/* Wait for a held one or a signal. This ignores the latch, so the wait must be short. */
extern void channels_wait_for_shared(long ms, uint32 wait_event);

/* ---- both ---- */

/* This is safe in a session's signal handler. */
extern void channels_release(Channel *channel);
extern bool channels_is_open(Channel *channel);
extern void channels_close(Channel *channel);
/* Returns false if the channel has failed, or if it is full and has set blocked_len. */
extern bool channels_send(Channel *channel, const char *batch, int len);
/* Returns NULL if no wait has found a batch. The result is valid until the next call. */
extern const char *channels_receive(Channel *channel, int *len);

#endif
