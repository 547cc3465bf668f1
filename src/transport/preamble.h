/*
 * preamble.h: the first 8 bytes that each side of a TCP connection sends, and the kind of security
 * that the two sides derive from them.
 *
 * The bytes are "NDBT", the version 1, 1 if the sender has company certificates, the flags, and 0.
 * Release 0.5 sends no flags and ignores them.
 *
 * The preamble is not authenticated. It only selects a handshake, and each side then applies its
 * own policy (tcp_trust.c), so a modified preamble can only make a connection fail, or use
 * plain frames instead of gRPC.
 */
#ifndef ND_PREAMBLE_H
#define ND_PREAMBLE_H

#include "../core/base/base.h"

#define PREAMBLE_BYTES 8
#define PREAMBLE_MAGIC "NDBT"
#define PREAMBLE_MAGIC_BYTES 4
#define SERVER_NAME_BYTES 16 /* "node-4294967295" and the terminating zero */

typedef enum PreambleFlag
{
	PREAMBLE_HAS_FLAGS = 1 << 0, /* the sender is newer than release 0.5 */
	PREAMBLE_NODE_KEY = 1 << 1,	 /* it has a node key */
	PREAMBLE_PREFERS_TLS = 1 << 2,
	PREAMBLE_REQUIRES_TLS = 1 << 3,
	PREAMBLE_REQUEST = 1 << 4,	/* the connection is for one-shot requests */
	PREAMBLE_JOIN_KEY = 1 << 5, /* the dialer wants to use a join key, or the listener has one */
	PREAMBLE_GRPC = 1 << 6		/* the connection uses gRPC if both sides set this */
} PreambleFlag;

typedef struct Preamble
{
	bool certificate;
	uint8_t flags;
} Preamble;

typedef enum Security
{
	SECURITY_NONE,
	SECURITY_NODE_KEY,
	SECURITY_JOIN_KEY,
	SECURITY_CERTIFICATE
} Security;

void preamble_write(const Preamble *preamble, uint8_t bytes[PREAMBLE_BYTES]);
Preamble preamble_read(const uint8_t bytes[PREAMBLE_BYTES]);

/*
 * Choose the security of a connection. Both sides get the same result. Returns NULL, or the reason
 * why there is none, worded for this side's log.
 */
const char *preamble_negotiate(const Preamble *ours, const Preamble *theirs, bool dialed,
							   Security *security);

/* Describe a caller whose first bytes are not a preamble, for the log. */
const char *preamble_describe_other(const uint8_t *data, size_t len);

/*
 * A dialer puts its node ID in the TLS server name, so that a listener that does not know its key
 * can explain the refusal without reading a message. The ID is only a claim. Parsing returns 0 for
 * NULL and for any other name.
 */
void server_name_write(NdNodeId node, char name[SERVER_NAME_BYTES]);
NdNodeId server_name_read(const char *name);

#endif
