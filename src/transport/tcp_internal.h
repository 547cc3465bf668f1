/*
 * tcp_internal.h: declarations that are private to the TCP transport.
 *
 * The transport runs on the driver's thread. send() writes to the socket at once, and poll() does
 * the rest. gRPC runs only while a version 0.1 node or a one-shot request needs it.
 *
 *   tcp.c       transport.h: creation, the driver's calls, the event loop and timers
 *   tcp_peer.c  connecting to members, checking their greetings and replacing connections
 *   tcp_conn.c  one connection: its states, buffers and framing
 *   tcp_tls.c   loading the certificates
 *   tcp_name.c  asynchronous name lookup and listening sockets
 *   tcp_grpc.c  the gRPC transport, and the connections that are relayed to it
 *
 * Each side sends the following, in this order:
 *   preamble   8 unencrypted bytes: "NDBT", version, 1 with TLS or 0, 0, 0
 *   TLS        if both sides use it; if only one does, the connection is refused
 *   greeting   a message: 'H' and the text from hello.h, or 'R' and the reason for a refusal
 *   messages   the driver's frames, each preceded by its length (4 bytes, little-endian)
 *
 * The length SIGN_OF_LIFE is a keepalive without a message. The dialer's first keepalive confirms
 * that it accepts the other side's greeting. The other side reports the connection as up only then.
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

#include "hello.h"
#include "quiet.h"
#include "tls.h"
#include "transport.h"

#define ADDRESS_BYTES 256 /* host:port with the terminating zero */
#define TEXT_BYTES 320	  /* a log message with its terminating zero */
#define PREAMBLE_BYTES 8
#define GREETING_BYTES_MAX (1 + TEXT_BYTES)
#define SIGN_OF_LIFE UINT32_MAX
#define IN_BYTES (64U << 10)
#define READS_MAX 16	  /* per connection and poll, for fairness */
#define BURST_MAX 16	  /* immediate writes per poll; later sends are combined */
#define STRANGERS_MAX 256 /* unidentified and relayed connections */
#define HANDSHAKE_MS 5000
#define TLS_SHARE 10 /* incoming TLS handshakes may take 1/10 of the time */
#define LISTENERS_MAX 8

typedef struct Tcp Tcp;
typedef struct Peer Peer;
typedef struct Conn Conn;
typedef struct Lookup Lookup;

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
 *   CONNECTING  dialing                                  -> PREAMBLE
 *   PREAMBLE    waiting for the peer's preamble          -> TLS, GREETING, or relayed to gRPC
 *   TLS         in the TLS handshake                     -> GREETING
 *   GREETING    waiting for the peer's greeting          -> ACCEPTED (incoming), UP, REFUSING
 *   ACCEPTED    waiting for the dialer's confirmation    -> UP
 *   UP          exchanging frames                        -> CLOSED
 *   REFUSING    sending the reason for a refusal         -> CLOSED
 *   CLOSED      reachable from any state; freed at the end of poll()
 */
typedef enum ConnState
{
	CONN_CONNECTING,
	CONN_PREAMBLE,
	CONN_TLS,
	CONN_GREETING,
	CONN_ACCEPTED,
	CONN_UP,
	CONN_REFUSING,
	CONN_CLOSED
} ConnState;

struct Conn
{
	Watch watch;
	Conn *next;
	ConnState state;
	bool dialled;
	Peer *peer; /* NULL for an incoming connection until its greeting */
	SSL *ssl;	/* NULL without TLS */
	uint32_t incarnation;
	int64_t deadline; /* before UP */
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
Conn *tcp__conn_new(Tcp *tcp, int fd, Peer *dialled, const char *address);
/*
 * Send a message of up to TRANSPORT_FRAME_BYTES_MAX bytes. If memory runs out, closes the
 * connection and returns false.
 */
bool tcp__conn_send(Tcp *tcp, Conn *c, const void *data, size_t len);
void tcp__conn_sign(Tcp *tcp, Conn *c);
void tcp__conn_greet(Tcp *tcp, Conn *c, char kind, const char *text);
/* Write as much of the pending output as the socket accepts. */
void tcp__conn_flush(Tcp *tcp, Conn *c);
size_t tcp__conn_unsent(const Conn *c);
void tcp__conn_free(Conn *c);

/* ---- peers (tcp_peer.c) ---- */

struct Peer
{
	Peer *next;
	NdNodeId id;
	bool wanted;  /* a member: set_peer() without remove_peer() */
	bool up_told; /* between peer_up and peer_down */
	Conn *active; /* UP */
	Conn *opening;
	bool by_grpc;	  /* connected through gRPC */
	int64_t old_at;	  /* when the fallback to gRPC began, or 0 */
	int64_t probe_ms; /* pause between tries of TCP while gRPC is connected; 0: no more tries */
	int64_t probe_at;
	unsigned silent_ends;	   /* consecutive connections closed without any data */
	uint32_t incarnation;	   /* of the connection */
	uint32_t incarnation_seen; /* the highest one */
	Lookup *lookup;			   /* a name lookup in progress */
	struct addrinfo *found;	   /* its addresses; those from `left` onward are untried */
	struct addrinfo *left;
	int64_t redial_at;
	int64_t redial_ms;
	int64_t dial_ms; /* for one attempt */
	uint64_t told;	 /* hash of the last logged connection error, or 0 */
	int64_t told_at;
	char address[ADDRESS_BYTES];
};

Peer *tcp__peer_find(const Tcp *tcp, NdNodeId id);
NdStatus tcp__peer_set(Tcp *tcp, NdNodeId id, const char *address);
NdStatus tcp__peer_remove(Tcp *tcp, NdNodeId id);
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
/* The corresponding events from gRPC. */
void tcp__peer_grpc_up(Tcp *tcp, NdNodeId id, uint32_t incarnation);
void tcp__peer_grpc_down(Tcp *tcp, NdNodeId id);

/* ---- TLS (tcp_tls.c) ---- */

NdStatus tcp__tls_open(Tcp *tcp, const TransportConfig *config, char *error, size_t error_len);
void tcp__tls_close(Tcp *tcp);
/* Begin a TLS handshake with the current contents of the TLS files. */
bool tcp__tls_begin(Tcp *tcp, Conn *c);

/* ---- addresses (tcp_name.c) ---- */

/*
 * Start resolving an address. A numeric address resolves at once, and a name in a thread of the C
 * library. Returns NULL if memory runs out.
 */
Lookup *tcp__lookup_begin(const char *address);
/*
 * If the lookup has finished, free it and return true. On failure, *found is NULL and *why is set.
 */
bool tcp__lookup_over(Lookup *lookup, struct addrinfo **found, const char **why);
/* Abandon a lookup. */
void tcp__lookup_forget(Lookup *lookup);
/* Listen on an address. Returns the number of sockets, or 0 with a message in `error`. */
unsigned tcp__listen(const char *address, int fds[LISTENERS_MAX], char *error, size_t error_len);

/* ---- gRPC (tcp_grpc.c) ---- */

typedef struct Behind Behind;
/*
 * If these first bytes are gRPC's, take ownership of fd and relay the connection. Otherwise return
 * false and leave fd alone.
 */
bool tcp__grpc_pass(Tcp *tcp, int fd, const char *address, const uint8_t *data, size_t len);
/*
 * Return the gRPC transport, starting it if necessary. On failure, logs the cause and returns NULL.
 */
Transport *tcp__grpc_start(Tcp *tcp);
/* Return the gRPC transport if it is running, or NULL. */
Transport *tcp__grpc_running(const Tcp *tcp);
/* Count one more outstanding gRPC request. */
void tcp__grpc_asked(Tcp *tcp);
/* Stop gRPC if it is no longer needed. Returns when to check again. */
int64_t tcp__grpc_timers(Tcp *tcp);
void tcp__grpc_sweep(Tcp *tcp);
void tcp__grpc_stop(Tcp *tcp);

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
	Behind *behind;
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
