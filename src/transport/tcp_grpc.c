/*
 * tcp_grpc.c: carries a connection's greetings and messages in gRPC calls.
 *
 * Dialing, TLS, authorization, timeouts and the checks of greetings are those of every connection.
 * Once the other side is authenticated, this file relays the decrypted bytes to gRPC through a
 * socket pair, and handles what gRPC (grpc_library.h) decodes from them:
 *
 *   tcp__grpc_send() -> gRPC -> socket pair -> Conn.out -> TLS -> network
 *   network -> TLS -> tcp__grpc_input() -> socket pair -> gRPC -> receive_item()
 *
 * Invariants:
 * 1. The library is loaded when it is first needed, and never unloaded, because gRPC's threads run
 *    until the process ends.
 * 2. gRPC receives only bytes that tcp_http2.c has accepted.
 * 3. Neither socket is read while bytes from it wait for the other one.
 */
#include "tcp_internal.h"

#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tcp_http2.h"

#define FLUSH_MS 50 /* for gRPC to encode the last messages of a connection that is closed */
#define CLOSED_BY_PEER "closed by the other side"

struct Carrier
{
	Watch watch; /* this end of the socket pair */
	Conn *conn;
	Link *link;
	Http2Scanner scanner;
	NdBuf in; /* the bytes from in_at onward wait for gRPC */
	size_t in_at;
	bool disconnected; /* the network connection has ended, but gRPC still has messages from it */
};

/* ---- relaying ---- */

void tcp__grpc_watch(Tcp *tcp, Conn *c)
{
	bool has_input = c->carrier->in.len > 0;
	bool has_output = tcp__conn_unsent(c) > 0;

	tcp__want(tcp, &c->watch, (has_input ? 0 : EPOLLIN) | (has_output && !c->held ? EPOLLOUT : 0));
	tcp__want(tcp, &c->carrier->watch, (has_output ? 0 : EPOLLIN) | (has_input ? EPOLLOUT : 0));
}

/* An error means that gRPC has closed its end, which the next read detects. */
static void relay_input(Carrier *carrier)
{
	ssize_t n = send(carrier->watch.fd, carrier->in.data + carrier->in_at,
					 carrier->in.len - carrier->in_at, MSG_NOSIGNAL);

	carrier->in_at += n > 0 ? (size_t) n : 0;
	if (carrier->in_at < carrier->in.len)
		return;
	carrier->in_at = 0;
	nd_buf_reset(&carrier->in);
}

/* Returns false if gRPC has closed its end, or if memory runs out. */
static bool relay_output(Tcp *tcp, Conn *c)
{
	uint8_t data[IN_BYTES];
	ssize_t n = sizeof data;

	for (int i = 0; i < READS_MAX && n == sizeof data && tcp__conn_unsent(c) == 0; i++)
	{
		n = recv(c->carrier->watch.fd, data, sizeof data, 0);
		if (n <= 0)
			return n < 0 && (errno == EAGAIN || errno == EINTR);
		nd_buf_bytes(&c->out, data, (size_t) n);
		if (c->out.failed)
			return false;
		tcp__conn_flush(tcp, c);
	}
	return true;
}

static void carrier_ready(Tcp *tcp, Watch *watch, uint32_t events)
{
	Carrier *carrier = (Carrier *) watch;
	Conn *c = carrier->conn;

	if (c->state == CONN_CLOSED)
		return;
	if (carrier->in.len > 0)
		relay_input(carrier);
	if (relay_output(tcp, c) && (events & (EPOLLHUP | EPOLLERR)) == 0)
		tcp__grpc_watch(tcp, c);
	else
		tcp__conn_lost(tcp, c, "gRPC ended the connection");
}

void tcp__grpc_input(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	Carrier *carrier = c->carrier;
	bool is_stream = c->state == CONN_ACCEPTED || c->state == CONN_UP;
	uint32_t bytes_max =
		is_stream ? LENGTH_BYTES + TRANSPORT_FRAME_BYTES_MAX : tcp__request_bytes_max(c);

	if (!http2_scan(&carrier->scanner, data, len, bytes_max, is_stream))
	{
		tcp__reject(tcp, c, "the peer sent a gRPC message that is too long or malformed");
		return;
	}
	nd_buf_bytes(&carrier->in, data, len);
	if (carrier->in.failed)
	{
		tcp__peer_close(tcp, c, "out of memory");
		return;
	}
	relay_input(carrier);
	tcp__grpc_watch(tcp, c);
}

bool tcp__grpc_linger(Tcp *tcp, Conn *c)
{
	if (c->carrier->scanner.messages == 0 || c->state == CONN_REFUSING || c->carrier->disconnected)
		return false;
	c->carrier->disconnected = true;
	(void) epoll_ctl(tcp->epoll, EPOLL_CTL_DEL, c->watch.fd, NULL);
	return true;
}

/* ---- sending ---- */

bool tcp__grpc_send(Tcp *tcp, Conn *c, ItemKind kind, const void *head, size_t head_len,
					const void *data, size_t len)
{
	if (tcp->grpc->send(c->carrier->link, kind, head, head_len, data, len))
		return true;
	tcp__peer_close(tcp, c, "out of memory");
	return false;
}

void tcp__grpc_greet(Tcp *tcp, Conn *c, char kind, const char *text)
{
	ItemKind item = c->for_requests ? ITEM_REQUEST_HELLO : ITEM_STREAM_HELLO;

	if (kind != GREETING_HELLO)
		item = kind == REFUSAL_FINAL ? ITEM_REFUSAL : ITEM_END;
	(void) tcp__grpc_send(tcp, c, item, NULL, 0, text, strlen(text));
}

size_t tcp__grpc_unsent(const Tcp *tcp, const Conn *c)
{
	return c->carrier != NULL ? tcp->grpc->unsent(c->carrier->link) : 0;
}

bool tcp__grpc_flush(Tcp *tcp, Conn *c)
{
	int64_t until = tcp__now_us() + (int64_t) FLUSH_MS * 1000;
	struct pollfd pair = {.fd = c->carrier->watch.fd, .events = POLLIN};
	bool encoded;

	if (c->carrier->in.len > 0)
		relay_input(c->carrier);
	do
	{
		encoded = tcp__grpc_unsent(tcp, c) == 0;
		if (poll(&pair, 1, encoded ? 0 : 1) == 0 && encoded)
			return true;
	} while (relay_output(tcp, c) && tcp__conn_unsent(c) == 0 && tcp__now_us() < until);
	return false;
}

/* ---- receiving ---- */

static void receive_hello(Tcp *tcp, Conn *c, bool for_request, const uint8_t *text, size_t len)
{
	uint8_t greeting[GREETING_BYTES_MAX] = {GREETING_HELLO};

	len = len < TEXT_BYTES ? len : TEXT_BYTES;
	memcpy(greeting + 1, text, len);
	/* Without a preamble, the first call shows what the connection is for. */
	if (c->legacy && !c->dialled && c->state == CONN_GREETING)
		c->for_requests = for_request;
	if (for_request == c->for_requests &&
		(c->state == CONN_GREETING || c->state == CONN_REQUEST_IDLE))
		tcp__peer_greeted(tcp, c, greeting, 1 + len);
	else
		tcp__peer_close(tcp, c, "the peer sent a message out of turn");
}

static void receive_end(Tcp *tcp, Conn *c, bool is_final, const uint8_t *text, size_t len)
{
	uint8_t refusal[GREETING_BYTES_MAX];

	len = len < TEXT_BYTES ? len : TEXT_BYTES;
	memcpy(refusal + 1, text, len);
	/* Version 0.1 refuses a node that it does not know yet as if that were permanent. */
	is_final = is_final && memmem(text, len, UNKNOWN_MEMBER, strlen(UNKNOWN_MEMBER)) == NULL;
	refusal[0] = is_final ? REFUSAL_FINAL : REFUSAL_TEMPORARY;
	if (c->state == CONN_UP || len == 0 || !tcp__take_refusal(tcp, c, refusal, 1 + len))
		tcp__conn_lost(tcp, c, CLOSED_BY_PEER);
}

static void receive_item(void *ctx, void *owner, ItemKind kind, const uint8_t *data, size_t len)
{
	Tcp *tcp = ctx;
	Conn *c = owner;

	if (kind == ITEM_LOG)
	{
		if (tcp__worth_saying(tcp, "gRPC", (const char *) data))
			tcp__log(tcp, 1, "%s", (const char *) data);
	}
	else if (c->state == CONN_CLOSED || c->state == CONN_REFUSING)
		return;
	else if (kind == ITEM_MESSAGE)
	{
		c->carrier->scanner.messages--;
		tcp__conn_take_batch(tcp, c, data, len);
		if (c->carrier->disconnected && c->carrier->scanner.messages == 0)
			tcp__peer_close(tcp, c, CLOSED_BY_PEER);
	}
	else if (kind == ITEM_REFUSAL || kind == ITEM_END)
		receive_end(tcp, c, kind == ITEM_REFUSAL, data, len);
	else
		receive_hello(tcp, c, kind == ITEM_REQUEST_HELLO, data, len);
}

static void library_ready(Tcp *tcp, Watch *watch, uint32_t events)
{
	(void) watch;
	(void) events;
	tcp->grpc->poll(tcp->grpc_net, receive_item, tcp);
}

/* ---- starting and stopping ---- */

/* A relative name is in the directory of the file that contains this code. */
static const GrpcLibrary *load_library(const char *name, char *error, size_t error_len)
{
	static const char anchor;
	Dl_info self;
	const char *own = dladdr(&anchor, &self) != 0 ? self.dli_fname : "";
	const char *slash = name[0] != '/' ? strrchr(own, '/') : NULL;
	const GrpcLibrary *library;
	char path[PATH_MAX];
	sigset_t all;
	sigset_t old;
	void *handle;

	snprintf(path, sizeof path, "%.*s%s", slash != NULL ? (int) (slash + 1 - own) : 0, own, name);
	/* A thread that a constructor starts must not receive signals either. */
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	handle = dlopen(path, RTLD_NOW | RTLD_NODELETE);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	library = handle != NULL ? dlsym(handle, GRPC_LIBRARY_SYMBOL) : NULL;
	if (library == NULL)
		snprintf(error, error_len,
				 "could not load the gRPC transport, which nodedb.transport = 'grpc' and nodes "
				 "before version 0.6 need: %s",
				 dlerror());
	return library;
}

bool tcp__grpc_start(Tcp *tcp, char *error, size_t error_len)
{
	const char *name = tcp->config.grpc_library;
	int fd;

	if (tcp->grpc == NULL)
		tcp->grpc = load_library(name != NULL ? name : GRPC_LIBRARY_FILE, error, error_len);
	if (tcp->grpc == NULL || tcp->grpc_net != NULL)
		return tcp->grpc != NULL;
	tcp->grpc_watch.ready = library_ready;
	tcp->grpc_net = tcp->grpc->create(tcp->config.keepalive_ms, &fd);
	if (tcp->grpc_net != NULL && tcp__watch(tcp, &tcp->grpc_watch, fd, EPOLLIN))
		return true;
	snprintf(error, error_len, "could not start gRPC: %s", strerror(errno));
	tcp__grpc_stop(tcp);
	return false;
}

void tcp__grpc_stop(Tcp *tcp)
{
	if (tcp->grpc_net != NULL)
		tcp->grpc->destroy(tcp->grpc_net);
	tcp->grpc_net = NULL;
}

/* Returns NULL and sets errno on failure. */
static Carrier *new_carrier(Tcp *tcp, Conn *c)
{
	Carrier *carrier;
	int pair[2];

	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) != 0)
		return NULL;
	carrier = nd_zalloc(sizeof *carrier);
	if (carrier != NULL && tcp__watch(tcp, &carrier->watch, pair[0], EPOLLIN) &&
		(carrier->link = tcp->grpc->open(tcp->grpc_net, pair[1], c->dialled, c)) != NULL)
	{
		carrier->watch.ready = carrier_ready;
		carrier->conn = c;
		carrier->scanner = http2_scanner(c->dialled);
		nd_buf_init(&carrier->in);
		return carrier;
	}
	close(pair[0]);
	close(pair[1]);
	nd_free(carrier);
	errno = ENOMEM;
	return NULL;
}

void tcp__grpc_begin(Tcp *tcp, Conn *c)
{
	char why[TEXT_BYTES];

	if (!tcp__grpc_start(tcp, why, sizeof why))
		tcp__reject(tcp, c, why);
	else if ((c->carrier = new_carrier(tcp, c)) == NULL)
		tcp__conn_lost(tcp, c, strerror(errno));
	else if (c->dialled && c->for_requests)
		tcp__request_send(tcp, c);
	else if (c->dialled)
		tcp__conn_hello(tcp, c);
}

void tcp__grpc_free(Tcp *tcp, Carrier *carrier)
{
	tcp->grpc->close(carrier->link);
	close(carrier->watch.fd);
	nd_buf_free(&carrier->in);
	nd_free(carrier);
}
