/*
 * sequence_holder.h: requests to the holder, the node that hands out ordered sequences' values.
 *
 * The holder is the leader of data group 1. A backend on another node reaches it with a call
 * (sequence/relay.c). ../../sequence/README.md explains the protocol.
 */
#ifndef NODEDB_SEQUENCE_HOLDER_H
#define NODEDB_SEQUENCE_HOLDER_H

#include "nodedb.h"

#include "node/calls.h"

#define HOLDER_FORMAT 1 /* of the messages: WIRE_FORMAT_SEQUENCES */
#define HOLDER_GROUP 1
#define HOLDER_TEXT_BYTES 256

/* Identifies a sequence on all nodes. It is a hash key, so unused bytes are zero. */
typedef struct SequenceName
{
	Oid database; /* the database ID (databases.h) */
	char schema[NAMEDATALEN];
	char name[NAMEDATALEN];
} SequenceName;

/* Consecutive values: next, next + increment, and so on, `left` in all. */
typedef struct Lease
{
	int64 next;
	uint64 left;
	int64 increment;
	int64 generation; /* of the row that the values were taken from */
} Lease;

/* A sequence's state as PostgreSQL shows it: last_value and is_called. */
typedef struct SequencePosition
{
	int64 last;
	bool called;
} SequencePosition;

/* Identifies one reply with values. No two replies in a cluster's life have the same receipt. */
typedef struct HolderReceipt
{
	uint64 term;
	uint64 number;
} HolderReceipt;

/* The numbers are on the wire. */
typedef enum HolderOperation
{
	HOLDER_DRAW = 0,	/* take between 1 and `wanted` values */
	HOLDER_LOOK = 1,	/* report the position */
	HOLDER_RECLAIM = 2, /* take the rest of the lease, which may be empty */
	HOLDER_OPERATIONS
} HolderOperation;

typedef struct HolderRequest
{
	SequenceName sequence;
	HolderOperation operation;
	uint64 index; /* the holder must have applied this entry of HOLDER_GROUP */
	uint64 wanted;
	/* Before the operation, give back the last `unused` values of the reply with this receipt. */
	uint64 unused;
	HolderReceipt receipt;
} HolderRequest;

typedef struct HolderReply
{
	uint64 index; /* the requester must have applied this entry before it relies on the reply */
	Lease values;
	HolderReceipt receipt;
	bool has_position;
	SequencePosition position; /* before the operation */
	int sqlstate;			   /* 0, or why the holder could not take a lease */
	char message[HOLDER_TEXT_BYTES];
	char hint[HOLDER_TEXT_BYTES];
} HolderReply;

/*
 * Serve a request if this node is the holder. This never waits and raises no error. *awaited is 0
 * at the first call, and must be kept for the later calls for the same request. CALL_LATER means
 * that the lease worker is busy, and will wake the raft worker.
 */
extern CallStatus holder_serve(const HolderRequest *request, uint64 *awaited, HolderReply *reply);
/* The handler of CALL_SEQUENCE. */
extern CallStatus relay_serve(CallRequest *call, NdBuf *buf);

#endif
