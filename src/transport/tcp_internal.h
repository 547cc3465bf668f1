/*
 * tcp_internal.h: declarations that are private to the TCP transport.
 *
 * The transport runs on the driver's thread. send() writes to the socket at once, and poll() does
 * the rest. Only gRPC has threads of its own. README.md lists the files.
 *
 * Each side sends the following, in this order:
 *   preamble   8 unencrypted bytes (preamble.h)
 *   TLS        unless the preambles select plaintext
 *   proof      a message (tls_proof.h), if both sides have company certificates and node keys
 *   greeting   a message: GREETING_HELLO and the text from hello.h, or a refusal and its reason
 *   messages   the driver's frames, or one-shot requests and their answers
 *
 * Each message is preceded by its length (4 bytes, little-endian). The length SIGN_OF_LIFE is a
 * keepalive without a message. The dialer's first keepalive confirms that it accepts the other
 * side's greeting. The other side reports the connection as up only then. The length END_OF_STREAM
 * moves the stream to another connection (tcp_upgrade.c).
 *
 * If both preambles ask for gRPC, the listener sends GREETING_GRPC or a refusal once it has
 * authenticated the dialer, and HTTP/2 follows (tcp_grpc.c). The greetings are then the metadata of
 * a call, and each gRPC message counts as a keepalive. A legacy connection is the same without the
 * preamble, the proof and GREETING_GRPC. Version 0.1 uses it for everything, and the releases
 * before 0.6 for requests.
 *
 * Invariants:
 * 1. A Watch is freed only at the end of poll(), because a callback may close any connection.
 * 2. peer_up and peer_down alternate for each peer, and are called only from poll().
 * 3. An unidentified caller can use at most IN_BYTES of memory and a limited share of the driver's
 *    time (STRANGERS_MAX, TLS_SHARE).
 */
#ifndef ND_TCP_INTERNAL_H
#define ND_TCP_INTERNAL_H

#include <netdb.h>

#include "grpc_library.h"
#include "hello.h"
#include "preamble.h"
#include "quiet.h"
#include "tls.h"
#include "transport.h"

#define ADDRESS_BYTES 256 /* host:port with the terminating zero */
#define TEXT_BYTES 320	  /* a log message with its terminating zero */
#define GREETING_BYTES_MAX (1 + TEXT_BYTES)
#define LENGTH_BYTES 4
#define SIGN_OF_LIFE UINT32_MAX
#define END_OF_STREAM (UINT32_MAX - 1)
#define REQUEST_BYTES_MAX (1U << 20) /* of a request or an answer */
#define IN_BYTES (64U << 10)
#define READS_MAX 16	  /* per connection and poll, for fairness */
#define BURST_MAX 16	  /* immediate writes per poll; later sends are combined */
#define STRANGERS_MAX 256 /* unidentified connections */
#define HANDSHAKE_MS 5000
#define TLS_SHARE 10 /* incoming TLS handshakes may take 1/10 of the time */
#define LISTENERS_MAX 8
#define LOOKUP_MS 20 /* how often to poll a name lookup */
#define NOT_A_NODE_PORT                                                                            \
	"the server closed the connection or uses another protocol; this is not a node port"
#define UNKNOWN_MEMBER TRANSPORT_UNKNOWN_MEMBER

/* The first byte of a greeting. */
#define GREETING_HELLO 'H'
#define GREETING_GRPC 'P' /* proceed with HTTP/2 */
#define REFUSAL_FINAL 'R'
#define REFUSAL_TEMPORARY 'L' /* the caller is not a member yet, as at the start of every join */
#define REFUSAL_REMOVED 'G'

typedef struct Tcp Tcp;
typedef struct Peer Peer;
typedef struct Conn Conn;
typedef struct Carrier Carrier;
typedef struct Lookup Lookup;
typedef struct Request Request;

/* Resolves an address and connects to its results one after another (tcp_name.c). */
typedef struct Dialer
{
	Lookup *lookup;			/* a name lookup in progress */
	struct addrinfo *found; /* its addresses; those from `left` onward are untried */
	struct addrinfo *left;
} Dialer;

/* A descriptor that epoll watches. This is the first field of the structure that owns it. */
typedef struct Watch
{
	void (*ready)(Tcp *tcp, struct Watch *watch, uint32_t events);
	int fd;
	uint32_t wanted; /* events */
} Watch;

/* ---- connections (tcp_conn.c) ---- */

/*
 * The states of a connection, and their successors:
 *
 *   CONNECTING    dialing                                -> PREAMBLE; if legacy, TLS or GREETING
 *   PREAMBLE      waiting for the peer's preamble        -> TLS, GREETING
 *   TLS           in the TLS handshake                   -> PROOF, GREETING, REFUSING
 *   PROOF         waiting for the proof of the node key  -> GREETING, REFUSING
 *   GREETING      waiting for the peer's greeting        -> ACCEPTED, UP, REQUEST_*, REFUSING
 *   ACCEPTED      waiting for the dialer's confirmation  -> UP
 *   UP            exchanging frames                      -> CLOSED
 *   REQUEST_IDLE  between one-shot requests              -> REQUEST_OPEN
 *   REQUEST_OPEN  a request awaits its answer            -> REQUEST_IDLE
 *   REFUSING      sending the reason for a refusal       -> CLOSED
 *   CLOSED        reachable from any state; freed at the end of poll()
 */
typedef enum ConnState
{
	CONN_CONNECTING,
	CONN_PREAMBLE,
	CONN_TLS,
	CONN_PROOF,
	CONN_GREETING,
	CONN_ACCEPTED,
	CONN_UP,
	CONN_REQUEST_IDLE,
	CONN_REQUEST_OPEN,
	CONN_REFUSING,
	CONN_CLOSED
} ConnState;

struct Conn
{
	Watch watch;
	Conn *next;
	ConnState state;
	bool dialled;
	Peer *peer;			/* NULL for requests, and for an incoming connection until its greeting */
	Preamble preamble;	/* this side's */
	uint8_t peer_flags; /* of the other side's preamble */
	bool legacy;		/* gRPC without a preamble */
	Carrier *carrier;	/* NULL unless gRPC has taken over */
	Security security;
	SSL *ssl;	  /* NULL without TLS */
	bool has_key; /* the other side has proved that it has the key with this fingerprint */
	uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES];
	NdNodeId claimed_node; /* an incoming connection's unverified ID, for messages; or 0 */
	bool is_member;		   /* an incoming connection may do more than ask to join */
	bool for_requests;
	Request *request;	/* the request of this node that uses the connection */
	uint64_t served_id; /* of the other side's open request */
	bool held;			/* output is queued but not written (tcp_upgrade.c) */
	uint32_t incarnation;
	int64_t deadline; /* when the connection is closed; 0: never */
	int64_t heard_at;
	int64_t sent_at;
	uint64_t poll; /* the poll of the last send, and the sends during it */
	unsigned burst;
	uint8_t *in;
	size_t in_len;
	size_t in_cap;
	NdBuf out; /* the bytes from out_at onward are not written yet */
	size_t out_at;
	char address[ADDRESS_BYTES];
};

/* Takes ownership of fd. If memory runs out, closes fd and returns NULL. */
Conn *tcp__conn_new(Tcp *tcp, int fd, bool dialed, const char *address);
/*
 * Send a message of up to TRANSPORT_FRAME_BYTES_MAX bytes. If memory runs out, closes the
 * connection and returns false.
 */
bool tcp__conn_send(Tcp *tcp, Conn *c, const void *data, size_t len);
/* Send bytes without a length. */
void tcp__conn_send_raw(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);
/* Send SIGN_OF_LIFE or END_OF_STREAM. */
void tcp__conn_signal(Tcp *tcp, Conn *c, uint32_t signal);
void tcp__conn_greet(Tcp *tcp, Conn *c, char kind, const char *text);
void tcp__conn_hello(Tcp *tcp, Conn *c);
/* Handle a gRPC message: a request, an answer, or any number of frames with their lengths. */
void tcp__conn_take_batch(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);
/* Close a connection that has broken, as a failed attempt if it was being dialed. */
void tcp__conn_lost(Tcp *tcp, Conn *c, const char *why);
/* Write as much of the pending output as the socket accepts. */
void tcp__conn_flush(Tcp *tcp, Conn *c);
size_t tcp__conn_unsent(const Conn *c);
void tcp__conn_free(Tcp *tcp, Conn *c);

/* ---- the handshake (tcp_handshake.c) ---- */

/* Start the handshake of a dialed connection. */
void tcp__handshake_begin(Tcp *tcp, Conn *c);
/* Start the handshake of a legacy connection in either direction, with c->security. */
void tcp__handshake_legacy(Tcp *tcp, Conn *c);
/* Do both preambles ask for gRPC? */
bool tcp__agreed_on_grpc(const Conn *c);
/* Handle the other side's preamble; len counts all bytes that have arrived. */
void tcp__handshake_preamble(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);
void tcp__handshake_tls(Tcp *tcp, Conn *c);
void tcp__handshake_proof(Tcp *tcp, Conn *c, const uint8_t *proof, size_t len);
/* Log a refusal of this kind, send it to the caller, and close the connection afterward. */
void tcp__refuse(Tcp *tcp, Conn *c, char kind, const char *why);
/* Report a refusal to the driver and close the connection, without sending anything. */
void tcp__reject(Tcp *tcp, Conn *c, const char *why);
/* If this greeting is a listener's refusal, report it, close the connection and return true. */
bool tcp__take_refusal(Tcp *tcp, Conn *c, const uint8_t *message, size_t len);

/* ---- authorization (tcp_trust.c) ---- */

void tcp__set_trust(Tcp *tcp, const TransportTrust *trust);
/* Check an incoming connection and set its is_member. Returns 0, or the kind of refusal. */
char tcp__check_caller(const Tcp *tcp, Conn *c, char *why, size_t why_len);
/* Check the server that a dialed connection has reached. */
bool tcp__check_listener(const Tcp *tcp, const Conn *c, char *why, size_t why_len);
/* May the other side act as this member? */
bool tcp__check_peer(const Tcp *tcp, const Conn *c, const Peer *peer, char *why, size_t why_len);
/* Return the member whose registered key the other side has proved, or 0. */
NdNodeId tcp__key_owner(const Tcp *tcp, const Conn *c);
/* Should a connection to this peer use node keys? peer is NULL for a request. */
bool tcp__prefers_tls(const Tcp *tcp, const Peer *peer);
/* Does this transport authenticate itself with the join key? */
bool tcp__is_joining(const Tcp *tcp);
bool tcp__allows_legacy(const Tcp *tcp);
TransportProtection tcp__protection(const Tcp *tcp, const Peer *peer);

/* ---- one-shot requests (tcp_request.c) ---- */

/* join_key is NULL, except for request_as_joiner(). */
NdStatus tcp__request_ask(Tcp *tcp, const uint8_t *join_key, const char *address, uint64_t id,
						  const uint8_t *data, size_t len, uint32_t timeout_ms);
/* Return the join key if the connection's request came from request_as_joiner(), or NULL. */
const uint8_t *tcp__request_join_key(const Conn *c);
NdStatus tcp__request_answer(Tcp *tcp, uint64_t id, const uint8_t *data, size_t len);
/* Does this dialed connection's request need a legacy connection? */
bool tcp__request_is_legacy(const Conn *c);
uint32_t tcp__request_bytes_max(const Conn *c);
void tcp__request_send(Tcp *tcp, Conn *c);
void tcp__request_greeted(Tcp *tcp, Conn *c, const Hello *theirs);
void tcp__request_message(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);
/* The connection is about to be closed. Fail its request, if it has one. */
void tcp__request_closed(Tcp *tcp, Conn *c, const char *why);
/* The listener does not serve requests in this protocol. Retry on a legacy connection. */
void tcp__request_foreign(Tcp *tcp, Conn *c, bool is_node);
/* Connect for new requests and report failed ones. Returns when to check again. */
int64_t tcp__requests_timers(Tcp *tcp);
void tcp__requests_free(Tcp *tcp);

/* ---- channels (tcp_channel.c) ---- */

/* Handle a caller that has sent CHANNEL_MAGIC. Returns the number of bytes consumed. */
size_t tcp__channel_called(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);

/* ---- moving a link to TLS (tcp_upgrade.c) ---- */

bool tcp__upgrade_is_due(const Tcp *tcp, const Peer *peer);
/* If this greeted connection can continue its peer's plaintext stream, start that and return true. */
bool tcp__upgrade_begin(Tcp *tcp, Conn *c);
void tcp__upgrade_end_of_stream(Tcp *tcp, Conn *old);
void tcp__upgrade_finish(Tcp *tcp, Peer *peer);
/* A connection of a peer was closed. Close the other one if the move cannot finish. */
void tcp__upgrade_closed(Tcp *tcp, Conn *c, const char *why);

/* ---- peers (tcp_peer.c) ---- */

struct Peer
{
	Peer *next;
	NdNodeId id;
	bool wanted;  /* a member: set_peer() without remove_peer() */
	bool up_told; /* between peer_up and peer_down */
	Conn *active; /* UP */
	Conn *opening;
	Conn *retiring;			   /* the plaintext connection that `active` is replacing */
	bool try_legacy;		   /* the next attempt opens a legacy connection */
	uint32_t incarnation;	   /* of the connection */
	uint32_t incarnation_seen; /* the highest one */
	uint64_t connection_count;
	Dialer dialer;
	int64_t redial_at;
	int64_t redial_ms;
	int64_t dial_ms; /* for one attempt */
	uint64_t told;	 /* hash of the last logged connection error, or 0 */
	int64_t told_at;
	int64_t refused_at; /* of the last refusal by either side since it was connected, or 0 */
	char problem[TRANSPORT_PROBLEM_BYTES]; /* the last failure since it was connected */
	char address[ADDRESS_BYTES];
};

Peer *tcp__peer_find(const Tcp *tcp, NdNodeId id);
NdStatus tcp__peer_set(Tcp *tcp, NdNodeId id, const char *address);
NdStatus tcp__peer_remove(Tcp *tcp, NdNodeId id);
/* Record why a connection failed, for the member that it belongs or claims to belong to. */
void tcp__peer_note_problem(Tcp *tcp, const Conn *c, const char *why);
/* Handle the other side's greeting. */
void tcp__peer_greeted(Tcp *tcp, Conn *c, const uint8_t *greeting, size_t len);
/* The dialer has confirmed that it accepts this node's greeting. */
void tcp__peer_up(Tcp *tcp, Conn *c);
/* Close a connection. It is freed, and peer_down is called, at the end of poll(). */
void tcp__peer_close(Tcp *tcp, Conn *c, const char *why);
/* The other side sent a different protocol, or closed the connection without sending anything. */
void tcp__peer_foreign(Tcp *tcp, Conn *c, bool silent);
/* A connection attempt failed. It is retried automatically. */
void tcp__peer_failed(Tcp *tcp, Conn *c, const char *why);
void tcp__peers_tell_down(Tcp *tcp);
/* Dial the peers that are due. Returns when to check again. */
int64_t tcp__peers_timers(Tcp *tcp);
void tcp__peers_free(Tcp *tcp);

/* ---- TLS (tcp_tls.c) ---- */

NdStatus tcp__tls_open(Tcp *tcp, const TransportConfig *config, char *error, size_t error_len);
void tcp__tls_close(Tcp *tcp);
/* Reload the company certificates if their files have changed. */
void tcp__tls_refresh(Tcp *tcp);
void tcp__tls_certificates(Transport *t, TransportCertificates *out);
/* Begin the TLS handshake that c->security selects. */
bool tcp__tls_begin(Tcp *tcp, Conn *c);

/* ---- addresses (tcp_name.c) ---- */

/*
 * Start a connection to the next result for this address, resolving it first if none is left.
 * Returns NULL on failure with *why set, or with *why = NULL if the caller should call again after
 * LOOKUP_MS. *why is valid until the next call.
 */
Conn *tcp__dialer_connect(Tcp *tcp, Dialer *dialer, const char *address, const char **why);
void tcp__dialer_reset(Dialer *dialer);
/* Listen on an address. Returns the number of sockets, or 0 with a message in `error`. */
unsigned tcp__listen(const char *address, int fds[LISTENERS_MAX], char *error, size_t error_len);

/* ---- gRPC (tcp_grpc.c) ---- */

/* Load and start gRPC, unless it is running. Returns false with a message in `error`. */
bool tcp__grpc_start(Tcp *tcp, char *error, size_t error_len);
void tcp__grpc_stop(Tcp *tcp);
/* Hand an authenticated connection over to gRPC, or close it. A dialer starts its call. */
void tcp__grpc_begin(Tcp *tcp, Conn *c);
/* The bytes that gRPC has not encoded yet; 0 for a connection without gRPC. */
size_t tcp__grpc_unsent(const Tcp *tcp, const Conn *c);
/* The following need c->carrier. */
bool tcp__grpc_send(Tcp *tcp, Conn *c, ItemKind kind, const void *head, size_t head_len,
					const void *data, size_t len);
void tcp__grpc_greet(Tcp *tcp, Conn *c, char kind, const char *text);
/* Pass on decrypted bytes from the network. */
void tcp__grpc_input(Tcp *tcp, Conn *c, const uint8_t *data, size_t len);
/* Update the events of both sockets, after bytes were written to one. */
void tcp__grpc_watch(Tcp *tcp, Conn *c);
/* Wait briefly for gRPC to encode the queued messages, and write them. True if none is left. */
bool tcp__grpc_flush(Tcp *tcp, Conn *c);
/* The network connection has ended. Returns true if it closes after gRPC's last message. */
bool tcp__grpc_linger(Tcp *tcp, Conn *c);
void tcp__grpc_free(Tcp *tcp, Carrier *carrier);

/* ---- the transport (tcp.c) ---- */

struct Tcp
{
	Transport base;
	TransportCallbacks callbacks;
	TransportConfig config; /* owns copies of the strings */
	Hello hello;
	int epoll;
	Watch timer;
	int64_t timer_at;
	Watch listeners[LISTENERS_MAX];
	int64_t accept_again_at; /* the listeners are not watched before this time */
	int64_t now;			 /* of this poll or call */
	uint64_t polls;
	bool swept;			 /* nothing was closed since the last sweep */
	int64_t tls_free_at; /* when incoming TLS handshakes may resume */
	Conn *conns;
	Peer *peers;
	TlsFiles *tls;		  /* NULL: without */
	SSL_CTX *tls_context; /* of tls_version */
	uint64_t tls_version;
	bool tls_outdated;	/* the newest contents of the files could not be loaded */
	EVP_PKEY *node_key; /* NULL: without */
	SSL_CTX *node_key_context;
	SSL_CTX *join_key_context; /* created on first use */
	TransportTrust trust;
	Request *requests; /* this node's open requests */
	unsigned n_requests;
	uint64_t last_request_id;
	char dial_problem[TEXT_BYTES];
	const GrpcLibrary *grpc; /* NULL until it is needed */
	Net *grpc_net;
	Watch grpc_watch;
	Quiet quiet;
};

int64_t tcp__now_us(void);
/* Watch for these events. With 0, the descriptor stays registered. */
bool tcp__watch(Tcp *tcp, Watch *watch, int fd, uint32_t events);
void tcp__want(Tcp *tcp, Watch *watch, uint32_t events);
/* Ensure that poll() runs no later than this time. */
void tcp__wake_at(Tcp *tcp, int64_t at);
void tcp__log(Tcp *tcp, int level, const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Rate-limit log messages by address and reason (quiet.h). */
bool tcp__worth_saying(Tcp *tcp, const char *address, const char *text);
void tcp__refused(Tcp *tcp, const char *address, const char *text);

#endif
