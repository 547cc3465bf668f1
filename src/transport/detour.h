/*
 * detour.h: a transport on top of another one, which keeps two nodes connected through a third node
 * while their own link is down.
 *
 * It keeps the promises of transport.h. A link that falls silent and later recovers causes no
 * peer_down, and no frame is lost, repeated or reordered. README.md describes the protocol. The code
 * has no I/O and no clock, so the simulator runs it too.
 */
#ifndef ND_DETOUR_H
#define ND_DETOUR_H

#include "transport.h"

typedef struct DetourConfig
{
	/* Look for another path when a frame is unacknowledged for this long. At least 3. */
	uint32_t stall_ticks;
	/* Disconnect a peer that is silent on a detour for this long, as a link would. */
	uint32_t silence_ticks;
	/* Creates the transport that has the links, such as transport_tcp_create(). */
	NdStatus (*create_links)(const TransportConfig *config, const TransportCallbacks *callbacks,
							 Transport **out, char *error, size_t error_len);
	/* Random and not 0. A node whose disk was rolled back repeats an incarnation, but not this. */
	uint32_t instance;
} DetourConfig;

/* Returns ND_NOMEM, or the result of create_links(). destroy() destroys both transports. */
NdStatus detour_create(const DetourConfig *detour_config, const TransportConfig *config,
					   const TransportCallbacks *callbacks, Transport **out, char *error,
					   size_t error_len);

/*
 * Advance the clock. Call poll() first, so that a pause of this process is not blamed on a link.
 * May call peer_up, peer_down and log.
 */
void detour_tick(Transport *t);

/* The transport that create_links() has returned. */
Transport *detour_links(Transport *t);

#endif
