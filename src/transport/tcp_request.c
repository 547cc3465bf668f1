/*
 * tcp_request.c: one-shot requests, such as joins and the messages of a node copy.
 *
 * A connection carries one request at a time: a message and its answer. Closing the connection
 * cancels the request. An idle connection is kept for IDLE_MS, so a node copy needs few handshakes.
 * If the other side runs a release without this protocol and the cluster allows that, the request
 * is retried on a legacy connection. It has not been sent at that point.
 *
 * Invariants:
 * 1. Every accepted request() gets exactly one `answer` callback, from poll().
 * 2. Both sides check the other's credentials again for each request, so an open connection does
 *    not outlive a removal or a revocation.
 * 3. At most REQUESTS_MAX requests are open in each direction.
 * 4. A request that a member sends as a joining server has a connection of its own, which is never
 *    a legacy connection.
 */
#include "tcp_internal.h"

#include <stdio.h>
#include <string.h>

#define REQUESTS_MAX 64
#define REQUEST_AGE_MAX_MS 60000
#define IDLE_MS 5000
#define SERVED_IDLE_MS (2 * IDLE_MS) /* longer, so that the dialer closes first */
#define SERVED_CONNS_MAX 256

struct Request
{
	Request *next;
	uint64_t id;
	int64_t deadline;
	Dialer dialer;
	Conn *conn;
	bool reached_node;
	bool legacy;
	bool failed;
	bool as_joiner;
	uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES];
	char why[TEXT_BYTES];
	char address[ADDRESS_BYTES];
	size_t len;
	uint8_t data[];
};

/* ---- sending requests ---- */

static void free_request(Request *r)
{
	tcp__dialer_reset(&r->dialer);
	explicit_bzero(r->data, r->len); /* a join request contains the token */
	explicit_bzero(r->join_key, sizeof r->join_key);
	nd_free(r);
}

static void finish_request(Tcp *tcp, Request *r, bool ok, const void *data, size_t len)
{
	Request **link = &tcp->requests;

	while (*link != r)
		link = &(*link)->next;
	*link = r->next;
	tcp->n_requests--;
	if (tcp->callbacks.answer != NULL)
		tcp->callbacks.answer(tcp->callbacks.ctx, r->id, ok, data, len);
	free_request(r);
}

/* The timers report the failure. */
static void fail_request(Tcp *tcp, Request *r, const char *why)
{
	r->failed = true;
	snprintf(r->why, sizeof r->why, "%s", why);
	tcp__wake_at(tcp, tcp->now);
}

static void attach_request(Conn *c, Request *r)
{
	c->for_requests = true;
	c->request = r;
	c->deadline = r->deadline;
	r->conn = c;
}

static Request *detach_request(Conn *c)
{
	Request *r = c->request;

	c->request = NULL;
	if (r != NULL)
		r->conn = NULL;
	return r;
}

bool tcp__request_is_legacy(const Conn *c)
{
	return c->request->legacy;
}

const uint8_t *tcp__request_join_key(const Conn *c)
{
	return c->request != NULL && c->request->as_joiner ? c->request->join_key : NULL;
}

uint32_t tcp__request_bytes_max(const Conn *c)
{
	return c->dialled || c->is_member ? REQUEST_BYTES_MAX : IN_BYTES - LENGTH_BYTES;
}

void tcp__request_send(Tcp *tcp, Conn *c)
{
	Request *r = c->request;

	c->state = CONN_REQUEST_OPEN;
	/* A legacy request is sent before the other side has shown that it is a node. */
	r->reached_node = r->reached_node || !r->legacy;
	tcp__dialer_reset(&r->dialer);
	if (c->carrier != NULL)
		tcp__conn_hello(tcp, c); /* each request is a call of its own */
	if (c->state != CONN_CLOSED)
		(void) tcp__conn_send(tcp, c, r->data, r->len);
}

static Conn *find_idle_connection(Tcp *tcp, const char *address)
{
	char why[TEXT_BYTES];

	for (Conn *c = tcp->conns; c != NULL; c = c->next)
	{
		if (!c->dialled || c->state != CONN_REQUEST_IDLE || strcmp(c->address, address) != 0)
			continue;
		tcp__tls_refresh(tcp);
		if (tcp__check_listener(tcp, c, why, sizeof why))
			return c;
		tcp__peer_close(tcp, c, why);
	}
	return NULL;
}

static void connect_request(Tcp *tcp, Request *r)
{
	const char *why;
	Conn *c = tcp__dialer_connect(tcp, &r->dialer, r->address, &why);

	if (c != NULL)
		attach_request(c, r);
	else if (why != NULL)
		fail_request(tcp, r, why);
}

NdStatus tcp__request_ask(Tcp *tcp, const uint8_t *join_key, const char *address, uint64_t id,
						  const uint8_t *data, size_t len, uint32_t timeout_ms)
{
	Request *r;
	Conn *c;

	if (address == NULL || address[0] == '\0' || timeout_ms == 0 ||
		(join_key != NULL && tcp__allows_legacy(tcp)))
		return ND_INVALID;
	if (len > REQUEST_BYTES_MAX || strlen(address) >= ADDRESS_BYTES)
		return ND_TOOBIG;
	if (tcp->n_requests >= REQUESTS_MAX)
		return ND_BUSY;
	r = nd_alloc(sizeof *r + len);
	if (r == NULL)
		return ND_NOMEM;
	*r = (Request){.next = tcp->requests, .id = id, .deadline = tcp->now + timeout_ms, .len = len};
	snprintf(r->address, sizeof r->address, "%s", address);
	if (len > 0)
		memcpy(r->data, data, len);
	r->as_joiner = join_key != NULL;
	if (r->as_joiner)
		memcpy(r->join_key, join_key, sizeof r->join_key);
	tcp->requests = r;
	tcp->n_requests++;
	c = r->as_joiner ? NULL : find_idle_connection(tcp, address);
	if (c != NULL)
	{
		attach_request(c, r);
		tcp__request_send(tcp, c);
	}
	tcp__wake_at(tcp, c != NULL ? r->deadline : tcp->now); /* the timers connect */
	return ND_OK;
}

void tcp__request_closed(Tcp *tcp, Conn *c, const char *why)
{
	bool connecting = c->state == CONN_CONNECTING;
	Request *r = detach_request(c);

	if (r == NULL)
		return;
	if (tcp->now >= r->deadline)
		fail_request(tcp, r,
					 r->reached_node || r->legacy ? TRANSPORT_UNANSWERED
												  : "the connection timed out");
	else if (connecting && r->dialer.left != NULL)
		tcp__wake_at(tcp, tcp->now); /* try the name's next address */
	else
		fail_request(tcp, r, r->legacy && !r->reached_node ? NOT_A_NODE_PORT : why);
}

void tcp__request_foreign(Tcp *tcp, Conn *c, bool is_node)
{
	Request *r = detach_request(c);

	tcp__peer_close(tcp, c, "the peer uses a different protocol");
	r->reached_node = is_node;
	r->legacy = true;
	tcp__dialer_reset(&r->dialer); /* the timers connect again */
	if (!tcp__allows_legacy(tcp))
		fail_request(tcp, r,
					 is_node ? "the node runs an older version of nodedb" : NOT_A_NODE_PORT);
}

static Request *find_failed_request(const Tcp *tcp)
{
	Request *r = tcp->requests;

	while (r != NULL && !r->failed)
		r = r->next;
	return r;
}

int64_t tcp__requests_timers(Tcp *tcp)
{
	int64_t next = INT64_MAX;
	Request *r;

	for (r = tcp->requests; r != NULL; r = r->next)
	{
		int64_t at;

		if (r->failed)
			continue;
		if (r->conn == NULL && tcp->now >= r->deadline)
			fail_request(tcp, r, "could not resolve the host name in time");
		else if (r->conn == NULL)
			connect_request(tcp, r);
		at = r->conn != NULL ? r->deadline : tcp->now + LOOKUP_MS;
		next = at < next ? at : next;
	}
	while ((r = find_failed_request(tcp)) != NULL)
	{
		/* A joining server needs the cause, but members keep asking for nodes that are down. */
		if (tcp__worth_saying(tcp, r->address, "request failed"))
			tcp__log(tcp, tcp->hello.node == 0 ? 1 : 0, "request to %s failed: %s", r->address,
					 r->why);
		finish_request(tcp, r, false, r->why, strlen(r->why));
	}
	return next;
}

void tcp__requests_free(Tcp *tcp)
{
	while (tcp->requests != NULL)
	{
		Request *r = tcp->requests;

		tcp->requests = r->next;
		free_request(r);
	}
}

/* ---- serving requests ---- */

static void become_idle(Tcp *tcp, Conn *c)
{
	c->state = CONN_REQUEST_IDLE;
	c->deadline = tcp->now + (c->dialled ? IDLE_MS : SERVED_IDLE_MS);
	tcp__wake_at(tcp, c->deadline);
}

static unsigned count_served(const Tcp *tcp, ConnState state)
{
	unsigned n = 0;

	for (const Conn *c = tcp->conns; c != NULL; c = c->next)
		n += !c->dialled && c->state == state;
	return n;
}

static void serve_request(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	char why[TEXT_BYTES];

	tcp__tls_refresh(tcp);
	/* The caller's next connection gets the reason in its handshake. */
	if (tcp__check_caller(tcp, c, why, sizeof why) != 0 ||
		count_served(tcp, CONN_REQUEST_OPEN) >= REQUESTS_MAX ||
		(c->is_member && tcp->callbacks.request == NULL))
	{
		tcp__peer_close(tcp, c, "the request cannot be served");
		return;
	}
	c->state = CONN_REQUEST_OPEN;
	c->served_id = ++tcp->last_request_id;
	c->deadline = tcp->now + REQUEST_AGE_MAX_MS;
	if (c->is_member)
		tcp->callbacks.request(tcp->callbacks.ctx, c->served_id, data, len);
	else
		tcp->callbacks.join_request(tcp->callbacks.ctx, c->served_id, data, len);
}

NdStatus tcp__request_answer(Tcp *tcp, uint64_t id, const uint8_t *data, size_t len)
{
	if (len > REQUEST_BYTES_MAX)
		return ND_TOOBIG;
	for (Conn *c = tcp->conns; c != NULL; c = c->next)
	{
		if (c->dialled || c->state != CONN_REQUEST_OPEN || c->served_id != id)
			continue;
		become_idle(tcp, c);
		return tcp__conn_send(tcp, c, data, len) ? ND_OK : ND_NOMEM;
	}
	return ND_NOTFOUND;
}

/* ---- messages ---- */

void tcp__request_greeted(Tcp *tcp, Conn *c, const Hello *theirs)
{
	char why[TEXT_BYTES];
	bool fits = hello_fits(&tcp->hello, theirs, true, why, sizeof why);

	if (c->dialled && fits)
		tcp__request_send(tcp, c);
	else if (c->dialled)
		tcp__reject(tcp, c, why);
	else if (!fits)
		tcp__refuse(tcp, c, REFUSAL_FINAL, why);
	else if (count_served(tcp, CONN_REQUEST_IDLE) >= SERVED_CONNS_MAX)
		tcp__peer_close(tcp, c, "too many connections for requests");
	else
	{
		become_idle(tcp, c);
		tcp__conn_hello(tcp, c);
	}
}

void tcp__request_message(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	if (c->dialled && c->state == CONN_REQUEST_OPEN)
	{
		Request *r = detach_request(c);

		if (r->as_joiner)
			tcp__peer_close(tcp, c, "the request was answered");
		else
			become_idle(tcp, c);
		finish_request(tcp, r, true, data, len);
	}
	/* A caller that does not read its answers must not make them pile up. */
	else if (!c->dialled && c->state == CONN_REQUEST_IDLE && tcp__conn_unsent(c) == 0)
		serve_request(tcp, c, data, len);
	else
		tcp__peer_close(tcp, c, "the peer sent a message out of turn");
}
