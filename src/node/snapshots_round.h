/*
 * snapshots_round.h: the state of one attempt to take a cluster snapshot, for the asker's files.
 *
 * A set of nodes is a mask of positions in the snapshot's `holders`.
 */
#ifndef ND_NODE_SNAPSHOTS_ROUND_H
#define ND_NODE_SNAPSHOTS_ROUND_H

#include "snapshots_internal.h"

#define SEQUENCER 0 /* its place in Round.tallies, where group 0 would be */

typedef struct Voters
{
	uint64_t nodes;
	uint32_t count; /* including those that the asker does not know */
} Voters;

/* The answers about one group. */
typedef struct Tally
{
	uint64_t commit; /* the highest of all answers, like the next two */
	uint64_t decision;
	uint64_t term;
	uint64_t in_term; /* the nodes that named this term */
	uint64_t leader;  /* the node that leads in this term; 0: it has not answered */
	uint64_t bound;	  /* from the leader's first answer */
	Voters incoming;
	Voters outgoing;
	bool confirmed;
} Tally;

/* How far the predecessors of a group's entries are known to be in the snapshot. */
typedef struct Check
{
	uint64_t index; /* of the last cut that a holder has answered for, like the next */
	uint64_t decision;
	uint64_t asked; /* the holders that have not answered yet */
	uint64_t repeat_tick;
	uint64_t deadline_tick; /* 0: no question is open */
} Check;

struct Round
{
	SnapshotGroups groups;
	uint64_t flags; /* ASK_SEQUENCER in the second step */
	uint64_t deadline_tick;
	uint64_t repeat_tick;
	uint64_t asked; /* in this step, like the next */
	uint64_t answered;
	bool has_decisions;
	bool sessions_read_first; /* when the second step began (snapshots_predecessors.c) */
	bool may_be_torn;
	Tally tallies[ENTRY_GROUPS_MAX + 1];
	Check checks[ENTRY_GROUPS_MAX + 1];
	NodeSnapshot snapshot;
};

/* The set of just this node, which is empty if the round does not know the node. */
uint64_t round__node_bit(const Round *round, uint64_t node);
/* Whether the leader and a quorum of its configuration have named one term. */
bool round__has_quorum(const Tally *t);
/* Read one group from the answer of the node in the set `from`, and add it to the group's tally. */
void round__count_group(Round *round, uint64_t from, bool holds, NdReader *r);

/*
 * Ask for the predecessors of the cuts that have changed (snapshots_predecessors.c). Returns true if
 * every cut contains the predecessors of all others. A group that does not answer is left out.
 */
bool round__include_predecessors(NodeSnapshots *s, Round *round);
/* Whether all members are known to read an entry's group before they name predecessors in it. */
bool snapshots__sessions_read_first(const Node *n);
/* Raise the cuts by a CHECKED of the node in the set `from`, behind its number. */
void round__take_predecessors(NodeSnapshots *s, Round *round, uint64_t from, NdReader *r);

#endif
