/*
 * relay_outcomes.c: the sequencer's leader sends each group's OUTCOMEs to that group's leader, and
 * learns how far the group has committed them (relay.h).
 *
 * Invariants:
 * 1. OUTCOMEs are sent in decision order, and again from the last acknowledged one to a new leader.
 * 2. Every vote reports the group's progress. A group that owes an acknowledgment and reports no
 *    progress is polled, and its answer reveals an OUTCOME that was lost.
 * 3. An acknowledgment is logged with the next decision, so that it rarely needs a flush of its own.
 */
#include "relay.h"

#define OUTCOMES_MAX 1024 /* of one group at a time; the next tick continues */

NdNodeId node__relay_leader(Node *n, NdGroupId group)
{
	const NodeGroup *g = group <= ENTRY_GROUPS_MAX ? node__group(n, group) : NULL;
	RelayGroup *state;

	if (g == NULL)
		return 0;
	state = &n->routing->relay->groups[group];
	if (node__relay_follow(g, &state->route))
	{
		state->route_changes++;
		state->sent = 0;
	}
	return state->route.leader;
}

static bool send_outcome(Node *n, NdNodeId leader, NdGroupId group, const SeqTxn *t)
{
	SeqDuty duty = {.txn = t, .previous = sequencer_part(t, group)->previous_decision};
	RelayMessage m = {.kind = RELAY_APPEND, .group = group};
	NdBuf outcome;
	bool sent = false;

	nd_buf_init(&outcome);
	if (seq_participant_outcome(&duty, &outcome) == ND_OK)
	{
		m.entry = outcome.data;
		m.entry_len = outcome.len;
		sent = node__relay_send(n, leader, &m);
	}
	nd_buf_free(&outcome);
	return sent;
}

void node__relay_push_outcomes(Node *n, NdGroupId group)
{
	NdNodeId leader = node__relay_leader(n, group);
	uint64_t acked = sequencer_acked(n->sequencer, group);
	RelayGroup *state;

	if (leader == 0)
		return;
	state = &n->routing->relay->groups[group];
	if (state->sent < acked)
		state->sent = acked;
	for (int i = 0; i < OUTCOMES_MAX && n->tick >= state->resume_tick; i++)
	{
		const SeqTxn *t = sequencer_next_decided(n->sequencer, group, state->sent);

		if (t == NULL)
			return;
		/* If this node leads the group too, a refusal sets `sent` back during the call. */
		state->sent = t->decision;
		if (!send_outcome(n, leader, group, t))
		{
			state->sent = sequencer_part(t, group)->previous_decision;
			return;
		}
	}
}

void node__relay_note_progress(Node *n, const RelayMessage *m)
{
	RelayGroup *state = &n->routing->relay->groups[m->group];

	if (m->decision <= state->logged ||
		m->decision > sequencer_group_decision(n->sequencer, m->group))
		return;
	state->logged = m->decision;
	state->poll_tick = 0;
}

void node__relay_take_progress(Node *n, const RelayMessage *m)
{
	RelayGroup *state = &n->routing->relay->groups[m->group];

	node__relay_note_progress(n, m);
	n->routing->relay->acks_due |= state->logged > state->ack_proposed;
	if (m->kind == RELAY_MISSING && m->number < state->sent && !MUTANT(RELAY_OUTCOME_ONCE))
	{
		state->sent = m->number;
		state->resume_tick = n->tick + 1;
	}
}

void node__relay_outcome_ticks(Node *n)
{
	for (NdGroupId group = 1; group <= node__data_groups(n) && group <= ENTRY_GROUPS_MAX; group++)
	{
		RelayGroup *state = &n->routing->relay->groups[group];

		if (sequencer_group_decision(n->sequencer, group) <= sequencer_acked(n->sequencer, group))
		{
			state->poll_tick = 0;
			continue;
		}
		node__relay_push_outcomes(n, group);
		if (state->poll_tick != 0 && n->tick < state->poll_tick)
			continue;
		if (state->poll_tick != 0 && state->route.leader != 0)
			(void) node__relay_send(
				n, state->route.leader,
				&(RelayMessage){.kind = RELAY_POLL, .group = group, .number = state->sent});
		state->poll_tick = n->tick + n->config.election_ticks / 2;
	}
}
