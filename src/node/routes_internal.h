/*
 * routes_internal.h: the state and the messages that the files behind routes.h share.
 *
 *   routes.c          leaders of remote groups, and the messages of WIRE_SERVICE_ROUTES
 *   route_verdicts.c  answers to proposals that deliver() does not answer
 *   read.c            read indexes of remote groups
 *   read_outcomes.c   read indexes that cover decided multi-group transactions
 *   circle_remote.c   deadlocks between reservations
 *   stalled.c         committed transactions that a group has not recorded
 */
#ifndef ND_NODE_ROUTES_INTERNAL_H
#define ND_NODE_ROUTES_INTERNAL_H

#include "node_internal.h"
#include "node/placement/replicas_internal.h"
#include "routes.h"

/* Set in WireProposal.request if the leader must send the verdict back. */
#define ROUTE_WANTS_VERDICT (UINT64_C(1) << 62)

/* The numbers are on the wire. */
typedef enum RouteMessageKind
{
	ROUTE_LEADS = 1,		   /* term; index: the commit index */
	ROUTE_RESIGNED = 2,		   /* term: the sender does not lead in this term or an earlier one */
	ROUTE_WHO_LEADS = 3,	   /* of all groups */
	ROUTE_READ = 4,			   /* context */
	ROUTE_READ_INDEX = 5,	   /* context, index */
	ROUTE_VERDICT = 6,		   /* txn, entry_kind, entry_flags, index, verdict */
	ROUTE_REFUSAL = 7,		   /* txn, index, verdict */
	ROUTE_BLOCKING = 8,		   /* txn */
	ROUTE_ASK_RESERVATION = 9, /* txn, index */
	ROUTE_GRANTED = 10,		   /* txn, index */
	ROUTE_WAIT_ENDED = 11,	   /* txn */
	ROUTE_ASK_PREPARED = 12,   /* index */
	ROUTE_PREPARED = 13,	   /* index */
	ROUTE_ASK_WAITS = 14,	   /* context; like the next two, it names no group */
	ROUTE_WAITS_FOR = 15,	   /* context; txn waits for verdict.by_txn */
	ROUTE_BREAK_CIRCLE = 16	   /* txn is to be canceled in favor of verdict.by_txn */
} RouteMessageKind;

/* All kinds have the same fields. An unused field is zero, and takes one byte. */
typedef struct RouteMessage
{
	RouteMessageKind kind;
	NdGroupId group;
	uint64_t term;
	uint64_t index;
	uint64_t context;
	TxnId txn;
	EntryKind entry_kind;
	uint16_t entry_flags;
	Verdict verdict;
} RouteMessage;

/* At a leader: another node waits for the verdict of this entry. */
typedef struct VerdictWatch
{
	NdNodeId node;
	TxnId txn;
	EntryKind kind;
	uint16_t flags;
	uint64_t expires_tick;
} VerdictWatch;

typedef enum ReadStage
{
	READ_AWAITS_LOG,	   /* until the group's certifier has reached the read index */
	READ_AWAITS_BARRIER,   /* until the sequencer's read index is known */
	READ_AWAITS_SEQUENCER, /* until that index is applied */
	READ_AWAITS_OUTCOME	   /* until the certifier has the group's last commit decision */
} ReadStage;

/* Every ReadWait is the start of one of these. */
typedef struct Read
{
	ReadWait wait;
	NdNodeId asker;	 /* another node asked, and the token is its context; 0: this node */
	bool is_barrier; /* a read of the sequencer for read_outcomes.c, and the token is its number */
	uint64_t index;
	uint64_t first_decision; /* the certifier's last decision when the read began */
	ReadStage stage;
	uint64_t target; /* the barrier's number, the sequencer's index or the decision, by stage */
} Read;

typedef struct GroupRoute
{
	/* as the leader announced */
	NdNodeId leader;
	uint64_t term;
	uint64_t commit;
	uint64_t connection_tick; /* NodePeer.up_tick of the leader's connection */

	uint32_t leaderless_ticks;
	bool unavailable;

	/* at the leader */
	uint64_t announced_term; /* 0: others have not been told that this node leads */
	uint64_t announced_commit;
	VerdictWatch *watches;
	uint32_t watch_count;
	uint32_t watch_capacity;
	bool lease_suspended;

	ReadWait *parked_reads; /* they have a read index, and wait for OUTCOMEs */

	uint64_t waiting_decision; /* the oldest commit that the group has not acknowledged; 0: none */
	uint64_t waiting_since_tick;
	TxnId waiting_txn;
	bool stalled;
} GroupRoute;

typedef struct RemoteCircles RemoteCircles;

typedef struct Routing
{
	RemoteCircles *circles; /* NULL until it is needed */
	struct Relay *relay;	/* relay.h; NULL without a sequencer */
	NodeNoticeHandler handler;
	bool active; /* the cluster is partial, or has been since this node started */
	uint64_t next_question_tick;
	uint64_t last_barrier;
	uint64_t done_barrier;
	uint64_t barrier_index; /* the sequencer's read index for all barriers up to done_barrier */
	GroupRoute groups[ENTRY_GROUPS_MAX + 1];
} Routing;

/* The sequencer has place 0. Only tests have more groups than a cluster can, and none is remote. */
static inline GroupRoute *node__route(const NodeGroup *g)
{
	return &g->node->routing->groups[g->id <= ENTRY_GROUPS_MAX ? g->id : 0];
}

/* The last index that the group's certifier has seen. */
static inline uint64_t node__judged_index(const NodeGroup *g)
{
	return g->delivered + g->held;
}

/* ---- routes.c ---- */

/* Whether this node must ask another one: for a remote data group, or for a mirrored sequencer. */
bool node__is_routed(const NodeGroup *g);
/* The sequencer's leader announces itself in messages of its own (sequencer_mirror.c). */
void node__route_announced(NodeGroup *g, NdNodeId leader, uint64_t term);
/* The leader of any group, local or remote. 0: not known. */
NdNodeId node__route_leader(const NodeGroup *g);
/* Whether this node's host has the rows of a group whose log it follows. Also true of group 0. */
bool node__rows_are_here(const NodeGroup *g);
bool node__route_unavailable(const NodeGroup *g);
/* The group does not count as unavailable for the next election timeout. */
void node__route_replica_connected(NodeGroup *g);
/* Whether this node leads the group, or is connected to a node that still can. */
bool node__reaches_leader(const NodeGroup *g);
/* `from` has answered that it does not lead the group. */
void node__route_refused(NodeGroup *g, NdNodeId from);
void node__route_send(Node *n, NdNodeId to, const RouteMessage *m);
void node__route_broadcast(Node *n, const RouteMessage *m);

/* ---- route_verdicts.c ---- */

/* Remember to send the verdict of a forwarded entry. Returns false if there is no room. */
bool node__watch_verdict(NodeGroup *g, NdNodeId from, const WireProposal *p);
void node__expire_watches(NodeGroup *g);
void node__take_verdict_message(NodeGroup *g, NdNodeId from, const RouteMessage *m);
/* A snapshot may have hidden verdicts. Propose what was sent again, and have the verdicts sent. */
void node__ask_again(NodeGroup *g);
/* Answer the proposal of an entry that was certified before the rows went, and delivered after. */
void node__answer_held(NodeGroup *g, const NodeDelivery *d);
/* Answer the committed requests whose OUTCOME no group with ready rows is left to deliver. */
void node__answer_committed(Node *n);
/* The first group of the request that is unavailable, or 0. */
NdGroupId node__unavailable_part(const Node *n, const NdBlob *request);

/* ---- propose.c ---- */

Pending *node__find_pending(NodeGroup *g, TxnId txn, EntryKind kind, uint16_t flags);
void node__remove_pending(Pending *p);
void node__fail_pending(Pending *p, NdStatus reason);
/* The sequencer has the request, which is therefore not sent again. */
void node__await_outcome(Pending *p);

/* ---- read.c ---- */

/* Start a read like node_read(). `model` gives its token, deadline, asker and is_barrier. */
NdStatus node__start_read(NodeGroup *g, const Read *model);
/* Answer the read and free it. */
void node__end_read(NodeGroup *g, Read *read, NdStatus status, uint64_t index);
void node__repeat_reads(NodeGroup *g);
void node__take_read_message(NodeGroup *g, NdNodeId from, const RouteMessage *m);

/* ---- read_outcomes.c ---- */

void node__park_read(NodeGroup *g, Read *read, uint64_t index);
/* Answer the parked reads that can be answered. Returns true if it did anything. */
bool node__advance_parked_reads(NodeGroup *g);
void node__barrier_done(Node *n, uint64_t number, uint64_t index);
/* Whether a decided transaction may lie beyond this leader's commit index. */
bool node__may_lack_outcomes(const NodeGroup *g);
/* The certifier has seen one more entry. */
void node__review_lease(NodeGroup *g);

/* ---- circle.c, circle_remote.c ---- */

/* Cancel the transaction in this group, if it owns or waits for anything there. */
void node__cancel_deadlocked(NodeGroup *g, TxnId txn, TxnId for_txn);
/* A transaction of this node is about to ask for a reservation in the group, or is queued there. */
void node__end_remote_circle(Node *n, NdGroupId group, TxnId txn, bool is_waiting);
void node__note_reservation_verdict(Node *n, TxnId txn, const Verdict *verdict);
void node__take_circle_message(Node *n, NdNodeId from, const RouteMessage *m);

/* ---- shown.c, stalled.c ---- */

void node__take_prepared_message(NodeGroup *g, NdNodeId from, const RouteMessage *m);
void node__check_stalled(NodeGroup *g);

#endif
