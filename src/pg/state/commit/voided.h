/*
 * voided.h: this node's shared state about voided transactions.
 *
 * A committed transaction is voided when an administrator discards it, or in a log of release 0.6
 * by a vote (core/dispute). The code calls such a decision a strike. The raft worker learns of the
 * decisions, the applier skips the voided entries, and each proposal states how many decisions its
 * node has honored.
 *
 * Invariants:
 * 1. The raft worker publishes a decision before it delivers any entry that the decision covers,
 *    except for entries that were already delivered. So the applier checks each entry just before
 *    it applies it.
 * 2. A skipped entry is recorded in the ledger, in the transaction that advances the ledger. After
 *    any crash, a node can therefore determine whether it applied or skipped a voided entry.
 * 3. `honoured` increases when the applier skips an entry, before the watermark advances, and only
 *    if this node's tables contain no voided entry. So a transaction whose base covers a voided
 *    entry either states that it honors the decision, or comes from a diverged node.
 * 4. A node whose tables contain a voided entry is quarantined, even after a restart.
 */
#ifndef NODEDB_VOIDED_H
#define NODEDB_VOIDED_H

#include "shmem.h"
#include "state/applier/stuck.h"

#include "core/dispute/dispute.h"
#include "datatype/timestamp.h"

#define VOIDED_DIRECTORY "nodedb_discarded" /* in the data directory */
#define VOIDED_ALTERED_MAX 1024

typedef struct VoidedPart
{
	TxnId txn;
	NdGroupId group;
} VoidedPart;

typedef struct VoidedShared
{
	pg_atomic_uint32 n;		   /* raft worker: entries of `strikes` that are complete */
	pg_atomic_uint32 honoured; /* applier */
	Strike strikes[DISPUTE_STRIKES_MAX];
	bool passed[DISPUTE_STRIKES_MAX]; /* skipped; the applier owns it once `n` covers it */
	uint32 n_loaded;				  /* applier, before the node starts: from the ledger */
	DisputePart loaded[DISPUTE_STRIKES_MAX];

	/* Under stuck_lock(): what the files of lost changes already have (apply/lost_changes.h). */
	uint64 saved_end[DISPUTE_STRIKES_MAX + 1]; /* by strike number: the first unsaved ticket */
	DisputePart listed; /* the entry whose file an administrator's call has written */
	uint64 listed_end;
	uint32 altered_count; /* above VOIDED_ALTERED_MAX: any table may be among them */
	uint64
		altered[VOIDED_ALTERED_MAX]; /* keys of the tables that lost schema changes have locked */

	StuckShared stuck;
	char stands_at[512]; /* applier, under status_lock: what it cannot apply; empty: nothing */
	char remedy[512];	 /* likewise: what to do about it; empty: nothing special */

	/* Parts that are voided alone. These fields are protected by status_lock. */
	uint32 part_count;	  /* raft worker: the decisions so far */
	VoidedPart last_part; /* ... and the last of them */
	VoidedPart skipped;	  /* applier: the last part of a multi-group transaction that it skipped */
	TimestampTz skipped_at; /* 0: none since the server started */
} VoidedShared;

extern VoidedShared *voided_shared;

extern Size voided_shmem_size(void);
extern void voided_shmem_init(void *at, bool found);

/* Publish a decision to void a transaction. Only the raft worker calls this. */
extern void voided_add(const Dispute *d);

static inline uint32 voided_count(void)
{
	return pg_atomic_read_u32(&voided_shared->n);
}

static inline uint32 voided_honoured(void)
{
	return pg_atomic_read_u32(&voided_shared->honoured);
}

/*
 * Whether this part of a transaction is voided. `base` and `honours` come from its TXN or MARKER
 * entry.
 */
extern bool voided_cover(NdGroupId group, uint64 index, uint64 base, uint32 honours);
/* The same, but only if that voids the transaction's other parts, too. */
extern bool voided_cover_whole(NdGroupId group, uint64 index, uint64 base, uint32 honours);
/* Whether any part has been voided without the other parts of its transaction. */
extern bool voided_any_alone(void);
/* Whether the transaction of an open ticket is itself voided. */
extern bool voided_name_ticket(uint64 ticket);
/* Find a voided entry that this node has applied. Returns false if there is none. */
extern bool voided_held(DisputePart *part);
/* Return the count to pass to voided_pass(). Raises an error if this node holds a voided entry. */
extern uint32 voided_begin_skipping(void);
/* Log and publish that the applier skips one part of a multi-group transaction. */
extern void voided_report_part(TxnId txn, NdGroupId group);
/* Whether it has done so recently enough for an alert. The caller holds status_lock. */
extern bool voided_part_is_recent(void);
/* Whether this node has stopped at a schema change that it cannot apply. */
extern bool voided_schema_change_fails(void);
/* Raise the error for a client whose transaction has taken effect in only some of its groups. */
pg_noreturn extern void voided_raise_partly_applied(TxnId txn, NdGroupId group);
/* Raise that error if a part of this open ticket of a multi-group transaction is voided alone. */
extern void voided_check_parts(uint64 ticket, TxnId txn);
/* Record that the applier has skipped this ticket. Call it before the turnstile advances. */
extern void voided_pass(uint64 ticket, uint32 honoured);
/* The same for one part. */
extern void voided_pass_part(DisputePart part, uint32 honoured);

#endif
