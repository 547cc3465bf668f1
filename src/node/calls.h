/*
 * calls.h: sends a request to another node, and brings back the reply before a deadline.
 *
 * A caller uses a slot, which holds one call at a time. The request's ID is the caller's node,
 * incarnation and slot, and a number that increases. The caller repeats the request until it has a
 * reply, and the other node remembers the latest ID and reply of each slot. ../pg/call/README.md has
 * the failure table.
 *
 * Invariants:
 * 1. A call ends exactly once, by its deadline, unless it is canceled or replaced.
 * 2. A reply reaches only the call that asked for it, even across a restart of the caller.
 * 3. A call to a node runs at most once. It names that node's incarnation, and later ones refuse it.
 * 4. A call to a group's leader runs at most once in each incarnation of each node, so its command
 *    must tolerate running again after a leader change.
 * 5. A request does not run after a later one from the same slot has arrived.
 * 6. A node keeps at most one request or reply for each slot of each member.
 */
#ifndef ND_NODE_CALLS_H
#define ND_NODE_CALLS_H

#include "node.h"

/* The numbers are on the wire. src/pg/call/commands.c has a row for each. */
typedef enum CallCommand
{
	CALL_SEQUENCE = 0, /* release 0.6 sends and serves it in the same messages */
	CALL_SESSIONS = 1, /* translated for release 0.6 */
	CALL_ANALYZE = 2,
	CALL_DATABASE_BUILDER = 3,
	CALL_SIZE_NOTES = 4,
	CALL_SETTINGS = 5,
	CALL_COPY_SIZE = 6,
	CALL_GROUP_SIZES = 7,
	CALL_SNAPSHOT_USER = 8,
	CALL_LOGICAL_SLOT = 9,
	CALL_SLOT_CONSUMER = 10,
	CALL_COMMANDS
} CallCommand;

/* The numbers are on the wire. After a failure, the command may or may not have run. */
typedef enum CallStatus
{
	CALL_OK = 0,
	CALL_TIMED_OUT = 1,
	CALL_DISCONNECTED = 2, /* only with NodeCall.needs_connection */
	CALL_RESTARTED = 3,	   /* the node has restarted since the request was first sent */
	CALL_UNSUPPORTED = 4,  /* the node does not know the command, or cannot read the request */
	CALL_NO_WORKER = 5,	   /* the node has no process to run the command */
	CALL_FAILED = 6,	   /* memory ran out, or the command raised an error */

	/* These do not end a call. */
	CALL_LATER,	   /* ask the handler again in the next node_calls_work() */
	CALL_BEHIND,   /* the same, and it waits until this node has applied an entry */
	CALL_ELSEWHERE /* this node does not lead, so ask the handler only if the request is repeated */
} CallStatus;

typedef struct NodeCall
{
	CallCommand command;
	NdNodeId node; /* which may be this one; 0 means the leader of `group` */
	NdGroupId group;
	uint32_t timeout_ms;   /* with 0, the request is sent at most once */
	bool needs_connection; /* fail instead of waiting for a connection or a leader */
} NodeCall;

typedef struct CallRequest
{
	NdNodeId from;
	uint8_t command; /* CallCommand, or a number that only a newer node knows */
	NdReader body;
	uint64_t progress; /* 0 at first, and kept for a handler that answers later */
} CallRequest;

/* Handles a request without waiting. It appends the reply if it returns CALL_OK. */
typedef CallStatus (*CallHandler)(void *ctx, CallRequest *request, NdBuf *reply);

/* The callbacks must not call the functions below. */
typedef struct CallHost
{
	CallHandler serve;
	/* A call has ended. The reply is empty unless the status is CALL_OK. */
	void (*done)(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply, size_t len);
	void *ctx;
	uint32_t slot_count; /* at most CALL_SLOTS_MAX */
} CallHost;

#define CALL_SLOTS_MAX (1u << 19)

typedef struct NodeCalls NodeCalls;

/* Returns NULL if memory is lacking. Destroy the result before the node. */
NodeCalls *node_calls_create(Node *n, const CallHost *host);
void node_calls_destroy(NodeCalls *calls);

/*
 * Begin a call, which replaces the slot's earlier one. Returns CALL_LATER if done() will follow, or
 * else the reason why nothing was sent.
 */
CallStatus node_call(NodeCalls *calls, uint32_t slot, NodeCall call, const void *body, size_t len);
/* Stop repeating the slot's request. It can still run if it has been sent. */
void node_call_cancel(NodeCalls *calls, uint32_t slot);

/*
 * Repeat requests, end overdue calls and run the handlers. Call this before each node_work().
 * Returns true if a handler has returned CALL_BEHIND.
 */
bool node_calls_work(NodeCalls *calls);

#endif
