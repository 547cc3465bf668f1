/*
 * tcp_conn.c: one connection: its state machine (tcp_internal.h), buffers and message framing.
 *
 * Invariants:
 * 1. Bytes that the socket does not accept wait in `out`, and later messages queue after them.
 * 2. The receive buffer grows with the bytes that have arrived, never with an announced length.
 * 3. A message's length is validated before any of the message is stored.
 */
#include "tcp_internal.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include "channel.h"

#define KEPT_BYTES_MAX (1U << 20) /* a larger buffer is freed when it is empty */
#define TLS_HANDSHAKE_RECORD 0x16

static void put_length(uint8_t *p, uint32_t value)
{
	for (unsigned i = 0; i < LENGTH_BYTES; i++)
		p[i] = (uint8_t) (value >> (8 * i));
}

static uint32_t get_length(const uint8_t *p)
{
	return p[0] | (uint32_t) p[1] << 8 | (uint32_t) p[2] << 16 | (uint32_t) p[3] << 24;
}

/* ---- sending ---- */

size_t tcp__conn_unsent(const Conn *c)
{
	return c->out.len - c->out_at;
}

static void write_output(Tcp *tcp, Conn *c)
{
	while (tcp__conn_unsent(c) > 0)
	{
		const uint8_t *data = c->out.data + c->out_at;
		ssize_t n = c->ssl != NULL
						? tls_send(c->ssl, data, tcp__conn_unsent(c))
						: send(c->watch.fd, data, tcp__conn_unsent(c), MSG_NOSIGNAL | MSG_DONTWAIT);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
		{
			/* The socket is full, or it is broken and the next read will detect that. */
			tcp__want(tcp, &c->watch, EPOLLIN | (errno == EAGAIN ? EPOLLOUT : 0));
			return;
		}
		c->out_at += (size_t) n;
		c->sent_at = tcp->now;
	}
	c->out_at = 0;
	if (c->out.cap > KEPT_BYTES_MAX)
		nd_buf_free(&c->out);
	nd_buf_reset(&c->out);
	tcp__want(tcp, &c->watch, EPOLLIN);
	if (c->state == CONN_REFUSING && c->carrier == NULL)
		shutdown(c->watch.fd, SHUT_WR);
}

void tcp__conn_flush(Tcp *tcp, Conn *c)
{
	if (!c->held)
		write_output(tcp, c);
	if (c->carrier != NULL)
		tcp__grpc_watch(tcp, c);
}

/* Write without blocking, and return the number of bytes written. */
static size_t write_now(Tcp *tcp, Conn *c, struct iovec *parts, size_t n_parts)
{
	struct msghdr m = {.msg_iov = parts, .msg_iovlen = n_parts};
	ssize_t n = sendmsg(c->watch.fd, &m, MSG_NOSIGNAL | MSG_DONTWAIT);

	c->sent_at = tcp->now;
	return n < 0 ? 0 : (size_t) n;
}

static bool conn_write(Tcp *tcp, Conn *c, const uint8_t *head, size_t head_len, const uint8_t *data,
					   size_t len)
{
	struct iovec parts[2] = {{(void *) head, head_len}, {(void *) data, len}};
	size_t done = 0;

	if (c->poll != tcp->polls)
		c->burst = 0;
	c->poll = tcp->polls;
	c->burst++;
	if (c->out_at > c->out.len / 2)
	{
		memmove(c->out.data, c->out.data + c->out_at, tcp__conn_unsent(c));
		c->out.len -= c->out_at;
		c->out_at = 0;
	}
	if (c->ssl == NULL && tcp__conn_unsent(c) == 0 && c->burst <= BURST_MAX)
		done = write_now(tcp, c, parts, len > 0 ? 2 : 1);
	if (done == head_len + len)
		return true;
	if (done < head_len)
		nd_buf_bytes(&c->out, head + done, head_len - done);
	done = done < head_len ? 0 : done - head_len;
	if (len > done)
		nd_buf_bytes(&c->out, data + done, len - done);
	if (c->out.failed)
	{
		tcp__peer_close(tcp, c, "out of memory");
		return false;
	}
	if (c->held || c->for_requests)
		tcp__conn_flush(tcp, c);
	else if (c->ssl != NULL && (c->burst <= BURST_MAX || tcp__conn_unsent(c) >= IN_BYTES))
		tcp__conn_flush(tcp, c);
	else
		tcp__want(tcp, &c->watch, EPOLLIN | EPOLLOUT);
	return true;
}

bool tcp__conn_send(Tcp *tcp, Conn *c, const void *data, size_t len)
{
	uint8_t head[LENGTH_BYTES];

	put_length(head, (uint32_t) len);
	if (c->carrier != NULL)
		return tcp__grpc_send(tcp, c, ITEM_MESSAGE, head, c->for_requests ? 0 : sizeof head, data,
							  len);
	return conn_write(tcp, c, head, sizeof head, data, len);
}

void tcp__conn_send_raw(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	(void) conn_write(tcp, c, data, len, NULL, 0);
}

void tcp__conn_signal(Tcp *tcp, Conn *c, uint32_t signal)
{
	uint8_t head[LENGTH_BYTES];

	put_length(head, signal);
	if (c->carrier != NULL)
		(void) tcp__grpc_send(tcp, c, ITEM_MESSAGE, head, signal == SIGN_OF_LIFE ? 0 : sizeof head,
							  NULL, 0);
	else
		(void) conn_write(tcp, c, head, sizeof head, NULL, 0);
}

void tcp__conn_greet(Tcp *tcp, Conn *c, char kind, const char *text)
{
	char greeting[GREETING_BYTES_MAX];
	int len = snprintf(greeting, sizeof greeting, "%c%s", kind, text);

	if (c->carrier != NULL)
		tcp__grpc_greet(tcp, c, kind, text);
	else
		(void) tcp__conn_send(tcp, c, greeting,
							  (size_t) len < sizeof greeting ? (size_t) len : sizeof greeting - 1);
}

void tcp__conn_hello(Tcp *tcp, Conn *c)
{
	char text[HELLO_TEXT_BYTES];

	hello_write(&tcp->hello, text);
	tcp__conn_greet(tcp, c, GREETING_HELLO, text);
}

/* ---- receiving ---- */

/* Handle a connection that uses gRPC without TLS, or an unknown protocol. */
static void handle_other_protocol(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	if (c->dialled)
		tcp__peer_foreign(tcp, c, false);
	else if (memcmp(data, "PRI ", PREAMBLE_MAGIC_BYTES) != 0 || !tcp__allows_legacy(tcp))
		tcp__reject(tcp, c, preamble_describe_other(data, len));
	else
	{
		tcp__handshake_legacy(tcp, c);
		if (c->carrier != NULL)
			tcp__grpc_input(tcp, c, data, len);
	}
}

/* Is this caller beginning TLS without a preamble? OpenSSL must read those bytes itself. */
static bool begins_legacy_tls(const Tcp *tcp, const Conn *c)
{
	uint8_t first;

	return c->state == CONN_PREAMBLE && !c->dialled && c->in_len == 0 && tcp->tls != NULL &&
		   tcp__allows_legacy(tcp) && recv(c->watch.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT) == 1 &&
		   first == TLS_HANDSHAKE_RECORD;
}

/*
 * A backend of version 0.5 opens a connection with this preamble to forward a transaction. If the
 * connection is closed without an answer, the backend runs the transaction on its own node. Such a
 * connection is expected, so it is neither logged nor passed on to gRPC.
 */
#define FORWARDING_MAGIC "NDBS"
#define FORWARDING_PREAMBLE_BYTES 8

static void malformed(Tcp *tcp, Conn *c)
{
	if (c->state == CONN_GREETING && !c->dialled)
		tcp__refused(tcp, c->address, "the peer's handshake message is missing or malformed");
	tcp__peer_close(tcp, c, "the peer sent a malformed message");
}

static size_t consume_preamble(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	if (len < PREAMBLE_MAGIC_BYTES)
		return 0;
	if (memcmp(data, CHANNEL_MAGIC, PREAMBLE_MAGIC_BYTES) == 0 && !c->dialled)
		return tcp__channel_called(tcp, c, data, len);
	if (memcmp(data, FORWARDING_MAGIC, PREAMBLE_MAGIC_BYTES) == 0 && !c->dialled)
	{
		if (len < FORWARDING_PREAMBLE_BYTES)
			return 0;
		tcp__peer_close(tcp, c, "statement forwarding is no longer supported");
	}
	else if (memcmp(data, PREAMBLE_MAGIC, PREAMBLE_MAGIC_BYTES) != 0)
	{
		handle_other_protocol(tcp, c, data, len);
		return len;
	}
	else if (len < PREAMBLE_BYTES)
		return 0;
	else
		tcp__handshake_preamble(tcp, c, data, len);
	return PREAMBLE_BYTES;
}

static uint32_t message_bytes_max(const Conn *c)
{
	if (c->state == CONN_UP)
		return TRANSPORT_FRAME_BYTES_MAX;
	if (c->state == CONN_PROOF || c->state == CONN_GREETING)
		return GREETING_BYTES_MAX;
	return tcp__request_bytes_max(c);
}

static void handle_message(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	if (c->state == CONN_PROOF)
		tcp__handshake_proof(tcp, c, data, len);
	else if (c->state == CONN_GREETING)
		tcp__peer_greeted(tcp, c, data, len);
	else if (c->for_requests)
		tcp__request_message(tcp, c, data, len);
	else if (tcp->callbacks.frame != NULL)
		tcp->callbacks.frame(tcp->callbacks.ctx, c->peer->id, data, len);
}

static void handle_sign_of_life(Tcp *tcp, Conn *c)
{
	if (c->state == CONN_ACCEPTED)
		tcp__peer_up(tcp, c);
	else if (c->held && !c->dialled)
		tcp__upgrade_finish(tcp, c->peer);
}

/*
 * Consume the first item in data[0..len). *want gets the item's full size, as far as it is known.
 * Returns the number of bytes consumed, or 0 if the item is incomplete.
 */
static size_t consume_message(Tcp *tcp, Conn *c, const uint8_t *data, size_t len, size_t *want)
{
	uint32_t size;

	if (c->state == CONN_REFUSING)
		return len;
	*want = c->state == CONN_PREAMBLE ? PREAMBLE_BYTES : LENGTH_BYTES;
	if (c->state == CONN_PREAMBLE)
		return consume_preamble(tcp, c, data, len);
	if (len < LENGTH_BYTES)
		return 0;
	size = get_length(data);
	if (size == SIGN_OF_LIFE && (c->state == CONN_ACCEPTED || c->state == CONN_UP))
	{
		handle_sign_of_life(tcp, c);
		return LENGTH_BYTES;
	}
	if (size == END_OF_STREAM && c->state == CONN_UP)
	{
		tcp__upgrade_end_of_stream(tcp, c);
		return LENGTH_BYTES;
	}
	if (size > message_bytes_max(c) || c->state == CONN_ACCEPTED)
	{
		malformed(tcp, c);
		return len;
	}
	*want = LENGTH_BYTES + (size_t) size;
	if (len < *want)
		return 0;
	handle_message(tcp, c, data + LENGTH_BYTES, size);
	return *want;
}

void tcp__conn_take_batch(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	size_t at = 0;
	size_t took = 1;
	size_t want;

	if (c->for_requests)
	{
		tcp__request_message(tcp, c, data, len);
		return;
	}
	handle_sign_of_life(tcp, c);
	for (; at < len && took > 0 && c->state == CONN_UP; at += took)
		took = consume_message(tcp, c, data + at, len - at, &want);
	if (took == 0 || c->state == CONN_GREETING)
		malformed(tcp, c);
}

static bool resize(Tcp *tcp, Conn *c, size_t bytes)
{
	uint8_t *in = nd_realloc(c->in, bytes);

	if (in == NULL)
	{
		tcp__peer_close(tcp, c, "out of memory");
		return false;
	}
	c->in = in;
	c->in_cap = bytes;
	return true;
}

/* Consume all complete items. Returns false if the connection is closed or in its TLS handshake. */
static bool consume_messages(Tcp *tcp, Conn *c)
{
	size_t at = 0;
	size_t want = 0;

	while (at < c->in_len && c->state != CONN_CLOSED)
	{
		size_t took = c->in_len - at;

		if (c->carrier != NULL && c->state != CONN_REFUSING)
			tcp__grpc_input(tcp, c, c->in + at, took);
		else
			took = consume_message(tcp, c, c->in + at, took, &want);
		if (took == 0)
			break;
		at += took < c->in_len - at ? took : c->in_len - at;
	}
	if (c->state == CONN_CLOSED)
		return false;
	c->in_len -= at;
	if (c->in_len > 0 && at > 0)
		memmove(c->in, c->in + at, c->in_len);
	if (c->in_len == c->in_cap && want > c->in_cap)
		return resize(tcp, c, want < 2 * c->in_cap ? want : 2 * c->in_cap);
	if (c->in_len == 0 && c->in_cap > KEPT_BYTES_MAX)
		return resize(tcp, c, IN_BYTES);
	return c->state != CONN_TLS;
}

void tcp__conn_lost(Tcp *tcp, Conn *c, const char *why)
{
	if (c->dialled && c->state != CONN_UP)
		tcp__peer_failed(tcp, c, why);
	else
		tcp__peer_close(tcp, c, why);
}

static void handle_disconnect(Tcp *tcp, Conn *c, const char *why)
{
	if (c->dialled && c->state == CONN_PREAMBLE && c->in_len == 0)
		tcp__peer_foreign(tcp, c, true);
	else if (c->carrier == NULL || !tcp__grpc_linger(tcp, c))
		tcp__conn_lost(tcp, c, why);
}

/* Read and handle what has arrived. Returns true if more can probably be read at once. */
static bool receive_once(Tcp *tcp, Conn *c)
{
	char why[TEXT_BYTES];
	size_t room = c->in_cap - c->in_len;
	uint8_t *to = c->in + c->in_len;
	bool decrypt = c->ssl != NULL && c->state != CONN_REFUSING;
	ssize_t n = decrypt ? tls_receive(c->ssl, to, room) : recv(c->watch.fd, to, room, MSG_DONTWAIT);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return false;
	/* In TLS 1.3, a dialer learns only now that its certificate was refused. */
	if (n < 0 && errno == EPROTO && decrypt &&
		(c->state == CONN_PROOF || c->state == CONN_GREETING))
	{
		tls_explain_failure(c->ssl, why, sizeof why);
		tcp__reject(tcp, c, why);
		return false;
	}
	if (n <= 0)
	{
		handle_disconnect(tcp, c, n == 0 ? "closed by the other side" : strerror(errno));
		return false;
	}
	c->heard_at = tcp->now;
	c->in_len += (size_t) n;
	return consume_messages(tcp, c) && (decrypt ? SSL_has_pending(c->ssl) : (size_t) n == room);
}

static void receive(Tcp *tcp, Conn *c)
{
	int reads_max = c->ssl != NULL ? READS_MAX * (IN_BYTES / SSL3_RT_MAX_PLAIN_LENGTH) : READS_MAX;

	for (int i = 0; i < reads_max; i++)
		if (!receive_once(tcp, c))
			return;
	if (c->ssl == NULL || c->state == CONN_REFUSING)
		return;
	/* epoll does not know about the records that OpenSSL has read ahead, so finish those. */
	SSL_set_read_ahead(c->ssl, 0);
	while (receive_once(tcp, c) && c->state != CONN_REFUSING)
		;
	SSL_set_read_ahead(c->ssl, 1);
}

static void connected(Tcp *tcp, Conn *c)
{
	int error = 0;
	socklen_t len = sizeof error;

	(void) getsockopt(c->watch.fd, SOL_SOCKET, SO_ERROR, &error, &len);
	if (error != 0)
	{
		tcp__peer_failed(tcp, c, strerror(error));
		return;
	}
	tcp__want(tcp, &c->watch, EPOLLIN);
	tcp__handshake_begin(tcp, c);
}

static void conn_ready(Tcp *tcp, Watch *watch, uint32_t events)
{
	Conn *c = (Conn *) watch;

	if (c->state == CONN_CLOSED)
		return;
	if (c->state == CONN_CONNECTING)
	{
		connected(tcp, c);
		return;
	}
	if (begins_legacy_tls(tcp, c))
	{
		c->security = SECURITY_CERTIFICATE;
		tcp__handshake_legacy(tcp, c);
		return;
	}
	if (c->state == CONN_TLS)
	{
		tcp__handshake_tls(tcp, c);
		if (c->state != CONN_TLS && c->state != CONN_CLOSED && SSL_has_pending(c->ssl))
			receive(tcp, c);
		return;
	}
	if (events & EPOLLOUT)
		tcp__conn_flush(tcp, c);
	if (events & (EPOLLIN | EPOLLERR | EPOLLHUP))
		receive(tcp, c);
}

Conn *tcp__conn_new(Tcp *tcp, int fd, bool dialed, const char *address)
{
	Conn *c = nd_zalloc(sizeof *c);
	int one = 1;

	if (c != NULL)
		c->in = nd_alloc(IN_BYTES);
	if (c == NULL || c->in == NULL || !tcp__watch(tcp, &c->watch, fd, dialed ? EPOLLOUT : EPOLLIN))
	{
		if (c != NULL)
			nd_free(c->in);
		nd_free(c);
		close(fd);
		return NULL;
	}
	(void) setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	c->watch.ready = conn_ready;
	c->state = dialed ? CONN_CONNECTING : CONN_PREAMBLE;
	c->dialled = dialed;
	c->in_cap = IN_BYTES;
	c->heard_at = c->sent_at = tcp->now;
	nd_buf_init(&c->out);
	snprintf(c->address, sizeof c->address, "%s", address);
	c->next = tcp->conns;
	tcp->conns = c;
	return c;
}

void tcp__conn_free(Tcp *tcp, Conn *c)
{
	if (c->carrier != NULL)
		tcp__grpc_free(tcp, c->carrier);
	SSL_free(c->ssl);
	if (c->watch.fd >= 0)
		close(c->watch.fd);
	nd_buf_free(&c->out);
	nd_free(c->in);
	nd_free(c);
}
