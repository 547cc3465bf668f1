/*
 * dispute.c: the state that results from the nodes' reports about entries that they cannot apply
 * (dispute.h).
 *
 * Memory is allocated before any state changes. Nothing is ever forgotten, because a node that
 * joins much later and replays the log from the start must skip the same voided entries.
 */
#include "dispute.h"

#include "../base/mutant.h"

#include <string.h>

#define FIRST_CAPACITY 16

struct Disputes
{
	uint32_t n;
	uint32_t capacity;
	Dispute **all;
	uint32_t n_outcomes;
	uint32_t *outcomes; /* indexes into `all`, with room for two outcomes of each dispute */
	uint32_t n_strikes;
	uint32_t n_struck_parts;
	uint32_t n_voters;
	NdNodeId voters[RAFT_MEMBERS_MAX];
	const Placement *placement; /* the caller's; may be NULL */
	bool need_discard;
};

NdStatus disputes_create(Disputes **out)
{
	*out = nd_zalloc(sizeof(**out));
	return *out == NULL ? ND_NOMEM : ND_OK;
}

void disputes_destroy(Disputes *d)
{
	if (d == NULL)
		return;
	for (uint32_t i = 0; i < d->n; i++)
	{
		nd_free(d->all[i]->parts);
		nd_free(d->all[i]);
	}
	nd_free(d->all);
	nd_free(d->outcomes);
	nd_free(d);
}

/* ---- outcomes ---- */

static DisputeOutcome count_votes(const Dispute *dispute, const NdNodeId *voters, uint32_t n_voters)
{
	uint32_t cannot = 0;
	uint32_t holds = 0;

	for (uint32_t i = 0; i < n_voters; i++)
	{
		const DisputeOpinion *o = dispute_opinion(dispute, voters[i]);

		cannot += o != NULL && o->says == DISPUTE_CANNOT;
		holds += o != NULL && o->says == DISPUTE_HOLDS;
	}
	if (2 * cannot > n_voters || (cannot > 0 && MUTANT(DISPUTE_ONE_STRIKES)))
		return DISPUTE_VOIDED;
	return n_voters > 0 && 2 * holds >= n_voters ? DISPUTE_STANDS : DISPUTE_OPEN;
}

static const GroupPlacement *placement_of(const Disputes *d, NdGroupId group)
{
	if (d->placement == NULL || !d->placement->active || group > PLACEMENT_LAST_GROUP)
		return NULL;
	return d->placement->groups[group].count > 0 ? &d->placement->groups[group] : NULL;
}

static DisputeOutcome count_group_votes(const Disputes *d, const Dispute *dispute, NdGroupId group)
{
	const GroupPlacement *placed = placement_of(d, group);
	NdNodeId voters[RAFT_MEMBERS_MAX];
	uint32_t n_voters = 0;

	if (placed == NULL)
		return count_votes(dispute, d->voters, d->n_voters);
	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];

		if (r->votes && (r->stage == PLACED_HELD || r->stage == PLACED_LEAVING))
			voters[n_voters++] = r->node;
	}
	return count_votes(dispute, voters, n_voters);
}

/* What the reports alone amount to. The groups of a dispute with several parts must agree. */
static DisputeOutcome count_all_votes(const Disputes *d, const Dispute *dispute)
{
	NdGroupId first = dispute->parts[0].group;
	DisputeOutcome outcome = count_group_votes(d, dispute, first);

	for (uint32_t p = 1; placement_of(d, first) != NULL && p < dispute->n_parts; p++)
		if (count_group_votes(d, dispute, dispute->parts[p].group) != outcome)
			return DISPUTE_OPEN;
	return outcome;
}

static void set_outcome(Disputes *d, uint32_t at, DisputeOutcome outcome)
{
	Dispute *dispute = d->all[at];

	dispute->outcome = outcome;
	if (outcome == DISPUTE_VOIDED)
	{
		dispute->strike = ++d->n_strikes;
		d->n_struck_parts += dispute->n_parts;
	}
	d->outcomes[d->n_outcomes++] = at;
}

static void decide_outcome(Disputes *d, uint32_t at)
{
	DisputeOutcome outcome;

	if (d->all[at]->outcome != DISPUTE_OPEN || d->n_voters == 0)
		return;
	outcome = count_all_votes(d, d->all[at]);
	if (outcome == DISPUTE_STANDS ||
		(outcome == DISPUTE_VOIDED && (!d->need_discard || MUTANT(DISPUTE_VOTE_DISCARDS))))
		set_outcome(d, at, outcome);
}

void disputes_require_discard(Disputes *d)
{
	d->need_discard = true;
}

bool disputes_need_discard(const Disputes *d)
{
	return d->need_discard;
}

void disputes_placement(Disputes *d, const Placement *placement)
{
	d->placement = placement;
}

void disputes_members(Disputes *d, const RaftConfiguration *c)
{
	d->n_voters = 0;
	for (uint32_t i = 0; i < c->n; i++)
		if (c->members[i].role == RAFT_VOTER)
			d->voters[d->n_voters++] = c->members[i].node;
	for (uint32_t i = 0; i < d->n; i++)
		decide_outcome(d, i);
}

/* ---- reports ---- */

NdGroupId dispute_only_group(const DisputeReport *s)
{
	return s->alone ? dispute_part(s, 0).group : 0;
}

/* Returns d->n if there is none. Most reports concern the newest dispute. */
static uint32_t find_dispute_index(const Disputes *d, TxnId txn, NdGroupId only_group)
{
	for (uint32_t i = d->n; i-- > 0;)
		if (txnid_compare(d->all[i]->txn, txn) == 0 && d->all[i]->only_group == only_group)
			return i;
	return d->n;
}

bool disputes_have_room_to_void(const Disputes *d, uint32_t n_parts)
{
	return d->n_struck_parts + n_parts <= DISPUTE_STRIKES_MAX;
}

bool disputes_have_room(const Disputes *d, uint32_t n_parts)
{
	uint32_t open = 0;

	if (d->need_discard)
		return true;
	/* A vote can void each open dispute, and nothing could refuse that. */
	for (uint32_t i = 0; i < d->n; i++)
		open += d->all[i]->outcome == DISPUTE_OPEN ? d->all[i]->n_parts : 0;
	return d->n < DISPUTES_MAX && disputes_have_room_to_void(d, open + n_parts);
}

static NdStatus reserve_dispute(Disputes *d)
{
	uint32_t capacity = d->capacity == 0 ? FIRST_CAPACITY : 2 * d->capacity;
	Dispute **all;
	uint32_t *outcomes;

	if (d->n < d->capacity)
		return ND_OK;
	all = nd_realloc(d->all, capacity * sizeof(Dispute *));
	if (all == NULL)
		return ND_NOMEM;
	d->all = all;
	outcomes = nd_realloc(d->outcomes, 2 * sizeof(uint32_t) * capacity);
	if (outcomes == NULL)
		return ND_NOMEM;
	d->outcomes = outcomes;
	d->capacity = capacity;
	return ND_OK;
}

static NdStatus open_dispute(Disputes *d, const DisputeReport *s)
{
	Dispute *dispute;

	if (reserve_dispute(d) != ND_OK)
		return ND_NOMEM;
	dispute = nd_zalloc(sizeof(*dispute));
	if (dispute == NULL)
		return ND_NOMEM;
	dispute->parts = nd_alloc(s->n_parts * sizeof(*dispute->parts));
	if (dispute->parts == NULL)
	{
		nd_free(dispute);
		return ND_NOMEM;
	}
	dispute->txn = s->txn;
	dispute->only_group = dispute_only_group(s);
	dispute->n_parts = s->n_parts;
	for (uint32_t i = 0; i < s->n_parts; i++)
		dispute->parts[i] = dispute_part(s, i);
	memcpy(dispute->reason, s->reason, sizeof(dispute->reason));
	d->all[d->n++] = dispute;
	return ND_OK;
}

static bool is_voter(const Disputes *d, NdNodeId node)
{
	for (uint32_t i = 0; i < d->n_voters; i++)
		if (d->voters[i] == node)
			return true;
	return false;
}

/*
 * Find or add the node's opinion, reusing the slot of a former voter if necessary. Returns NULL if
 * there is no slot for it.
 */
static DisputeOpinion *opinion_of(const Disputes *d, Dispute *dispute, NdNodeId node)
{
	DisputeOpinion *place = NULL;

	for (uint32_t i = 0; i < dispute->n_opinions; i++)
	{
		if (dispute->opinions[i].node == node)
			return &dispute->opinions[i];
		if (place == NULL && !is_voter(d, dispute->opinions[i].node))
			place = &dispute->opinions[i];
	}
	if (dispute->n_opinions < RAFT_MEMBERS_MAX)
		place = &dispute->opinions[dispute->n_opinions++];
	if (place != NULL)
		*place = (DisputeOpinion){.node = node};
	return place;
}

static bool is_newer(const DisputeReport *s, const DisputeOpinion *o)
{
	if (MUTANT(DISPUTE_ANY_ORDER))
		return true;
	return s->incarnation > o->incarnation ||
		   (s->incarnation == o->incarnation && s->number > o->number);
}

bool disputes_would_discard(const Disputes *d, TxnId txn, NdGroupId only_group, uint32_t n_parts)
{
	const Dispute *dispute = disputes_find_part(d, txn, only_group);

	if (!d->need_discard)
		return false;
	/* A first node that has always been alone has no configuration in its log, and never reports. */
	if (dispute == NULL)
		return d->n_voters == 0 && disputes_have_room_to_void(d, n_parts);
	if (dispute->outcome == DISPUTE_VOIDED || !disputes_have_room_to_void(d, dispute->n_parts))
		return false;
	return count_all_votes(d, dispute) == DISPUTE_VOIDED || MUTANT(DISPUTE_MINORITY_DISCARDS);
}

static NdStatus take_discard(Disputes *d, uint32_t at, const DisputeReport *s)
{
	if (!disputes_would_discard(d, s->txn, dispute_only_group(s), s->n_parts))
		return ND_OK;
	if (at == d->n && open_dispute(d, s) != ND_OK)
		return ND_NOMEM;
	d->all[at]->discarded_by = s->node;
	set_outcome(d, at, DISPUTE_VOIDED);
	return ND_OK;
}

NdStatus disputes_take(Disputes *d, const DisputeReport *s)
{
	uint32_t at = find_dispute_index(d, s->txn, dispute_only_group(s));
	DisputeOpinion *o;

	if (s->says == DISPUTE_DISCARD)
		return take_discard(d, at, s);
	if (at == d->n)
	{
		/* TRIES also opens a dispute, because a duplicate of the withdrawn CANNOT may follow it. */
		if (s->says == DISPUTE_HOLDS || !disputes_have_room(d, s->n_parts))
			return ND_OK;
		if (open_dispute(d, s) != ND_OK)
			return ND_NOMEM;
	}
	if (d->all[at]->outcome != DISPUTE_OPEN)
		return ND_OK;
	o = opinion_of(d, d->all[at], s->node);
	if (o == NULL || !is_newer(s, o))
		return ND_OK;
	o->incarnation = s->incarnation;
	o->number = s->number;
	o->says = s->says;
	decide_outcome(d, at);
	return ND_OK;
}

/* ---- queries ---- */

uint32_t disputes_count(const Disputes *d)
{
	return d->n;
}

const Dispute *disputes_at(const Disputes *d, uint32_t i)
{
	return d->all[i];
}

const Dispute *disputes_find(const Disputes *d, TxnId txn)
{
	return disputes_find_part(d, txn, 0);
}

const Dispute *disputes_find_part(const Disputes *d, TxnId txn, NdGroupId only_group)
{
	uint32_t at = find_dispute_index(d, txn, only_group);

	return at < d->n ? d->all[at] : NULL;
}

const DisputeOpinion *dispute_opinion(const Dispute *dispute, NdNodeId node)
{
	for (uint32_t i = 0; i < dispute->n_opinions; i++)
		if (dispute->opinions[i].node == node)
			return &dispute->opinions[i];
	return NULL;
}

const Dispute *disputes_decided(const Disputes *d, uint32_t i)
{
	return i < d->n_outcomes ? d->all[d->outcomes[i]] : NULL;
}

bool strike_covers(const Strike *strikes, uint32_t n, NdGroupId group, uint64_t index,
				   uint64_t base, uint32_t honoured)
{
	for (uint32_t i = 0; i < n; i++)
	{
		const Strike *s = &strikes[i];

		if (s->group == group && (s->index == index || (base >= s->index && honoured < s->number &&
														!MUTANT(DISPUTE_SUCCESSORS_STAY))))
			return true;
	}
	return false;
}
