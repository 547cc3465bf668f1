/*
 * detour_path.c: chooses the path on which this node sends to a peer.
 *
 * Each node chooses for its own direction. It probes other paths while the peer is down or its
 * frames are not acknowledged. Any choice is safe (detour_stream.c), so these rules affect only
 * availability.
 *
 * Invariants:
 * 1. A detour is taken only after the peer itself has used it, so a stopped peer never has one.
 * 2. When the last link that was carrying a peer's frames closes, the peer is down at once.
 *    Failover relies on that.
 * 3. A detour has two authenticated links, and never connects nodes that refuse each other.
 */
#include "detour_internal.h"

#include "../core/base/mutant.h"

#include <stdio.h>

#define PROBES_MAX 3	 /* third nodes that are tried at a time */
#define PREFER_TICKS 2	 /* for the link's answer, if the peer was only paused */
#define PROBATION_MAX 64 /* times stall_ticks */
#define STABLE 200 /* times stall_ticks, after which a link's earlier failures are forgotten */

bool detour__may_forward(const DetourPeer *neighbor)
{
	return neighbor != NULL && neighbor->is_wanted && neighbor->is_linked &&
		   neighbor->is_authenticated && !neighbor->is_legacy;
}

static bool link_answers(const Detour *d, const DetourPeer *peer)
{
	return peer->is_linked && peer->direct_last_tick != 0 &&
		   d->tick - peer->direct_last_tick <= d->config.stall_ticks;
}

static bool needs_path(const Detour *d, const DetourPeer *peer)
{
	return peer->is_wanted && (!peer->is_up || detour__is_stalled(d, peer));
}

/* ---- changing the path ---- */

static void log_path(const Detour *d, const DetourPeer *peer)
{
	char text[128];

	if (peer->via == DIRECT)
		snprintf(text, sizeof text, "the link to node %u works again", peer->id);
	else
		snprintf(text, sizeof text,
				 "the link to node %u does not work, so messages go through node %u", peer->id,
				 peer->via);
	if (d->callbacks.log != NULL)
		d->callbacks.log(d->callbacks.ctx, 1, text);
}

/* A link that fails again soon must work twice as long before it is used the next time. */
static void begin_probation(const Detour *d, DetourPeer *peer)
{
	uint32_t stall_ticks = d->config.stall_ticks;

	if (peer->returned_tick == 0 || d->tick - peer->returned_tick > (uint64_t) STABLE * stall_ticks)
		peer->probation_ticks = stall_ticks;
	else if (peer->probation_ticks < PROBATION_MAX * stall_ticks)
		peer->probation_ticks *= 2;
	peer->direct_last_tick = 0;
}

void detour__set_path(Detour *d, DetourPeer *peer, NdNodeId via)
{
	peer->alternative.is_known = false;
	if (via == peer->via)
		return;
	if (peer->via == DIRECT)
		begin_probation(d, peer);
	else if (via == DIRECT)
		peer->returned_tick = d->tick;
	peer->via = via;
	log_path(d, peer);
}

static void move_stream(Detour *d, DetourPeer *peer, NdNodeId via)
{
	detour__set_path(d, peer, via);
	detour__retransmit(d, peer);
}

void detour__path_closed(Detour *d, DetourPeer *peer, NdNodeId via)
{
	if (peer->alternative.via == via)
		peer->alternative.is_known = false;
	if (peer->heard_via == via)
		peer->heard_via = DIRECT;
	if (!peer->is_up || peer->via != via)
		return;
	if (peer->heard_via != DIRECT)
		move_stream(d, peer, peer->heard_via);
	else if (link_answers(d, peer))
		move_stream(d, peer, DIRECT);
	else
		detour__disconnect(d, peer);
}

/* ---- probes ---- */

static void send_probe(Detour *d, const DetourPeer *peer, NdNodeId hop)
{
	DetourPacket packet = detour__packet_for(d, peer, DETOUR_PROBE);

	detour__send_header(d, hop, &packet);
}

static bool is_candidate(const Detour *d, const DetourPeer *peer, const DetourPeer *third)
{
	return third != peer && detour__may_forward(third) && third->can_forward && third->is_up &&
		   third->via == DIRECT && !detour__is_stalled(d, third);
}

static void probe_detours(Detour *d, DetourPeer *peer)
{
	uint32_t count = 0;
	uint32_t position = 0;

	for (const DetourPeer *third = d->peers; third != NULL; third = third->next)
		count += is_candidate(d, peer, third);
	for (const DetourPeer *third = d->peers; third != NULL && count > 0; third = third->next)
		if (is_candidate(d, peer, third) && (peer->probed + position++) % count < PROBES_MAX)
			send_probe(d, peer, third->id);
	peer->probed += PROBES_MAX;
}

void detour__take_probe(Detour *d, DetourPeer *peer, const DetourPacket *packet, NdNodeId via)
{
	DetourPacket answer = detour__packet_for(d, peer, DETOUR_ANSWER);

	answer.target_incarnation = packet->origin_incarnation;
	if (packet->origin_incarnation != peer->incarnation)
		answer.expected = 0;
	detour__send_header(d, via != DIRECT ? via : peer->id, &answer);
}

static bool has_alternative(const Detour *d, const DetourPeer *peer)
{
	return peer->alternative.is_known &&
		   d->tick - peer->alternative.last_tick <= 2 * (uint64_t) d->config.stall_ticks;
}

void detour__take_answer(Detour *d, DetourPeer *peer, const DetourPacket *packet, NdNodeId via)
{
	Alternative *alternative = &peer->alternative;

	if (via == DIRECT)
	{
		if (!link_answers(d, peer))
			peer->direct_first_tick = d->tick;
		peer->direct_last_tick = d->tick;
	}
	if (!has_alternative(d, peer) || alternative->incarnation != packet->origin_incarnation)
		*alternative = (Alternative){true, via, packet->origin_incarnation, d->tick, d->tick};
	/* The link is preferred, and otherwise the detour that answered a round of probes first. */
	if (via == DIRECT || d->tick - alternative->last_tick >= PREFER_TICKS)
		alternative->via = via;
	alternative->last_tick = d->tick;
}

/* ---- time ---- */

static void take_alternative(Detour *d, DetourPeer *peer)
{
	Alternative found = peer->alternative;
	/* A node that has just started has no link only because the dialer has not tried again yet. */
	uint32_t wait_ticks =
		found.incarnation != peer->incarnation ? 3 * d->config.silence_ticks / 4 : PREFER_TICKS;

	if (!has_alternative(d, peer) || d->tick - found.first_tick < wait_ticks)
		return;
	if (peer->is_up)
		move_stream(d, peer, found.via);
	else
		detour__connect(d, peer, found.incarnation, found.via);
}

static void send_probes(Detour *d, DetourPeer *peer)
{
	bool is_searching = needs_path(d, peer);
	bool is_long_gone = !peer->is_up && d->tick - peer->down_tick > d->config.silence_ticks;

	if (d->tick < peer->probe_tick || (!is_searching && peer->via == DIRECT))
		return;
	peer->probe_tick = d->tick + (is_long_gone ? d->config.stall_ticks : detour__ping_ticks(d));
	if (peer->is_linked)
		send_probe(d, peer, peer->id);
	if (is_searching && !peer->is_refused && !MUTANT(DETOUR_NEVER_TAKEN))
		probe_detours(d, peer);
}

void detour__path_tick(Detour *d, DetourPeer *peer)
{
	if (d->tick % d->config.stall_ticks == 0)
		detour__inspect_link(d, peer);
	if (peer->via != DIRECT && (!peer->is_wanted || peer->is_refused ||
								d->tick - peer->heard_tick >= d->config.silence_ticks))
		detour__disconnect(d, peer);
	if (needs_path(d, peer))
		take_alternative(d, peer);
	if (peer->via != DIRECT && link_answers(d, peer) &&
		peer->direct_last_tick - peer->direct_first_tick >= peer->probation_ticks)
		move_stream(d, peer, DIRECT);
	send_probes(d, peer);
}
