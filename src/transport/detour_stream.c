/*
 * detour_stream.c: numbers the frames to a peer, and retains them until they are acknowledged.
 *
 * Invariants:
 * 1. A frame is delivered only if it has the expected number. So duplicates, and frames that arrive
 *    late on an earlier path, are dropped.
 * 2. Every new path starts with the oldest retained frame, so a change of path leaves no gap.
 * 3. A sender discards frames only when it reports peer_down. The receiver then sees a gap, and
 *    reports peer_down too, unless it has just done so.
 * 4. A detour has at most WINDOW_BYTES and one frame in flight, because it shares its links with
 *    the third node's own frames.
 */
#include "detour_internal.h"

#include <string.h>

#define WINDOW_BYTES (2U << 20)
#define ACK_BYTES (WINDOW_BYTES / 4)
#define BYTES_PER_TICK (256U << 10) /* a large frame may take longer to be acknowledged */

static NdNodeId first_hop(const DetourPeer *peer)
{
	return peer->via != DIRECT ? peer->via : peer->id;
}

DetourPacket detour__packet_for(const Detour *d, const DetourPeer *peer, DetourKind kind)
{
	return (DetourPacket){.kind = kind,
						  .origin = d->self,
						  .target = peer->id,
						  .origin_incarnation = d->incarnation,
						  .target_incarnation = peer->incarnation,
						  .expected = peer->expected,
						  .origin_instance = d->config.instance,
						  .target_instance = peer->instance};
}

/* ---- sending ---- */

/* A frame that the lower transport does not take is offered again at the next tick. */
static void transmit_frames(Detour *d, DetourPeer *peer)
{
	while (peer->unsent != NULL && (peer->via == DIRECT || peer->in_flight_bytes < WINDOW_BYTES))
	{
		Retained *frame = peer->unsent;
		DetourPacket packet = detour__packet_for(d, peer, DETOUR_DATA);
		uint8_t *body = frame->bytes + DETOUR_HEADER_BYTES_MAX;
		uint8_t *start;

		packet.sequence = frame->sequence;
		packet.oldest = peer->oldest->sequence;
		start = detour_packet_write(&packet, body);
		if (d->links->ops->send(d->links, first_hop(peer), start,
								(size_t) (body - start) + frame->len) != ND_OK)
			return;
		frame->sent_tick = peer->sent_tick = d->tick;
		peer->unacknowledged_bytes = 0;
		peer->in_flight_bytes += frame->len;
		peer->unsent = frame->next;
	}
}

NdStatus detour__send_frame(Detour *d, DetourPeer *peer, const uint8_t *data, size_t len)
{
	Retained *frame;

	if (peer->oldest != NULL && peer->retained_bytes + len > d->retained_bytes_max)
		return ND_BUSY;
	frame = nd_alloc(sizeof *frame + DETOUR_HEADER_BYTES_MAX + len);
	if (frame == NULL)
		return ND_NOMEM;
	*frame = (Retained){.sequence = peer->next_sequence++, .sent_tick = d->tick, .len = len};
	if (len > 0)
		memcpy(frame->bytes + DETOUR_HEADER_BYTES_MAX, data, len);
	if (peer->oldest == NULL)
	{
		peer->oldest = frame;
		peer->waiting_tick = d->tick;
	}
	else
		peer->newest->next = frame;
	peer->newest = frame;
	peer->retained_bytes += len;
	if (peer->unsent == NULL)
		peer->unsent = frame;
	transmit_frames(d, peer);
	return ND_OK;
}

void detour__retransmit(Detour *d, DetourPeer *peer)
{
	peer->unsent = peer->oldest;
	peer->in_flight_bytes = 0;
	peer->waiting_tick = d->tick;
	transmit_frames(d, peer);
}

static void free_oldest_frame(DetourPeer *peer)
{
	Retained *frame = peer->oldest;

	if (peer->unsent == frame)
		peer->unsent = frame->next;
	else
		peer->in_flight_bytes -= frame->len;
	peer->retained_bytes -= frame->len;
	peer->oldest = frame->next;
	nd_free(frame);
}

void detour__discard_frames(DetourPeer *peer)
{
	while (peer->oldest != NULL)
		free_oldest_frame(peer);
	peer->next_sequence++; /* the peer must see a gap even if it has received everything */
}

void detour__take_ack(Detour *d, DetourPeer *peer, uint64_t expected, NdNodeId via)
{
	if (peer->oldest == NULL || expected <= peer->oldest->sequence)
		return;
	while (peer->oldest != NULL && peer->oldest->sequence < expected)
		free_oldest_frame(peer);
	/* On another path, this may be late news of frames that arrived before the link broke. */
	if (via == peer->via)
	{
		peer->waiting_tick = d->tick;
		peer->alternative.is_known = false;
	}
	else if (peer->oldest != NULL && peer->oldest->sent_tick > peer->waiting_tick)
		peer->waiting_tick = peer->oldest->sent_tick;
	transmit_frames(d, peer);
}

bool detour__is_stalled(const Detour *d, const DetourPeer *peer)
{
	return peer->oldest != NULL && d->tick - peer->waiting_tick >=
									   d->config.stall_ticks + peer->oldest->len / BYTES_PER_TICK;
}

static void send_ack(Detour *d, DetourPeer *peer)
{
	DetourPacket packet = detour__packet_for(d, peer, DETOUR_ACK);

	detour__send_header(d, first_hop(peer), &packet);
	peer->sent_tick = d->tick;
	peer->unacknowledged_bytes = 0;
}

/* An idle stream sends empty frames, which carry acknowledgments and reveal a broken path. */
void detour__stream_tick(Detour *d, DetourPeer *peer)
{
	if (!peer->is_up || peer->is_legacy)
		return;
	transmit_frames(d, peer);
	if (d->tick - peer->sent_tick >= detour__ping_ticks(d) &&
		(peer->unsent != NULL || detour__send_frame(d, peer, NULL, 0) != ND_OK))
		send_ack(d, peer);
}

/* ---- receiving ---- */

void detour__take_frame(Detour *d, DetourPeer *peer, const DetourPacket *packet,
						const uint8_t *data, size_t len)
{
	if (packet->oldest > peer->expected)
	{
		/* This node keeps its own frames. Discarding them would make the peer reconnect again. */
		if (!peer->expects_gap)
		{
			peer->is_up = false;
			d->callbacks.peer_down(d->callbacks.ctx, peer->id);
			peer->is_up = true;
			d->callbacks.peer_up(d->callbacks.ctx, peer->id, peer->incarnation);
		}
		peer->expected = packet->oldest;
	}
	if (packet->sequence != peer->expected)
		return;
	peer->expects_gap = false;
	peer->expected++;
	peer->unacknowledged_bytes += len;
	if (peer->unacknowledged_bytes >= ACK_BYTES)
		send_ack(d, peer);
	if (len > 0)
		d->callbacks.frame(d->callbacks.ctx, peer->id, data, len);
}
