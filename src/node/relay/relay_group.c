/*
 * relay_group.c: a data group's leader appends the MARKERs and OUTCOMEs that the sequencer's leader
 * sends, and votes (relay.h).
 *
 * Invariants:
 * 1. A vote describes the certifier's state, so it is about committed entries only, and stays true
 *    of that state whichever node leads when it arrives.
 * 2. The vote of an open MARKER is repeated until its OUTCOME comes. The keys are therefore released
 *    even if both the origin and the sequencer's leader have failed.
 * 3. An OUTCOME is appended only after its predecessor, and once in a term.
 */
#include "relay.h"

#define REPEATED_VOTES_MAX 1024 /* of one group at a time, the oldest first */

static void report_progress(NodeGroup *g, NdNodeId to, bool lacks_outcome)
{
	RelayMessage m = {.kind = lacks_outcome ? RELAY_MISSING : RELAY_PROGRESS,
					  .group = g->id,
					  .number = g->participant.decision,
					  .decision = certifier_decision(g->certifier)};

	(void) node__relay_send(g->node, to, &m);
}

void node__relay_take_poll(NodeGroup *g, NdNodeId from, const RelayMessage *m)
{
	if (node__participates(g))
		report_progress(g, from, g->participant.decision < m->number);
}

static void append_outcome(NodeGroup *g, NdNodeId from, const RelayMessage *m, const EntryHeader *h)
{
	if (!node__participates(g) || h->decision <= g->participant.decision)
		return;
	/* The OUTCOME of an EPOCH's transaction has no effect before its MARKER. */
	if (h->previous != g->participant.decision || h->position > certifier_position(g->certifier) ||
		node__append_bytes(g, m->entry, m->entry_len) != ND_OK)
	{
		report_progress(g, from, true);
		return;
	}
	g->participant.decision = h->decision;
	raft_commit_wanted(g->raft, h->txn.node);
}

void node__relay_take_append(NodeGroup *g, NdNodeId from, const RelayMessage *m)
{
	EntryHeader h;

	if (entry_decode(m->entry, m->entry_len, &h) != ND_OK)
		return;
	if (g->leads)
		node__wake(g);
	if (h.kind == ENTRY_OUTCOME)
		append_outcome(g, from, m, &h);
	else if (entry_is_relayed(&h) &&
			 (!node__participates(g) || node__append_bytes(g, m->entry, m->entry_len) != ND_OK))
		(void) node__relay_send(g->node, from,
								&(RelayMessage){.kind = RELAY_BUSY, .group = g->id, .txn = h.txn});
}

/* A commit lies above the base, so the window has it unless the base is below the window. */
static RelayVote vote_on(const Certifier *c, const EntryHeader *marker)
{
	if (certifier_is_prepared(c, marker->txn))
		return VOTE_YES;
	if (certifier_has_committed(c, marker->txn) && !MUTANT(RELAY_COMMIT_FORGOTTEN))
		return VOTE_COMMITTED;
	return marker->base >= certifier_window_start(c) ? VOTE_NO : VOTE_TOO_OLD;
}

static void send_vote(NodeGroup *g, const EntryHeader *marker)
{
	RelayMessage m = {.kind = RELAY_VOTE,
					  .group = g->id,
					  .txn = marker->txn,
					  .number = vote_on(g->certifier, marker),
					  .decision = certifier_decision(g->certifier)};
	NdGroupId groups[ENTRY_GROUPS_MAX];
	NdBuf list;

	nd_buf_init(&list);
	entry_groups(marker, groups);
	for (uint32_t i = 0; i < marker->n_groups; i++)
		nd_buf_varint(&list, groups[i]);
	m.entry = list.data;
	m.entry_len = list.len;
	if (!list.failed)
		(void) node__relay_send(g->node, node__route_leader(g->node->sequencer_group), &m);
	nd_buf_free(&list);
}

void node__relay_judged(NodeGroup *g, const EntryHeader *h)
{
	if (h->kind == ENTRY_MARKER && entry_is_relayed(h) && g->leads &&
		g->node->sequencer_group != NULL)
		send_vote(g, h);
}

static void repeat_vote(NodeGroup *g, uint64_t index)
{
	RaftEntry e;
	EntryHeader h;
	uint32_t got = 0;
	NdStatus status =
		store_entries(g->node->store, g->id, index, index + 1, UINT32_MAX, &e, 1, &got);

	if (node__log_lost(g->node, status) || status != ND_OK || got == 0)
		return;
	if (e.payload != NULL && entry_decode(e.payload->data, e.payload->len, &h) == ND_OK)
		send_vote(g, &h);
	nd_blob_unref(e.payload);
}

void node__relay_group_ticks(NodeGroup *g)
{
	Node *n = g->node;
	RelayGroup *state = &n->routing->relay->groups[g->id <= ENTRY_GROUPS_MAX ? g->id : 0];
	uint64_t index = 0;

	if (node__relay_follow(n->sequencer_group, &state->voted_to) || state->voted_term != g->term)
		state->voted_index = UINT64_MAX;
	else if (n->tick - state->voted_tick < n->config.election_ticks)
		return;
	for (int i = 0; i < REPEATED_VOTES_MAX && state->voted_to.leader != 0; i++)
	{
		index = certifier_next_relayed(g->certifier, index);
		if (index == 0 || index > state->voted_index || n->failed != ND_OK)
			break;
		repeat_vote(g, index);
	}
	state->voted_term = g->term;
	state->voted_tick = n->tick;
	state->voted_index = certifier_last_index(g->certifier);
}

void node__relay_take_settled(NodeGroup *g, const RelayMessage *m)
{
	RelayGroup *state = &g->node->routing->relay->groups[g->id];

	state->settled_record = m->number;
	state->settled_term = m->decision;
}

bool node__relay_votes_settled(NodeGroup *g, uint64_t record_index)
{
	Node *n = g->node;
	RelayGroup *state = &n->routing->relay->groups[g->id];
	RelayMessage question = {.kind = RELAY_ASK_SETTLED, .group = g->id, .number = record_index};
	RelayRoute route = {0};

	(void) node__relay_follow(n->sequencer_group, &route);
	if (state->settled_record == record_index && state->settled_term == route.term)
		return true;
	if (state->settled_ask_tick != n->tick)
		(void) node__relay_send(n, route.leader, &question);
	state->settled_ask_tick = n->tick;
	return false;
}
