/*
 * tcp_grpc.c: runs the gRPC transport on the TCP transport's port.
 *
 * gRPC serves version 0.1 nodes, and the one-shot requests of releases 0.1 and 0.5. It is never
 * started in a cluster that requires TLS. The TCP transport owns the node port. It relays a
 * connection that starts like gRPC, unchanged, to a local socket on which gRPC listens, so TLS runs
 * between gRPC and the caller.
 *
 * gRPC uses about ten threads. It is therefore started on demand, and stopped LINGER_MS after its
 * last use.
 */
#include "tcp_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define LINGER_MS 10000
#define RETRY_MS 1000 /* after gRPC could not be started */
#define STOP_MS 100	  /* for the last bytes after gRPC has stopped */
#define CLOSE_MS 1000 /* for a caller to hang up after gRPC has */
#define PASS_BYTES (16U << 10)

typedef struct Relay Relay;

/* One end of a relayed connection, and the bytes that it has sent. */
typedef struct End
{
	Watch watch;
	Relay *relay;
	struct End *other;
	bool finished; /* this end has shut down its sending side */
	bool told;	   /* the other end has been notified of that */
	size_t at;
	size_t len; /* the bytes from `at` onward wait for the other end */
	uint8_t data[PASS_BYTES];
} End;

struct Relay
{
	Relay *next;
	bool closed;
	int64_t close_at; /* 0 until gRPC has hung up */
	End caller;
	End grpc;
};

struct Behind
{
	Watch watch;
	Transport *transport; /* NULL while gRPC is stopped */
	Relay *relays;
	unsigned asked; /* requests that await a response */
	int64_t needed_at;
	int64_t failed_at;
	char listen[80];
	char last_caller[ADDRESS_BYTES];
};

/* ---- relaying ---- */

static void relay_close(Tcp *tcp, Relay *relay)
{
	if (relay->closed)
		return;
	relay->closed = true;
	close(relay->caller.watch.fd);
	close(relay->grpc.watch.fd);
	tcp->swept = false;
	tcp__wake_at(tcp, tcp->now);
}

/* Write as many of the bytes from `from` as the other end accepts. Returns false on an error. */
static bool relay_bytes(End *from)
{
	while (from->len > 0)
	{
		ssize_t n = send(from->other->watch.fd, from->data + from->at, from->len,
						 MSG_NOSIGNAL | MSG_DONTWAIT);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return errno == EAGAIN;
		from->at += (size_t) n;
		from->len -= (size_t) n;
	}
	from->at = 0;
	if (from->finished && !from->told)
	{
		from->told = true;
		return shutdown(from->other->watch.fd, SHUT_WR) == 0;
	}
	return true;
}

static void end_ready(Tcp *tcp, Watch *watch, uint32_t events)
{
	End *end = (End *) watch;
	Relay *relay = end->relay;
	bool good = !relay->closed;

	if (good && (events & EPOLLOUT))
		good = relay_bytes(end->other);
	if (good && (events & (EPOLLIN | EPOLLHUP | EPOLLERR)))
	{
		ssize_t n = -1;

		/*
		 * No read is possible until the buffer is empty, so epoll would report a broken end
		 * forever.
		 */
		errno = EPIPE;
		if (end->len == 0)
			n = recv(end->watch.fd, end->data, sizeof end->data, MSG_DONTWAIT);
		good = n >= 0 || errno == EAGAIN || errno == EINTR;
		end->finished = n == 0;
		end->len = n > 0 ? (size_t) n : end->len;
		good = good && relay_bytes(end);
	}
	if (!good || (relay->caller.told && relay->grpc.told))
	{
		relay_close(tcp, relay);
		return;
	}
	if (relay->grpc.told && relay->close_at == 0)
	{
		/*
		 * A silent caller would never close its end. An immediate close could reset the connection
		 * before the caller has read the last bytes. epoll would report gRPC's hangup meanwhile.
		 */
		(void) epoll_ctl(tcp->epoll, EPOLL_CTL_DEL, relay->grpc.watch.fd, NULL);
		relay->close_at = tcp->now + CLOSE_MS;
		tcp__wake_at(tcp, relay->close_at);
	}
	for (int i = 0; i < 2; i++, end = end->other)
		tcp__want(tcp, &end->watch,
				  (end->len == 0 && !end->finished ? EPOLLIN : 0) |
					  (end->other->len > 0 ? EPOLLOUT : 0));
}

/* Connect to the socket on which gRPC listens. Returns -1 on failure. */
static int connect_to_grpc(const Behind *b)
{
	const char *name = strchr(b->listen, ':') + 1;
	struct sockaddr_un to = {.sun_family = AF_UNIX};
	socklen_t len = (socklen_t) (offsetof(struct sockaddr_un, sun_path) + 1 + strlen(name));
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	memcpy(to.sun_path + 1, name, strlen(name));
	if (fd >= 0 && connect(fd, (struct sockaddr *) &to, len) == 0)
		return fd;
	if (fd >= 0)
		close(fd);
	return -1;
}

static unsigned count_relays(const Behind *b)
{
	unsigned n = 0;

	for (const Relay *relay = b->relays; relay != NULL; relay = relay->next)
		n++;
	return n;
}

bool tcp__grpc_pass(Tcp *tcp, int fd, const char *address, const uint8_t *data, size_t len)
{
	bool http2 = len >= 4 && memcmp(data, "PRI ", 4) == 0;
	bool tls = len >= 2 && data[0] == 0x16 && data[1] == 0x03;
	Relay *relay;

	if ((!http2 && !tls) || len > PASS_BYTES || tcp__grpc_start(tcp) == NULL ||
		count_relays(tcp->behind) >= STRANGERS_MAX)
		return false;
	relay = nd_zalloc(sizeof *relay);
	if (relay == NULL)
		return false;
	relay->caller.relay = relay->grpc.relay = relay;
	relay->caller.other = &relay->grpc;
	relay->grpc.other = &relay->caller;
	relay->caller.watch.ready = relay->grpc.watch.ready = end_ready;
	relay->grpc.watch.fd = connect_to_grpc(tcp->behind);
	if (relay->grpc.watch.fd < 0 ||
		!tcp__watch(tcp, &relay->grpc.watch, relay->grpc.watch.fd, EPOLLIN | EPOLLOUT) ||
		!tcp__watch(tcp, &relay->caller.watch, fd, 0))
	{
		if (relay->grpc.watch.fd >= 0)
			close(relay->grpc.watch.fd);
		nd_free(relay);
		return false;
	}
	memcpy(relay->caller.data, data, len);
	relay->caller.len = len;
	relay->next = tcp->behind->relays;
	tcp->behind->relays = relay;
	snprintf(tcp->behind->last_caller, ADDRESS_BYTES, "%s", address);
	return true;
}

void tcp__grpc_sweep(Tcp *tcp)
{
	Relay **p = tcp->behind != NULL ? &tcp->behind->relays : NULL;

	while (p != NULL && *p != NULL)
	{
		Relay *relay = *p;

		if (relay->closed)
		{
			*p = relay->next;
			nd_free(relay);
		}
		else
			p = &relay->next;
	}
}

/* ---- callbacks from gRPC ---- */

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Tcp *tcp = ctx;
	const Peer *peer = tcp__peer_find(tcp, from);

	if (peer != NULL && peer->by_grpc && tcp->callbacks.frame != NULL)
		tcp->callbacks.frame(tcp->callbacks.ctx, from, data, len);
}

static void on_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	tcp__peer_grpc_up(ctx, peer, incarnation);
}

static void on_down(void *ctx, NdNodeId peer)
{
	tcp__peer_grpc_down(ctx, peer);
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	Tcp *tcp = ctx;

	/* A relayed caller appears to be local. */
	if (strncmp(address, "unix", 4) == 0)
		address = tcp->behind->last_caller;
	if (tcp->callbacks.refused != NULL)
		tcp->callbacks.refused(tcp->callbacks.ctx, address, text);
}

static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	Tcp *tcp = ctx;

	if (tcp__allows_grpc(tcp) && tcp->callbacks.request != NULL)
		tcp->callbacks.request(tcp->callbacks.ctx, id, data, len);
}

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	Tcp *tcp = ctx;

	tcp->behind->asked--;
	tcp__request_grpc_answer(tcp, id, ok, data, len);
}

static void on_log(void *ctx, int level, const char *text)
{
	tcp__log(ctx, level, "%s", text);
}

static void grpc_ready(Tcp *tcp, Watch *watch, uint32_t events)
{
	Behind *b = (Behind *) watch;

	(void) tcp;
	(void) events;
	if (b->transport != NULL)
		b->transport->ops->poll(b->transport);
}

/* ---- starting and stopping ---- */

Transport *tcp__grpc_running(const Tcp *tcp)
{
	return tcp->behind != NULL ? tcp->behind->transport : NULL;
}

static Transport *start(Tcp *tcp, Behind *b)
{
	const TransportCallbacks callbacks = {.frame = on_frame,
										  .peer_up = on_up,
										  .peer_down = on_down,
										  .refused = on_refused,
										  .request = on_request,
										  .answer = on_answer,
										  .log = on_log,
										  .ctx = tcp};
	TransportConfig config = tcp->config;
	char error[TEXT_BYTES] = "";

	snprintf(b->listen, sizeof b->listen, "unix-abstract:nodedb-%d-%" PRId64, (int) getpid(),
			 tcp__now_us());
	config.listen = tcp->config.listen != NULL ? b->listen : NULL;
	if (transport_grpc_create(&config, &callbacks, &b->transport, error, sizeof error) != ND_OK)
	{
		tcp__log(tcp, 2, "could not start the gRPC server for join requests: %s", error);
		b->transport = NULL;
		return NULL;
	}
	b->watch.ready = grpc_ready;
	if (!tcp__watch(tcp, &b->watch, b->transport->ops->fd(b->transport), EPOLLIN))
	{
		b->transport->ops->destroy(b->transport);
		b->transport = NULL;
		return NULL;
	}
	for (Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
		if (peer->wanted && peer->id < tcp->hello.node)
			(void) b->transport->ops->set_peer(b->transport, peer->id, peer->address);
	return b->transport;
}

Transport *tcp__grpc_start(Tcp *tcp)
{
	Behind *b = tcp->behind;

	if (!tcp__allows_grpc(tcp))
		return NULL;
	if (b == NULL)
		b = tcp->behind = nd_zalloc(sizeof *b);
	if (b == NULL)
		return NULL;
	b->needed_at = tcp->now;
	if (b->transport != NULL || (b->failed_at != 0 && tcp->now - b->failed_at < RETRY_MS))
		return b->transport;
	b->failed_at = start(tcp, b) != NULL ? 0 : tcp->now;
	tcp__wake_at(tcp, tcp->now + LINGER_MS);
	return b->transport;
}

void tcp__grpc_asked(Tcp *tcp)
{
	tcp->behind->asked++;
}

static bool grpc_is_needed(const Tcp *tcp)
{
	if (tcp->behind->asked > 0 || tcp->behind->relays != NULL)
		return true;
	for (const Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
		if (peer->by_grpc || peer->old_at != 0)
			return true;
	return false;
}

static void stop(Behind *b)
{
	if (b->transport != NULL)
		b->transport->ops->destroy(b->transport);
	b->transport = NULL;
}

/* Close the relays whose time is over. Returns when the next one is due. */
static int64_t expire_relays(Tcp *tcp)
{
	int64_t next = INT64_MAX;

	for (Relay *relay = tcp->behind->relays; relay != NULL; relay = relay->next)
	{
		if (!tcp__allows_grpc(tcp))
			relay_close(tcp, relay);
		if (relay->close_at == 0)
			continue;
		if (relay->close_at <= tcp->now)
			relay_close(tcp, relay);
		else if (relay->close_at < next)
			next = relay->close_at;
	}
	return next;
}

int64_t tcp__grpc_timers(Tcp *tcp)
{
	Behind *b = tcp->behind;
	int64_t next;

	if (b == NULL || b->transport == NULL)
		return INT64_MAX;
	next = expire_relays(tcp);
	if (grpc_is_needed(tcp))
		b->needed_at = tcp->now;
	else if (tcp->now - b->needed_at >= LINGER_MS)
	{
		stop(b);
		return INT64_MAX;
	}
	return next < b->needed_at + LINGER_MS ? next : b->needed_at + LINGER_MS;
}

/*
 * The driver blocks while gRPC shuts down, but frames that gRPC has accepted must still be relayed.
 * This thread does that, with exclusive access to the relays, until gRPC has closed them.
 */
static void *relay_until_closed(void *arg)
{
	Tcp *tcp = arg;
	int64_t until = tcp__now_us() + ((int64_t) tcp->config.drain_ms + STOP_MS) * 1000;
	bool open = true;

	while (open && tcp__now_us() < until)
	{
		open = false;
		for (Relay *relay = tcp->behind->relays; relay != NULL; relay = relay->next)
		{
			end_ready(tcp, &relay->grpc.watch, relay->grpc.len == 0 ? EPOLLIN : 0);
			end_ready(tcp, &relay->caller.watch, EPOLLOUT | (relay->caller.len == 0 ? EPOLLIN : 0));
			end_ready(tcp, &relay->grpc.watch, EPOLLOUT);
			open = open || !relay->closed;
		}
		usleep(1000);
	}
	return NULL;
}

void tcp__grpc_stop(Tcp *tcp)
{
	Behind *b = tcp->behind;
	sigset_t all;
	sigset_t old;
	pthread_t thread;
	bool passing;

	if (b == NULL)
		return;
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	passing = b->relays != NULL && pthread_create(&thread, NULL, relay_until_closed, tcp) == 0;
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	stop(b);
	if (passing)
		pthread_join(thread, NULL);
	for (Relay *relay = b->relays; relay != NULL; relay = relay->next)
		relay_close(tcp, relay);
	tcp__grpc_sweep(tcp);
	nd_free(b);
	tcp->behind = NULL;
}
