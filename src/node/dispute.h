/*
 * dispute.h: the driver's state for entries that some nodes cannot apply (dispute.c). Only
 * node_internal.h includes this file.
 */
#ifndef ND_NODE_DISPUTE_H
#define ND_NODE_DISPUTE_H

#include "node.h"

/* Tracks whether one data group has caught up. */
typedef struct DisputeWatch
{
	uint64_t told;		   /* the highest commit index received from a leader */
	uint64_t told_term;	   /* that leader's term; 0 after the connection was lost */
	uint64_t current_tick; /* when the group was last caught up; 0 if not since the start */
	uint64_t cleared;	   /* entries up to this index may be delivered (invariant 2) */
	uint64_t asked;		   /* becomes `cleared` when the current round completes */
	bool lacks_tables;	   /* the log was truncated above what the tables contain */
} DisputeWatch;

/* This node's report about the entry at which its applier is blocked. */
typedef struct DisputeOwn
{
	TxnId txn;			  /* counter 0 means that there is none */
	NdGroupId only_group; /* as in Dispute */
	DisputeSays says;	  /* 0 until the first report */
	uint64_t since_tick;  /* when applying first failed */
	uint64_t number;	  /* of the first such report; later ones repeat it */
	uint64_t said_tick;
	uint32_t n_parts;
	DisputePart *parts;
	char reason[DISPUTE_REASON_MAX];
} DisputeOwn;

typedef enum DisputeRound
{
	DISPUTE_ROUND_NONE = 0,
	DISPUTE_ROUND_ASKED,
	DISPUTE_ROUND_ANSWERED /* waiting for group 0 to be delivered up to `index` */
} DisputeRound;

typedef struct NodeDisputes
{
	Disputes *state;
	bool begun;			  /* the initial configuration has been examined */
	uint32_t told;		  /* number of outcomes passed to the host */
	uint64_t number;	  /* of this incarnation's last report */
	uint32_t n_held_back; /* transactions held back by invariant 3 of dispute.c */
	DisputeOwn own;
	uint64_t discard_tick; /* when node_discard() last sent its report */
	DisputeRound round;
	uint64_t index;
	bool informed; /* a round has completed in this incarnation */
	bool idle;	   /* node_set_idle() */
	bool ended;	   /* node_set_ended() */
} NodeDisputes;

/* A meta record has been applied. It may change the rule by which disputes are decided. */
void node__disputes_formats(Node *n);
/* True if this node will not apply entries soon, so that other nodes should lead. */
bool node__is_idle(const Node *n);

#endif
