/*
 * relay.h: multi-group transactions in three log rounds (src/core/sequencer/README.md).
 *
 *   relay.c          the messages of WIRE_SERVICE_RELAY
 *   relay_ballots.c  the sequencer's leader relays parts, counts votes and logs decisions
 *   relay_outcomes.c the sequencer's leader sends OUTCOMEs, and collects acknowledgments
 *   relay_group.c    a data group's leader appends MARKERs and OUTCOMEs, and votes
 *
 * Nothing here is durable, and any message may be lost, repeated or late.
 */
#ifndef ND_NODE_RELAY_H
#define ND_NODE_RELAY_H

#include "node/routes_internal.h"
#include "node/placement/sequencer_members.h"

/* The numbers are on the wire, like those of RelayVote. */
typedef enum RelayMessageKind
{
	RELAY_APPEND = 1,	   /* to a group's leader. entry: a MARKER or an OUTCOME */
	RELAY_POLL = 2,		   /* to a group's leader. number: the last OUTCOME that was sent */
	RELAY_VOTE = 3,		   /* txn, number: a RelayVote, decision; entry: the groups of a yes vote */
	RELAY_PROGRESS = 4,	   /* decision */
	RELAY_MISSING = 5,	   /* decision; number: the OUTCOMEs after this one must be sent again */
	RELAY_BUSY = 6,		   /* txn: its MARKER was not appended */
	RELAY_DECIDED = 7,	   /* to the origin. txn, number: SeqDecision * 2 + unproven; group: `by` */
	RELAY_ASK_SETTLED = 8, /* number: the index of the group's recovery record */
	RELAY_SETTLED = 9,	   /* number: likewise; decision: the leader's term */
	RELAY_ASK_STATE = 10,  /* number: send a STATE once there is one above this index */
	RELAY_STATE = 11	   /* number: the index; decision: the leader's term (sequencer_mirror.c) */
} RelayMessageKind;

typedef enum RelayVote
{
	VOTE_YES = 1,	   /* the MARKER is open */
	VOTE_NO = 2,	   /* the transaction has not committed, and never will */
	VOTE_TOO_OLD = 3,  /* it will not commit, but the group may have forgotten that it has */
	VOTE_COMMITTED = 4 /* the MARKER is a late copy */
} RelayVote;

typedef struct RelayMessage
{
	RelayMessageKind kind;
	NdGroupId group;
	TxnId txn;
	uint64_t number;
	uint64_t decision; /* the last one that the group's certifier has seen */
	const uint8_t *entry;
	size_t entry_len;
} RelayMessage;

/* Identifies a leader and the connection to it. If it changes, messages may have been lost. */
typedef struct RelayRoute
{
	NdNodeId leader; /* 0: none is reachable */
	uint64_t term;
	uint64_t connection_tick;
} RelayRoute;

typedef struct RelayGroup
{
	/* at the sequencer's leader, for one term */
	RelayRoute route;
	uint64_t route_changes;
	uint64_t sent;		   /* the last OUTCOME that was sent */
	uint64_t resume_tick;  /* send no OUTCOME before this tick */
	uint64_t logged;	   /* the last OUTCOME that the group has reported as committed */
	uint64_t ack_proposed; /* the last acknowledgment in the sequencer's log */
	uint64_t poll_tick;	   /* 0: no poll is planned */

	/* at the group's leader */
	RelayRoute voted_to;
	uint64_t voted_term;
	uint64_t voted_tick;
	uint64_t voted_index; /* the certifier's last index at voted_tick */

	/* at the survivor of a recovery */
	uint64_t settled_record;
	uint64_t settled_term;
	uint64_t settled_ask_tick;
} RelayGroup;

typedef struct Ballot Ballot;

typedef struct Relay
{
	uint64_t term;		  /* of the sequencer's leader, to which the fields below belong */
	bool switch_proposed; /* the first DECISIONS entry is in the log */
	Ballot **ballots;	  /* in order of arrival */
	uint32_t ballot_count;
	uint32_t ballot_capacity;
	uint64_t request_bytes;
	bool decisions_due;
	bool acks_due;
	RelayGroup groups[ENTRY_GROUPS_MAX + 1];
	SequencerChoice *choice; /* these two are NULL until they are needed */
	SequencerMirror *mirror;
} Relay;

/* Only a cluster that has, or has had, a replication factor has nodes without the sequencer's log. */
static inline bool node__may_lack_sequencer(const Node *n)
{
	return n->replicas->placement != NULL;
}

/* ---- relay.c ---- */

NdStatus node__relay_create(Node *n);
void node__relay_destroy(Node *n);
/* Whether all members can read the entries and checkpoints of relayed transactions. */
bool node__may_relay(const Node *n);
/* Send the decision to the transaction's origin, which may be this node. */
void node__relay_tell_origin(Node *n, const SeqTxn *t);
/* A message to this node itself is handled at once. Returns false if it was not sent. */
bool node__relay_send(Node *n, NdNodeId to, const RelayMessage *m);
/* Bring *route up to date with the group's leader. Returns true if it has changed. */
bool node__relay_follow(const NodeGroup *g, RelayRoute *route);

/* ---- relay_ballots.c; only while node__sequencer_leads(), except the last three ---- */

SeqRefusal node__relay_offer(Node *n, NdBlob *request, NdGroupId last_group);
void node__relay_take_vote(Node *n, const RelayMessage *m);
void node__relay_take_busy(Node *n, const RelayMessage *m);
/* Propose the decisions and acknowledgments that are due. Returns true if it did. */
bool node__relay_round(Node *n);
void node__relay_ballot_ticks(Node *n);
/* Whether a transaction that is not decided yet has a yes vote of the group. */
bool node__relay_counts_on(const Node *n, NdGroupId group);
/* The sequencer has applied the decisions above `after`. */
void node__relay_decided(Node *n, uint64_t after);
/* Forget everything that belongs to a term of the sequencer's leader. */
void node__relay_reset(Node *n);

/* ---- relay_outcomes.c; only while node__sequencer_leads() ---- */

/* The group's leader, or 0 if it is not reachable. */
NdNodeId node__relay_leader(Node *n, NdGroupId group);
void node__relay_push_outcomes(Node *n, NdGroupId group);
/* Remember how far a vote or a report says that the group has committed its OUTCOMEs. */
void node__relay_note_progress(Node *n, const RelayMessage *m);
void node__relay_take_progress(Node *n, const RelayMessage *m);
void node__relay_outcome_ticks(Node *n);

/* ---- relay_group.c ---- */

void node__relay_take_append(NodeGroup *g, NdNodeId from, const RelayMessage *m);
void node__relay_take_poll(NodeGroup *g, NdNodeId from, const RelayMessage *m);
/* The certifier has seen this entry. Call node__route_judged() first, which withdraws the lease. */
void node__relay_judged(NodeGroup *g, const EntryHeader *h);
void node__relay_group_ticks(NodeGroup *g);
/*
 * Whether the sequencer's current leader has confirmed that it knows this recovery record, and that
 * no vote of the group's old replicas can commit a transaction any more. If not, it is asked.
 */
bool node__relay_votes_settled(NodeGroup *g, uint64_t record_index);
void node__relay_take_settled(NodeGroup *g, const RelayMessage *m);

/* ---- route_verdicts.c ---- */

/* Answer this node's request, unless a local OUTCOME will. The parts of `t` are not used. */
void node__take_decision(Node *n, const SeqTxn *t);

/* ---- several.c ---- */

/* Whether this node leads the sequencer, and has applied all entries of earlier terms. */
bool node__sequencer_leads(Node *n);
/* Whether the sequencer still writes EPOCHs, or has unfinished transactions of one. */
bool node__has_epochs(const Node *n);
/* Append to the log of a group that this node leads. Frees the buffer. */
NdStatus node__append_own(NodeGroup *g, NdBuf *buf);
NdStatus node__append_bytes(NodeGroup *g, const uint8_t *data, size_t len);
/* Whether this node leads the data group. NodeGroup.participant then belongs to its term. */
bool node__participates(NodeGroup *g);

#endif
