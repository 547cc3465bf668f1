/*
 * tcp_peer.c: connects to members, checks their greetings and replaces stale connections.
 *
 * Each pair of nodes has one connection, which the node with the lower ID opens. Each side checks
 * the other's greeting. A peer's newest connection replaces an older one, whose failure has not
 * been noticed yet. However, a higher incarnation must wait until the previous one has disconnected
 * (hello_incarnation_fits()).
 *
 * A peer that does not know this protocol runs version 0.1, so the next attempt opens a legacy
 * connection. The attempt after that uses the preamble again, because the peer may have been
 * upgraded.
 *
 * With certificates, version 0.1 closes the connection without sending anything, and so does a proxy
 * in front of a node that is down. Two current nodes may therefore share a legacy connection, but
 * only until they have registered their keys.
 */
#include "tcp_internal.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define REDIAL_MIN_MS 50
#define REDIAL_MAX_MS 1000
#define DIAL_MIN_MS 1000 /* for one attempt; doubles to allow for slow networks */
#define DIAL_MAX_MS 8000
#define UNREACHABLE_QUIET_MS 600000 /* between identical log messages about a peer */

Peer *tcp__peer_find(const Tcp *tcp, NdNodeId id)
{
	Peer *peer = tcp->peers;

	while (peer != NULL && peer->id != id)
		peer = peer->next;
	return peer;
}

static bool dials(const Tcp *tcp, const Peer *peer)
{
	return tcp->hello.node < peer->id;
}

/* ---- up and down ---- */

static void report_peer_down(Tcp *tcp, Peer *peer)
{
	if (!peer->up_told)
		return;
	peer->up_told = false;
	if (tcp->callbacks.peer_down != NULL)
		tcp->callbacks.peer_down(tcp->callbacks.ctx, peer->id);
}

static void report_peer_up(Tcp *tcp, Peer *peer, uint32_t incarnation)
{
	peer->incarnation = incarnation;
	if (incarnation > peer->incarnation_seen)
		peer->incarnation_seen = incarnation;
	peer->redial_ms = peer->dial_ms = 0;
	peer->told = 0;
	peer->refused_at = 0;
	peer->problem[0] = '\0';
	peer->up_told = true;
	if (tcp->callbacks.peer_up != NULL)
		tcp->callbacks.peer_up(tcp->callbacks.ctx, peer->id, incarnation);
}

void tcp__peers_tell_down(Tcp *tcp)
{
	for (Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
		if (peer->active == NULL)
			report_peer_down(tcp, peer);
}

/* ---- disconnects ---- */

/* Schedule the next attempt, at once if the name has more addresses. */
static void redial_later(Tcp *tcp, Peer *peer)
{
	if (peer->dialer.left != NULL)
		peer->redial_at = tcp->now;
	else
	{
		peer->redial_ms = peer->redial_ms == 0 ? REDIAL_MIN_MS : peer->redial_ms * 2;
		if (peer->redial_ms > REDIAL_MAX_MS)
			peer->redial_ms = REDIAL_MAX_MS;
		peer->redial_at = tcp->now + peer->redial_ms;
	}
	tcp__wake_at(tcp, peer->redial_at);
}

void tcp__peer_close(Tcp *tcp, Conn *c, const char *why)
{
	Peer *peer = c->peer;

	if (c->state == CONN_CLOSED)
		return;
	if (c->state == CONN_UP && c != peer->retiring)
		tcp__log(tcp, 1, "connection to node %u ended: %s", peer->id, why);
	/* What was sent just before, for example to a removed node, must reach the kernel. */
	if (c->carrier != NULL)
		(void) tcp__grpc_flush(tcp, c);
	tcp__request_closed(tcp, c, why);
	c->state = CONN_CLOSED;
	if (c->watch.fd >= 0)
		close(c->watch.fd);
	c->watch.fd = -1;
	tcp->swept = false;
	tcp__wake_at(tcp, tcp->now); /* poll() reports and frees it */
	if (peer == NULL)
		return;
	if (peer->active == c)
		peer->active = NULL;
	if (peer->opening == c)
		peer->opening = NULL;
	if (c->dialled)
		redial_later(tcp, peer);
	tcp__upgrade_closed(tcp, c, why);
}

void tcp__peer_note_problem(Tcp *tcp, const Conn *c, const char *why)
{
	Peer *peer = c->peer != NULL ? c->peer : tcp__peer_find(tcp, c->claimed_node);

	if (peer == NULL)
		return;
	snprintf(peer->problem, sizeof peer->problem, "%s", why);
	if (peer->active == NULL || peer->active == c)
		peer->refused_at = tcp->now;
}

/* Log a connection failure, but rarely, because the peer may be down for weeks. */
static void log_unreachable(Tcp *tcp, Peer *peer, const char *why)
{
	uint64_t hash = nd_checksum(why, strlen(why), 0) | 1;

	snprintf(peer->problem, sizeof peer->problem, "%s", why);
	peer->try_legacy = false;
	if (hash == peer->told && tcp->now - peer->told_at < UNREACHABLE_QUIET_MS)
		return;
	peer->told = hash;
	peer->told_at = tcp->now;
	tcp__log(tcp, 1, "could not connect to node %u at %s: %s", peer->id, peer->address, why);
}

void tcp__peer_failed(Tcp *tcp, Conn *c, const char *why)
{
	if (c->peer != NULL && c->peer->dialer.left == NULL)
		log_unreachable(tcp, c->peer, why);
	tcp__peer_close(tcp, c, why);
}

void tcp__peer_foreign(Tcp *tcp, Conn *c, bool silent)
{
	Peer *peer = c->peer;
	/* Version 0.1 is silent only with certificates. A proxy must not cause a downgrade. */
	bool may_be_old = !silent || tcp->tls != NULL;
	const char *why = silent ? "closed by the other side" : "the peer uses a different protocol";

	if (c->for_requests && may_be_old)
		tcp__request_foreign(tcp, c, false);
	else if (c->for_requests)
		tcp__peer_close(tcp, c, NOT_A_NODE_PORT);
	else if (!may_be_old || !tcp__allows_legacy(tcp) || tcp__prefers_tls(tcp, peer))
		tcp__peer_failed(tcp, c, why);
	else
	{
		tcp__dialer_reset(&peer->dialer);
		tcp__peer_close(tcp, c, why);
		peer->try_legacy = true;
		peer->redial_at = tcp->now;
	}
}

/* ---- greetings ---- */

/* Return the peer's incarnation if it is connected and has recently sent data, or 0. */
static uint32_t live_incarnation(const Tcp *tcp, const Peer *peer)
{
	bool heard = peer->active != NULL &&
				 tcp->now - peer->active->heard_at < (int64_t) tcp->config.keepalive_ms;

	return heard ? peer->incarnation : 0;
}

static void handle_incoming_greeting(Tcp *tcp, Conn *c, const Hello *theirs)
{
	Peer *peer = tcp__peer_find(tcp, theirs->node);
	char why[TEXT_BYTES];
	char kind = REFUSAL_FINAL;

	if (!hello_fits(&tcp->hello, theirs, false, why, sizeof why))
		;
	else if (peer == NULL || !peer->wanted)
	{
		kind = REFUSAL_TEMPORARY;
		snprintf(why, sizeof why, "node %u " UNKNOWN_MEMBER " at node %u", theirs->node,
				 tcp->hello.node);
	}
	else if (dials(tcp, peer))
		snprintf(why, sizeof why,
				 "node %u must wait for a connection from node %u, which has the lower ID",
				 theirs->node, tcp->hello.node);
	else if (tcp__check_peer(tcp, c, peer, why, sizeof why) &&
			 hello_incarnation_fits(theirs, peer->incarnation_seen, live_incarnation(tcp, peer),
									why, sizeof why))
	{
		if (peer->opening != NULL)
			tcp__peer_close(tcp, peer->opening, "replaced by a newer connection");
		peer->opening = c;
		c->peer = peer;
		c->incarnation = theirs->incarnation;
		c->state = CONN_ACCEPTED;
		tcp__conn_hello(tcp, c);
		return;
	}
	c->claimed_node = theirs->node;
	tcp__refuse(tcp, c, kind, why);
}

static void handle_outgoing_greeting(Tcp *tcp, Conn *c, const Hello *theirs)
{
	char why[TEXT_BYTES];

	if (!hello_fits(&tcp->hello, theirs, false, why, sizeof why))
		;
	else if (theirs->node != c->peer->id)
		snprintf(why, sizeof why, "reached node %u instead of node %u", theirs->node, c->peer->id);
	else if (hello_incarnation_fits(theirs, c->peer->incarnation_seen, 0, why, sizeof why))
	{
		c->incarnation = theirs->incarnation;
		if (c->peer->active != NULL && c->security == SECURITY_NONE &&
			c->incarnation == c->peer->incarnation)
			tcp__peer_failed(tcp, c, "the node does not offer TLS");
		else if (!tcp__upgrade_begin(tcp, c))
		{
			tcp__conn_signal(tcp, c, SIGN_OF_LIFE);
			if (c->state != CONN_CLOSED)
				tcp__peer_up(tcp, c);
		}
		return;
	}
	tcp__reject(tcp, c, why);
}

void tcp__peer_greeted(Tcp *tcp, Conn *c, const uint8_t *greeting, size_t len)
{
	Hello theirs;

	if (len > 0 && greeting[0] == GREETING_HELLO && hello_read(greeting + 1, len - 1, &theirs))
	{
		if (c->for_requests)
			tcp__request_greeted(tcp, c, &theirs);
		else if (c->dialled)
			handle_outgoing_greeting(tcp, c, &theirs);
		else
			handle_incoming_greeting(tcp, c, &theirs);
	}
	else if (len > 0 && greeting[0] == GREETING_GRPC && c->dialled && tcp__agreed_on_grpc(c))
		tcp__grpc_begin(tcp, c);
	else if (!c->dialled)
		tcp__refuse(tcp, c, REFUSAL_FINAL, "the peer's handshake message is missing or malformed");
	else if (!tcp__take_refusal(tcp, c, greeting, len))
		tcp__peer_failed(tcp, c, "the peer's handshake message is missing or malformed");
}

void tcp__peer_up(Tcp *tcp, Conn *c)
{
	Peer *peer = c->peer;

	if (peer->active != NULL)
		tcp__peer_close(tcp, peer->active, "replaced by a newer connection");
	report_peer_down(tcp, peer);
	c->state = CONN_UP;
	c->deadline = 0;
	if (peer->opening == c)
		peer->opening = NULL;
	peer->active = c;
	peer->connection_count++;
	tcp__wake_at(tcp, tcp->now + tcp->config.keepalive_ms / 2);
	if (c->carrier != NULL)
		tcp__log(tcp, 1, "the connection to node %u uses gRPC", peer->id);
	report_peer_up(tcp, peer, c->incarnation);
}

/* ---- dialing ---- */

static void dial(Tcp *tcp, Peer *peer)
{
	const char *why;
	Conn *c = tcp__dialer_connect(tcp, &peer->dialer, peer->address, &why);

	if (c == NULL && why == NULL)
	{
		peer->redial_at = tcp->now + LOOKUP_MS;
		return;
	}
	if (c == NULL)
	{
		log_unreachable(tcp, peer, why);
		redial_later(tcp, peer);
		return;
	}
	peer->dial_ms =
		peer->dial_ms == 0 || peer->dial_ms >= DIAL_MAX_MS ? DIAL_MIN_MS : 2 * peer->dial_ms;
	c->deadline = tcp->now + peer->dial_ms;
	c->peer = peer;
	peer->opening = c;
}

int64_t tcp__peers_timers(Tcp *tcp)
{
	int64_t next = INT64_MAX;

	for (Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
	{
		int64_t at;

		if (!peer->wanted || !dials(tcp, peer) || peer->opening != NULL ||
			(peer->active != NULL && !tcp__upgrade_is_due(tcp, peer)))
			continue;
		if (peer->redial_at <= tcp->now)
			dial(tcp, peer);
		at = peer->opening != NULL ? peer->opening->deadline : peer->redial_at;
		if (at < next)
			next = at;
	}
	return next;
}

/* ---- members ---- */

static void hang_up(Tcp *tcp, Peer *peer, const char *why)
{
	if (peer->active != NULL)
		tcp__peer_close(tcp, peer->active, why);
	if (peer->opening != NULL)
		tcp__peer_close(tcp, peer->opening, why);
	peer->try_legacy = false;
	tcp->swept = false; /* poll() reports it */
	tcp__dialer_reset(&peer->dialer);
	peer->redial_at = peer->redial_ms = peer->dial_ms = 0;
	tcp__wake_at(tcp, tcp->now);
}

NdStatus tcp__peer_set(Tcp *tcp, NdNodeId id, const char *address)
{
	Peer *peer = tcp__peer_find(tcp, id);
	bool moved;

	if (peer == NULL)
	{
		peer = nd_zalloc(sizeof *peer);
		if (peer == NULL)
			return ND_NOMEM;
		peer->id = id;
		peer->next = tcp->peers;
		tcp->peers = peer;
	}
	moved = strcmp(peer->address, address) != 0;
	if (peer->wanted && !moved)
		return ND_OK;
	snprintf(peer->address, sizeof peer->address, "%s", address);
	if (dials(tcp, peer))
		hang_up(tcp, peer, "the node's address has changed");
	peer->wanted = true;
	return ND_OK;
}

NdStatus tcp__peer_remove(Tcp *tcp, NdNodeId id)
{
	Peer *peer = tcp__peer_find(tcp, id);

	if (peer == NULL || !peer->wanted)
		return ND_NOTFOUND;
	peer->wanted = false;
	hang_up(tcp, peer, "the node was removed");
	return ND_OK;
}

void tcp__peers_free(Tcp *tcp)
{
	while (tcp->peers != NULL)
	{
		Peer *peer = tcp->peers;

		tcp->peers = peer->next;
		tcp__dialer_reset(&peer->dialer);
		nd_free(peer);
	}
}
