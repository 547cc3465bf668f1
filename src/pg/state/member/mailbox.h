/*
 * mailbox.h: lets a backend or worker call another node (node/calls.h) through the raft worker.
 *
 * A box holds one request and then its reply, and its number is the call's slot. Each process has a
 * small box. Calls with larger messages share a few large ones. The last box carries the job of the
 * worker that serves commands (call/worker.c), for which the raft worker is the caller.
 *
 * Invariants:
 * 1. A box's lock protects its fields. No other LWLock is taken while it is held.
 * 2. A reply is stored only in a box that is TAKEN. A new request makes the box POSTED, so it cannot
 *    get the reply to an earlier one.
 */
#ifndef NODEDB_MAILBOX_H
#define NODEDB_MAILBOX_H

#include "shmem.h"

#include "node/calls.h"

#define MAILBOX_LOCK "nodedb_calls"
#define MAILBOX_SMALL_BYTES 1024
#define MAILBOX_LARGE_BYTES 65536

typedef enum BoxState
{
	BOX_FREE = 0, /* this and the next: set by the caller */
	BOX_POSTED,
	BOX_TAKEN, /* this and the next: set by the process that took the request */
	BOX_DONE
} BoxState;

typedef struct Box
{
	LWLock lock;
	BoxState state;
	Latch *latch; /* of the caller, or in the job's box of the worker */
	NodeCall call;
	CallStatus status; /* DONE */
	Size len;
	Size capacity;
	uint8 *bytes;
} Box;

extern Size mailbox_shmem_size(void);
extern void mailbox_shmem_init(void *at, bool found);

/* ---- callers ---- */

/* Return this process's buffer, emptied, for the body of its next request. */
extern NdBuf *mailbox_begin(void);
/*
 * Send that request, and wait for the reply. Returns NULL and sets *reply, which is valid until the
 * next mailbox_begin(), or returns a sentence that says why there is none. `is_large` must be true
 * if the request or the reply can exceed MAILBOX_SMALL_BYTES.
 */
extern const char *mailbox_call(NodeCall call, bool is_large, NdReader *reply);
/* The same for a small request. It also ends, as if it had timed out, once `gives_up` returns true. */
extern const char *mailbox_call_until(NodeCall call, bool (*gives_up)(void *arg), void *arg,
									  NdReader *reply);
/* Send a small request without waiting. This raises no error, and the next request replaces it. */
extern void mailbox_send(NodeCall call);

/* ---- the raft worker, and the worker that serves commands ---- */

extern uint32 mailbox_slot_count(void);
/* The job's box has the number mailbox_slot_count(). */
extern Box *mailbox_box(uint32 slot);
/* Visit each box that its caller may have posted or freed since the last call. */
extern void mailbox_collect(void (*visit)(uint32 slot));
/* End the call in a box that is TAKEN, and return true. A reply that does not fit fails it. */
extern bool mailbox_finish(Box *box, CallStatus status, const uint8 *reply, Size len);

#endif
