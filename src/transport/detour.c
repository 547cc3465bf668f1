/*
 * detour.c: implements transport.h on top of another transport, and forwards the frames of other
 * nodes (detour.h).
 *
 * Invariants:
 * 1. A packet is forwarded once at most, and only if its origin is the node that the link has
 *    authenticated. The forwarding node keeps no state about it.
 * 2. A forwarded packet counts only if its origin is one of this node's peers.
 * 3. A peer's incarnation never decreases. Only a link replaces an incarnation that is up, so a copy
 *    of a running node cannot take its place through a detour.
 * 4. Sequence numbers belong to an instance. A node whose disk was rolled back starts again with the
 *    same incarnation, and its first frames ask whether that has happened (node/disk_rollback.c).
 *    Only a link replaces an instance, because a detour may deliver the earlier one's frames late.
 */
#include "detour_internal.h"

#include <stdio.h>

#define RETAINED_DEFAULT_BYTES (64U << 20)

/* ---- peers ---- */

DetourPeer *detour__find_peer(const Detour *d, NdNodeId id)
{
	DetourPeer *peer = d->peers;

	while (peer != NULL && peer->id != id)
		peer = peer->next;
	return peer;
}

static DetourPeer *add_peer(Detour *d, NdNodeId id)
{
	DetourPeer *peer = detour__find_peer(d, id);

	if (peer != NULL || (peer = nd_alloc(sizeof *peer)) == NULL)
		return peer;
	*peer = (DetourPeer){.next = d->peers, .id = id, .next_sequence = 1, .down_tick = d->tick};
	d->peers = peer;
	return peer;
}

void detour__disconnect(Detour *d, DetourPeer *peer)
{
	if (!peer->is_up)
		return;
	detour__discard_frames(peer);
	peer->is_up = peer->alternative.is_known = false;
	peer->via = peer->heard_via = DIRECT;
	peer->down_tick = peer->probe_tick = d->tick;
	d->callbacks.peer_down(d->callbacks.ctx, peer->id);
}

void detour__connect(Detour *d, DetourPeer *peer, uint32_t incarnation, NdNodeId via)
{
	detour__disconnect(d, peer);
	if (incarnation != peer->incarnation)
		peer->expected = peer->returned_tick = peer->instance = 0;
	peer->incarnation = incarnation;
	peer->is_up = peer->expects_gap = true;
	peer->is_legacy = false;
	peer->heard_tick = d->tick;
	detour__set_path(d, peer, via);
	d->callbacks.peer_up(d->callbacks.ctx, peer->id, incarnation);
}

void detour__inspect_link(Detour *d, DetourPeer *peer)
{
	TransportLink link = {.protection = TRANSPORT_NODE_KEY};

	if (d->links->ops->link != NULL)
		d->links->ops->link(d->links, peer->id, &link);
	peer->is_authenticated =
		link.protection == TRANSPORT_NODE_KEY || link.protection == TRANSPORT_CERTIFICATE;
	peer->is_refused = link.refused;
}

void detour__send_header(Detour *d, NdNodeId hop, const DetourPacket *packet)
{
	uint8_t room[DETOUR_HEADER_BYTES_MAX];
	uint8_t *start = detour_packet_write(packet, room + sizeof room);

	(void) d->links->ops->send(d->links, hop, start, (size_t) (room + sizeof room - start));
}

/* ---- forwarding ---- */

static void report_no_link(Detour *d, NdNodeId to, NdNodeId unreachable)
{
	detour__send_header(
		d, to, &(DetourPacket){.kind = DETOUR_NO_LINK, .origin = unreachable, .target = to});
}

/* If the link's queue is full, the packet is dropped, and its origin transmits it again. */
static void forward_packet(Detour *d, const DetourPeer *neighbor, const DetourPacket *packet,
						   const uint8_t *data, size_t len)
{
	if (packet->origin != neighbor->id || !detour__may_forward(neighbor))
		return;
	if (detour__may_forward(detour__find_peer(d, packet->target)))
		(void) d->links->ops->send(d->links, packet->target, data, len);
	else if (packet->kind != DETOUR_PROBE)
		report_no_link(d, neighbor->id, packet->target);
}

/* ---- the lower transport's callbacks ---- */

static bool is_other_instance(const DetourPeer *peer, const DetourPacket *packet)
{
	return packet->origin_incarnation == peer->incarnation && peer->instance != 0 &&
		   packet->origin_instance != peer->instance;
}

/* Invariant 4. The new instance has ignored the frames that were sent to its predecessor. */
static void replace_instance(Detour *d, DetourPeer *peer, uint32_t instance)
{
	if (peer->is_up && !peer->expects_gap)
		detour__connect(d, peer, peer->incarnation, DIRECT);
	peer->instance = instance;
	peer->expected = 0;
	detour__retransmit(d, peer);
}

static void take_packet(Detour *d, DetourPeer *peer, const DetourPacket *packet, NdNodeId via,
						const uint8_t *data, size_t len)
{
	bool is_stream = packet->kind == DETOUR_DATA || packet->kind == DETOUR_ACK;

	if (packet->origin_incarnation < peer->incarnation ||
		(packet->origin_incarnation > peer->incarnation && peer->is_up) ||
		(is_other_instance(peer, packet) && via != DIRECT))
		return;
	if (is_other_instance(peer, packet))
		replace_instance(d, peer, packet->origin_instance);
	if (packet->kind == DETOUR_PROBE)
		detour__take_probe(d, peer, packet, via);
	if (packet->target_incarnation != d->incarnation ||
		(!is_stream && packet->kind != DETOUR_ANSWER))
		return;
	if (is_stream && !peer->is_up)
		detour__connect(d, peer, packet->origin_incarnation, via);
	if (packet->origin_incarnation == peer->incarnation)
		peer->instance = packet->origin_instance;
	peer->heard_tick = d->tick;
	if (is_stream && packet->target_instance != 0 && packet->target_instance != d->config.instance)
		return;
	if (packet->target_instance == d->config.instance)
		detour__take_ack(d, peer, packet->expected, via);
	if (is_stream)
		peer->heard_via = via;
	else
		detour__take_answer(d, peer, packet, via);
	if (packet->kind == DETOUR_DATA)
		detour__take_frame(d, peer, packet, data, len);
}

static void take_legacy_frame(Detour *d, DetourPeer *peer, const uint8_t *data, size_t len)
{
	if (!peer->is_up)
		return;
	if (!peer->is_legacy)
		detour__discard_frames(peer);
	peer->is_legacy = true;
	d->callbacks.frame(d->callbacks.ctx, peer->id, data, len);
}

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Detour *d = ctx;
	DetourPeer *neighbor = detour__find_peer(d, from);
	DetourPeer *origin;
	DetourPacket packet;
	size_t header_len = detour_packet_read(data, len, &packet);

	if (neighbor == NULL || !neighbor->is_linked)
		return;
	if (!detour_packet_is_present(data, len))
		take_legacy_frame(d, neighbor, data, len);
	if (header_len == 0)
		return;
	neighbor->can_forward = true;
	if (packet.target != d->self)
	{
		forward_packet(d, neighbor, &packet, data, len);
		return;
	}
	origin = packet.origin == from ? neighbor : detour__find_peer(d, packet.origin);
	if (origin == neighbor)
		take_packet(d, origin, &packet, DIRECT, data + header_len, len - header_len);
	else if (origin != NULL && packet.kind == DETOUR_NO_LINK)
		detour__path_closed(d, origin, from);
	else if (origin != NULL && origin->is_wanted && !origin->is_refused &&
			 detour__may_forward(neighbor))
		take_packet(d, origin, &packet, from, data + header_len, len - header_len);
}

static void on_link_up(void *ctx, NdNodeId id, uint32_t incarnation)
{
	Detour *d = ctx;
	DetourPeer *peer = add_peer(d, id);

	if (peer == NULL || incarnation < peer->incarnation)
		return;
	peer->is_linked = true;
	detour__inspect_link(d, peer);
	if (!peer->is_up || incarnation != peer->incarnation)
		detour__connect(d, peer, incarnation, DIRECT);
}

static void on_link_down(void *ctx, NdNodeId id)
{
	Detour *d = ctx;
	DetourPeer *lost = detour__find_peer(d, id);

	if (lost == NULL || !lost->is_linked)
		return;
	lost->is_linked = lost->can_forward = false;
	detour__inspect_link(d, lost);
	detour__path_closed(d, lost, DIRECT);
	for (DetourPeer *peer = d->peers; peer != NULL; peer = peer->next)
	{
		/* A node that reaches the lost one through this node must learn of a crash just as soon. */
		if (peer->can_forward)
			report_no_link(d, peer->id, id);
		detour__path_closed(d, peer, id);
	}
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->refused(upper->ctx, address, text);
}

static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->request(upper->ctx, id, data, len);
}

static void on_join_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->join_request(upper->ctx, id, data, len);
}

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->answer(upper->ctx, id, ok, data, len);
}

static void on_log(void *ctx, int level, const char *text)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->log(upper->ctx, level, text);
}

static void on_removed(void *ctx)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->removed(upper->ctx);
}

static void on_member_called(void *ctx, const char *peer_address)
{
	const TransportCallbacks *upper = &((Detour *) ctx)->callbacks;

	upper->member_called(upper->ctx, peer_address);
}

/* ---- what the driver calls ---- */

static Transport *links_of(Transport *t)
{
	return ((Detour *) t)->links;
}

static NdStatus detour_set_peer(Transport *t, NdNodeId id, const char *address)
{
	DetourPeer *peer = add_peer((Detour *) t, id);
	NdStatus status =
		peer == NULL ? ND_NOMEM : links_of(t)->ops->set_peer(links_of(t), id, address);

	if (status == ND_OK)
		peer->is_wanted = true;
	return status;
}

static NdStatus detour_remove_peer(Transport *t, NdNodeId id)
{
	DetourPeer *peer = detour__find_peer((Detour *) t, id);

	if (peer != NULL)
		peer->is_wanted = false;
	return links_of(t)->ops->remove_peer(links_of(t), id);
}

static NdStatus detour_send(Transport *t, NdNodeId id, const uint8_t *data, size_t len)
{
	Detour *d = (Detour *) t;
	DetourPeer *peer = detour__find_peer(d, id);

	if (len > TRANSPORT_FRAME_BYTES_MAX - DETOUR_HEADER_BYTES_MAX)
		return ND_TOOBIG;
	if (peer == NULL || !peer->is_wanted || !peer->is_up)
		return ND_NOTFOUND;
	if (peer->is_legacy)
		return d->links->ops->send(d->links, id, data, len);
	return detour__send_frame(d, peer, data, len);
}

static bool detour_connected(Transport *t, NdNodeId id)
{
	const DetourPeer *peer = detour__find_peer((Detour *) t, id);

	return peer != NULL && peer->is_wanted && peer->is_up;
}

static NdNodeId detour_via(Transport *t, NdNodeId id)
{
	const DetourPeer *peer = detour__find_peer((Detour *) t, id);

	return peer != NULL ? peer->via : DIRECT;
}

static NdStatus detour_request(Transport *t, const char *address, uint64_t id, const uint8_t *data,
							   size_t len, uint32_t timeout_ms)
{
	return links_of(t)->ops->request(links_of(t), address, id, data, len, timeout_ms);
}

static NdStatus detour_request_as_joiner(Transport *t, const uint8_t *join_key, const char *address,
										 uint64_t id, const uint8_t *data, size_t len,
										 uint32_t timeout_ms)
{
	Transport *links = links_of(t);

	if (links->ops->request_as_joiner == NULL)
		return ND_INVALID;
	return links->ops->request_as_joiner(links, join_key, address, id, data, len, timeout_ms);
}

static NdStatus detour_answer(Transport *t, uint64_t id, const uint8_t *data, size_t len)
{
	return links_of(t)->ops->answer(links_of(t), id, data, len);
}

static int detour_fd(Transport *t)
{
	return links_of(t)->ops->fd(links_of(t));
}

static void detour_poll(Transport *t)
{
	links_of(t)->ops->poll(links_of(t));
}

static void detour_set_trust(Transport *t, const TransportTrust *trust)
{
	if (links_of(t)->ops->set_trust != NULL)
		links_of(t)->ops->set_trust(links_of(t), trust);
}

static void detour_link(Transport *t, NdNodeId id, TransportLink *out)
{
	*out = (TransportLink){0};
	if (links_of(t)->ops->link != NULL)
		links_of(t)->ops->link(links_of(t), id, out);
	out->via = detour_via(t, id);
}

static bool detour_traffic(Transport *t, NdNodeId id, TransportTraffic *out)
{
	return links_of(t)->ops->traffic != NULL && links_of(t)->ops->traffic(links_of(t), id, out);
}

static void detour_certificates(Transport *t, TransportCertificates *out)
{
	*out = (TransportCertificates){0};
	if (links_of(t)->ops->certificates != NULL)
		links_of(t)->ops->certificates(links_of(t), out);
}

static void detour_destroy(Transport *t)
{
	Detour *d = (Detour *) t;

	d->links->ops->destroy(d->links);
	while (d->peers != NULL)
	{
		DetourPeer *peer = d->peers;

		d->peers = peer->next;
		detour__discard_frames(peer);
		nd_free(peer);
	}
	nd_free(d);
}

Transport *detour_links(Transport *t)
{
	return links_of(t);
}

void detour_tick(Transport *t)
{
	Detour *d = (Detour *) t;

	d->tick++;
	for (DetourPeer *peer = d->peers; peer != NULL; peer = peer->next)
	{
		detour__path_tick(d, peer);
		detour__stream_tick(d, peer);
	}
}

static const TransportOps detour_ops = {
	.set_peer = detour_set_peer,
	.remove_peer = detour_remove_peer,
	.send = detour_send,
	.connected = detour_connected,
	.request = detour_request,
	.answer = detour_answer,
	.fd = detour_fd,
	.poll = detour_poll,
	.destroy = detour_destroy,
	.set_trust = detour_set_trust,
	.link = detour_link,
	.traffic = detour_traffic,
	.via = detour_via,
	.certificates = detour_certificates,
	.request_as_joiner = detour_request_as_joiner,
};

NdStatus detour_create(const DetourConfig *detour_config, const TransportConfig *config,
					   const TransportCallbacks *callbacks, Transport **out, char *error,
					   size_t error_len)
{
	Detour *d = nd_alloc(sizeof *d);
	TransportCallbacks lower = {
		.frame = on_frame,
		.peer_up = on_link_up,
		.peer_down = on_link_down,
		.refused = callbacks->refused != NULL ? on_refused : NULL,
		.request = callbacks->request != NULL ? on_request : NULL,
		.answer = callbacks->answer != NULL ? on_answer : NULL,
		.log = callbacks->log != NULL ? on_log : NULL,
		.ctx = d,
		.join_request = callbacks->join_request != NULL ? on_join_request : NULL,
		.removed = callbacks->removed != NULL ? on_removed : NULL,
		.member_called = callbacks->member_called != NULL ? on_member_called : NULL,
	};
	NdStatus status;

	if (d == NULL)
	{
		snprintf(error, error_len, "out of memory");
		return ND_NOMEM;
	}
	*d = (Detour){.base.ops = &detour_ops,
				  .callbacks = *callbacks,
				  .config = *detour_config,
				  .self = config->self,
				  .incarnation = config->incarnation,
				  .retained_bytes_max = config->send_queue_bytes_max > 0
											? config->send_queue_bytes_max
											: RETAINED_DEFAULT_BYTES,
				  .tick = 1};
	status = detour_config->create_links(config, &lower, &d->links, error, error_len);
	if (status == ND_OK)
		*out = &d->base;
	else
		nd_free(d);
	return status;
}
