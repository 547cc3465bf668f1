/*
 * preparation.h: the question whether the other nodes can apply a schema change, and their answers.
 *
 * A transaction that changes the schema asks before it proposes its commit. A small body travels in
 * the question, which saves a log round. Any other is in the log of group 1 as chunks. A bulk
 * applier on each data node replays the body, and keeps its local transaction open until the
 * commit's turn (../../apply/README.md has the failure table).
 *
 * Any number of questions can be open at once. A large transaction without a schema change asks a
 * ROWS_QUESTION, to which no node says no. It only waits until the bulk appliers have finished.
 *
 *   session/commit_prepare.c       the origin's backend asks, and raises the error
 *   raft_worker/prepare_origin.c   repeats the question, and decides from the answers
 *   raft_worker/prepare_replica.c  runs a bulk applier, and answers
 *   raft_worker/prepare_progress.c notices that the bulk applier is stalled
 *   raft_worker/bulk_pool.c        decides which transactions wait for a bulk applier
 *   apply/bulk_prepare.c           what the bulk applier reports
 *
 * All are messages of WIRE_SERVICE_BULK. They begin with a u64 0, which distinguishes them from a
 * progress report, and with their u8 PrepareMessage and the transaction's u64 counter:
 *
 *   QUESTION  u8 PrepareWait, u64 time of asking,
 *             u32 incarnation, u32 pid, u32 database ID, u32 lock_timeout, u32 patience in ms,
 *             varint count and a varint base for each data group,
 *             varint count and the chunks' indexes as varint differences,
 *             and without chunks: varint length of the body, the body, the record of definitions
 *   ROWS_QUESTION  the same up to the bases, which are each group's last chunk or 0
 *   ANSWER    the fields of PrepareAnswer in their order, with strings as by nd_buf_text()
 *
 * Invariants:
 * 1. An answer is evidence and not a promise. It is not logged, and the log alone decides whether
 *    the transaction commits. So there is no in-doubt state.
 * 2. The origin proposes the commit only if no ready node has refused it, and if the nodes that
 *    have agreed, the origin and the witnesses are a majority of each data group.
 * 3. The origin holds no ticket while it waits.
 */
#ifndef NODEDB_PREPARATION_H
#define NODEDB_PREPARATION_H

#include "nodedb.h"

#include "core/wire/wire.h"
#include "port/atomics.h"
#include "storage/latch.h"

/* Enough for the indexes of more than 100,000 chunks. */
#define PREPARE_QUESTION_BYTES_MAX (256 * 1024)
/* Of a body in the question, with its record of definitions. */
#define PREPARE_BODY_BYTES_MAX (32 * 1024)
/* The raft worker updates the PrepareWait of a question, at this offset. */
#define PREPARE_WAIT_OFFSET 17
#define PREPARE_NO_ITEM PG_UINT32_MAX

/* The values of these three types are part of the wire format. */
typedef enum PrepareMessage
{
	PREPARE_QUESTION = 1,
	PREPARE_ANSWER = 2,
	PREPARE_ROWS_QUESTION = 3
} PrepareMessage;

typedef enum PrepareResult
{
	PREPARE_WORKING = 0,
	PREPARE_YES = 1,
	PREPARE_NO = 2,
	PREPARE_BEHIND = 3, /* the node could not start, or has made no progress, for too long */
	PREPARE_AT_TURN = 4 /* a step cannot be rolled back, so the node runs it after the commit */
} PrepareResult;

/* A question repeats the highest value of the answers that the origin is waiting for. */
typedef enum PrepareWait
{
	PREPARE_WAITS_FOR_NOTHING = 0,
	PREPARE_WAITS_FOR_APPLIER = 1,
	PREPARE_WAITS_FOR_LOCK = 2
} PrepareWait;

typedef struct PrepareAnswer
{
	uint8 result;	   /* PrepareResult */
	uint8 wait;		   /* WORKING: PrepareWait */
	bool ready;		   /* the node serves clients */
	uint64 digest;	   /* YES: of the resulting definitions (ddl/definitions.h) */
	uint32 item;	   /* YES: the first definition that differs, or PREPARE_NO_ITEM;
						* WORKING on rows: a number that changes with each step */
	int32 sqlerrcode;  /* NO */
	char message[768]; /* NO */
	char detail[1024]; /* NO; with an item, the node's definition */
	char hint[256];	   /* NO */
} PrepareAnswer;

typedef enum PrepareOutcome
{
	PREPARE_AGREED,
	PREPARE_REFUSED,	 /* by `node`, with `answer` */
	PREPARE_NO_MAJORITY, /* in `group`; `node` is one that is missing */
	PREPARE_CANCELED	 /* the transaction has lost its chunks or its reservation */
} PrepareOutcome;

/* A backend's part in its question. Questions are numbered, and 0 means none. */
typedef struct Preparation
{
	pg_atomic_uint64 asked; /* backend: the question that it is waiting for */

	/* The raft worker writes these before it sets `decided`. */
	PrepareOutcome outcome;
	NdGroupId group;
	char node[ND_NAME_MAX];
	PrepareAnswer answer;
	pg_atomic_uint64 decided;
} Preparation;

typedef struct PrepareQuestion
{
	uint64 number;
	uint32 slot; /* the backend's, numbered like nodedb_slots */
	Latch *latch;
	TxnId txn;
	PrepareMessage kind;
	bool has_chunks;
	uint64 digest;
	int patience_ms;
	uint32 len;
} PrepareQuestion;

typedef enum PrepareInboxState
{
	PREPARE_INBOX_EMPTY,
	PREPARE_INBOX_FILLING, /* by the backend that has set this state */
	PREPARE_INBOX_FULL	   /* the raft worker empties it in its next iteration */
} PrepareInboxState;

typedef struct Preparations
{
	/* The inbox carries one question at a time to the raft worker. */
	pg_atomic_uint32 inbox_state;
	PrepareQuestion question;
	uint8 bytes[PREPARE_QUESTION_BYTES_MAX];

	Preparation slots[FLEXIBLE_ARRAY_MEMBER];
} Preparations;

extern Preparations *preparations;

extern Size preparation_shmem_size(void);
extern void preparation_shmem_init(void *at, bool found);

/* Initialize `message` with the part that all messages have in common. */
extern void preparation_begin_message(NdBuf *message, PrepareMessage kind, uint64 counter);
extern void preparation_put_answer(NdBuf *message, const PrepareAnswer *answer);
/* Returns false if the bytes are malformed. */
extern bool preparation_read_answer(NdReader *message, PrepareAnswer *answer);

#endif
