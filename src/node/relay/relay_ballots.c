/*
 * relay_ballots.c: the sequencer's leader relays the parts of each request to the groups' leaders,
 * counts their votes in a *ballot*, and logs the decision (relay.h).
 *
 * Invariants:
 * 1. Ballots belong to one term, and are opened only after all entries of earlier terms have been
 *    applied. A ballot lasts until its decision is applied. So a transaction that has no ballot and
 *    is not in the sequencer's state is either undecided or forgotten.
 * 2. A yes vote names the group's last OUTCOME, and counts only if the sequencer remembers all the
 *    group's later decisions. The transaction is then undecided, and its MARKER is still open.
 * 3. Parts are sent in order of arrival, so the earlier of two conflicting transactions has priority
 *    in all groups. Only a part that is sent again can be out of order.
 * 4. A late copy of a forgotten request never commits again. If a group remembers the commit, the
 *    origin is told so. Otherwise the copy gets a second decision, which aborts and has no effect.
 *    That abort is *unproven* unless a vote has shown that the transaction never committed.
 * 5. Every ballot ends, by its votes or by a timeout.
 */
#include <string.h>

#include "relay.h"

#define RULINGS_MAX 256	   /* decisions in one entry */
#define ORPHAN_TIMEOUTS 4  /* for which a ballot waits for the request of a connected origin */
#define RESEND_DOUBLINGS 3 /* so that copies of a part cannot flood a slow log */

typedef struct BallotPart
{
	NdGroupId group;
	bool voted_yes;
	uint8_t doublings;
	uint32_t refusals;
	uint64_t route_changes; /* RelayGroup.route_changes when the part was last sent */
	uint64_t resend_tick;
} BallotPart;

struct Ballot
{
	TxnId txn;
	NdBlob *request; /* NULL: a vote opened the ballot, and the origin has not asked yet */
	uint64_t role;
	uint64_t opened_tick;
	SeqDecision decided;
	NdGroupId by;
	bool has_proof; /* invariant 4 */
	bool proposed;
	uint32_t n_parts;
	BallotPart parts[];
};

/* Ballots finish roughly in order, so the search is short. */
static uint32_t ballot_place(const Relay *r, TxnId txn)
{
	uint32_t at = 0;

	while (at < r->ballot_count && txnid_compare(r->ballots[at]->txn, txn) != 0)
		at++;
	return at;
}

static Ballot *find_ballot(const Relay *r, TxnId txn)
{
	uint32_t at = ballot_place(r, txn);

	return at < r->ballot_count ? r->ballots[at] : NULL;
}

static BallotPart *find_part(Ballot *b, NdGroupId group)
{
	for (uint32_t i = 0; b != NULL && i < b->n_parts; i++)
		if (b->parts[i].group == group)
			return &b->parts[i];
	return NULL;
}

static Ballot *open_ballot(Node *n, TxnId txn, const NdGroupId *groups, uint32_t n_groups)
{
	Relay *r = n->routing->relay;
	Ballot *b;

	if (r->ballot_count == r->ballot_capacity)
	{
		uint32_t capacity = 2 * r->ballot_capacity + 16;
		Ballot **grown = nd_realloc(r->ballots, capacity * sizeof(Ballot *));

		if (grown == NULL)
			return NULL;
		r->ballots = grown;
		r->ballot_capacity = capacity;
	}
	b = nd_zalloc(sizeof(Ballot) + n_groups * sizeof(BallotPart));
	if (b == NULL)
		return NULL;
	b->txn = txn;
	b->opened_tick = n->tick;
	for (; b->n_parts < n_groups; b->n_parts++)
		b->parts[b->n_parts].group = groups[b->n_parts];
	r->ballots[r->ballot_count++] = b;
	node__wake(n->sequencer_group);
	return b;
}

static void close_ballot(Relay *r, uint32_t at)
{
	Ballot *b;

	if (at == r->ballot_count)
		return;
	b = r->ballots[at];
	if (b->request != NULL)
		r->request_bytes -= b->request->len;
	nd_blob_unref(b->request);
	nd_free(b);
	memmove(&r->ballots[at], &r->ballots[at + 1], (--r->ballot_count - at) * sizeof(Ballot *));
}

void node__relay_reset(Node *n)
{
	Relay *r = n->routing->relay;

	while (r->ballot_count > 0)
		close_ballot(r, r->ballot_count - 1);
	r->term = 0;
	r->switch_proposed = r->decisions_due = r->acks_due = false;
	for (RelayGroup *g = r->groups; g <= r->groups + ENTRY_GROUPS_MAX; g++)
		g->sent = g->logged = g->ack_proposed = g->poll_tick = 0;
}

/* ---- requests ---- */

static bool is_part_due(Node *n, BallotPart *part)
{
	const RelayGroup *g = &n->routing->relay->groups[part->group];

	if (part->voted_yes || node__relay_leader(n, part->group) == 0)
		return false;
	return part->route_changes != g->route_changes || n->tick >= part->resend_tick;
}

static void send_part(Node *n, BallotPart *part, const SeqPart *bytes, const NdGroupId *groups,
					  uint32_t n_groups)
{
	const RelayGroup *g = &n->routing->relay->groups[part->group];
	RelayMessage m = {.kind = RELAY_APPEND, .group = part->group};
	EntryHeader h;
	NdBuf marker;

	nd_buf_init(&marker);
	if (entry_decode(bytes->entry, bytes->len, &h) == ND_OK &&
		entry_encode_marker(&marker, &h, 0, 0, groups, n_groups) == ND_OK)
	{
		part->route_changes = g->route_changes;
		part->resend_tick = n->tick + ((uint64_t) n->config.election_ticks << part->doublings);
		part->doublings += part->doublings < RESEND_DOUBLINGS;
		m.entry = marker.data;
		m.entry_len = marker.len;
		if (!node__relay_send(n, g->route.leader, &m))
			part->resend_tick = 0;
	}
	nd_buf_free(&marker);
}

static void send_due_parts(Node *n, Ballot *b, const SeqEntry *request)
{
	NdGroupId groups[ENTRY_GROUPS_MAX];
	SeqWalk walk = {0};
	SeqPart bytes;

	for (uint32_t i = 0; i < b->n_parts; i++)
		groups[i] = b->parts[i].group;
	while (seq_part(request, &walk, &bytes))
	{
		BallotPart *part = find_part(b, bytes.group);

		if (part != NULL && is_part_due(n, part))
			send_part(n, part, &bytes, groups, b->n_parts);
	}
}

static SeqRefusal admit_request(const Node *n, const SeqEntry *e, uint32_t bytes,
								NdGroupId last_group)
{
	const Relay *r = n->routing->relay;
	const SeqLimits *limits = &n->config.sequencer;
	SeqRefusal refusal = seq_limits_judge(limits, n->sequencer, e, bytes, last_group);
	uint32_t of_role = 0;

	if (refusal != SEQ_TAKEN)
		return refusal;
	if (r->ballot_count >= limits->requests_max || r->request_bytes + bytes > limits->bytes_max)
		return SEQ_REFUSED_FULL;
	for (uint32_t i = 0; r->ballot_count >= limits->role_requests_max && i < r->ballot_count; i++)
		of_role += r->ballots[i]->role == e->role;
	return of_role >= limits->role_requests_max ? SEQ_REFUSED_ROLE : SEQ_TAKEN;
}

SeqRefusal node__relay_offer(Node *n, NdBlob *request, NdGroupId last_group)
{
	Relay *r = n->routing->relay;
	NdGroupId groups[ENTRY_GROUPS_MAX];
	SeqWalk walk = {0};
	SeqPart part;
	SeqEntry e;
	const SeqTxn *known;
	Ballot *b;

	if (seq_decode(request->data, request->len, &e) != ND_OK || e.kind != SEQ_REQUEST)
		return SEQ_REFUSED_MALFORMED;
	known = sequencer_find(n->sequencer, e.txn);
	if (known != NULL && known->decided != SEQ_OPEN && e.txn.node != n->config.self)
		node__relay_tell_origin(n, known);
	if (known != NULL)
		return SEQ_TAKEN;
	b = find_ballot(r, e.txn);
	if (b == NULL)
	{
		SeqRefusal refusal = admit_request(
			n, &e, request->len, last_group < ENTRY_GROUPS_MAX ? last_group : ENTRY_GROUPS_MAX);

		if (refusal != SEQ_TAKEN)
			return refusal;
		for (uint32_t i = 0; seq_part(&e, &walk, &part); i++)
			groups[i] = part.group;
		b = open_ballot(n, e.txn, groups, e.n);
	}
	if (b == NULL)
		return SEQ_REFUSED_NOMEM;
	if (b->request != NULL || b->decided != SEQ_OPEN)
		return SEQ_TAKEN;
	b->request = nd_blob_ref(request);
	b->role = e.role;
	r->request_bytes += request->len;
	send_due_parts(n, b, &e);
	return SEQ_TAKEN;
}

void node__relay_take_busy(Node *n, const RelayMessage *m)
{
	BallotPart *part = find_part(find_ballot(n->routing->relay, m->txn), m->group);

	if (part == NULL)
		return;
	part->refusals += part->refusals < n->config.election_ticks;
	part->resend_tick = n->tick + part->refusals;
	part->doublings = 0;
}

/* ---- votes ---- */

static void decide_ballot(Node *n, Ballot *b, SeqDecision decided, NdGroupId by)
{
	b->decided = decided;
	b->by = by;
	n->routing->relay->decisions_due = true;
}

static NdGroupId first_silent_group(const Ballot *b)
{
	for (uint32_t i = 0; i < b->n_parts; i++)
		if (!b->parts[i].voted_yes)
			return b->parts[i].group;
	return 0;
}

/* An earlier leader has relayed the MARKER, which keeps its keys until there is a decision. */
static Ballot *adopt_marker(Node *n, const RelayMessage *m)
{
	NdGroupId groups[ENTRY_GROUPS_MAX];
	uint32_t n_groups = 0;
	NdReader r;

	nd_reader_init(&r, m->entry, m->entry_len);
	while (nd_reader_left(&r) > 0)
	{
		uint64_t group = nd_read_varint(&r);

		if (r.failed || group > ENTRY_GROUPS_MAX ||
			group <= (n_groups > 0 ? groups[n_groups - 1] : 0))
			return NULL;
		groups[n_groups++] = (NdGroupId) group;
	}
	if (n_groups < 2 || m->txn.node == 0 || m->txn.counter == 0)
		return NULL;
	return open_ballot(n, m->txn, groups, n_groups);
}

void node__relay_take_vote(Node *n, const RelayMessage *m)
{
	Relay *r = n->routing->relay;
	Ballot *b = find_ballot(r, m->txn);
	BallotPart *part;

	node__relay_note_progress(n, m);
	/* Invariant 2. */
	if (m->number == VOTE_YES && m->decision < sequencer_acked(n->sequencer, m->group) &&
		!MUTANT(RELAY_STALE_VOTE))
		return;
	if (b == NULL && m->number == VOTE_YES && sequencer_find(n->sequencer, m->txn) == NULL &&
		!MUTANT(RELAY_MARKER_ABANDONED))
		b = adopt_marker(n, m);
	if (b == NULL || b->decided != SEQ_OPEN || (part = find_part(b, m->group)) == NULL)
		return;
	part->voted_yes |= m->number == VOTE_YES;
	b->has_proof |= m->number == VOTE_YES || m->number == VOTE_NO;
	if (m->number == VOTE_COMMITTED)
	{
		close_ballot(r, ballot_place(r, m->txn));
		node__relay_tell_origin(n, &(SeqTxn){.txn = m->txn, .decided = SEQ_COMMIT});
	}
	else if (m->number != VOTE_YES)
		decide_ballot(n, b, SEQ_ABORT_VOTE, m->group);
	else if (first_silent_group(b) == 0 || MUTANT(SEQ_COMMIT_EARLY))
		decide_ballot(n, b, SEQ_COMMIT, 0);
}

/* Without its request a ballot cannot get the votes of groups that lack their part. */
static uint64_t patience_ticks(const Node *n, const Ballot *b)
{
	const NodePeer *origin = node__peer(n, b->txn.node);
	uint32_t incarnation = origin != NULL ? origin->incarnation : n->config.incarnation;
	bool is_up = b->txn.node == n->config.self || node__connected(n, b->txn.node);

	if (b->request != NULL)
		return n->config.vote_ticks;
	if (is_up && incarnation <= b->txn.incarnation)
		return (uint64_t) ORPHAN_TIMEOUTS * n->config.election_ticks;
	return n->config.election_ticks / 4 + 1;
}

static void resend_parts(Node *n, Ballot *b)
{
	bool due = false;
	SeqEntry e;

	for (uint32_t i = 0; i < b->n_parts; i++)
		due |= is_part_due(n, &b->parts[i]);
	if (due && seq_decode(b->request->data, b->request->len, &e) == ND_OK)
		send_due_parts(n, b, &e);
}

void node__relay_ballot_ticks(Node *n)
{
	Relay *r = n->routing->relay;

	for (uint32_t i = 0; i < r->ballot_count; i++)
	{
		Ballot *b = r->ballots[i];

		if (b->decided != SEQ_OPEN)
			continue;
		if (n->tick - b->opened_tick > patience_ticks(n, b) && !MUTANT(NODE_SILENT_FOREVER))
		{
			decide_ballot(n, b, SEQ_ABORT_SILENT, first_silent_group(b));
			node__log(n, 1,
					  "aborting multi-group transaction %u.%u.%llu because one of its data groups "
					  "did not respond in time",
					  b->txn.node, b->txn.incarnation, (unsigned long long) b->txn.counter);
		}
		else if (b->request != NULL)
			resend_parts(n, b);
	}
}

/* ---- decisions ---- */

static bool awaits_proposal(const Ballot *b)
{
	return b->decided != SEQ_OPEN && !b->proposed;
}

static void encode_ballot(NdBuf *out, const Ballot *b)
{
	SeqRuling ruling = {.decided = b->decided,
						.by = b->by,
						.unproven = !b->has_proof && !MUTANT(RELAY_ABORT_UNPROVEN),
						.txn = b->txn,
						.n_groups = b->n_parts};

	for (uint32_t i = 0; i < b->n_parts; i++)
		ruling.groups[i] = b->parts[i].group;
	seq_encode_ruling(out, &ruling);
}

/* The entry covers the ballots before *end. Returns its number of rulings. */
static uint32_t encode_decisions(const Relay *r, NdBuf *out, uint32_t *end)
{
	uint32_t count = 0;

	for (*end = 0; *end < r->ballot_count && count < RULINGS_MAX; ++*end)
		count += awaits_proposal(r->ballots[*end]);
	for (NdGroupId g = 1; g <= ENTRY_GROUPS_MAX; g++)
		count += r->groups[g].logged > r->groups[g].ack_proposed;
	seq_encode_decisions(out, count);
	for (NdGroupId g = 1; g <= ENTRY_GROUPS_MAX; g++)
		if (r->groups[g].logged > r->groups[g].ack_proposed)
			seq_encode_ruling(out, &(SeqRuling){.by = g, .acked = r->groups[g].logged});
	for (uint32_t i = 0; i < *end; i++)
		if (awaits_proposal(r->ballots[i]))
			encode_ballot(out, r->ballots[i]);
	return count;
}

bool node__relay_round(Node *n)
{
	Relay *r = n->routing->relay;
	bool switches = !sequencer_relays(n->sequencer) && !r->switch_proposed && node__may_relay(n) &&
					seq_inbox_requests(n->inbox) == 0;
	uint32_t end;
	NdBuf entry;

	if (!switches && !r->decisions_due && !r->acks_due)
		return false;
	nd_buf_init(&entry);
	if (encode_decisions(r, &entry, &end) == 0 && !switches)
	{
		nd_buf_free(&entry);
		r->decisions_due = r->acks_due = false;
		return false;
	}
	node__wake(n->sequencer_group);
	if (node__append_own(n->sequencer_group, &entry) != ND_OK)
		return false;
	for (uint32_t i = 0; i < end; i++)
		r->ballots[i]->proposed = r->ballots[i]->decided != SEQ_OPEN;
	for (NdGroupId g = 1; g <= ENTRY_GROUPS_MAX; g++)
		r->groups[g].ack_proposed = r->groups[g].logged;
	r->switch_proposed = true;
	r->decisions_due = end < r->ballot_count;
	r->acks_due = false;
	return true;
}

bool node__relay_counts_on(const Node *n, NdGroupId group)
{
	const Relay *r = n->routing->relay;

	for (uint32_t i = 0; i < r->ballot_count; i++)
	{
		const BallotPart *part = find_part(r->ballots[i], group);

		if (part != NULL && part->voted_yes)
			return true;
	}
	return false;
}

void node__relay_decided(Node *n, uint64_t after)
{
	Relay *r = n->routing->relay;

	if (!sequencer_relays(n->sequencer) || !node__sequencer_leads(n))
		return;
	for (const SeqTxn *t = sequencer_next_decided(n->sequencer, 0, after); t != NULL;
		 t = sequencer_next_decided(n->sequencer, 0, t->decision))
	{
		close_ballot(r, ballot_place(r, t->txn));
		if (node__may_lack_sequencer(n) && t->txn.node != n->config.self)
			node__relay_tell_origin(n, t);
		for (uint32_t i = 0; i < t->n_parts; i++)
			node__relay_push_outcomes(n, t->parts[i].group);
	}
}
