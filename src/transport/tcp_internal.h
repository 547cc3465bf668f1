/*
 * tcp_internal.h: what the files of the TCP transport share. Nobody else includes it.
 *
 * All of it runs on the driver's thread: send() writes to the socket at once, poll() does the rest.
 * Members talk by a connection of their own here. gRPC serves what comes from nodes of the first
 * release, which speak nothing else, and requests of nodes that are no members; it is started when
 * there is one, and ended when there is none (tcp_grpc.c).
 *
 *   tcp.c       transport.h: create, the calls of the driver, poll, timers, destroy
 *   tcp_peer.c  who is connected: dial, greet, judge, replace
 *   tcp_conn.c  one connection: its states, its bytes, its frames
 *   tcp_tls.c   which certificates
 *   tcp_name.c  addresses: names are looked up without waiting, ports are listened on
 *   tcp_grpc.c  the gRPC transport behind this one, and the connections passed on to it
 *
 * On the wire, from both sides in this order:
 *   preamble   8 bytes in clear: "NDBT", version, 1 with TLS or 0, 0, 0
 *   TLS        if both want it; if one does, the other refuses
 *   greeting   a message: 'H' and the text of hello.h; or 'R' and why the connection is refused
 *   messages   each behind its length (4 bytes, little-endian): a frame of the driver
 * The length SIGN_OF_LIFE is no message. Its first one is the dialler's word that it accepts the
 * greeting of the other side; only then is the connection up there.
 *
 * Invariants:
 * 1. A Watch is freed at the end of poll() only: callbacks, and calls of the driver in them, may
 *    close any.
 * 2. peer_up and peer_down alternate for each peer, and come out of poll() alone.
 * 3. What a stranger sends takes no memory beyond IN_BYTES, and little time of the driver's:
 *    STRANGERS_MAX, TLS_SHARE.
 */
#ifndef ND_TCP_INTERNAL_H
#define ND_TCP_INTERNAL_H

#include <netdb.h>

#include "hello.h"
#include "quiet.h"
#include "tls.h"
#include "transport.h"

#define ADDRESS_BYTES 256 /* host:port with the terminating zero */
#define TEXT_BYTES 320	  /* one line for people, with the terminating zero */
#define PREAMBLE_BYTES 8
#define GREETING_BYTES_MAX (1 + TEXT_BYTES)
#define SIGN_OF_LIFE UINT32_MAX
#define IN_BYTES (64U << 10)
#define READS_MAX 16	  /* of one connection in one poll: the others want their turn */
#define BURST_MAX 16	  /* sends of one poll that write at once; further ones are joined */
#define STRANGERS_MAX 256 /* connections that have not greeted, and those passed on */
#define HANDSHAKE_MS 5000
#define TLS_SHARE 10 /* a handshake with a stranger may take 1/10 of the time */
#define LISTENERS_MAX 8

typedef struct Tcp Tcp;
typedef struct Peer Peer;
typedef struct Conn Conn;
typedef struct Lookup Lookup;

/* What epoll watches; the first field of whatever owns the descriptor. */
typedef struct Watch
{
	void (*ready)(Tcp *tcp, struct Watch *watch, uint32_t events);
	int fd;
	uint32_t wanted; /* events */
} Watch;

/* ---- connections (tcp_conn.c) ---- */

/*
 * CONNECTING  dialled -> PREAMBLE
 * PREAMBLE    theirs is awaited -> TLS, GREETING; passed on to gRPC
 * TLS         the handshake goes on -> GREETING
 * GREETING    theirs is awaited -> ACCEPTED (called), UP (dialled), REFUSING
 * ACCEPTED    greeted; the dialler has not said that it accepts -> UP
 * UP          frames flow -> CLOSED
 * REFUSING    the reason is on its way -> CLOSED
 * CLOSED      from any state; freed at the end of poll()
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
	Peer *peer; /* a called one has none until it has greeted */
	SSL *ssl;	/* NULL: in clear */
	uint32_t incarnation;
	int64_t deadline; /* before UP */
	int64_t heard_at;
	int64_t sent_at;
	uint64_t poll; /* the poll of the last send, and how many there were since */
	unsigned burst;
	uint8_t *in;
	size_t in_len;
	size_t in_cap;
	NdBuf out; /* not written yet, from out_at on */
	size_t out_at;
	char address[ADDRESS_BYTES];
};

/* Takes fd. NULL: no memory, fd is closed. */
Conn *tcp__conn_new(Tcp *tcp, int fd, Peer *dialled, const char *address);
/* A message; len up to TRANSPORT_FRAME_BYTES_MAX. False: no memory, the connection is closed. */
bool tcp__conn_send(Tcp *tcp, Conn *c, const void *data, size_t len);
void tcp__conn_sign(Tcp *tcp, Conn *c);
void tcp__conn_greet(Tcp *tcp, Conn *c, char kind, const char *text);
/* Writes what waits, as far as the socket takes it. */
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
	bool by_grpc;	/* connected, by gRPC */
	int64_t old_at; /* since when it is called by gRPC, for it speaks nothing else; 0: it is not */
	int64_t probe_ms; /* pause between tries of TCP while gRPC is connected; 0: no more tries */
	int64_t probe_at;
	unsigned silent_ends;	   /* connections in a row that ended without a word */
	uint32_t incarnation;	   /* of the connection */
	uint32_t incarnation_seen; /* the highest one */
	Lookup *lookup;			   /* its name is being looked up */
	struct addrinfo *found;	   /* its addresses, those not tried yet from `left` on */
	struct addrinfo *left;
	int64_t redial_at;
	int64_t redial_ms;
	int64_t dial_ms; /* for one attempt */
	uint64_t told;	 /* hash of why it could not be reached; 0: nothing since it was connected */
	int64_t told_at;
	char address[ADDRESS_BYTES];
};

Peer *tcp__peer_find(const Tcp *tcp, NdNodeId id);
NdStatus tcp__peer_set(Tcp *tcp, NdNodeId id, const char *address);
NdStatus tcp__peer_remove(Tcp *tcp, NdNodeId id);
/* The greeting of the other side has come. */
void tcp__peer_greeted(Tcp *tcp, Conn *c, const uint8_t *greeting, size_t len);
/* The dialler has said that it accepts ours. */
void tcp__peer_up(Tcp *tcp, Conn *c);
/* Close a connection. It is freed later, and peer_down is told at the end of poll(). */
void tcp__peer_close(Tcp *tcp, Conn *c, const char *why);
/* The other side does not speak this protocol: it has sent something else, or nothing. */
void tcp__peer_foreign(Tcp *tcp, Conn *c, bool silent);
/* It cannot be reached now; tried again by itself. */
void tcp__peer_failed(Tcp *tcp, Conn *c, const char *why);
void tcp__peers_tell_down(Tcp *tcp);
/* Dial who is due; when to look again. */
int64_t tcp__peers_timers(Tcp *tcp);
void tcp__peers_free(Tcp *tcp);
/* The same news from gRPC. */
void tcp__peer_grpc_up(Tcp *tcp, NdNodeId id, uint32_t incarnation);
void tcp__peer_grpc_down(Tcp *tcp, NdNodeId id);

/* ---- TLS (tcp_tls.c) ---- */

NdStatus tcp__tls_open(Tcp *tcp, const TransportConfig *config, char *error, size_t error_len);
void tcp__tls_close(Tcp *tcp);
/* Begin a handshake with what the files hold now. */
bool tcp__tls_begin(Tcp *tcp, Conn *c);

/* ---- addresses (tcp_name.c) ---- */

/* Looks an address up: numbers at once, names in a thread of the C library. NULL: no memory. */
Lookup *tcp__lookup_begin(const char *address);
/* Is it over? Then the lookup is gone; found is NULL and why set when there is no address. */
bool tcp__lookup_over(Lookup *lookup, struct addrinfo **found, const char **why);
/* Nobody wants the result any more. */
void tcp__lookup_forget(Lookup *lookup);
/* Sockets that listen at this address; how many, 0 with an error. */
unsigned tcp__listen(const char *address, int fds[LISTENERS_MAX], char *error, size_t error_len);

/* ---- gRPC behind (tcp_grpc.c) ---- */

typedef struct Behind Behind;
/* A connection that began with these bytes is gRPC's; takes fd. False: it is not, fd is as before. */
bool tcp__grpc_pass(Tcp *tcp, int fd, const char *address, const uint8_t *data, size_t len);
/* The gRPC transport, started now if it was not; NULL: it cannot be, and the log says why. */
Transport *tcp__grpc_start(Tcp *tcp);
/* The same if it runs. */
Transport *tcp__grpc_running(const Tcp *tcp);
/* One more request is under way there. */
void tcp__grpc_asked(Tcp *tcp);
/* End it if nobody needs it; when to look again. */
int64_t tcp__grpc_timers(Tcp *tcp);
void tcp__grpc_sweep(Tcp *tcp);
void tcp__grpc_stop(Tcp *tcp);

/* ---- the whole (tcp.c) ---- */

struct Tcp
{
	Transport base;
	TransportCallbacks callbacks;
	TransportConfig config; /* its texts are ours */
	Hello hello;
	int epoll;
	Watch timer;
	int64_t timer_at;
	Watch listeners[LISTENERS_MAX];
	int64_t accept_again_at; /* the listeners are not watched before this time */
	int64_t now;			 /* of this poll or call */
	uint64_t polls;
	bool swept;			 /* nothing was closed since the last sweep */
	int64_t tls_free_at; /* strangers' handshakes go on then */
	Conn *conns;
	Peer *peers;
	TlsFiles *tls;		  /* NULL: without */
	SSL_CTX *tls_context; /* of tls_version */
	uint64_t tls_version;
	Behind *behind;
	Quiet quiet;
};

int64_t tcp__now_us(void);
/* Watch for these events; 0: for none, but keep the descriptor. */
bool tcp__watch(Tcp *tcp, Watch *watch, int fd, uint32_t events);
void tcp__want(Tcp *tcp, Watch *watch, uint32_t events);
/* Be in poll() at this time, or before. */
void tcp__wake_at(Tcp *tcp, int64_t at);
void tcp__log(Tcp *tcp, int level, const char *format, ...) __attribute__((format(printf, 3, 4)));
/* One line per address and reason in a while. */
bool tcp__worth_saying(Tcp *tcp, const char *address, const char *text);
void tcp__refused(Tcp *tcp, const char *address, const char *text);

#endif
