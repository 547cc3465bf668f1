/*
 * dispute.h: decides what happens to an entry that some nodes cannot apply.
 *
 * Certification uses only the log, so a node can still fail to apply a committed transaction. For
 * example, a function may be missing or return a different value there, or a node-local object may
 * conflict. Each node then appends a report (DisputeReport) to group 0's log, which states that it
 * has applied the transaction or cannot apply it. Disputes is the state machine for those reports,
 * and is the same on all nodes. The voters of group 0 count:
 *
 * - If half or more have applied the entry, it stands, and the nodes that cannot apply it have
 *   diverged.
 * - If more than half cannot apply it, the dispute stays open until they can, or until an
 *   administrator discards the entry (DISPUTE_DISCARD). It is then voided (DISPUTE_VOIDED; the
 *   decision is a "strike"), and the nodes that have applied it have diverged.
 *
 * Up to release 0.6, that majority voided the entry without an administrator. This rule applies to
 * the part of the log before disputes_require_discard(), so that old logs keep their meaning.
 *
 * Invariants:
 * 1. The state depends only on the ordered entries of group 0. It uses no clock, and ignores the
 *    initial configuration, which differs between the first node and those that joined.
 * 2. DISPUTE_VOIDED is final. After disputes_require_discard(), only a DISPUTE_DISCARD leads to it,
 *    and only at its own position in the log: one that finds no majority never takes effect later.
 *    An entry that stands can be discarded once the nodes that applied it have left the cluster.
 * 3. Under the old rule, a node that reports CANNOT does not apply the transaction until the outcome
 *    or its own TRIES is in the log. Under the new rule, only the discarding node stops retrying.
 * 4. A node's latest report counts, even if reports are delayed, duplicated or reordered. Reports
 *    are numbered in ascending order within an incarnation.
 * 5. A voided entry stays certified, and its keys still count as changed at its index. A node that
 *    has not seen the outcome has a base below the entry, and must continue to conflict with it.
 * 6. Transactions that depend on a voided entry are also voided (strike_covers()). Each transaction
 *    records how many strikes its node had honored. If the node had not honored the strike and the
 *    base is at or above the voided entry, then the node had applied that entry.
 * 7. With a replication factor, a dispute can concern one part *alone*, and that group's replicas vote.
 *    Its strike covers no other part, neither of that transaction nor of a dependent one. All
 *    replicas of a group thus skip the same entries, whichever other groups they hold.
 */
#ifndef ND_DISPUTE_H
#define ND_DISPUTE_H

#include "../placement/placement.h"
#include "../raft/raft.h"
#include "../wire/entry.h"

#define DISPUTE_FORMAT 3		 /* the newest of a report in group 0's log */
#define DISPUTE_REASON_MAX 256	 /* bytes with the terminating zero */
#define DISPUTES_MAX 1024		 /* under the old rule; later ones get no vote */
#define DISPUTE_STRIKES_MAX 4096 /* parts of voided entries in the cluster's lifetime */

typedef enum DisputeSays
{
	DISPUTE_CANNOT = 1, /* apply it */
	DISPUTE_HOLDS = 2,	/* the node has applied it */
	DISPUTE_TRIES = 3,	/* withdraws CANNOT, because the cause may have been fixed */
	DISPUTE_DISCARD = 4 /* the node cannot apply it, and an administrator gives it up */
} DisputeSays;

typedef enum DisputeOutcome
{
	DISPUTE_OPEN = 0,
	DISPUTE_VOIDED,
	DISPUTE_STANDS
} DisputeOutcome;

/*
 * The entry at which a transaction takes effect in one group: its TXN or its OUTCOME. Arrays of
 * parts are sorted by group.
 */
typedef struct DisputePart
{
	NdGroupId group;
	uint64_t index;
} DisputePart;

typedef struct DisputeReport
{
	NdNodeId node;
	uint32_t incarnation;
	uint64_t number; /* from 1 */
	DisputeSays says;
	TxnId txn;
	bool alone; /* it concerns only its one part (invariant 7) */
	uint32_t n_parts;
	const uint8_t *parts; /* encoded: dispute_part() */
	char reason[DISPUTE_REASON_MAX];
} DisputeReport;

/*
 * Encode a report with the given parts; s->parts is ignored. Returns ND_INVALID if there are no
 * parts or too many.
 */
NdStatus dispute_encode(const DisputeReport *s, const DisputePart *parts, NdBuf *out);
/* Is this entry of group 0 a report? All others are meta records (wire.h). */
bool dispute_is_report(const void *data, size_t len);
/* Returns ND_INVALID or ND_VERSION on failure. The result points into data. */
NdStatus dispute_decode(const void *data, size_t len, DisputeReport *out);
DisputePart dispute_part(const DisputeReport *s, uint32_t i);
/* Dispute.only_group of the dispute that a decoded report belongs to. */
NdGroupId dispute_only_group(const DisputeReport *s);

/* ---- the state ---- */

/* A node's latest report. */
typedef struct DisputeOpinion
{
	NdNodeId node;
	uint32_t incarnation;
	uint64_t number;
	DisputeSays says;
} DisputeOpinion;

typedef struct Dispute
{
	TxnId txn;
	NdGroupId only_group; /* of the part that it concerns alone; 0: it concerns all parts */
	DisputeOutcome outcome;
	NdNodeId discarded_by; /* if voided: the administrator's node, or 0 after a vote */
	uint32_t strike;	   /* if voided: the strike's number, from 1 */
	uint32_t n_parts;
	DisputePart *parts;
	uint32_t n_opinions;
	DisputeOpinion opinions[RAFT_MEMBERS_MAX];
	char reason[DISPUTE_REASON_MAX]; /* from the first CANNOT report */
} Dispute;

typedef struct Disputes Disputes;

NdStatus disputes_create(Disputes **out);
void disputes_destroy(Disputes *d);
/* Apply a configuration of group 0. This can decide disputes, because only current voters count. */
void disputes_members(Disputes *d, const RaftConfiguration *c);
/*
 * Name the placement, or NULL; disputes_members() must follow each change of it. The replicas of a
 * placed group then vote on its parts. A dispute from before the factor can have several such parts.
 * Their groups must agree, because either outcome would quarantine the replicas of a whole group.
 */
void disputes_placement(Disputes *d, const Placement *placement);
/* From this position of the log on, no vote voids an entry. */
void disputes_require_discard(Disputes *d);
bool disputes_need_discard(const Disputes *d);
/* Would a DISPUTE_DISCARD void this entry if it came next in the log? */
bool disputes_would_discard(const Disputes *d, TxnId txn, NdGroupId only_group, uint32_t n_parts);
/* Apply a report. After ND_NOMEM nothing has changed, and the caller must retry. */
NdStatus disputes_take(Disputes *d, const DisputeReport *s);

uint32_t disputes_count(const Disputes *d);
const Dispute *disputes_at(const Disputes *d, uint32_t i);	/* oldest first */
const Dispute *disputes_find(const Disputes *d, TxnId txn); /* or NULL */
/* The same for the dispute with this Dispute.only_group. disputes_find() stands for 0. */
const Dispute *disputes_find_part(const Disputes *d, TxnId txn, NdGroupId only_group);
const DisputeOpinion *dispute_opinion(const Dispute *d, NdNodeId node); /* or NULL */
/*
 * Return the dispute of the i-th decision, counting from 0, or NULL if there is none yet. An entry
 * that stood and was then discarded appears twice.
 */
const Dispute *disputes_decided(const Disputes *d, uint32_t i);
/* Is there room for another dispute with n_parts parts? Under the new rule, there always is. */
bool disputes_have_room(const Disputes *d, uint32_t n_parts);
/* Is there room for voiding an entry with n_parts parts? */
bool disputes_have_room_to_void(const Disputes *d, uint32_t n_parts);

/* ---- voided entries ---- */

typedef struct Strike
{
	NdGroupId group;
	uint32_t number; /* Dispute.strike */
	uint64_t index;
	bool alone; /* invariant 7 */
} Strike;

/*
 * Is the part that takes effect at (group, index) voided? `base` is the part's base. `honoured` is
 * the number of strikes that its origin had honored, from the flags of its TXN or MARKER. A
 * transaction is voided as a whole if a strike that is not `alone` covers any of its parts.
 */
bool strike_covers(const Strike *strikes, uint32_t n, NdGroupId group, uint64_t index,
				   uint64_t base, uint32_t honoured);

#endif
