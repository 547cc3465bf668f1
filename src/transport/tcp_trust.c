/*
 * tcp_trust.c: decides what the other side of a connection may do, given the credentials that it
 * has proved and the cluster's state (TransportTrust). README.md explains the rules.
 *
 * Invariants:
 * 1. Over TLS, a member with a registered key is accepted only with that key, and that key only as
 *    that member.
 * 2. A peer without a registered key is a member only while the cluster does not require TLS. If
 *    this node has company certificates, that peer also needs a certificate for a node.
 * 3. A caller that has only the join key, or only some certificate of the CA, can only ask to join.
 * 4. Open connections are checked again when the cluster's state changes.
 */
#include "tcp_internal.h"

#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#include "tls_checks.h"

#define UPGRADE_MS 5000 /* for a plaintext link to move to TLS once the cluster requires it */

/* ---- members and their keys ---- */

static const TransportMember *find_member(const Tcp *tcp, NdNodeId node)
{
	for (uint32_t i = 0; i < tcp->trust.n_members; i++)
		if (tcp->trust.members[i].node == node)
			return &tcp->trust.members[i];
	return NULL;
}

static bool has_key(const TransportMember *member)
{
	static const uint8_t none[TRANSPORT_FINGERPRINT_BYTES];

	return member != NULL && memcmp(member->fingerprint, none, sizeof none) != 0;
}

static bool proved_key_of(const Conn *c, const TransportMember *member)
{
	return c->has_key && has_key(member) &&
		   memcmp(member->fingerprint, c->fingerprint, sizeof c->fingerprint) == 0;
}

NdNodeId tcp__key_owner(const Tcp *tcp, const Conn *c)
{
	for (uint32_t i = 0; i < tcp->trust.n_members; i++)
		if (proved_key_of(c, &tcp->trust.members[i]))
			return tcp->trust.members[i].node;
	return 0;
}

bool tcp__is_joining(const Tcp *tcp)
{
	return tcp->hello.node == 0 && tcp->trust.has_join_key;
}

bool tcp__allows_legacy(const Tcp *tcp)
{
	return !tcp->trust.require_tls && (!tcp__is_joining(tcp) || tcp->trust.join_may_fall_back);
}

bool tcp__prefers_tls(const Tcp *tcp, const Peer *peer)
{
	if (tcp->node_key == NULL)
		return false;
	if (tcp->trust.require_tls)
		return true;
	if (peer != NULL)
		return has_key(find_member(tcp, peer->id));
	for (uint32_t i = 0; i < tcp->trust.n_members; i++)
		if (has_key(&tcp->trust.members[i]))
			return true;
	return false;
}

/* ---- checks ---- */

static bool certificate_names(const Conn *c, const char *address)
{
	return tls_names_node(SSL_get0_peer_certificate(c->ssl), address);
}

static bool certificate_names_any_node(const Tcp *tcp, const Conn *c)
{
	for (const Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
		if (peer->wanted && certificate_names(c, peer->address))
			return true;
	return certificate_names(c, NULL);
}

/* May a peer that has not proved a registered key act as a member? */
static bool allows_unregistered(const Tcp *tcp, const Conn *c)
{
	return !tcp->trust.require_tls && (tcp->tls == NULL || c->security == SECURITY_CERTIFICATE);
}

/* The checks that do not depend on which node the peer is. */
static bool check_security(const Tcp *tcp, const Conn *c, char *why, size_t why_len)
{
	const char *problem = NULL;

	if (c->security == SECURITY_NONE && tcp->trust.require_tls)
		problem = "the peer does not use TLS, but this cluster requires it";
	else if (tcp->tls != NULL && tls_has_revocation_list(tcp->tls->pem[TLS_CA]))
	{
		/* Otherwise a node could avoid its revocation by not presenting its certificate. */
		if (c->security == SECURITY_NODE_KEY)
			problem = "the peer does not use TLS certificates, which are required while "
					  "nodedb.tls_ca_file contains a revocation list";
		else if (c->security == SECURITY_CERTIFICATE &&
				 tls_is_revoked(tcp->tls->pem[TLS_CA], SSL_get0_peer_certificate(c->ssl)))
			problem = "the peer's certificate is revoked";
	}
	if (problem != NULL)
		snprintf(why, why_len, "%s", problem);
	return problem == NULL;
}

static bool check_node_key(const Tcp *tcp, const Conn *c, NdNodeId node, char *why, size_t why_len)
{
	const TransportMember *member = find_member(tcp, node);
	NdNodeId owner = tcp__key_owner(tcp, c);

	if (proved_key_of(c, member))
		return true;
	if (owner != 0)
		snprintf(why, why_len,
				 c->dialled ? "reached node %u instead of node %u"
							: "the caller has the key of node %u but claims to be node %u",
				 owner, node);
	else if (has_key(member) && c->security != SECURITY_NONE)
		snprintf(why, why_len,
				 "the server does not have the key of node %u; it belongs to another cluster, or "
				 "its node key was replaced",
				 node);
	else if (allows_unregistered(tcp, c))
		return true;
	else if (tcp->trust.require_tls)
		snprintf(why, why_len, "node %u has no registered key, but this cluster requires TLS",
				 node);
	else
		snprintf(why, why_len,
				 "node %u does not use TLS certificates and has no registered key; set "
				 "nodedb.tls_cert_file on it, or first turn TLS on for the whole cluster",
				 node);
	return false;
}

static bool check_name(const Conn *c, const char *address, char *why, size_t why_len)
{
	if (c->security != SECURITY_CERTIFICATE || certificate_names(c, address))
		return true;
	snprintf(why, why_len,
			 "the peer's certificate is issued neither for the name \"" TLS_NAME
			 "\" nor for the host in \"%s\"",
			 address);
	return false;
}

bool tcp__check_peer(const Tcp *tcp, const Conn *c, const Peer *peer, char *why, size_t why_len)
{
	return check_security(tcp, c, why, why_len) && check_node_key(tcp, c, peer->id, why, why_len) &&
		   check_name(c, peer->address, why, why_len);
}

bool tcp__check_listener(const Tcp *tcp, const Conn *c, char *why, size_t why_len)
{
	if (!c->for_requests)
		return tcp__check_peer(tcp, c, c->peer, why, why_len);
	if (c->security == SECURITY_JOIN_KEY)
		return true;
	if (!check_security(tcp, c, why, why_len))
		return false;
	if (tcp__key_owner(tcp, c) != 0)
		return true;
	if (c->legacy			   ? tcp__allows_legacy(tcp)
		: tcp__is_joining(tcp) ? c->security == SECURITY_CERTIFICATE
							   : allows_unregistered(tcp, c))
		return check_name(c, c->address, why, why_len);
	snprintf(why, why_len, "%s",
			 tcp->trust.require_tls
				 ? "the server does not have the key of any node of this cluster"
				 : "the peer does not use TLS certificates, but this server does");
	return false;
}

/* Explain why a caller that has not proved a registered key is refused. */
static char explain_refusal(const Tcp *tcp, const Conn *c, char *why, size_t why_len)
{
	NdNodeId node = c->claimed_node;

	if (!tcp->trust.require_tls && c->security == SECURITY_CERTIFICATE)
		snprintf(why, why_len,
				 "the peer's certificate is issued neither for the name \"" TLS_NAME
				 "\" nor for the host of a node");
	else if (node == 0 && tcp->trust.require_tls)
		snprintf(why, why_len,
				 "the caller does not have the key of any node of this cluster; a joining server "
				 "needs the cluster's current join token");
	else if (node == 0)
		snprintf(why, why_len, "the caller does not use TLS certificates, but node %u does",
				 tcp->hello.node);
	else if (find_member(tcp, node) != NULL || !tcp->trust.require_tls)
		(void) check_node_key(tcp, c, node, why, why_len);
	else if (node <= tcp->trust.highest_node)
	{
		snprintf(why, why_len, "node %u " UNKNOWN_MEMBER " at node %u, because it was removed",
				 node, tcp->hello.node);
		return REFUSAL_REMOVED;
	}
	else
	{
		snprintf(why, why_len, "node %u " UNKNOWN_MEMBER " at node %u", node, tcp->hello.node);
		return REFUSAL_TEMPORARY;
	}
	return REFUSAL_FINAL;
}

char tcp__check_caller(const Tcp *tcp, Conn *c, char *why, size_t why_len)
{
	bool by_certificate = c->security == SECURITY_CERTIFICATE;

	c->is_member = false;
	if (!check_security(tcp, c, why, why_len))
		return REFUSAL_FINAL;
	if (c->security != SECURITY_JOIN_KEY)
		c->is_member = tcp__key_owner(tcp, c) != 0 ||
					   (allows_unregistered(tcp, c) &&
						(!by_certificate || certificate_names_any_node(tcp, c)));
	if (c->is_member)
		return 0;
	if (c->for_requests && tcp->callbacks.join_request != NULL &&
		(c->security == SECURITY_JOIN_KEY || (by_certificate && c->claimed_node == 0)))
		return 0;
	if (c->security != SECURITY_JOIN_KEY)
		return explain_refusal(tcp, c, why, why_len);
	snprintf(why, why_len, "a join token allows only a join request to a node of the cluster");
	return REFUSAL_FINAL;
}

/* ---- changes ---- */

static void recheck_link(Tcp *tcp, Conn *c)
{
	char why[TEXT_BYTES];

	if (c == NULL ||
		(c->state != CONN_UP && c->state != CONN_ACCEPTED && c->state != CONN_GREETING))
		return;
	if (c->security == SECURITY_NONE && tcp->trust.require_tls && c->state == CONN_UP)
	{
		if (c->deadline == 0)
			c->deadline = tcp->now + UPGRADE_MS;
	}
	else if (check_node_key(tcp, c, c->peer->id, why, sizeof why))
		return;
	else if (find_member(tcp, c->peer->id) == NULL)
		tcp__peer_close(tcp, c, "the node was removed");
	else
		tcp__reject(tcp, c, why);
}

void tcp__set_trust(Tcp *tcp, const TransportTrust *trust)
{
	TransportTrust *own = &tcp->trust;
	uint32_t n =
		trust->n_members < TRANSPORT_MEMBERS_MAX ? trust->n_members : TRANSPORT_MEMBERS_MAX;
	bool same = own->require_tls == trust->require_tls && own->n_members == n &&
				memcmp(own->members, trust->members, n * sizeof own->members[0]) == 0;

	*own = *trust;
	own->n_members = n;
	if (same)
		return;
	tcp->now = tcp__now_us() / 1000;
	for (Peer *peer = tcp->peers; peer != NULL; peer = peer->next)
	{
		recheck_link(tcp, peer->active);
		recheck_link(tcp, peer->opening);
	}
	tcp__wake_at(tcp, tcp->now); /* the timers move links to TLS */
}

TransportProtection tcp__protection(const Tcp *tcp, const Peer *peer)
{
	const Conn *c = peer->active;

	if (!peer->up_told || c == NULL)
		return TRANSPORT_NOT_CONNECTED;
	if (c->security == SECURITY_NONE)
		return TRANSPORT_PLAINTEXT;
	if (c->security == SECURITY_CERTIFICATE)
		return TRANSPORT_CERTIFICATE;
	return tcp__key_owner(tcp, c) != 0 ? TRANSPORT_NODE_KEY : TRANSPORT_UNVERIFIED;
}
