/*
 * preparation.h: the question whether the other nodes can apply a schema change, and their answers.
 *
 * A transaction that changes the schema asks before it proposes its commit. A small body travels in
 * the question, which saves a log round. Any other is in the log of group 1 as chunks. A bulk
 * applier on each data node replays the body, and keeps its local transaction open until the
 * commit's turn (../../apply/README.md has the failure table).
 *
 *   session/commit_prepare.c       the origin's backend asks, and raises the error
 *   raft_worker/prepare_origin.c   repeats the question, and decides from the answers
 *   raft_worker/prepare_replica.c  runs a bulk applier, and answers
 *   raft_worker/prepare_progress.c notices that the bulk applier is stalled
 *   apply/bulk_prepare.c           what the bulk applier reports
 *
 * Both are messages of WIRE_SERVICE_BULK. They begin with a u64 0, which distinguishes them from a
 * progress report, and with their u8 PrepareMessage and the transaction's u64 counter:
 *
 *   QUESTION  u32 incarnation, u32 pid, u32 database ID, u32 lock_timeout, u32 patience in ms,
 *             varint count and a varint base for each data group,
 *             varint count and the chunks' indexes as varint differences,
 *             and without chunks: varint length of the body, the body, the record of definitions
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
#define PREPARE_NO_ITEM PG_UINT32_MAX

/* The values of these two types are part of the wire format. */
typedef enum PrepareMessage
{
	PREPARE_QUESTION = 1,
	PREPARE_ANSWER = 2
} PrepareMessage;

typedef enum PrepareResult
{
	PREPARE_WORKING = 0,
	PREPARE_YES = 1,
	PREPARE_NO = 2,
	PREPARE_BEHIND = 3, /* the node could not start, or has made no progress, for too long */
	PREPARE_AT_TURN = 4 /* a step cannot be rolled back, so the node runs it after the commit */
} PrepareResult;

typedef struct PrepareAnswer
{
	uint8 result;	   /* PrepareResult */
	bool ready;		   /* the node serves clients */
	uint64 digest;	   /* YES: of the resulting definitions (ddl/definitions.h) */
	uint32 item;	   /* YES: the first definition that differs, or PREPARE_NO_ITEM */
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

/* The one question of this node. Schema changes take turns, so a backend rarely waits for it. */
typedef struct Preparation
{
	pg_atomic_uint32 pid; /* of the backend that may write the next group of fields; 0: none */

	/* The backend changes these only while `asked` is 0. */
	Latch *latch;
	TxnId txn;
	bool has_chunks;
	uint64 digest;
	int patience_ms;
	uint32 question_len;
	uint8 question[PREPARE_QUESTION_BYTES_MAX];
	pg_atomic_uint64 asked; /* the transaction's counter */

	/* The raft worker writes these before it sets `decided` to the counter. */
	PrepareOutcome outcome;
	NdGroupId group;
	char node[ND_NAME_MAX];
	PrepareAnswer answer;
	pg_atomic_uint64 decided;
} Preparation;

extern Preparation *preparation;

extern Size preparation_shmem_size(void);
extern void preparation_shmem_init(void *at, bool found);

/* Initialize `message` with the part that all messages have in common. */
extern void preparation_begin_message(NdBuf *message, PrepareMessage kind, uint64 counter);
extern void preparation_put_answer(NdBuf *message, const PrepareAnswer *answer);
/* Returns false if the bytes are malformed. */
extern bool preparation_read_answer(NdReader *message, PrepareAnswer *answer);

#endif
