/*
 * detour_internal.h: the state that detour.c, detour_stream.c and detour_path.c share.
 *
 * A *link* is a connection of the lower transport. A *path* is named by `via`: the third node that
 * forwards the frames, or DIRECT. A peer is *up* between this layer's peer_up and peer_down.
 */
#ifndef ND_DETOUR_INTERNAL_H
#define ND_DETOUR_INTERNAL_H

#include "detour.h"
#include "detour_packet.h"

#define DIRECT ((NdNodeId) 0)

/* A frame that the peer has not acknowledged. */
typedef struct Retained
{
	struct Retained *next;
	uint64_t sequence;
	uint64_t sent_tick; /* of its last transmission, or when it was queued */
	size_t len;
	uint8_t bytes[]; /* room for the header, and then the frame */
} Retained;

/* A path on which the peer has answered a probe since the current path last made progress. */
typedef struct Alternative
{
	bool is_known;
	NdNodeId via;
	uint32_t incarnation;
	uint64_t first_tick; /* of the answers */
	uint64_t last_tick;
} Alternative;

/* Kept until destroy(), so that no sequence number is used twice. */
typedef struct DetourPeer
{
	struct DetourPeer *next;
	NdNodeId id;
	uint32_t incarnation; /* the highest one that was up */
	uint32_t instance;	  /* of that incarnation (detour.h); 0: not known yet */
	bool is_wanted;		  /* set_peer() without remove_peer() */
	bool is_up;
	bool is_legacy; /* it sends no headers, and never acknowledges */
	uint64_t down_tick;

	/* The link */
	bool is_linked;
	bool can_forward;	   /* it has sent a header on this link */
	bool is_authenticated; /* the link verifies the peer's key or certificate */
	bool is_refused;	   /* there is no link because one side does not accept the other */

	/* Sending */
	Retained *oldest;
	Retained *newest;
	Retained *unsent; /* the first frame that was not transmitted on the current path */
	uint64_t next_sequence;
	uint64_t retained_bytes;
	uint64_t in_flight_bytes; /* of the frames before `unsent` */
	uint64_t sent_tick;		  /* of the last DETOUR_DATA or DETOUR_ACK */
	uint64_t waiting_tick;	  /* the wait for an acknowledgment began then */

	/* Receiving */
	uint64_t expected;
	uint64_t unacknowledged_bytes;
	bool expects_gap;	/* peer_down was reported, and no frame has arrived since */
	NdNodeId heard_via; /* the path that the peer uses */
	uint64_t heard_tick;

	/* The path */
	NdNodeId via;
	Alternative alternative;
	uint64_t probe_tick;		/* of the next probes */
	uint32_t probed;			/* the number of third nodes tried so far, for taking turns */
	uint64_t direct_first_tick; /* the link has answered probes from then ... */
	uint64_t direct_last_tick;	/* ... to then without interruption; 0: it has not */
	uint64_t returned_tick;		/* when the last detour ended; 0: never */
	uint32_t probation_ticks;	/* how long the link must answer before the detour ends */
} DetourPeer;

typedef struct Detour
{
	Transport base;
	Transport *links;
	TransportCallbacks callbacks;
	DetourConfig config;
	NdNodeId self;
	uint32_t incarnation;
	uint64_t retained_bytes_max; /* per peer */
	uint64_t tick;
	DetourPeer *peers;
} Detour;

static inline uint32_t detour__ping_ticks(const Detour *d)
{
	return d->config.stall_ticks / 3;
}

/* ---- detour.c ---- */

DetourPeer *detour__find_peer(const Detour *d, NdNodeId id);
/* Report the peer as up on this path. If it is up already, report it as down first. */
void detour__connect(Detour *d, DetourPeer *peer, uint32_t incarnation, NdNodeId via);
/* Discard the peer's frames and report it as down, unless it is down already. */
void detour__disconnect(Detour *d, DetourPeer *peer);
/* Ask the lower transport for is_authenticated and is_refused. */
void detour__inspect_link(Detour *d, DetourPeer *peer);
/* Send a packet without a frame to this node's neighbor `hop`. It may be lost. */
void detour__send_header(Detour *d, NdNodeId hop, const DetourPacket *packet);

/* ---- detour_stream.c ---- */

/* Return a packet from this node to the peer. */
DetourPacket detour__packet_for(const Detour *d, const DetourPeer *peer, DetourKind kind);
NdStatus detour__send_frame(Detour *d, DetourPeer *peer, const uint8_t *data, size_t len);
/* Handle `expected` of a packet that arrived on the path `via`. */
void detour__take_ack(Detour *d, DetourPeer *peer, uint64_t expected, NdNodeId via);
void detour__take_frame(Detour *d, DetourPeer *peer, const DetourPacket *packet,
						const uint8_t *data, size_t len);
/* Transmit all retained frames again, on the current path. */
void detour__retransmit(Detour *d, DetourPeer *peer);
void detour__discard_frames(DetourPeer *peer);
bool detour__is_stalled(const Detour *d, const DetourPeer *peer);
void detour__stream_tick(Detour *d, DetourPeer *peer);

/* ---- detour_path.c ---- */

/* May this neighbor be one end of a forwarding hop? */
bool detour__may_forward(const DetourPeer *neighbor);
/* Change `via` without retransmitting. */
void detour__set_path(Detour *d, DetourPeer *peer, NdNodeId via);
void detour__take_probe(Detour *d, DetourPeer *peer, const DetourPacket *packet, NdNodeId via);
void detour__take_answer(Detour *d, DetourPeer *peer, const DetourPacket *packet, NdNodeId via);
/* A link on this path to the peer has closed. */
void detour__path_closed(Detour *d, DetourPeer *peer, NdNodeId via);
void detour__path_tick(Detour *d, DetourPeer *peer);

#endif
