/*
 * detours.c: puts src/transport/detour.c between a host's driver and the virtual network, as the
 * raft worker does. Only runs with lasting faults have it, so the other seeds keep their traces, and
 * show that the driver is safe without its guarantees.
 */
#include "sim.h"

#include "../../src/transport/detour.h"

#include <stdio.h>

/* create_links() finds its host behind the configuration. */
typedef struct HostConfig
{
	TransportConfig base;
	Host *host;
} HostConfig;

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	node_frame(((Host *) ctx)->node, from, data, len);
}

static void on_peer_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	node_peer_up(((Host *) ctx)->node, peer, incarnation);
}

static void on_peer_down(void *ctx, NdNodeId peer)
{
	Host *h = ctx;

	lasting_peer_down(h, peer);
	node_peer_down(h->node, peer);
}

static void on_log(void *ctx, int level, const char *text)
{
	const Host *h = ctx;

	(void) level;
	if (h->sim->print)
		printf("                          n%-3u log: %s\n", h->id, text);
}

static NdStatus create_links(const TransportConfig *config, const TransportCallbacks *callbacks,
							 Transport **out, char *error, size_t error_len)
{
	Host *h = ((const HostConfig *) config)->host;

	(void) error, (void) error_len;
	h->link_callbacks = *callbacks;
	*out = &h->transport.base;
	return ND_OK;
}

/* ---- the driver's transport ---- */

static Transport *detour_of(Transport *t)
{
	return ((SimTransport *) t)->host->detour;
}

static NdStatus set_peer(Transport *t, NdNodeId peer, const char *address)
{
	return detour_of(t)->ops->set_peer(detour_of(t), peer, address);
}

static NdStatus remove_peer(Transport *t, NdNodeId peer)
{
	return detour_of(t)->ops->remove_peer(detour_of(t), peer);
}

/* The checkers must see a frame once, when it leaves its origin. */
static NdStatus send_checked(Transport *t, NdNodeId peer, const uint8_t *data, size_t len)
{
	if (detour_of(t)->ops->connected(detour_of(t), peer))
		check_sent(((SimTransport *) t)->host, peer, data, len);
	return detour_of(t)->ops->send(detour_of(t), peer, data, len);
}

static bool connected(Transport *t, NdNodeId peer)
{
	return detour_of(t)->ops->connected(detour_of(t), peer);
}

static NdNodeId via(Transport *t, NdNodeId peer)
{
	return detour_of(t)->ops->via(detour_of(t), peer);
}

static NdStatus request(Transport *t, const char *address, uint64_t id, const uint8_t *data,
						size_t len, uint32_t timeout_ms)
{
	return detour_of(t)->ops->request(detour_of(t), address, id, data, len, timeout_ms);
}

static const TransportOps checked_ops = {.set_peer = set_peer,
										 .remove_peer = remove_peer,
										 .send = send_checked,
										 .connected = connected,
										 .request = request,
										 .via = via};

/* ---- a host's life ---- */

uint32_t detours_silence_ticks(const Sim *s)
{
	return 10 * s->o.node.election_ticks / 3;
}

Transport *detours_host_started(Host *h)
{
	const Sim *s = h->sim;
	DetourConfig detour = {s->o.node.election_ticks / 2, detours_silence_ticks(s), create_links,
						   (uint32_t) s->now + 1};
	HostConfig config = {{.self = h->id, .incarnation = h->incarnation}, h};
	char error[64];

	h->link_callbacks = (TransportCallbacks){.frame = on_frame,
											 .peer_up = on_peer_up,
											 .peer_down = on_peer_down,
											 .log = on_log,
											 .ctx = h};
	if (!s->o.lasting)
		return &h->transport.base;
	if (detour_create(&detour, &config.base, &h->link_callbacks, &h->detour, error, sizeof error) !=
		ND_OK)
	{
		sim_fail(h->sim, "memory", "no memory for a transport");
		return &h->transport.base;
	}
	h->checked_transport = (SimTransport){.base.ops = &checked_ops, .host = h};
	return &h->checked_transport.base;
}

void detours_host_stopped(Host *h)
{
	if (h->detour != NULL)
		h->detour->ops->destroy(h->detour);
	h->detour = NULL;
}

void detours_tick(Host *h)
{
	if (h->detour != NULL)
		detour_tick(h->detour);
}
