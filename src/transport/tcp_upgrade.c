/*
 * tcp_upgrade.c: moves a plaintext link to a new TLS connection without interrupting the stream.
 * A peer_down from the leader would start an election, and all of a leader's links move at nearly
 * the same time.
 *
 * 1. The dialer opens the TLS connection and exchanges greetings while the old one is still in use.
 * 2. The dialer sends END_OF_STREAM on the old connection, and holds its frames in the new one.
 * 3. The listener receives that, answers with END_OF_STREAM, and holds its frames likewise.
 * 4. The dialer receives the answer, so it has all old frames. It releases its frames.
 * 5. The listener receives the first message on the new connection, and releases its frames.
 *
 * Invariant: no frame is written to the new connection before its receiver has consumed all frames
 * of the old one. If a connection fails or stays silent during these steps, the link goes down and
 * is dialed again, as after any other failure.
 */
#include "tcp_internal.h"

bool tcp__upgrade_is_due(const Tcp *tcp, const Peer *peer)
{
	return peer->active != NULL && peer->active->security == SECURITY_NONE &&
		   tcp__prefers_tls(tcp, peer);
}

bool tcp__upgrade_begin(Tcp *tcp, Conn *c)
{
	Peer *peer = c->peer;
	Conn *old = peer->active;

	if (old == NULL || old->security != SECURITY_NONE || c->security == SECURITY_NONE ||
		old->legacy || old->incarnation != c->incarnation)
		return false;
	c->state = CONN_UP;
	c->deadline = 0;
	c->held = true;
	peer->opening = NULL;
	peer->active = c;
	peer->retiring = old;
	tcp__conn_signal(tcp, c, SIGN_OF_LIFE);
	if (old->state == CONN_UP)
		tcp__conn_signal(tcp, old, END_OF_STREAM);
	return true;
}

void tcp__upgrade_finish(Tcp *tcp, Peer *peer)
{
	peer->active->held = false;
	if (peer->retiring != NULL)
		tcp__peer_close(tcp, peer->retiring, "replaced by a TLS connection");
	tcp__log(tcp, 1, "the connection to node %u now uses TLS%s", peer->id,
			 peer->active->carrier != NULL ? " and gRPC" : "");
	tcp__conn_flush(tcp, peer->active);
}

void tcp__upgrade_end_of_stream(Tcp *tcp, Conn *old)
{
	Peer *peer = old->peer;
	Conn *c = peer->opening;

	if (old->dialled && old == peer->retiring)
		tcp__upgrade_finish(tcp, peer);
	else if (old != peer->active || c == NULL || c->state != CONN_ACCEPTED ||
			 !tcp__upgrade_begin(tcp, c))
		tcp__peer_close(tcp, old, "the move to TLS was interrupted");
}

void tcp__upgrade_closed(Tcp *tcp, Conn *c, const char *why)
{
	Peer *peer = c->peer;
	Conn *old = peer->retiring;

	if (c == old)
	{
		peer->retiring = NULL;
		/* The listener already has all old frames, but the dialer may have lost some. */
		if (c->dialled && peer->active != NULL && peer->active->held)
			tcp__peer_close(tcp, peer->active, why);
	}
	else if (c->held && old != NULL)
		tcp__peer_close(tcp, old, why);
}
