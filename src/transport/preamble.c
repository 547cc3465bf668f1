/*
 * preamble.c: encodes and parses the preamble, and negotiates a connection's security (preamble.h).
 */
#include "preamble.h"

#include <stdio.h>
#include <string.h>

#define PREAMBLE_VERSION 1
#define SERVER_NAME_PREFIX "node-"

void preamble_write(const Preamble *preamble, uint8_t bytes[PREAMBLE_BYTES])
{
	for (int i = 0; i < PREAMBLE_MAGIC_BYTES; i++)
		bytes[i] = (uint8_t) PREAMBLE_MAGIC[i];
	bytes[4] = PREAMBLE_VERSION;
	bytes[5] = preamble->certificate;
	bytes[6] = preamble->flags;
	bytes[7] = 0;
}

Preamble preamble_read(const uint8_t bytes[PREAMBLE_BYTES])
{
	return (Preamble){.certificate = bytes[5] != 0, .flags = bytes[6]};
}

static const char *check_join(const Preamble *listener, bool dialed)
{
	if (listener->certificate)
		return dialed ? "that node uses TLS certificates, but this server does not; set "
						"nodedb.tls_cert_file, nodedb.tls_key_file and nodedb.tls_ca_file"
					  : "the joining server does not use TLS certificates, but this node does";
	if ((listener->flags & PREAMBLE_JOIN_KEY) == 0)
		return dialed ? "that node does not accept this kind of join token; it is still starting, "
						"or it belongs to another cluster"
					  : "a server asked to join, but this node has no join token to check it with";
	return NULL;
}

static const char *check_plaintext(const Preamble *ours, const Preamble *theirs)
{
	if (ours->certificate)
		return "the peer does not use TLS, but this node does; set nodedb.tls_cert_file on the "
			   "peer, or first turn TLS on for the whole cluster";
	if (theirs->certificate)
		return "the peer uses TLS, but this node does not; set nodedb.tls_cert_file on this node, "
			   "or first turn TLS on for the whole cluster";
	if (ours->flags & PREAMBLE_REQUIRES_TLS)
		return "the peer does not use TLS, but this cluster requires it; install the current "
			   "version of nodedb on the peer";
	if (theirs->flags & PREAMBLE_REQUIRES_TLS)
		return "the peer's cluster requires TLS, but this server has no node key";
	return NULL;
}

const char *preamble_negotiate(const Preamble *ours, const Preamble *theirs, bool dialed,
							   Security *security)
{
	const Preamble *dialer = dialed ? ours : theirs;
	const Preamble *listener = dialed ? theirs : ours;
	bool wanted = ours->certificate || theirs->certificate ||
				  ((ours->flags | theirs->flags) & (PREAMBLE_PREFERS_TLS | PREAMBLE_REQUIRES_TLS));

	if (ours->certificate && theirs->certificate)
		*security = SECURITY_CERTIFICATE;
	else if (dialer->flags & PREAMBLE_JOIN_KEY)
	{
		*security = SECURITY_JOIN_KEY;
		return check_join(listener, dialed);
	}
	else if (wanted && (ours->flags & theirs->flags & PREAMBLE_NODE_KEY))
		*security = SECURITY_NODE_KEY;
	else
	{
		*security = SECURITY_NONE;
		return check_plaintext(ours, theirs);
	}
	return NULL;
}

static bool starts_with(const uint8_t *data, size_t len, const char *prefix, size_t prefix_len)
{
	return len >= prefix_len && memcmp(data, prefix, prefix_len) == 0;
}

const char *preamble_describe_other(const uint8_t *data, size_t len)
{
	/* An SSLRequest or GSSENCRequest, a CancelRequest, or a startup message of protocol 3. */
	if (starts_with(data, len, "\0\0", 2) && len >= 8 &&
		(memcmp(data + 4, "\x04\xd2\x16", 3) == 0 || memcmp(data + 4, "\0\3\0", 3) == 0))
		return "a PostgreSQL client connected to the node port (nodedb.listen); clients must use "
			   "the port in the setting \"port\"";
	if (starts_with(data, len, "GET ", 4) || starts_with(data, len, "HEAD", 4) ||
		starts_with(data, len, "POST", 4) || starts_with(data, len, "OPTI", 4))
		return "an HTTP client connected to the node port (nodedb.listen); HTTP is served on "
			   "nodedb.http_listen";
	if (starts_with(data, len, "PRI ", 4) || starts_with(data, len, "\x16\x03", 2))
		return "the caller uses gRPC or HTTPS, which this node does not accept now; if it is a "
			   "joining server, install the current version of nodedb on it";
	return "the peer's handshake message is missing or malformed";
}

void server_name_write(NdNodeId node, char name[SERVER_NAME_BYTES])
{
	snprintf(name, SERVER_NAME_BYTES, SERVER_NAME_PREFIX "%u", node);
}

NdNodeId server_name_read(const char *name)
{
	uint64_t node = 0;

	if (name == NULL || strncmp(name, SERVER_NAME_PREFIX, strlen(SERVER_NAME_PREFIX)) != 0)
		return 0;
	for (name += strlen(SERVER_NAME_PREFIX); *name != '\0'; name++)
	{
		if (*name < '0' || *name > '9')
			return 0;
		node = node * 10 + (uint64_t) (*name - '0');
		if (node > UINT32_MAX)
			return 0;
	}
	return (NdNodeId) node;
}
