/*
 * wire_backends.h: the messages with which a node lists and signals another node's sessions
 * (src/pg/activity). They are the bodies of CALL_SESSIONS (src/node/calls.h). While a member runs
 * release 0.6, they travel alone as messages of WIRE_SERVICE_BACKENDS.
 *
 * Invariants:
 * 1. A message is accepted only as a whole. Its strings are terminated, and point into the message.
 * 2. The sessions in a reply have ascending, positive process IDs, so paging always advances.
 */
#ifndef ND_WIRE_BACKENDS_H
#define ND_WIRE_BACKENDS_H

#include "../base/base.h"

#define WIRE_BACKENDS_FORMAT 1
#define WIRE_BACKENDS_REQUEST_BYTES_MAX 128
#define WIRE_BACKENDS_REPLY_BYTES_MAX 65536

/* The numbers are on the wire. */
typedef enum WireBackendsKind
{
	WIRE_BACKENDS_LIST = 1,
	WIRE_BACKENDS_CANCEL = 2,
	WIRE_BACKENDS_TERMINATE = 3,
	WIRE_BACKENDS_LAST_PAGE = 4, /* a reply; after a signal it has the session that was signaled */
	WIRE_BACKENDS_PAGE = 5,		 /* a reply that more sessions follow; never empty */
	WIRE_BACKENDS_NO_WORKER = 6	 /* a reply: the node could not start a worker for the request */
} WireBackendsKind;

/* A row of pg_stat_activity. A string is NULL, and a number 0, where that view has a null. */
typedef struct WireBackend
{
	NdNodeId node; /* not on the wire: the receiver sets it */
	int32_t pid;
	int32_t leader_pid;
	int32_t client_port;
	bool superuser;		   /* its role is a superuser, or it has no role */
	int64_t backend_start; /* this and the next three: microseconds since 2000 */
	int64_t xact_start;
	int64_t query_start;
	int64_t state_change;
	const char *database;
	const char *role;
	const char *application_name;
	const char *client_addr;
	const char *wait_event_type;
	const char *wait_event;
	const char *state;
	const char *query;
	const char *backend_type;
} WireBackend;

typedef struct WireBackendsMessage
{
	WireBackendsKind kind;
	uint64_t id; /* 0 in a call; else chosen by the requester, and repeated in the reply */

	/* A request selects the sessions that match all of these. 0 or NULL matches any session. */
	int32_t pid;
	int32_t after_pid;
	int64_t backend_start;
	const char *database;

	NdReader backends; /* of a decoded reply, for wire_backends_next() */
} WireBackendsMessage;

static inline bool wire_backends_is_request(WireBackendsKind kind)
{
	return kind <= WIRE_BACKENDS_TERMINATE;
}

/* Append a request, or the start of a reply. If memory runs out, buf->failed is set. */
void wire_backends_put(NdBuf *buf, const WireBackendsMessage *message);
/* Append a session to a reply. */
void wire_backends_put_backend(NdBuf *buf, const WireBackend *backend);

/* Returns ND_VERSION for an unknown format, or ND_INVALID for a malformed or oversized message. */
NdStatus wire_backends_decode(const uint8_t *data, size_t len, WireBackendsMessage *out);
/* Read the next session of a decoded reply. Returns false after the last one. */
bool wire_backends_next(WireBackendsMessage *reply, WireBackend *out);

#endif
