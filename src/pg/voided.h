/*
 * voided.h: committed transactions that most nodes cannot apply (core/dispute), as the processes
 * of this node know them: the raft worker learns of them, the applier passes over them, and backends
 * say in what they propose how many this node has honoured.
 *
 * Invariants:
 * 1. The raft worker tells of a strike before it delivers anything that the strike covers, but for
 *    what was delivered when it fell. So the applier looks at each entry before it applies it.
 * 2. What the applier passes over leaves rows in the ledger, in the transaction that moves it on:
 *    who holds an entry that is struck is told from who has passed over it after any crash.
 * 3. `honoured` grows when the applier passes over something, before the watermark does, and only
 *    if these tables hold nothing that is struck. So a transaction whose base covers a struck entry
 *    says that it honours the strike, or comes from a stranger.
 * 4. A node whose tables hold a struck entry is quarantined, and so it is after a restart.
 */
#ifndef NODEDB_VOIDED_H
#define NODEDB_VOIDED_H

#include "shmem.h"

#include "core/dispute/dispute.h"

/* What the applier asks the raft worker about the entry that it stands at. */
typedef enum StrikesQuestion
{
	STRIKES_NOTHING = 0,
	STRIKES_CANNOT,
	STRIKES_TRY_AGAIN,
	STRIKES_ANSWERED
} StrikesQuestion;

typedef struct NodedbStrikes
{
	pg_atomic_uint32 n;		   /* raft worker: entries of `strikes` that are complete */
	pg_atomic_uint32 honoured; /* applier */
	Strike strikes[DISPUTE_STRIKES_MAX];
	bool passed[DISPUTE_STRIKES_MAX]; /* raft worker until `n` shows it, then the applier */
	uint32 n_loaded;				  /* applier, before the node starts: from the ledger */
	DisputePart loaded[DISPUTE_STRIKES_MAX];

	pg_atomic_uint32 question; /* StrikesQuestion; the applier asks, the raft worker answers */
	uint64 ticket;
	TxnId txn;
	char reason[DISPUTE_REASON_MAX];
	NodeDisputed answer;
	bool waits; /* applier: the answer was WAIT, and is still; it outlives the process */

	pg_atomic_uint32 waits_for_mending; /* applier: 1 when the other nodes can apply that */
	char stands_at[512]; /* applier, under status_lock: what it cannot apply; empty: nothing */
	char remedy[256];	 /* likewise: what to do about it; empty: nothing special */
} NodedbStrikes;

extern NodedbStrikes *nodedb_strikes;
extern int nodedb_mend_wait; /* ms: so long an administrator has, before the others are asked */

extern Size voided_shmem_size(void);
extern void voided_shmem_init(void *at, bool found);

/* Raft worker. */
extern void voided_add(const Dispute *d);

static inline uint32 voided_count(void)
{
	return pg_atomic_read_u32(&nodedb_strikes->n);
}

static inline uint32 voided_honoured(void)
{
	return pg_atomic_read_u32(&nodedb_strikes->honoured);
}

/* Is this part of a transaction struck? Of its TXN or MARKER: base and how many it honours. */
extern bool voided_cover(NdGroupId group, uint64 index, uint64 base, uint32 honours);
/* Is the transaction of an open ticket itself struck? */
extern bool voided_name_ticket(uint64 ticket);
/* A struck entry that these tables hold. */
extern bool voided_held(DisputePart *part);
/* Applier, before the turnstile moves: it has passed over this ticket. */
extern void voided_pass(uint64 ticket, uint32 honoured);

#endif
