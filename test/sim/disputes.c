/*
 * disputes.c: hosts that cannot apply some entries, and how the cluster decides about those entries
 * (src/node/dispute.c).
 *
 * In some runs one host has diverged ("strange"). Either only that host can apply some of its own
 * transactions, or only that host cannot apply some of the others'. Some time after a transaction
 * has been voided (a "strike"), the simulator removes the cause. A host that receives the entry
 * later could then apply it, but must not. A host that was cut off is promised nothing (invariants
 * 5 and 6 of src/node/dispute.c), so there the cause lasts until it has heard of the strike.
 *
 * In half of those runs the hosts follow release 0.7, from the start or after an upgrade. An
 * administrator then discards an entry, and the later ones apply once the cause is removed.
 *
 * Checks:
 * 1. Only the diverged host is quarantined. If it was one of only two voters, its commits stand and
 *    the other voter may be quarantined instead.
 * 2. All hosts receive the same outcomes in the same order.
 * 3. Voided entries, and entries that depend on them, appear only in the diverged host's tables. An
 *    independent implementation of the rules computes the expected rows at the end.
 * 4. Under the rule of release 0.7, no vote voids an entry.
 */
#include "sim.h"

#include "../../src/node/dispute_part.h"

#include <inttypes.h>
#include <string.h>

#define MENDED_TIMEOUTS                                                                            \
	12 /* election timeouts behind an outcome: by then all that are there know */

void disputes_choose(SimOptions *o, uint64_t seed)
{
	NdRandom r;

	nd_random_seed(&r, seed * UINT64_C(0xbf58476d1ce4e5b9) + 1);
	if (o->nodes < 3 || nd_random_below(&r, o->snapshots ? 8 : 2))
		return;
	o->strange = 1 + (NdNodeId) nd_random_below(&r, o->nodes);
	o->strange_alone = nd_random_below(&r, 2);
}

uint32_t disputes_rows_format(const Host *h)
{
	const Sim *s = h->sim;
	bool awaits_upgrade = s->seed % 4 == 2 && h->id == 1 && h->incarnation == 1;

	return s->o.strange != 0 && s->seed % 2 == 0 && !awaits_upgrade ? WIRE_ROWS_FORMAT : 0;
}

static const LedgerEntry *entry_of(const Sim *s, const TicketPart *p)
{
	const LedgerEntry *e = &s->ledgers[p->group].entries[p->index - 1];

	if (!e->has_header || e->verdict.kind != VERDICT_COMMIT)
		return NULL;
	if (e->entry_kind == ENTRY_OUTCOME)
		return &s->ledgers[p->group].entries[e->verdict.by_index - 1];
	return e->entry_kind == ENTRY_TXN ? e : NULL;
}

/* Until the cluster knows that all read what is said about such things, who fails is alone. */
static bool all_read(Sim *s)
{
	for (NdNodeId id = 1; id < s->next_id && !s->strange_began; id++)
		if (s->hosts[id].exists && !s->hosts[id].dead &&
			(!s->hosts[id].up ||
			 node_format(s->hosts[id].node, WIRE_FORMAT_ENTRY) < ENTRY_FORMAT_HONOURS))
			return false;
	for (uint32_t g = 0; g < sim_places(s) && !s->strange_began; g++)
		s->strange_behind[g] = s->ledgers[g].n;
	s->strange_began = true;
	return true;
}

static bool is_mended(const Host *h)
{
	const Sim *s = h->sim;
	bool was_cut_off = h->has_failed || host_status(h, 0).raft.leader == 0;

	return s->n_strikes > 0 && (h->strikes == s->n_strikes || !was_cut_off) &&
		   s->now > s->struck_at +
						MENDED_TIMEOUTS * s->o.node.election_ticks * s->o.node.tick_ms * SIM_MS;
}

/* Is it one that the strange host's kind of trouble hits? */
static bool can_apply(const Host *h, const Ticket *t)
{
	Sim *s = h->sim;
	const LedgerEntry *e = entry_of(s, &t->parts[0]);

	if (s->o.strange == 0 || e == NULL || s->phase == PHASE_FOUND || is_mended(h) || !all_read(s) ||
		t->parts[0].index <= s->strange_behind[t->parts[0].group] ||
		nd_checksum(&e->txn.counter, sizeof e->txn.counter, e->txn.node) % 8 != 0)
		return true;
	return (h->id == s->o.strange) != s->o.strange_alone ||
		   (e->txn.node == s->o.strange) == s->o.strange_alone;
}

/* ---- voided entries: an independent implementation of the rule ---- */

static bool part_is_struck(const Sim *s, const TicketPart *p, const LedgerEntry *e, uint32_t known)
{
	for (uint32_t i = 0; i < known; i++)
	{
		const SimStrike *k = &s->strikes[i];

		for (uint32_t j = 0; j < k->n; j++)
			if (k->parts[j].group == p->group &&
				(k->parts[j].index == p->index ||
				 (e->base >= k->parts[j].index && e->honours < i + 1)))
				return true;
	}
	return false;
}

/* As far as the first `known` strikes say. */
static bool is_struck(const Sim *s, const Ticket *t, uint32_t known)
{
	for (uint32_t i = 0; known > 0 && i < t->n; i++)
	{
		const LedgerEntry *e = entry_of(s, &t->parts[i]);

		if (e != NULL && part_is_struck(s, &t->parts[i], e, known))
			return true;
	}
	return false;
}

/* The whole transaction that takes effect at an entry. */
static Ticket ticket_at(const Sim *s, NdGroupId group, uint64_t index)
{
	const LedgerEntry *e = &s->ledgers[group].entries[index - 1];
	Ticket t = {.n = 1, .parts = {{group, index}}};

	if (e->has_header && e->entry_kind == ENTRY_OUTCOME && e->position < s->n_orders)
	{
		const Order *o = &s->orders[e->position];

		t.n = 0;
		for (uint32_t i = 0; i < o->n_groups; i++)
			if (o->outcomes[i] > 0)
				t.parts[t.n++] = (TicketPart){o->groups[i], o->outcomes[i]};
	}
	return t;
}

bool disputes_struck(const Sim *s, NdGroupId group, uint64_t index)
{
	Ticket t = ticket_at(s, group, index);

	return is_struck(s, &t, s->n_strikes);
}

/* ---- a host ---- */

static void quarantine(Host *h, const char *why)
{
	Sim *s = h->sim;

	sim_trace(s, T_QUARANTINE, h->id, h->strikes, 0, 0, 0, 0);
	if (h->id != s->o.strange && !s->tied)
		sim_fail(s, "strangers", "node %u is quarantined, the strange one is node %u: %s", h->id,
				 s->o.strange, why);
	h->quarantined = true;
	node_set_ended(h->node);
	s->quarantined++;
	clients_quarantined(h);
}

/* Quarantine a host that has applied a voided entry instead of skipping it. */
static void look(Host *h)
{
	for (uint32_t i = 0; i < h->strikes && !h->quarantined; i++)
	{
		const TicketPart *p = &h->sim->strikes[i].parts[0];

		if (h->groups[p->group].applied >= p->index && !h->passed[i])
			quarantine(h, "it has applied what is struck");
	}
}

static bool is_same(const SimStrike *a, const SimStrike *b)
{
	bool same = a->n == b->n;

	for (uint32_t i = 0; same && i < a->n; i++)
		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): n counts the parts */
		same = a->parts[i].group == b->parts[i].group && a->parts[i].index == b->parts[i].index;
	return same;
}

void disputes_outcome(Host *h, const Dispute *d)
{
	Sim *s = h->sim;
	SimStrike k = {.n = d->n_parts};

	sim_trace(s, T_DISPUTED, h->id, d->txn.node, d->txn.counter, d->outcome, d->strike, 0);
	if (d->outcome == DISPUTE_STANDS)
	{
		uint32_t holders = 0;

		for (uint32_t i = 0; i < d->n_opinions; i++)
			holders += d->opinions[i].says == DISPUTE_HOLDS;
		s->tied |= holders == 1 && !s->o.strange_alone;
		return;
	}
	if ((node_format(h->node, WIRE_FORMAT_ROWS) == WIRE_ROWS_FORMAT) != (d->discarded_by != 0))
		sim_fail(s, "outcomes", "node %u: strike %u follows the wrong rule", h->id, d->strike);
	for (uint32_t i = 0; i < d->n_parts && i < SIM_PARTS_MAX; i++)
		k.parts[i] = (TicketPart){d->parts[i].group, d->parts[i].index};
	if (d->strike != h->strikes + 1 || d->strike > SIM_STRIKES_MAX)
	{
		sim_fail(s, "outcomes", "node %u hears of strike %u behind %u", h->id, d->strike,
				 h->strikes);
		return;
	}
	if (d->strike > s->n_strikes)
	{
		s->strikes[s->n_strikes++] = k;
		s->struck_at = s->now;
	}
	else if (!is_same(&s->strikes[d->strike - 1], &k))
		sim_fail(s, "outcomes", "node %u: strike %u is another one elsewhere", h->id, d->strike);
	h->strikes = d->strike;
	look(h);
}

bool disputes_holds(const Host *h, NdGroupId group, uint64_t index)
{
	return h->groups[group].applied >= index;
}

/* False: the applier stands here. Else *t is applied, or passed over. */
bool disputes_step(Host *h, Ticket *t)
{
	Sim *s = h->sim;
	const LedgerEntry *e = entry_of(s, &t->parts[0]);
	DisputePart parts[SIM_PARTS_MAX];
	NodeDisputed answer;

	for (uint32_t i = 0; i < t->n; i++)
		parts[i] = (DisputePart){t->parts[i].group, t->parts[i].index};
	/* What it has said counts until it is told otherwise. */
	if (h->said &&
		node_cannot_apply(h->node, e->txn, parts, t->n, "strange") == NODE_DISPUTED_WAIT &&
		!(sim_chance(&s->fault_rng, 5) && node_try_again(h->node, e->txn) == NODE_DISPUTED_TRY))
		return false;
	h->said = false;
	t->passed = e != NULL && is_struck(s, t, h->strikes);
	if (t->passed)
	{
		for (uint32_t i = 0; i < h->strikes; i++)
			if (s->strikes[i].parts[0].group == t->parts[0].group &&
				s->strikes[i].parts[0].index == t->parts[0].index)
				h->passed[i] = true;
		h->honours = h->strikes;
	}
	h->has_failed = !t->passed && !can_apply(h, t);
	if (!h->has_failed)
		return true;
	answer = node_cannot_apply(h->node, e->txn, parts, t->n, "strange");
	h->said = answer == NODE_DISPUTED_WAIT;
	if (answer == NODE_DISPUTED_TRY && disputes_need_discard(node_disputes(h->node)))
	{
		h->said = true;
		(void) node_discard(h->node, e->txn, false, parts, t->n,
							s->n_strikes == 0 && sim_chance(&s->fault_rng, 20));
	}
	if (answer == NODE_DISPUTED_STANDS)
		quarantine(h, "the entry stands");
	return false;
}

/* What tables remember of strikes that hold so many tickets more than the durable ones. */
void disputes_recovered(const Host *h, uint32_t kept, uint32_t *honours, bool *passed)
{
	*honours = h->durable_honours;
	memcpy(passed, h->durable_passed, sizeof h->passed);
	for (uint32_t i = 0; i < kept; i++)
	{
		const Ticket *t = &h->tickets[i];

		if (!t->passed)
			continue;
		for (uint32_t k = 0; k < h->sim->n_strikes; k++)
			if (h->sim->strikes[k].parts[0].group == t->parts[0].group &&
				h->sim->strikes[k].parts[0].index == t->parts[0].index)
				passed[k] = true;
		*honours = t->honours > *honours ? t->honours : *honours;
	}
}

/* Its next life begins with tables that remember this. */
void disputes_begin(Host *h, uint32_t honours, const bool *passed)
{
	h->strikes = 0;
	h->said = h->has_failed = false;
	h->honours = honours;
	memcpy(h->passed, passed, sizeof h->passed);
	disputes_durable(h);
	h->quarantined = false;
}

void disputes_durable(Host *h)
{
	h->durable_honours = h->honours;
	memcpy(h->durable_passed, h->passed, sizeof h->passed);
}

/*
 * The diverged host keeps committing until it learns of a void decision. Its transactions that
 * depend on voided rows are voided only where the log shows the dependency, which is in the group
 * of those rows (src/core/dispute/README.md).
 */
bool disputes_excuse_rows(const Sim *s, NdGroupId group, uint64_t index)
{
	return s->n_strikes > 0 && s->ledgers[group].entries[index - 1].txn.node == s->o.strange;
}

/* A dispute may stay open for ever while a member's disk is lost: its voice may be the one. */
bool disputes_excused(const Host *h)
{
	const RaftConfiguration *c = &h->sim->ledgers[0].configuration;
	bool lost = false;

	for (uint32_t i = 0; i < c->n; i++)
		lost |= h->sim->hosts[c->members[i].node].dead;
	return h->quarantined || (h->said && lost);
}
