/*
 * predecessors.c: delays an entry until its predecessors are delivered, and remembers them for
 * cluster snapshots (predecessors.h).
 *
 * A group keeps the highest predecessor in each other group, and a ring of the latest increases.
 * Undoing the increases after an index gives the predecessors up to that index.
 */
#include "predecessors.h"

#include <string.h>

#include "node/placement/replicas_internal.h"
#include "routes_internal.h"
#include "snapshots.h"

#define INCREASES_MIN 64
#define INCREASES_MAX 65536

typedef struct Increase
{
	uint64_t index;	   /* of the entry */
	uint64_t decision; /* of the last OUTCOME before it */
	uint64_t before;   /* the highest predecessor in `group` until then */
	uint32_t tick;
	NdGroupId group;
} Increase;

typedef struct Predecessors
{
	uint64_t highest[ENTRY_GROUPS_MAX + 1];
	Increase *ring;
	uint32_t capacity;
	uint32_t first;
	uint32_t count;
	Increase dropped; /* the newest that has left the ring; its index is 0 if none has */

	/* The entry at wait_index has waited since wait_tick for this entry of another group. */
	uint64_t wait_index;
	uint64_t wait_tick;
	const NodeGroup *blocker;
	uint64_t blocker_index;
} Predecessors;

static uint32_t patience_ticks(const Node *n)
{
	return PREDECESSOR_TIMEOUTS * n->config.election_ticks;
}

/* ---- the history ---- */

static Increase *increase_at(const Predecessors *p, uint32_t position)
{
	return &p->ring[(p->first + position) % p->capacity];
}

static bool grow_ring(Predecessors *p)
{
	uint32_t capacity = p->capacity > 0 ? 2 * p->capacity : INCREASES_MIN;
	Increase *ring = nd_alloc(capacity * sizeof(Increase));

	if (ring == NULL)
		return false;
	for (uint32_t i = 0; i < p->capacity; i++) /* the ring is full */
		ring[i] = *increase_at(p, i);
	nd_free(p->ring);
	p->ring = ring;
	p->capacity = capacity;
	p->first = 0;
	return true;
}

/* The ring grows until it outlasts a snapshot's round. */
static bool make_room(const Node *n, Predecessors *p)
{
	if (p->count < p->capacity)
		return true;
	if (p->capacity == 0 || (p->capacity < INCREASES_MAX &&
							 (uint32_t) n->tick - increase_at(p, 0)->tick <= patience_ticks(n)))
		return grow_ring(p);
	p->dropped = *increase_at(p, 0);
	p->first = (p->first + 1) % p->capacity;
	p->count--;
	return true;
}

NdStatus node__record_predecessors(NodeGroup *g, uint64_t index, const EntryHeader *h)
{
	EntryPredecessor named[ENTRY_GROUPS_MAX];
	Predecessors *p;

	if (g->predecessors == NULL && (g->predecessors = nd_zalloc(sizeof(Predecessors))) == NULL)
		return ND_NOMEM;
	p = g->predecessors;
	entry_predecessors(h, named);
	for (const EntryPredecessor *one = named; one < named + h->n_predecessors; one++)
	{
		if (one->index <= p->highest[one->group])
			continue;
		if (!make_room(g->node, p))
			return ND_NOMEM;
		*increase_at(p, p->count++) =
			(Increase){index, certifier_decision(g->certifier), p->highest[one->group],
					   (uint32_t) g->node->tick, one->group};
		p->highest[one->group] = one->index;
	}
	return ND_OK;
}

static bool is_after(const Increase *increase, uint64_t index, uint64_t decision)
{
	return increase->index > index && increase->decision >= decision;
}

bool node__predecessors_up_to(const NodeGroup *g, uint64_t index, uint64_t decision,
							  uint64_t *highest)
{
	const Predecessors *p = g->predecessors;
	uint64_t then[ENTRY_GROUPS_MAX + 1];

	if (node__judged_index(g) < index || certifier_decision(g->certifier) < decision)
		return false;
	if (p == NULL)
		return true;
	if (is_after(&p->dropped, index, decision))
		return false;
	memcpy(then, p->highest, sizeof(then));
	for (uint32_t i = p->count; i > 0 && is_after(increase_at(p, i - 1), index, decision); i--)
		then[increase_at(p, i - 1)->group] = increase_at(p, i - 1)->before;
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		if (then[group] > highest[group])
			highest[group] = then[group];
	return true;
}

void node__free_predecessors(NodeGroup *g)
{
	if (g->predecessors != NULL)
		nd_free(g->predecessors->ring);
	nd_free(g->predecessors);
}

/* ---- delivery ---- */

/* The group at the end of a chain of waits. If the chain were a cycle, this is one of its groups. */
static NodeGroup *find_blocker(NodeGroup *g)
{
	for (uint32_t steps = g->node->n_groups; steps > 0 && g->held && g->awaited != NULL; steps--)
		g = g->awaited;
	return g;
}

/*
 * A leader delays its messages to a follower that waits for nothing. A ReadIndex request ends that
 * delay. Its context belongs to no round, so the answer is ignored.
 */
static void ask_leader_to_hurry(NodeGroup *g)
{
	Node *n = g->node;

	if (!g->leads && g->leader != 0 && g->n_reads == 0 && node__ready(g))
		node__event(g, raft_read_index(g->raft, node__new_read_context(n)));
}

/* Returns false if the entry should stop waiting for `other` (invariant 3). */
static bool keep_waiting(NodeGroup *g, NodeGroup *other, uint64_t index)
{
	Node *n = g->node;
	Predecessors *p = g->predecessors;
	NodeGroup *blocker = find_blocker(other);

	if (blocker->stopped != NULL || blocker->stalled_at == blocker->delivered + 1)
		return false;
	if (p->wait_index != g->delivered + 1 || p->blocker != blocker ||
		p->blocker_index != blocker->delivered + 1 || (blocker->held && blocker->awaited == NULL))
	{
		p->wait_index = g->delivered + 1;
		p->wait_tick = n->tick;
		p->blocker = blocker;
		p->blocker_index = blocker->delivered + 1;
		if (other->commit < index && !other->held)
			ask_leader_to_hurry(other);
	}
	if (n->tick - p->wait_tick <= patience_ticks(n))
		return true;
	blocker->stalled_at = blocker->delivered + 1;
	node__log(n, 1,
			  "data group %u makes no progress on this node, so other groups no longer wait for it",
			  blocker->id);
	return false;
}

static bool lacks(const NodeGroup *g, uint64_t index)
{
	return g != NULL && g->certifier != NULL && node__rows_state(g) != REPLICA_ABSENT &&
		   g->delivered < index && g->applied_start < index;
}

uint32_t node_missing_predecessors(const Node *n, const NodeDelivery *d, EntryPredecessor *missing)
{
	uint32_t count = 0;

	if (!d->has_header || d->replayed || d->header.n_predecessors == 0)
		return 0;
	entry_predecessors(&d->header, missing);
	for (uint32_t i = 0; i < d->header.n_predecessors; i++)
		if (missing[i].group != d->group &&
			lacks(node__group(n, missing[i].group), missing[i].index))
			missing[count++] = missing[i];
	return count;
}

bool node__awaits_predecessors(NodeGroup *g, const EntryHeader *h)
{
	EntryPredecessor named[ENTRY_GROUPS_MAX];

	/* No session reads a replica that catches up by itself. */
	if (g->predecessors == NULL || node__is_skipped(g))
		return false;
	entry_predecessors(h, named);
	for (const EntryPredecessor *one = named; one < named + h->n_predecessors; one++)
	{
		NodeGroup *other = node__group(g->node, one->group);

		if (other == g || !lacks(other, one->index) || node__is_skipped(other) ||
			!keep_waiting(g, other, one->index))
			continue;
		g->awaited = other;
		return true;
	}
	return false;
}
