/*
 * tcp_handshake.c: takes a new connection from the preamble to the greeting: negotiation, the TLS
 * handshake, the proof of the node key, and refusals.
 *
 * Invariants:
 * 1. A connection reaches CONN_GREETING only if tcp_trust.c has accepted the other side. Until then
 *    this node sends nothing about itself but the preamble, its credentials and a refusal.
 * 2. What a refused caller sends is discarded without being decrypted.
 */
#include "tcp_internal.h"

#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>

#include "tls_key.h"
#include "tls_proof.h"

#define REFUSING_MS 1000

/* ---- refusals ---- */

/* Closing at once could reset the connection before the caller has read the reason. */
static void begin_refusing(Tcp *tcp, Conn *c)
{
	c->state = CONN_REFUSING;
	c->deadline = tcp->now + REFUSING_MS;
	tcp__wake_at(tcp, c->deadline);
}

void tcp__refuse(Tcp *tcp, Conn *c, char kind, const char *why)
{
	if (kind == REFUSAL_FINAL)
		tcp__refused(tcp, c->address, why);
	else if (tcp__worth_saying(tcp, c->address, why))
		tcp__log(tcp, 1, "%s: %s%s", c->address, why,
				 kind == REFUSAL_REMOVED ? ""
										 : " (expected while that node joins or this node starts; "
										   "otherwise that node was removed)");
	tcp__peer_note_problem(tcp, c, why);
	begin_refusing(tcp, c);
	tcp__conn_greet(tcp, c, kind, why);
	if (c->state == CONN_REFUSING && tcp__conn_unsent(c) == 0 && c->carrier == NULL)
		shutdown(c->watch.fd, SHUT_WR);
}

void tcp__reject(Tcp *tcp, Conn *c, const char *why)
{
	tcp__refused(tcp, c->address, why);
	tcp__peer_note_problem(tcp, c, why);
	tcp__peer_close(tcp, c, why);
}

bool tcp__take_refusal(Tcp *tcp, Conn *c, const uint8_t *message, size_t len)
{
	char why[2 * TEXT_BYTES];
	int kind = len > 0 ? message[0] : 0;
	int at;

	if (!c->dialled ||
		(kind != REFUSAL_FINAL && kind != REFUSAL_TEMPORARY && kind != REFUSAL_REMOVED))
		return false;
	at = snprintf(why, sizeof why, kind == REFUSAL_FINAL ? "refused by the other side: " : "");
	for (size_t i = 1; i < len && (size_t) at < sizeof why - 1; i++)
		why[at++] = message[i] >= ' ' && message[i] <= '~' ? (char) message[i] : '?';
	why[at] = '\0';
	if (kind == REFUSAL_FINAL)
		tcp__reject(tcp, c, why);
	else
		tcp__peer_failed(tcp, c, why);
	if (kind == REFUSAL_REMOVED && c->for_requests && tcp__key_owner(tcp, c) != 0 &&
		tcp->callbacks.removed != NULL)
		tcp->callbacks.removed(tcp->callbacks.ctx);
	return true;
}

/* ---- authentication ---- */

bool tcp__agreed_on_grpc(const Conn *c)
{
	return (c->preamble.flags & c->peer_flags & PREAMBLE_GRPC) != 0;
}

static void authenticate(Tcp *tcp, Conn *c)
{
	char why[TEXT_BYTES];
	char refusal;

	if (!c->dialled && (refusal = tcp__check_caller(tcp, c, why, sizeof why)) != 0)
	{
		tcp__refuse(tcp, c, refusal, why);
		return;
	}
	if (c->dialled && !tcp__check_listener(tcp, c, why, sizeof why))
	{
		tcp__reject(tcp, c, why);
		return;
	}
	c->state = CONN_GREETING;
	if (c->legacy)
		tcp__grpc_begin(tcp, c);
	else if (c->dialled && !tcp__agreed_on_grpc(c))
		tcp__conn_hello(tcp, c);
	else if (!c->dialled && tcp__agreed_on_grpc(c))
	{
		tcp__conn_greet(tcp, c, GREETING_GRPC, "");
		if (c->state != CONN_CLOSED)
			tcp__grpc_begin(tcp, c);
	}
}

void tcp__handshake_proof(Tcp *tcp, Conn *c, const uint8_t *proof, size_t len)
{
	c->has_key = tls_proof_verify(c->ssl, proof, len, c->fingerprint);
	if (c->has_key)
		authenticate(tcp, c);
	else
		tcp__reject(tcp, c, "the peer could not prove that it has its node key");
}

static void send_proof(Tcp *tcp, Conn *c)
{
	uint8_t proof[TLS_PROOF_BYTES_MAX];
	size_t len = tls_proof_write(c->ssl, tcp->node_key, proof);

	c->state = CONN_PROOF;
	if (len > 0)
		(void) tcp__conn_send(tcp, c, proof, len);
	else
		tcp__reject(tcp, c, "could not sign with the node key, which needs TLS 1.3");
}

static void finish_tls(Tcp *tcp, Conn *c)
{
	if (c->security == SECURITY_NODE_KEY)
		c->has_key = tls_key_fingerprint(X509_get0_pubkey(SSL_get0_peer_certificate(c->ssl)),
										 c->fingerprint);
	if (c->security == SECURITY_JOIN_KEY && !SSL_session_reused(c->ssl))
		tcp__reject(tcp, c, "the peer does not know the join token");
	else if (c->security == SECURITY_NODE_KEY && !c->has_key)
		tcp__peer_close(tcp, c, "out of memory");
	else if (c->security == SECURITY_CERTIFICATE && tcp->node_key != NULL &&
			 (c->peer_flags & PREAMBLE_NODE_KEY))
		send_proof(tcp, c);
	else
		authenticate(tcp, c);
}

/* ---- TLS ---- */

/* Elapsed time would also charge callers for the time during which this process did not run. */
static int64_t cpu_time_us(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ts);
	return (int64_t) ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

static void fail_tls(Tcp *tcp, Conn *c, const char *why)
{
	if (c->dialled)
	{
		tcp__reject(tcp, c, why);
		return;
	}
	tcp__refused(tcp, c->address, why);
	tcp__peer_note_problem(tcp, c, why);
	begin_refusing(tcp, c); /* OpenSSL has sent the alert */
	tcp__conn_flush(tcp, c);
}

void tcp__handshake_tls(Tcp *tcp, Conn *c)
{
	char why[TEXT_BYTES];
	int64_t began = cpu_time_us();
	TlsResult result;

	if (!c->dialled && tcp->now < tcp->tls_free_at)
	{
		tcp__want(tcp, &c->watch, 0); /* until a timer resumes the handshake */
		tcp__wake_at(tcp, tcp->tls_free_at);
		return;
	}
	result = tls_go_on(c->ssl, why, sizeof why);
	if (!c->dialled)
	{
		tcp->tls_free_at = tcp->now + (cpu_time_us() - began) * TLS_SHARE / 1000;
		c->claimed_node = server_name_read(SSL_get_servername(c->ssl, TLSEXT_NAMETYPE_host_name));
	}
	if (result == TLS_FAILED)
		fail_tls(tcp, c, why);
	else if (result == TLS_CLOSED && c->dialled)
		tcp__peer_failed(tcp, c, why);
	else if (result == TLS_CLOSED)
		tcp__peer_close(tcp, c, why);
	else
		tcp__want(tcp, &c->watch, result == TLS_WRITES ? EPOLLOUT : EPOLLIN);
	if (result == TLS_DONE)
		finish_tls(tcp, c);
}

static void begin_security(Tcp *tcp, Conn *c)
{
	if (c->security == SECURITY_NONE)
		authenticate(tcp, c);
	else if (!tcp__tls_begin(tcp, c))
		tcp__peer_close(tcp, c, "out of memory");
	else
	{
		c->state = CONN_TLS;
		if (c->dialled)
			tcp__handshake_tls(tcp, c);
	}
}

void tcp__handshake_legacy(Tcp *tcp, Conn *c)
{
	c->legacy = true;
	begin_security(tcp, c);
}

/* ---- the preamble ---- */

static Preamble own_preamble(const Tcp *tcp, const Conn *c)
{
	Preamble preamble = {.certificate = tcp->tls != NULL, .flags = PREAMBLE_HAS_FLAGS};

	if (tcp->node_key != NULL)
		preamble.flags |= PREAMBLE_NODE_KEY;
	if (tcp->trust.require_tls)
		preamble.flags |= PREAMBLE_REQUIRES_TLS;
	if (c->dialled && tcp__prefers_tls(tcp, c->peer))
		preamble.flags |= PREAMBLE_PREFERS_TLS;
	if (c->for_requests)
		preamble.flags |= PREAMBLE_REQUEST;
	if (tcp->config.grpc)
		preamble.flags |= PREAMBLE_GRPC;
	if (c->dialled ? tcp__is_joining(tcp) || tcp__request_join_key(c) != NULL
				   : tcp->trust.has_join_key)
		preamble.flags |= PREAMBLE_JOIN_KEY;
	return preamble;
}

static void send_preamble(Tcp *tcp, Conn *c, Preamble preamble)
{
	uint8_t bytes[PREAMBLE_BYTES];

	preamble_write(&preamble, bytes);
	tcp__conn_send_raw(tcp, c, bytes, sizeof bytes);
}

void tcp__handshake_begin(Tcp *tcp, Conn *c)
{
	bool legacy = c->for_requests ? tcp__request_is_legacy(c) : c->peer->try_legacy;

	if (c->peer != NULL)
		c->peer->try_legacy = false;
	c->state = CONN_PREAMBLE;
	if (legacy && tcp__allows_legacy(tcp))
	{
		c->security = tcp->tls != NULL ? SECURITY_CERTIFICATE : SECURITY_NONE;
		tcp__handshake_legacy(tcp, c);
		return;
	}
	c->preamble = own_preamble(tcp, c);
	send_preamble(tcp, c, c->preamble);
}

/* Every dialer without the join key is a member, and expects a node at this address. */
static bool turn_away_member(Tcp *tcp, Conn *c)
{
	if (tcp->hello.node != 0 || tcp->callbacks.member_called == NULL ||
		(c->peer_flags & PREAMBLE_JOIN_KEY) != 0)
		return false;
	tcp->callbacks.member_called(tcp->callbacks.ctx, c->address);
	tcp__peer_close(tcp, c, "this server is not a node");
	return true;
}

void tcp__handshake_preamble(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	Preamble theirs = preamble_read(data);
	bool has_flags = (theirs.flags & PREAMBLE_HAS_FLAGS) != 0;
	const char *problem;

	c->peer_flags = theirs.flags;
	if (!c->dialled)
	{
		c->for_requests = (theirs.flags & PREAMBLE_REQUEST) != 0;
		c->preamble = own_preamble(tcp, c);
		send_preamble(tcp, c,
					  (Preamble){c->preamble.certificate, has_flags ? c->preamble.flags : 0});
		if (c->state == CONN_CLOSED || turn_away_member(tcp, c))
			return;
	}
	else if (!has_flags && tcp__allows_legacy(tcp))
		c->preamble.flags &= (uint8_t) ~PREAMBLE_JOIN_KEY; /* release 0.5 has no join key */
	problem = preamble_negotiate(&c->preamble, &theirs, c->dialled, &c->security);
	/* A node that has just started may get its join key soon. */
	if (problem != NULL && c->dialled && c->security == SECURITY_JOIN_KEY && !theirs.certificate)
		tcp__peer_failed(tcp, c, problem);
	else if (problem != NULL)
		tcp__reject(tcp, c, problem);
	else if (c->dialled && c->for_requests && !has_flags)
		tcp__request_foreign(tcp, c, true);
	/* Neither side begins the TLS handshake before it has seen the other's preamble. */
	else if (c->security != SECURITY_NONE && len > PREAMBLE_BYTES)
		tcp__peer_close(tcp, c, "the peer's preamble is malformed");
	else
		begin_security(tcp, c);
}
