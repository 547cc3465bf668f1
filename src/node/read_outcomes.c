/*
 * read_outcomes.c: makes a read index cover every multi-group transaction that was decided before
 * the read began.
 *
 * A node applies only the parts of its own groups. So in a partial cluster a client can have seen a
 * transaction in one group while another group has not yet logged its OUTCOME, and a read index
 * alone would be stale there. Such a transaction has a MARKER at or below the read index, because a
 * group votes only on committed MARKERs.
 *
 * A read is therefore *parked* until the certifier has reached its index. If no MARKER up to there
 * is open, the read ends. Otherwise this node reads the sequencer (a *barrier*) and waits for the
 * OUTCOME of the group's last commit. The read also ends if the MARKERs close first.
 *
 * Invariants:
 * 1. A barrier counts only for reads that began before it.
 * 2. A read never waits for a transaction that is undecided, unless the sequencer has no majority.
 *    A group that cannot vote therefore does not block the reads of other groups.
 * 3. A leader withdraws its lease, and allows no deferred read, before it votes yes. It does the
 *    same until it has certified its predecessors' entries, on which they may have voted.
 */
#include "routes_internal.h"
#include "node/placement/sequencer_members.h"

static bool has_open_markers(const NodeGroup *g)
{
	CertifierStatus status;

	certifier_status(g->certifier, &status);
	return status.markers > 0;
}

/* Open chunks can make this true without need, which costs only a barrier. */
static bool has_open_marker_up_to(const NodeGroup *g, uint64_t index)
{
	return has_open_markers(g) && certifier_open_chunk_floor(g->certifier) <= index;
}

/* Forgotten transactions are at or below the acknowledged decision. */
static uint64_t last_commit_decision(const NodeGroup *g)
{
	const Sequencer *s = node_sequencer(g->node);
	uint64_t last = sequencer_acked(s, g->id);

	for (const SeqTxn *t = sequencer_next_decided(s, g->id, last); t != NULL;
		 t = sequencer_next_decided(s, g->id, t->decision))
		if (t->decided == SEQ_COMMIT)
			last = t->decision;
	return last;
}

/* Returns false if it must be tried again later. */
static bool start_barrier(Node *n, Read *read)
{
	Read barrier = {
		.wait = {.token = n->routing->last_barrier + 1, .deadline_tick = read->wait.deadline_tick},
		.is_barrier = true};

	if (node__start_read(n->sequencer_group, &barrier) != ND_OK)
		return false;
	read->target = ++n->routing->last_barrier;
	return true;
}

void node__barrier_done(Node *n, uint64_t number, uint64_t index)
{
	if (number > n->routing->done_barrier)
		n->routing->done_barrier = number;
	if (index > n->routing->barrier_index)
		n->routing->barrier_index = index;
}

/* Returns true if the certifier has all OUTCOMEs that the read needs. */
static bool advance_read(NodeGroup *g, Read *read)
{
	Node *n = g->node;

	if (node__judged_index(g) < read->index)
		return false;
	if (!has_open_marker_up_to(g, read->index))
		return true;
	if (read->stage == READ_AWAITS_LOG && start_barrier(n, read))
		read->stage = READ_AWAITS_BARRIER;
	if (read->stage == READ_AWAITS_BARRIER && n->routing->done_barrier >= read->target)
	{
		read->stage = READ_AWAITS_SEQUENCER;
		read->target = n->routing->barrier_index;
	}
	if (read->stage == READ_AWAITS_SEQUENCER && node__await_sequencer(n, read->target))
	{
		read->stage = READ_AWAITS_OUTCOME;
		read->target = last_commit_decision(g);
	}
	return read->stage == READ_AWAITS_OUTCOME && certifier_decision(g->certifier) >= read->target;
}

/* An OUTCOME that was certified before the read began is below the read index anyway. */
static uint64_t covering_index(const NodeGroup *g, const Read *read)
{
	uint64_t last_commit = certifier_last_commit(g->certifier);

	if (certifier_decision(g->certifier) == read->first_decision || last_commit < read->index)
		return read->index;
	return last_commit;
}

void node__park_read(NodeGroup *g, Read *read, uint64_t index)
{
	read->index = index;
	read->stage = READ_AWAITS_LOG;
	read->wait.next = node__route(g)->parked_reads;
	node__route(g)->parked_reads = &read->wait;
}

bool node__advance_parked_reads(NodeGroup *g)
{
	ReadWait **at = &node__route(g)->parked_reads;
	ReadWait *done = NULL;
	uint64_t barriers = g->node->routing->last_barrier;
	bool any;

	while (*at != NULL)
	{
		ReadWait *w = *at;
		bool lost_log = node__is_remote(g);
		ReadWait **to = lost_log ? &g->reads : &done;

		if (!lost_log && !advance_read(g, (Read *) w))
		{
			at = &w->next;
			continue;
		}
		*at = w->next;
		w->next = *to;
		*to = w;
	}
	any = done != NULL || barriers != g->node->routing->last_barrier;
	while (done != NULL)
	{
		Read *read = (Read *) done;

		done = done->next;
		node__end_read(g, read, ND_OK, covering_index(g, read));
	}
	return any;
}

/* ---- leases and deferred reads ---- */

bool node__may_lack_outcomes(const NodeGroup *g)
{
	return node_is_partial(g->node) &&
		   (has_open_markers(g) ||
			store_term(g->node->store, g->id, g->delivered) != raft_leads(g->raft));
}

void node__review_lease(NodeGroup *g)
{
	Node *n = g->node;

	if (n->callbacks.lease == NULL || g->lease.leads == 0)
		return;
	if (node__route(g)->lease_suspended)
		node__event(g, ND_OK); /* the next update publishes the lease again, if it may */
	else if (has_open_markers(g))
	{
		node__route(g)->lease_suspended = true;
		g->lease.until_us = 0;
		g->lease.covers = false;
		n->callbacks.lease(n->callbacks.ctx, g->id, g->lease);
	}
}
