/*
 * stuck.h: the shared state of a node that is *stuck*, which means that its applier keeps failing
 * at the ticket at the turnstile.
 *
 * Such a node still votes, and retries until the cause is gone. The applier publishes the failure,
 * the raft worker compares it with the other nodes (raft_worker/disputes.c), and an administrator
 * repairs the node or discards the entry (repair/discard_entry.c).
 *
 * Invariants:
 * 1. The node is stuck only while the published ticket is at the turnstile. A ticket that passes
 *    therefore ends the state, whichever process has committed it.
 * 2. Each attempt of a stuck applier holds the stuck lock exclusively, and never waits for it. While
 *    another process holds the lock, the ticket stays open, the log retains all later entries, and
 *    the guard has no reason to abort a repair.
 * 3. Only the exclusive holder of that lock uses the StuckRequest.
 * 4. Nothing here is durable. After a restart, the applier fails and publishes again.
 * 5. Code that a schema change runs can fail on one node for ever, and no local command can repair
 *    that. Such a node *needs a copy*, like one that is behind the log, and requests it even without
 *    nodedb.auto_rebuild (raft_worker/copies_in.c). This requires that half of the voters have applied
 *    the entry, and that the error has lasted and is not about resources, locks, files or rows.
 */
#ifndef NODEDB_STUCK_H
#define NODEDB_STUCK_H

#include "shmem.h"

#include "node/dispute_part.h"

#define STUCK_POSITIONS_MAX 256

typedef struct StuckEntry
{
	TxnId txn;			   /* counter 0: the entry could not be read */
	DisputePart part;	   /* the one that has failed */
	bool is_schema_change; /* with a replication factor: that part is group 1's part of one */
	bool has_diverged;	   /* its data is the cause, and half of the voters have applied it */
	bool code_has_failed;  /* the error comes from code that a schema change runs */
	bool needs_copy;	   /* invariant 5; it implies has_diverged */
	bool lacks_space;	   /* a disk is full */
	char reason[DISPUTE_REASON_MAX];
} StuckEntry;

typedef enum StuckRequestKind
{
	STUCK_FIND_POSITIONS, /* of entries in the log */
	STUCK_CHECK_DISCARD,  /* node_discard(), without an effect */
	STUCK_DISCARD
} StuckRequestKind;

typedef struct StuckPosition
{
	uint64 index; /* requested */
	NdStatus status;
	uint64 term;
	StorePosition position;
} StuckPosition;

/* A request to the raft worker, which owns all fields while the request is open. */
typedef struct StuckRequest
{
	pg_atomic_uint32 is_open;
	Latch *latch;
	StuckRequestKind kind;
	NdGroupId group;
	uint32 count;
	StuckPosition positions[STUCK_POSITIONS_MAX];
	NodeDiscard answer;
} StuckRequest;

/* A member of VoidedShared. */
typedef struct StuckShared
{
	pg_atomic_uint64 ticket;		  /* applier, under status_lock; 0: none */
	pg_atomic_uint64 since_ms;		  /* likewise; serving_clock_ms() */
	StuckEntry entry;				  /* likewise */
	pg_atomic_uint64 standing_ticket; /* raft worker: half of the voters have applied this one */
	StuckRequest request;
} StuckShared;

/* What the nodes report on, and what an administrator would discard. */
typedef struct StuckSubject
{
	uint64 ticket;
	StuckEntry entry;
	bool alone; /* one part, without the other parts of its transaction */
	uint32 n_parts;
	DisputePart parts[ENTRY_GROUPS_MAX];
} StuckSubject;

extern void stuck_shmem_init(StuckShared *shared);

/* ---- for the applier ---- */

/* Publish a failure at this ticket. nodedb.status() shows `description` and `remedy`. */
extern void stuck_publish(uint64 ticket, const StuckEntry *entry, const char *description,
						  const char *remedy);
extern void stuck_forget_if_passed(void);

/* ---- for all processes. These take no lock. ---- */

extern bool stuck_now(void);
extern bool stuck_for(uint64 duration_ms);
/* Whether the node is stuck at an entry that at least half of the voters have applied. */
extern bool stuck_entry_stands(void);
/* Invariant 5. */
extern bool stuck_needs_copy(void);
/* Whether the node is stuck because code in a schema change fails, for however long. */
extern bool stuck_in_code(void);
/* Whether only a node copy or a manual repair can bring this node's tables into line. */
extern bool stuck_or_quarantined_as_diverged(void);
/* In a client's session, raise an error if the node has been stuck for nodedb.commit_timeout during this statement. */
extern void stuck_check_wait(void);

/* Returns false if the node is not stuck, or could not read the entry. Takes status_lock. */
extern bool stuck_get_subject(StuckSubject *subject);

/* ---- the stuck lock, which the end of the transaction releases ---- */

extern bool stuck_try_lock(void);
extern void stuck_lock(void);
extern void stuck_unlock(void);
/* If a client's session is on a stuck node, keep the applier from retrying, and return true. */
extern bool stuck_begin_repair(void);

/* ---- requests to the raft worker. The caller holds the stuck lock. ---- */

/* Complete `count` positions, at most STUCK_POSITIONS_MAX, whose indexes are set. */
extern void stuck_find_positions(NdGroupId group, StuckPosition *positions, uint32 count);
extern NodeDiscard stuck_request_discard(StuckRequestKind kind);

#endif
