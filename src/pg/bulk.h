/*
 * bulk.h: what raft worker, applier and bulk appliers share about large transactions of other nodes (apply/bulk.c has the whole argument).
 *
 * A large transaction's body is in the log as CHUNKs, its pieces, before its TXN is proposed; the pieces of one over several groups in several logs, before its REQUEST
 * is. A bulk applier replays them in a local transaction of its own as they come, so that at the transaction's turn little is left to do.
 *
 * States of a bulk applier (every change that two could make is a compare-and-swap):
 *   FREE    -> OPEN      raft worker: the transaction has PIECES_MIN pieces or an early one, or its origin asks for a schema change to be prepared (preparation.h)
 *   OPEN    -> TURN      applier: the transaction is certified, its ticket stands at the turnstile
 *   OPEN    -> DROPPED   raft worker: the transaction will not commit (verdict, CANCEL, fence), or cannot be replayed ahead after all
 *   OPEN, TURN -> FAILED bulk applier: it has rolled back by itself; the raft worker for one whose process is gone
 *   TURN    -> FREE      bulk applier: committed
 *   DROPPED -> FREE      bulk applier: rolled back
 *   FAILED  -> FREE      applier at the ticket, which it then replays itself; raft worker when there is no ticket to come, or to start again at the origin's commit
 */
#ifndef NODEDB_BULK_H
#define NODEDB_BULK_H

#include "state/commit/preparation.h"
#include "shmem.h"

#define BULK_PIECES_MIN 2		/* less is replayed in its turn: what everybody waits for then (test/bench/README.md) is about as long as a commit with its wait would take */
#define BULK_PIECES_MAX 4096	/* more as well, from then on */

typedef enum BulkState
{
	BULK_FREE = 0,
	BULK_OPEN,
	BULK_TURN,
	BULK_DROPPED,
	BULK_FAILED
} BulkState;

typedef struct BulkPiece
{
	NdGroupId	group;
	uint64		base;			/* the piece is replayed once the group's watermark is here */
	uint64		index;
	uint64		term;
	StorePosition position;
} BulkPiece;

/* What the origin of a schema change asks for. */
typedef struct BulkRequest
{
	int			origin_pid;
	int			lock_timeout_ms;
	uint32		n_pieces;		/* of the whole body; 0: it is in `body` */
	uint32		body_len;		/* of what the transaction's entry will carry */
	uint32		total_len;		/* with the record of definitions */
	char		body[PREPARE_BODY_BYTES_MAX];
} BulkRequest;

struct NodedbBulk
{
	pg_atomic_uint32 state;		/* BulkState */

	/* raft worker, before OPEN */
	TxnId		txn;
	Oid			database;		/* database ID */

	/* raft worker: pieces of each group in the order of its log; below n_pieces are written before it moves. Piece i is in pieces[i % BULK_PIECES_MAX] until it is done */
	pg_atomic_uint32 n_pieces;
	BulkPiece	pieces[BULK_PIECES_MAX];

	/* raft worker: all pieces so far are early chunks, so the origin is not committing yet */
	volatile bool early;

	/* raft worker: `prepares` is set after `request`, and stays until the next transaction */
	BulkRequest request;
	volatile bool prepares;

	/* bulk applier, if it prepares; the raft worker resets them before OPEN */
	PrepareAnswer success;
	volatile bool prepared;		/* set after `success` */
	PrepareAnswer failure;		/* before FAILED; WORKING if another attempt may succeed */
	bool		row_differs;	/* with `failure`: a concurrent commit could explain it */

	/* a hint, which the bulk applier sets and either process clears (apply/lending.c) */
	volatile bool borrows;

	/* applier, before TURN */
	uint64		ticket;

	/* bulk applier */
	pg_atomic_uint32 n_done;	/* pieces replayed */
	int			pid;			/* 0: none */
	Latch	   *latch;
	bool		retired;		/* it has exited between two transactions, so the raft worker may start a successor */
};

/* Large transactions get at most nodedb.bulk_appliers of them, so these are left for schema changes (raft_worker/bulk_pool.h). */
#define BULK_FOR_PREPARATIONS 16
#define BULK_COUNT_MAX (BULK_APPLIERS_MAX + BULK_FOR_PREPARATIONS)

static inline int
bulk_count(void)
{
	return nodedb_bulk_appliers + BULK_FOR_PREPARATIONS;
}

/* If the process is a bulk applier that prepares a schema change, this names the origin's backend and returns true. */
extern bool bulk_find_origin(int pid, NdNodeId *node, int *origin_pid);

extern Size bulk_shmem_size(void);
extern void bulk_shmem_init(void *at, bool found);

/* Applier: this ticket, which names b, stands at the turnstile. Nothing happens when b has given up. */
extern void bulk_give_turn(NodedbBulk *b, uint64 ticket);
extern void bulk_drop(NodedbBulk *b);	/* applier: its transaction has no effect; it rolls back */

#endif
