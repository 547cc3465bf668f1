/*
 * transport.h: bytes between nodes. One ordered, unreliable stream per pair of nodes carries frames (core/wire encodes them);
 * a frame may be lost when a stream breaks, never torn, doubled or reordered inside one stream's life. Raft above tolerates all of it anyway.
 *
 * tcp.c is what servers use; its connections carry plain frames or gRPC calls (tcp_grpc.c). loopback.c connects nodes in one process
 * for tests. All functions here are called from one thread, the driver's; callbacks run inside transport_poll() on that thread.
 *
 * Handshake, both directions, before the first frame: cluster id, node id, incarnation, wire version range, endianness.
 * A peer of another cluster, an unexpected id, an incarnation lower than one seen, no common version: refused, `refused` is told why.
 */
#ifndef ND_TRANSPORT_H
#define ND_TRANSPORT_H

#include "../core/base/base.h"

#define WIRE_VERSION_MIN 1
#define WIRE_VERSION_MAX 1
#define TRANSPORT_FRAME_BYTES_MAX (16u << 20)	/* larger frames: ND_TOOBIG at send */
#define TRANSPORT_FINGERPRINT_BYTES 32	/* SHA-256 of a node key's SubjectPublicKeyInfo */
#define TRANSPORT_JOIN_KEY_BYTES 32
#define TRANSPORT_MEMBERS_MAX 128
#define TRANSPORT_PROBLEM_BYTES 320
#define TRANSPORT_UNANSWERED "the node did not answer in time"	/* the cause of a failed request that reached a node */
#define TRANSPORT_UNKNOWN_MEMBER "is not known as a member"	/* part of the cause if the other node does not know this node's key */

typedef struct TransportMember
{
	NdNodeId	node;
	uint8_t		fingerprint[TRANSPORT_FINGERPRINT_BYTES];	/* all zero: the member has not registered a key */
} TransportMember;

/*
 * Whom the transport trusts. A new transport has all fields zero, so call set_trust() before the first poll() or request().
 *
 * A link uses TLS as soon as the dialer knows the other node's key. A plaintext link is then replaced without peer_down and without
 * losing a frame.
 */
typedef struct TransportTrust
{
	/* Refuse plaintext, releases before 0.6 and members without a key, in both directions. Set this only if every member has a key. */
	bool		require_tls;
	/*
	 * The pre-shared key that both sides derive from the join token. A member accepts join requests with it. A transport with
	 * self = 0 uses it for its requests, and never falls back to plaintext.
	 */
	bool		has_join_key;
	uint8_t		join_key[TRANSPORT_JOIN_KEY_BYTES];
	bool		join_may_fall_back;	/* except if the seed shows that it runs an earlier release; for tokens of clusters that do not require TLS */
	/* From the committed configuration. A caller with an ID up to this one that is not in `members` is told that it was removed. */
	NdNodeId	highest_node;
	uint32_t	n_members;
	TransportMember members[TRANSPORT_MEMBERS_MAX];	/* including this node, whose own copy sender is a caller like any other */
} TransportTrust;

typedef enum TransportProtection
{
	TRANSPORT_NOT_CONNECTED,
	TRANSPORT_PLAINTEXT,
	TRANSPORT_UNVERIFIED,		/* encrypted, but the peer has not registered its key yet */
	TRANSPORT_NODE_KEY,
	TRANSPORT_CERTIFICATE		/* a certificate from tls_ca_file, and also the node key if the peer has registered one */
} TransportProtection;

typedef struct TransportLink
{
	TransportProtection protection;
	bool		grpc;			/* the link is up and uses gRPC */
	bool		refused;		/* there is no link, and one side has recently refused the other */
	NdNodeId	via;			/* the node that forwards the frames instead of this link (detour.h); 0: none */
	char		problem[TRANSPORT_PROBLEM_BYTES];	/* why the last attempt failed or was refused; empty while connected */
} TransportLink;

/* The kernel's figures for what this node has sent on a link's current connection. The counts wrap around. */
typedef struct TransportTraffic
{
	uint32_t	sent_count;		/* packets with data */
	uint32_t	lost_count;		/* retransmitted packets, except those that arrived twice */
	uint64_t	acknowledged_bytes;
	uint32_t	round_trip_us;	/* smoothed */
	uint32_t	round_trip_us_min;	/* of the last few minutes */
} TransportTraffic;

/* The company certificates that new connections use. All fields are 0 without certificates. */
typedef struct TransportCertificates
{
	int64_t		end;			/* first expiry in the chain that this node presents, in seconds since 1970 */
	int64_t		authority_end;	/* the same for the part of its chain that is in tls_ca_file; 0: none is */
	bool		faulty;			/* they have a problem other than an expiry, which has been logged */
	bool		outdated;		/* the files have changed since, and could not be loaded */
} TransportCertificates;

typedef struct TransportCallbacks
{
	void		(*frame)(void *ctx, NdNodeId from, const uint8_t *data, size_t len);
	void		(*peer_up)(void *ctx, NdNodeId peer, uint32_t incarnation);
	void		(*peer_down)(void *ctx, NdNodeId peer);
	/* A connection was refused (by us or by the peer); text is one line for the log, without secrets. */
	void		(*refused)(void *ctx, const char *peer_address, const char *text);
	/* A join request from a node that is no member yet. Answer with transport_answer(request_id, ...), once, now or later. */
	void		(*request)(void *ctx, uint64_t request_id, const uint8_t *data, size_t len);
	/* The answer to transport_request(); ok = false when the peer refused or could not be reached or the time ran out, and data is then the cause as text, if it is known. */
	void		(*answer)(void *ctx, uint64_t request_id, bool ok, const uint8_t *data, size_t len);
	void		(*log)(void *ctx, int level, const char *text);	/* 0 debug, 1 log, 2 warning */
	void	   *ctx;
	/* Like `request`, for a caller that is authenticated but is not a member. Accept only a join request here. NULL: refuse such callers. */
	void		(*join_request)(void *ctx, uint64_t request_id, const uint8_t *data, size_t len);
	/* An authenticated member has refused a request because this node was removed from the cluster. May be NULL. */
	void		(*removed)(void *ctx);
	/* With self = 0: a caller that claims to be a member of some cluster was disconnected. The claim is not authenticated. May be NULL. */
	void		(*member_called)(void *ctx, const char *peer_address);
} TransportCallbacks;

typedef struct TransportConfig
{
	uint64_t	cluster_id;
	NdNodeId	self;			/* 0: not a member yet; only requests work */
	uint32_t	incarnation;
	const char *listen;			/* host:port to bind; NULL: do not listen */
	const char *tls_cert_file;	/* PEM; all three or none. With them both sides must present a certificate of this CA. Read again when they have changed. */
	const char *tls_key_file;
	const char *tls_ca_file;
	bool		tls_strict;		/* TCP: creation fails, instead of warning, if the key is not private or the certificate lacks a usage */
	uint64_t	send_queue_bytes_max;	/* per peer; above it send says ND_BUSY */
	uint32_t	keepalive_ms;
	uint32_t	drain_ms;		/* destroy: how long frames that were taken may need to arrive; 0: 100 */
	const char *node_key_file;	/* TCP: from transport_key_prepare(); NULL: this node has no key */
	const char *address;		/* TCP: host:port at which the others reach this node, to check tls_cert_file's names; NULL: no check */
	bool		grpc;			/* TCP: use gRPC with every server that also sets this */
	const char *grpc_library;	/* TCP: a constant path, absolute or relative to the caller's code; NULL: nodedb_grpc.so */
} TransportConfig;

typedef struct Transport Transport;
typedef struct TransportOps
{
	NdStatus	(*set_peer)(Transport *t, NdNodeId peer, const char *address);	/* add or change; connects by itself, for ever */
	NdStatus	(*remove_peer)(Transport *t, NdNodeId peer);
	NdStatus	(*send)(Transport *t, NdNodeId peer, const uint8_t *data, size_t len);	/* copies; ND_BUSY, ND_NOTFOUND (not connected), ND_TOOBIG */
	bool		(*connected)(Transport *t, NdNodeId peer);
	/* One-shot request to an address (join, before membership). Answer through callbacks.answer within timeout_ms. */
	NdStatus	(*request)(Transport *t, const char *address, uint64_t request_id, const uint8_t *data, size_t len, uint32_t timeout_ms);
	NdStatus	(*answer)(Transport *t, uint64_t request_id, const uint8_t *data, size_t len);
	int			(*fd)(Transport *t);		/* readable when poll has work; -1: none (loopback) */
	void		(*poll)(Transport *t);		/* run callbacks for all that has come */
	void		(*destroy)(Transport *t);	/* orderly: frames that were taken arrive at peers that read, within drain_ms and some 50 ms */
	/* The following are NULL in all transports but TCP. */
	void		(*set_trust)(Transport *t, const TransportTrust *trust);	/* copies; cheap if nothing has changed */
	void		(*link)(Transport *t, NdNodeId peer, TransportLink *out);
	bool		(*traffic)(Transport *t, NdNodeId peer, TransportTraffic *out);	/* false: no link, or no figures */
	NdNodeId	(*via)(Transport *t, NdNodeId peer);	/* TransportLink.via; NULL in all transports but detour.c */
	void		(*certificates)(Transport *t, TransportCertificates *out);	/* first reloads the files if they have changed */
	/* Like request(), but this member presents itself as a joining server with this join key. The request reaches callbacks.join_request. */
	NdStatus	(*request_as_joiner)(Transport *t, const uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES], const char *address, uint64_t request_id,
									 const uint8_t *data, size_t len, uint32_t timeout_ms);
} TransportOps;

struct Transport
{
	const TransportOps *ops;
};

/* error gets a sentence for people (address in use, unreadable certificate ...). SIGPIPE must be ignored. */
NdStatus	transport_tcp_create(const TransportConfig *config, const TransportCallbacks *callbacks, Transport **out, char *error, size_t error_len);

/*
 * Load the node key in this file and return its fingerprint. With `create`, a missing file is first created durably, with mode 0600;
 * its directory must exist. Returns ND_NOTFOUND if the file is missing, ND_INVALID if it is malformed or not private, or ND_IO.
 */
NdStatus	transport_key_prepare(const char *path, bool create, uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES], char *error, size_t error_len);

#endif
