/*
 * tcp.c: implements transport.h over TCP on the driver's thread: the driver's calls, the event
 * loop, timers and shutdown. tcp_internal.h describes the other files and the wire format.
 */
#include "tcp_internal.h"

#include <errno.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define EVENTS 64
#define ACCEPTS_MAX 16 /* in one poll */
#define ACCEPT_PAUSE_MS 100
#define KEEPALIVE_DEFAULT_MS 1000
#define SEND_QUEUE_DEFAULT_BYTES (64U << 20)
#define DRAIN_DEFAULT_MS 100
#define REFUSAL_MS 10000 /* a refusal counts this long; the dialer tries again sooner */

/* ---- helpers for the other files ---- */

int64_t tcp__now_us(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (int64_t) ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

bool tcp__watch(Tcp *tcp, Watch *watch, int fd, uint32_t events)
{
	struct epoll_event e = {.events = events, .data.ptr = watch};

	watch->fd = fd;
	watch->wanted = events;
	return epoll_ctl(tcp->epoll, EPOLL_CTL_ADD, fd, &e) == 0;
}

void tcp__want(Tcp *tcp, Watch *watch, uint32_t events)
{
	struct epoll_event e = {.events = events, .data.ptr = watch};

	if (watch->wanted == events || watch->fd < 0)
		return;
	watch->wanted = events;
	(void) epoll_ctl(tcp->epoll, EPOLL_CTL_MOD, watch->fd, &e);
}

void tcp__wake_at(Tcp *tcp, int64_t at)
{
	struct itimerspec when = {.it_value = {at / 1000, at % 1000 * 1000000 + 1}};

	if (at >= tcp->timer_at)
		return;
	tcp->timer_at = at;
	(void) timerfd_settime(tcp->timer.fd, TFD_TIMER_ABSTIME, &when, NULL);
}

void tcp__log(Tcp *tcp, int level, const char *format, ...)
{
	char text[2 * TEXT_BYTES];
	va_list args;

	va_start(args, format);
	vsnprintf(text, sizeof text, format, args);
	va_end(args);
	if (tcp->callbacks.log != NULL)
		tcp->callbacks.log(tcp->callbacks.ctx, level, text);
}

bool tcp__worth_saying(Tcp *tcp, const char *address, const char *text)
{
	return quiet_worth_saying(&tcp->quiet, address, text, tcp->now);
}

void tcp__refused(Tcp *tcp, const char *address, const char *text)
{
	if (tcp__worth_saying(tcp, address, text) && tcp->callbacks.refused != NULL)
		tcp->callbacks.refused(tcp->callbacks.ctx, address, text);
}

/* ---- poll ---- */

static void watch_listeners(Tcp *tcp, uint32_t events)
{
	for (int i = 0; i < LISTENERS_MAX; i++)
		if (tcp->listeners[i].ready != NULL)
			tcp__want(tcp, &tcp->listeners[i], events);
}

/*
 * Without descriptors or memory, accept() leaves the caller in the queue. The listener then stays
 * readable, and the driver would spin unless it stops watching for a while.
 */
static void accept_failed(Tcp *tcp, int error)
{
	if (error != EMFILE && error != ENFILE && error != ENOBUFS && error != ENOMEM)
		return;
	if (tcp__worth_saying(tcp, tcp->config.listen, strerror(error)))
		tcp__log(tcp, 2, "could not accept a connection on the node port: %s", strerror(error));
	watch_listeners(tcp, 0);
	tcp->accept_again_at = tcp->now + ACCEPT_PAUSE_MS;
	tcp__wake_at(tcp, tcp->accept_again_at);
}

/*
 * If there are too many unidentified callers, close the oldest. Refusing the new one instead would
 * let idle connections keep the members out.
 */
static void make_room_for_caller(Tcp *tcp)
{
	unsigned strangers = 0;
	Conn *oldest = NULL;

	for (Conn *c = tcp->conns; c != NULL; c = c->next)
	{
		if (c->dialled || c->state == CONN_UP || c->state == CONN_REQUEST_IDLE ||
			c->state == CONN_REQUEST_OPEN || c->state == CONN_CLOSED)
			continue;
		strangers++;
		oldest = c;
	}
	if (strangers >= STRANGERS_MAX)
		tcp__peer_close(tcp, oldest, "too many unidentified callers");
}

static void accept_ready(Tcp *tcp, Watch *listener, uint32_t events)
{
	(void) events;
	for (int i = 0; i < ACCEPTS_MAX; i++)
	{
		struct sockaddr_storage from;
		socklen_t len = sizeof from;
		char address[ADDRESS_BYTES] = "unknown address";
		int fd =
			accept4(listener->fd, (struct sockaddr *) &from, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);
		Conn *c;

		if (fd < 0)
		{
			accept_failed(tcp, errno);
			return;
		}
		make_room_for_caller(tcp);
		/* Omit the port, which changes with every attempt. */
		(void) getnameinfo((struct sockaddr *) &from, len, address, sizeof address, NULL, 0,
						   NI_NUMERICHOST);
		c = tcp__conn_new(tcp, fd, NULL, address);
		if (c == NULL)
			continue;
		c->deadline = tcp->now + HANDSHAKE_MS;
		tcp__wake_at(tcp, c->deadline);
	}
}

static void timer_ready(Tcp *tcp, Watch *timer, uint32_t events)
{
	uint64_t count;

	(void) events;
	if (read(timer->fd, &count, sizeof count) == sizeof count)
		tcp->timer_at = 0; /* poll() checks all timers and rearms this one */
}

/* Send keepalives and enforce timeouts. Returns when to check again. */
static int64_t conn_timers(Tcp *tcp, Conn *c, bool all_read)
{
	int64_t keepalive = tcp->config.keepalive_ms;

	if (c->state == CONN_CLOSED)
		return INT64_MAX;
	if (c->state == CONN_TLS && c->watch.wanted == 0 && tcp->now >= tcp->tls_free_at)
		tcp__want(tcp, &c->watch, EPOLLIN);
	if (c->state != CONN_UP)
	{
		if (c->deadline > tcp->now)
			return c->state == CONN_TLS && c->watch.wanted == 0 && tcp->tls_free_at < c->deadline
					   ? tcp->tls_free_at
					   : c->deadline;
		if (c->dialled)
			tcp__peer_failed(tcp, c, "timed out waiting for a response");
		else
			tcp__peer_close(tcp, c, "timed out waiting for the handshake");
		return INT64_MAX;
	}
	if (c->deadline != 0 && c->deadline <= tcp->now)
	{
		tcp__peer_close(tcp, c, "it does not use TLS, but this cluster requires it");
		return INT64_MAX;
	}
	if (all_read && tcp->now - c->heard_at >= 2 * keepalive)
	{
		tcp__peer_close(tcp, c, "the peer stopped responding");
		return INT64_MAX;
	}
	if (tcp->now - c->sent_at >= keepalive / 2 && tcp__conn_unsent(c) == 0)
		tcp__conn_signal(tcp, c, SIGN_OF_LIFE);
	return tcp->now + keepalive / 2;
}

static void run_timers(Tcp *tcp, bool all_read)
{
	int64_t next = INT64_MAX;
	int64_t at;

	tcp->timer_at = INT64_MAX;
	if (tcp->now >= tcp->accept_again_at)
		watch_listeners(tcp, EPOLLIN);
	else
		next = tcp->accept_again_at;
	for (Conn *c = tcp->conns; c != NULL; c = c->next)
	{
		at = conn_timers(tcp, c, all_read);
		next = at < next ? at : next;
	}
	at = tcp__peers_timers(tcp);
	next = at < next ? at : next;
	at = tcp__requests_timers(tcp);
	next = at < next ? at : next;
	if (next != INT64_MAX)
		tcp__wake_at(tcp, next);
}

/* Report the closed connections to the driver, and free them. */
static void free_closed_connections(Tcp *tcp)
{
	tcp->swept = true;
	tcp__peers_tell_down(tcp);
	for (Conn **p = &tcp->conns; *p != NULL;)
	{
		Conn *c = *p;

		if (c->state == CONN_CLOSED)
		{
			*p = c->next;
			tcp__conn_free(tcp, c);
		}
		else
			p = &c->next;
	}
}

static void tcp_poll(Transport *t)
{
	Tcp *tcp = (Tcp *) t;
	struct epoll_event events[EVENTS];
	int n = epoll_wait(tcp->epoll, events, EVENTS, 0);

	tcp->polls++;
	if (n <= 0)
		return;
	tcp->now = tcp__now_us() / 1000;
	for (int i = 0; i < n; i++)
	{
		Watch *watch = events[i].data.ptr;

		watch->ready(tcp, watch, events[i].events);
	}
	if (tcp->timer_at == 0)
		run_timers(tcp, n < EVENTS);
	while (!tcp->swept)
		free_closed_connections(tcp);
}

/* ---- what the driver calls ---- */

static int tcp_fd(Transport *t)
{
	return ((Tcp *) t)->epoll;
}

static NdStatus tcp_set_peer(Transport *t, NdNodeId id, const char *address)
{
	Tcp *tcp = (Tcp *) t;

	if (tcp->hello.node == 0 || id == 0 || id == tcp->hello.node || address == NULL ||
		address[0] == '\0')
		return ND_INVALID;
	return strlen(address) < ADDRESS_BYTES ? tcp__peer_set(tcp, id, address) : ND_TOOBIG;
}

static NdStatus tcp_remove_peer(Transport *t, NdNodeId id)
{
	return tcp__peer_remove((Tcp *) t, id);
}

static bool tcp_connected(Transport *t, NdNodeId id)
{
	const Peer *peer = tcp__peer_find((Tcp *) t, id);

	return peer != NULL && peer->wanted && peer->up_told;
}

static NdStatus tcp_send(Transport *t, NdNodeId id, const uint8_t *data, size_t len)
{
	Tcp *tcp = (Tcp *) t;
	const Peer *peer = tcp__peer_find(tcp, id);
	size_t unsent;

	if (len > TRANSPORT_FRAME_BYTES_MAX)
		return ND_TOOBIG;
	if (peer == NULL || !peer->wanted || !peer->up_told)
		return ND_NOTFOUND;
	if (peer->active == NULL)
		return ND_NOTFOUND; /* broken, but poll() has not reported it yet */
	unsent = tcp__conn_unsent(peer->active) + tcp__grpc_unsent(tcp, peer->active);
	if (unsent > 0 && unsent + len > tcp->config.send_queue_bytes_max)
		return ND_BUSY;
	return tcp__conn_send(tcp, peer->active, data, len) ? ND_OK : ND_NOMEM;
}

static NdStatus tcp_request_as_joiner(Transport *t, const uint8_t *join_key, const char *address,
									  uint64_t id, const uint8_t *data, size_t len,
									  uint32_t timeout_ms)
{
	Tcp *tcp = (Tcp *) t;

	tcp->now = tcp__now_us() / 1000;
	return tcp__request_ask(tcp, join_key, address, id, data, len, timeout_ms);
}

static NdStatus tcp_request(Transport *t, const char *address, uint64_t id, const uint8_t *data,
							size_t len, uint32_t timeout_ms)
{
	return tcp_request_as_joiner(t, NULL, address, id, data, len, timeout_ms);
}

static NdStatus tcp_answer(Transport *t, uint64_t id, const uint8_t *data, size_t len)
{
	Tcp *tcp = (Tcp *) t;

	tcp->now = tcp__now_us() / 1000;
	return tcp__request_answer(tcp, id, data, len);
}

static void tcp_set_trust(Transport *t, const TransportTrust *trust)
{
	tcp__set_trust((Tcp *) t, trust);
}

static void tcp_link(Transport *t, NdNodeId id, TransportLink *out)
{
	const Peer *peer = tcp__peer_find((Tcp *) t, id);

	out->protection = peer != NULL ? tcp__protection((Tcp *) t, peer) : TRANSPORT_NOT_CONNECTED;
	out->grpc = out->protection != TRANSPORT_NOT_CONNECTED && peer->active->carrier != NULL;
	out->refused = peer != NULL && peer->active == NULL && peer->refused_at != 0 &&
				   ((Tcp *) t)->now - peer->refused_at < REFUSAL_MS;
	out->via = 0;
	snprintf(out->problem, sizeof out->problem, "%s",
			 peer != NULL && out->protection == TRANSPORT_NOT_CONNECTED ? peer->problem : "");
}

static bool tcp_traffic(Transport *t, NdNodeId id, TransportTraffic *out)
{
	const Peer *peer = tcp__peer_find((Tcp *) t, id);
	struct tcp_info info;
	socklen_t len = sizeof info;

	if (peer == NULL || peer->active == NULL ||
		getsockopt(peer->active->watch.fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 ||
		len < offsetof(struct tcp_info, tcpi_dsack_dups) + sizeof info.tcpi_dsack_dups)
		return false;
	*out = (TransportTraffic){.sent_count = info.tcpi_data_segs_out,
							  .lost_count = info.tcpi_total_retrans - info.tcpi_dsack_dups,
							  .acknowledged_bytes = info.tcpi_bytes_acked,
							  .round_trip_us = info.tcpi_rtt,
							  .round_trip_us_min = info.tcpi_min_rtt};
	return true;
}

/* ---- create and destroy ---- */

static void release(Tcp *tcp)
{
	for (int i = 0; i < LISTENERS_MAX; i++)
		if (tcp->listeners[i].fd > 0)
			close(tcp->listeners[i].fd);
	while (tcp->conns != NULL)
	{
		Conn *c = tcp->conns;

		tcp->conns = c->next;
		tcp__conn_free(tcp, c);
	}
	tcp__grpc_stop(tcp);
	tcp__peers_free(tcp);
	tcp__requests_free(tcp);
	tcp__tls_close(tcp);
	if (tcp->timer.fd > 0)
		close(tcp->timer.fd);
	if (tcp->epoll >= 0)
		close(tcp->epoll);
	nd_free((void *) tcp->config.listen);
	nd_free((void *) tcp->config.tls_cert_file);
	nd_free((void *) tcp->config.tls_key_file);
	nd_free((void *) tcp->config.tls_ca_file);
	nd_free((void *) tcp->config.node_key_file);
	nd_free((void *) tcp->config.address);
	explicit_bzero(tcp->trust.join_key, sizeof tcp->trust.join_key);
	nd_free(tcp);
}

/*
 * Wait until the peer has received everything that was sent. Incoming data is read and discarded,
 * because closing a socket with unread data resets the connection, and the peer could lose the last
 * frames.
 */
static void drain_connection(Tcp *tcp, Conn *c, int64_t until)
{
	int in_flight = 1;

	/* gRPC needs the incoming data for its flow control. The driver receives none of it. */
	while (c->carrier != NULL && c->state != CONN_CLOSED && !tcp__grpc_flush(tcp, c) &&
		   tcp->now < until)
	{
		struct pollfd p = {.fd = c->watch.fd, .events = POLLIN};

		(void) poll(&p, 1, 1);
		c->watch.ready(tcp, &c->watch, EPOLLIN | EPOLLOUT);
		tcp->now = tcp__now_us() / 1000;
	}
	while (c->state == CONN_UP && in_flight > 0 && tcp->now < until)
	{
		struct pollfd p = {.fd = c->watch.fd, .events = POLLIN};
		ssize_t n;

		tcp__conn_flush(tcp, c);
		if (tcp__conn_unsent(c) == 0 && ioctl(c->watch.fd, SIOCOUTQ, &in_flight) != 0)
			break;
		do
			n = recv(c->watch.fd, c->in, c->in_cap, MSG_DONTWAIT);
		while (n > 0);
		if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
			break;
		if (in_flight > 0 || tcp__conn_unsent(c) > 0)
			(void) poll(&p, 1, 1);
		tcp->now = tcp__now_us() / 1000;
	}
}

static void tcp_destroy(Transport *t)
{
	Tcp *tcp = (Tcp *) t;
	int64_t until;

	tcp->now = tcp__now_us() / 1000;
	until = tcp->now + tcp->config.drain_ms;
	for (Conn *c = tcp->conns; c != NULL; c = c->next)
		drain_connection(tcp, c, until);
	release(tcp);
}

static const TransportOps tcp_ops = {
	.set_peer = tcp_set_peer,
	.remove_peer = tcp_remove_peer,
	.send = tcp_send,
	.connected = tcp_connected,
	.request = tcp_request,
	.answer = tcp_answer,
	.fd = tcp_fd,
	.poll = tcp_poll,
	.destroy = tcp_destroy,
	.set_trust = tcp_set_trust,
	.link = tcp_link,
	.traffic = tcp_traffic,
	.certificates = tcp__tls_certificates,
	.request_as_joiner = tcp_request_as_joiner,
};

/* Replace *text with a copy, unless it is NULL. Returns false if memory runs out. */
static bool copy_text(const char **text)
{
	size_t bytes = *text != NULL ? strlen(*text) + 1 : 0;
	char *copy = bytes > 0 ? nd_alloc(bytes) : NULL;

	if (copy != NULL)
		memcpy(copy, *text, bytes);
	*text = copy;
	return copy != NULL || bytes == 0;
}

static bool copy_config(Tcp *tcp, const TransportConfig *config)
{
	bool good;

	tcp->config = *config;
	good = copy_text(&tcp->config.listen);
	good = copy_text(&tcp->config.tls_cert_file) && good;
	good = copy_text(&tcp->config.tls_key_file) && good;
	good = copy_text(&tcp->config.tls_ca_file) && good;
	good = copy_text(&tcp->config.node_key_file) && good;
	good = copy_text(&tcp->config.address) && good;
	if (config->send_queue_bytes_max == 0)
		tcp->config.send_queue_bytes_max = SEND_QUEUE_DEFAULT_BYTES;
	if (config->keepalive_ms == 0)
		tcp->config.keepalive_ms = KEEPALIVE_DEFAULT_MS;
	if (config->drain_ms == 0)
		tcp->config.drain_ms = DRAIN_DEFAULT_MS;
	return good;
}

static NdStatus start(Tcp *tcp, char *error, size_t error_len)
{
	int fds[LISTENERS_MAX];
	unsigned n;
	NdStatus status;

	tcp->epoll = epoll_create1(EPOLL_CLOEXEC);
	tcp->timer.ready = timer_ready;
	if (tcp->epoll < 0 ||
		!tcp__watch(tcp, &tcp->timer, timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC),
					EPOLLIN))
	{
		snprintf(error, error_len, "could not create an epoll instance or a timer: %s",
				 strerror(errno));
		return ND_IO;
	}
	status = tcp__tls_open(tcp, &tcp->config, error, error_len);
	if (status == ND_OK && tcp->config.grpc && !tcp__grpc_start(tcp, error, error_len))
		return ND_INVALID;
	if (status != ND_OK || tcp->config.listen == NULL)
		return status;
	n = tcp__listen(tcp->config.listen, fds, error, error_len);
	for (unsigned i = 0; i < n; i++)
	{
		tcp->listeners[i].ready = accept_ready;
		(void) tcp__watch(tcp, &tcp->listeners[i], fds[i], EPOLLIN);
	}
	return n > 0 ? ND_OK : ND_IO;
}

NdStatus transport_tcp_create(const TransportConfig *config, const TransportCallbacks *callbacks,
							  Transport **out, char *error, size_t error_len)
{
	Tcp *tcp = nd_zalloc(sizeof *tcp);
	NdStatus status = ND_NOMEM;

	snprintf(error, error_len, "out of memory");
	if (tcp == NULL)
		return status;
	tcp->base.ops = &tcp_ops;
	tcp->callbacks = *callbacks;
	tcp->hello = hello_own(config->cluster_id, config->self, config->incarnation);
	tcp->epoll = -1;
	tcp->timer_at = INT64_MAX;
	tcp->now = tcp__now_us() / 1000;
	tcp->swept = true;
	if (copy_config(tcp, config))
		status = start(tcp, error, error_len);
	if (status == ND_OK)
		*out = &tcp->base;
	else
		release(tcp);
	return status;
}
