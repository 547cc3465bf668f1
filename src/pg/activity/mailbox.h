/*
 * mailbox.h: the shared memory through which requests about sessions and their replies pass.
 *
 * A backend puts a request in a call, and the raft worker sends it. The other node's raft worker
 * queues it for the worker "nodedb sessions", which leaves its reply for the raft worker to send.
 *
 * Invariants:
 * 1. `lock` protects all fields that are not atomic. No other LWLock is taken while it is held.
 * 2. Only the backend that claimed a call frees it. The raft worker stores a reply only in a call
 *    that is SENT and has the reply's node and ID, so a late reply is ignored.
 */
#ifndef NODEDB_BACKENDS_MAILBOX_H
#define NODEDB_BACKENDS_MAILBOX_H

#include "shmem.h"

#include "core/wire/wire_backends.h"
#include "datatype/timestamp.h"

#define MAILBOX_LOCK "nodedb_sessions"
#define MAILBOX_CALLS 8
#define MAILBOX_QUEUE_LENGTH 256

typedef enum CallState
{
	CALL_FREE = 0,
	CALL_REQUESTED, /* set by the backend */
	CALL_SENT,		/* this and the next two: set by the raft worker */
	CALL_ANSWERED,
	CALL_DISCONNECTED
} CallState;

typedef struct MailboxRequest
{
	NdNodeId node; /* the other node */
	uint64 id;
	TimestampTz received_at;
	uint32 len;
	uint8 bytes[WIRE_BACKENDS_REQUEST_BYTES_MAX];
} MailboxRequest;

typedef struct MailboxReply
{
	uint32 len;
	uint8 bytes[WIRE_BACKENDS_REPLY_BYTES_MAX];
} MailboxReply;

typedef struct MailboxCall
{
	CallState state;
	MailboxRequest request;
	MailboxReply reply;
} MailboxCall;

typedef struct Mailbox
{
	LWLock *lock;
	pg_atomic_uint32 changed; /* the raft worker has something to send */
	ConditionVariable cv;	  /* signals every change that a backend or the worker waits for */

	pg_atomic_uint64 call_count;
	MailboxCall calls[MAILBOX_CALLS];

	uint64 queue_begin; /* advanced by the worker, and by the raft worker for expired requests */
	uint64 queue_end;	/* raft worker */
	MailboxRequest queue[MAILBOX_QUEUE_LENGTH];
	NdNodeId reply_to; /* set by the worker, and reset to 0 by the raft worker */
	MailboxReply reply;
} Mailbox;

extern Mailbox *mailbox;

extern Size mailbox_shmem_size(void);
extern void mailbox_shmem_init(void *at, bool found);
extern void mailbox_wake_raft_worker(void);

/*
 * Send a request to another node, and wait up to nodedb.commit_timeout for the reply. Returns NULL
 * and decodes a copy of the reply into *reply, or returns a sentence that says why there is none.
 */
extern const char *mailbox_call(NdNodeId node, WireBackendsMessage request,
								WireBackendsMessage *reply);

#endif
