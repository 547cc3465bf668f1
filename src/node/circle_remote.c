/*
 * circle_remote.c: breaks deadlocks between reservations that pass through remote groups, whose
 * queues circle.c cannot see.
 *
 * Every deadlock contains a transaction that asks in a lower group than before (circle.c). While
 * such an *asker* waits, its node collects the waits from the leaders of all groups. If the asker
 * is in a cycle, the leaders cancel the transaction that it waits for. Other transactions cause no
 * message.
 *
 * Invariants:
 * 1. A CANCEL is safe whatever is true. A cycle that is seen from waits of different moments costs
 *    one transaction a retry.
 * 2. A deadlock lasts until it is broken, so the next round makes up for a lost message, a new
 *    leader or a lack of memory.
 * 3. If the node has forgotten an asker, or there are too many waits, the host's timeout ends the
 *    deadlock.
 */
#include "routes_internal.h"

#define ASKERS 256 /* the newest transactions of this node that have reserved anything */
#define WAITS_MAX 1024

typedef struct Asker
{
	TxnId txn;
	NdGroupId highest_group;
	TxnId refused_by; /* the owner that made its last request fail without queuing */
} Asker;

typedef struct Wait
{
	TxnId waiter;
	TxnId blocker;
	bool reaches_asker; /* the waiter waits for the asker, perhaps indirectly */
} Wait;

struct RemoteCircles
{
	uint32_t next_asker;
	Asker askers[ASKERS]; /* a ring */
	uint64_t round;		  /* the tick at which it began; answers repeat it */
	uint32_t wait_count;
	Wait waits[WAITS_MAX];
};

static bool is_same(TxnId a, TxnId b)
{
	return txnid_compare(a, b) == 0;
}

/* ---- at the leaders ---- */

static void send_waits_of(NodeGroup *g, const CertifierReservation *waiter, NdNodeId to,
						  uint64_t round)
{
	CertifierReservation other;

	for (uint64_t i = 0; certifier_reservation(g->certifier, i, &other); i++)
		if (!is_same(other.txn, waiter->txn) &&
			node_reservation_waits_for(g->node, g->id, waiter, other.txn))
		{
			RouteMessage m = {.kind = ROUTE_WAITS_FOR,
							  .context = round,
							  .txn = waiter->txn,
							  .verdict.by_txn = other.txn};

			if (to == g->node->config.self)
				node__take_circle_message(g->node, to, &m);
			else
				node__route_send(g->node, to, &m);
		}
}

static void send_waits(Node *n, NdNodeId to, uint64_t round)
{
	CertifierReservation r;

	for (uint32_t i = 0; i < n->n_groups; i++)
		for (uint64_t k = 0; n->groups[i]->leads && node_reservation(n, n->groups[i]->id, k, &r);
			 k++)
			if (r.since == 0)
				send_waits_of(n->groups[i], &r, to, round);
}

void node__take_circle_message(Node *n, NdNodeId from, const RouteMessage *m)
{
	RemoteCircles *c = n->routing->circles;

	if (m->kind == ROUTE_ASK_WAITS)
		send_waits(n, from, m->context);
	else if (m->kind == ROUTE_BREAK_CIRCLE)
	{
		for (uint32_t i = 0; i < n->n_groups; i++)
			if (n->groups[i]->leads)
				node__cancel_deadlocked(n->groups[i], m->txn, m->verdict.by_txn);
	}
	else if (c != NULL && m->context == c->round && c->wait_count < WAITS_MAX)
		c->waits[c->wait_count++] = (Wait){.waiter = m->txn, .blocker = m->verdict.by_txn};
}

/* ---- at the asker's node ---- */

static void send_to_all(Node *n, const RouteMessage *m)
{
	node__route_broadcast(n, m);
	node__take_circle_message(n, n->config.self, m);
}

static bool reaches_asker(const RemoteCircles *c, TxnId txn)
{
	for (uint32_t i = 0; i < c->wait_count; i++)
		if (c->waits[i].reaches_asker && is_same(c->waits[i].waiter, txn))
			return true;
	return false;
}

static void mark_waits_for(RemoteCircles *c, TxnId asker)
{
	TxnId queue[WAITS_MAX + 1];
	uint32_t count = 0;

	for (uint32_t i = 0; i < c->wait_count; i++)
		c->waits[i].reaches_asker = false;
	queue[count++] = asker;
	for (uint32_t at = 0; at < count; at++)
		for (Wait *w = c->waits; w < c->waits + c->wait_count; w++)
			if (!w->reaches_asker && is_same(w->blocker, queue[at]))
			{
				w->reaches_asker = true;
				queue[count++] = w->waiter;
			}
}

static void break_circle_at(Node *n, TxnId blocker, TxnId asker)
{
	if (reaches_asker(n->routing->circles, blocker))
		send_to_all(n, &(RouteMessage){
						   .kind = ROUTE_BREAK_CIRCLE, .txn = blocker, .verdict.by_txn = asker});
}

static void break_circles(Node *n, const Asker *asker)
{
	RemoteCircles *c = n->routing->circles;

	mark_waits_for(c, asker->txn);
	break_circle_at(n, asker->refused_by, asker->txn);
	for (uint32_t i = 0; i < c->wait_count; i++)
		if (is_same(c->waits[i].waiter, asker->txn))
			break_circle_at(n, c->waits[i].blocker, asker->txn);
}

static Asker *find_asker(const Node *n, TxnId txn)
{
	RemoteCircles *c = n->routing->circles;

	for (uint32_t i = 0; c != NULL && i < ASKERS; i++)
		if (is_same(c->askers[i].txn, txn))
			return &c->askers[i];
	return NULL;
}

/* Returns NULL if there is no memory. */
static Asker *add_asker(Node *n, TxnId txn)
{
	RemoteCircles *c;
	Asker *asker;

	if (n->routing->circles == NULL)
		n->routing->circles = nd_zalloc(sizeof(RemoteCircles));
	c = n->routing->circles;
	if (c == NULL)
		return NULL;
	asker = &c->askers[c->next_asker++ % ASKERS];
	*asker = (Asker){.txn = txn};
	return asker;
}

void node__note_reservation_verdict(Node *n, TxnId txn, const Verdict *verdict)
{
	Asker *asker = find_asker(n, txn);

	if (asker != NULL)
		asker->refused_by = verdict->kind == VERDICT_ABORT_RESERVED ? verdict->by_txn : (TxnId){0};
}

void node__end_remote_circle(Node *n, NdGroupId group, TxnId txn, bool is_waiting)
{
	Asker *asker = find_asker(n, txn);
	RemoteCircles *c;

	if (asker == NULL && group >= PLACEMENT_FIRST_GROUP)
		asker = add_asker(n, txn);
	if (asker == NULL)
		return;
	if (group > asker->highest_group)
		asker->highest_group = group;
	if (group == asker->highest_group || (!is_waiting && asker->refused_by.counter == 0))
		return;
	c = n->routing->circles;
	/* Older waits may be those of a deadlock that has been broken. */
	if (n->tick - c->round <= 2 * (uint64_t) n->config.election_ticks)
		break_circles(n, asker);
	/* The answers get half an election timeout to arrive. */
	if (n->tick - c->round < n->config.election_ticks / 2)
		return;
	c->round = n->tick;
	c->wait_count = 0;
	send_to_all(n, &(RouteMessage){.kind = ROUTE_ASK_WAITS, .context = c->round});
}
