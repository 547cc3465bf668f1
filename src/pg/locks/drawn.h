/*
 * drawn.h: takes the value locks of an INSERT in the round trip of its nextval().
 */
#ifndef NODEDB_LOCKS_DRAWN_H
#define NODEDB_LOCKS_DRAWN_H

#include "state/commit/sequence_holder.h"

#include "core/locks/attach.h"
#include "executor/execdesc.h"

#define DRAWN_VALUES_MAX 16 /* a statement with more gets a table grant */
#define DRAWN_KNOWN_MAX 8

typedef struct DrawnLocks
{
	LockAnchor anchor; /* its number is 0 if no locks are wanted */
	uint64 table;
	bool has_seed; /* the sequence's column has a unique index, which has this seed */
	uint64 seed;
	uint8 known_count; /* values of other unique indexes */
	uint64 known[DRAWN_KNOWN_MAX];
	bool attached; /* the holder's answer, like the next */
	uint64 index;
} DrawnLocks;

/* ---- the backend ---- */

/* Before `query` asks for `count` values that it will all use. *locks must be zeroed. */
extern void drawn_locks_begin(const QueryDesc *query, Oid sequence, uint64 count,
							  DrawnLocks *locks);
/* These write and read the end of CALL_SEQUENCE's bodies. */
extern void drawn_locks_put_request(NdBuf *buf, const DrawnLocks *locks);
extern void drawn_locks_read_reply(NdReader *reply, DrawnLocks *locks);
/* Keeps the locks if the holder has attached them, and waits for their index. */
extern void drawn_locks_finish(const DrawnLocks *locks, const Lease *values);
/* Releases them, because the statement will not use the values. */
extern void drawn_locks_release(const DrawnLocks *locks);

/* ---- the holder's raft worker ---- */

extern Locks *drawn_locks_service;

/* Reads the rest of a request. Returns false if the request should be served later. */
extern bool drawn_locks_receive(CallRequest *call, DrawnLocks *locks);
/* Locks the values that the request has got, if possible, and completes the reply. */
extern void drawn_locks_serve(const DrawnLocks *locks, const Lease *values, NdBuf *reply);

#endif
