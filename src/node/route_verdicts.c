/*
 * route_verdicts.c: answers the proposals that deliver() does not answer, because this node lacks
 * the group's log or its rows (routes.h).
 *
 * The origin marks a forwarded entry with ROUTE_WANTS_VERDICT. The leader keeps a *watch* for it,
 * and sends the verdict when it certifies an entry with the same ID, kind and flags. A multi-group
 * transaction is answered by the sequencer's decision, from its log or from its leader.
 *
 * Invariants:
 * 1. A verdict is sent only for a committed entry, so it is final whichever node sends it.
 * 2. A watch or a verdict may be lost: with a leader, a connection, or for lack of memory. The
 *    origin then proposes the same bytes again, and the certifier's answer to that duplicate names
 *    the first copy and its verdict.
 * 3. If the certifier may have forgotten the first copy, the outcome is reported as unknown.
 * 4. The pending proposal is removed by whichever comes first, the leader's message or this node's
 *    own certifier. A node can therefore gain or lose the log while a proposal is pending.
 * 5. A proposal waits for a local delivery only while the rows are here. Neither a snapshot of a
 *    group without ready rows nor the loss of the rows makes its outcome unknown.
 */
#include "node/relay/relay.h"

#define WATCHES_MAX NODE_PENDING_MAX /* of one group */
#define WATCH_TIMEOUTS 8			 /* the origin repeats its proposal well before that */

static void notify_host(Node *n, const NodeNotice *notice)
{
	if (n->routing->handler != NULL)
		n->routing->handler(n->callbacks.ctx, notice);
}

static bool is_own(const Node *n, TxnId txn)
{
	return txn.node == n->config.self && txn.incarnation == n->config.incarnation;
}

/* ---- at the leader ---- */

static bool watches_entry(const VerdictWatch *watch, const EntryHeader *h)
{
	return txnid_compare(watch->txn, h->txn) == 0 && watch->kind == h->kind &&
		   watch->flags == h->flags;
}

static VerdictWatch *add_watch(GroupRoute *route)
{
	if (route->watch_count == route->watch_capacity)
	{
		uint32_t capacity = route->watch_capacity > 0 ? 2 * route->watch_capacity : 16;
		VerdictWatch *grown =
			capacity <= WATCHES_MAX ? nd_realloc(route->watches, capacity * sizeof(*grown)) : NULL;

		if (grown == NULL)
			return NULL;
		route->watches = grown;
		route->watch_capacity = capacity;
	}
	return &route->watches[route->watch_count++];
}

bool node__watch_verdict(NodeGroup *g, NdNodeId from, const WireProposal *p)
{
	Node *n = g->node;
	GroupRoute *route = node__route(g);
	VerdictWatch *watch = NULL;
	EntryHeader h;

	if (entry_decode(p->entry, p->len, &h) != ND_OK)
		return false;
	/* This node may not have applied the replication factor yet. */
	n->routing->active = true;
	for (uint32_t i = 0; watch == NULL && i < route->watch_count; i++)
		if (route->watches[i].node == from && watches_entry(&route->watches[i], &h))
			watch = &route->watches[i];
	if (watch == NULL && (watch = add_watch(route)) == NULL)
		return false;
	*watch = (VerdictWatch){from, h.txn, h.kind, h.flags,
							n->tick + (uint64_t) WATCH_TIMEOUTS * n->config.election_ticks};
	return true;
}

void node__expire_watches(NodeGroup *g)
{
	GroupRoute *route = node__route(g);

	for (uint32_t i = route->watch_count; i-- > 0;)
		if (route->watches[i].expires_tick <= g->node->tick)
			route->watches[i] = route->watches[--route->watch_count];
}

static RouteMessage describe_entry(RouteMessageKind kind, const NodeDelivery *d)
{
	return (RouteMessage){.kind = kind,
						  .group = d->group,
						  .index = d->index,
						  .txn = d->header.txn,
						  .entry_kind = d->header.kind,
						  .entry_flags = d->header.flags,
						  .verdict = d->verdict};
}

static void serve_watches(NodeGroup *g, const NodeDelivery *d)
{
	GroupRoute *route = node__route(g);

	for (uint32_t i = route->watch_count; i-- > 0;)
		if (watches_entry(&route->watches[i], &d->header))
		{
			RouteMessage m = describe_entry(ROUTE_VERDICT, d);

			node__route_send(g->node, route->watches[i].node, &m);
			route->watches[i] = route->watches[--route->watch_count];
		}
}

static void tell_node(NodeGroup *g, NdNodeId to, const RouteMessage *m)
{
	if (to == g->node->config.self)
		node__take_verdict_message(g, to, m);
	else
		node__route_send(g->node, to, m);
}

/* The origins may have no replica, and then they do not see these verdicts in the log. */
static void report_refusal(NodeGroup *g, const NodeDelivery *d)
{
	VerdictKind kind = d->verdict.kind;

	if (d->header.kind == ENTRY_MARKER && kind != VERDICT_PREPARED && kind != VERDICT_REPEATED)
	{
		RouteMessage m = describe_entry(ROUTE_REFUSAL, d);

		tell_node(g, m.txn.node, &m);
	}
	if (kind == VERDICT_ABORT_RESERVED || kind == VERDICT_QUEUED)
	{
		RouteMessage m = {.kind = ROUTE_BLOCKING, .group = g->id, .txn = d->verdict.by_txn};

		tell_node(g, m.txn.node, &m);
	}
}

static void answer_reservation(NodeGroup *g, NdNodeId to, const RouteMessage *question)
{
	RouteMessage answer = {.kind = ROUTE_WAIT_ENDED, .group = g->id, .txn = question->txn};
	CertifierReservation r;

	if (g->stopped != NULL || node__is_remote(g) || node__judged_index(g) < question->index)
		return;
	/* It may own older keys while it waits. */
	if (certifier_is_waiting(g->certifier, question->txn))
		return;
	for (uint64_t i = 0; certifier_reservation(g->certifier, i, &r); i++)
		if (txnid_compare(r.txn, question->txn) == 0)
		{
			answer.kind = ROUTE_GRANTED;
			answer.index = r.since;
			break;
		}
	tell_node(g, to, &answer);
}

/* ---- at the origin ---- */

static void answer_proposal(Pending *p, uint64_t index, const Verdict *verdict)
{
	Node *n = p->group->node;
	NodeNotice notice = {.kind = NOTICE_VERDICT,
						 .group = p->group->id,
						 .txn = p->txn,
						 .entry_kind = p->kind,
						 .entry_flags = p->flags,
						 .index = index,
						 .verdict = *verdict};
	bool internal = p->internal;

	/* Invariant 3. A tombstone, too, can be younger than a forgotten commit. */
	if (p->kind == ENTRY_TXN && p->copies > 1 &&
		(verdict->kind == VERDICT_ABORT_OLD || verdict->kind == VERDICT_ABORT_CANCELLED))
	{
		node__fail_pending(p, ND_COMPACTED);
		return;
	}
	if (verdict->kind == VERDICT_DUPLICATE && !MUTANT(NODE_VERDICT_LOST))
	{
		notice.index = verdict->by_index;
		notice.verdict = (Verdict){.kind = verdict->first};
	}
	if (p->kind == ENTRY_RESERVE)
		node__note_reservation_verdict(n, p->txn, &notice.verdict);
	node__remove_pending(p);
	if (!internal)
		notify_host(n, &notice);
}

void node__route_judged(NodeGroup *g, const NodeDelivery *d)
{
	Node *n = g->node;
	Pending *p;

	if (!n->routing->active && !node_is_partial(n))
		return;
	node__review_lease(g);
	if (!d->has_header)
		return;
	serve_watches(g, d);
	if (g->leads)
		report_refusal(g, d);
	if (!is_own(n, d->header.txn) && d->header.kind != ENTRY_CANCEL)
		return;
	p = node__find_pending(g, d->header.txn, d->header.kind, d->header.flags);
	if (p != NULL && (p->wants_verdict || d->replayed))
		answer_proposal(p, d->index, &d->verdict);
	else if (p != NULL && p->kind == ENTRY_RESERVE)
		node__note_reservation_verdict(n, p->txn, &d->verdict);
}

void node__ask_again(NodeGroup *g)
{
	node__requeue(g);
	for (Pending *p = g->queued.first; p != NULL; p = p->next)
		p->wants_verdict |= p->ever_sent;
}

void node__answer_held(NodeGroup *g, const NodeDelivery *d)
{
	notify_host(g->node, &(NodeNotice){.kind = NOTICE_VERDICT,
									   .group = g->id,
									   .txn = d->header.txn,
									   .entry_kind = d->header.kind,
									   .entry_flags = d->header.flags,
									   .index = d->index,
									   .verdict = d->verdict});
}

void node__take_verdict_message(NodeGroup *g, NdNodeId from, const RouteMessage *m)
{
	Node *n = g->node;
	NodeNotice notice = {.group = g->id, .txn = m->txn, .index = m->index, .verdict = m->verdict};
	Pending *p;

	if (m->kind == ROUTE_ASK_RESERVATION)
		answer_reservation(g, from, m);
	else if (m->kind == ROUTE_VERDICT)
	{
		p = node__find_pending(g, m->txn, m->entry_kind, m->entry_flags);
		if (p != NULL && p->wants_verdict)
			answer_proposal(p, m->index, &m->verdict);
	}
	else if (!is_own(n, m->txn))
		return;
	else if (m->kind == ROUTE_GRANTED && n->callbacks.granted != NULL)
		n->callbacks.granted(n->callbacks.ctx, g->id, m->index, m->txn);
	else if (m->kind == ROUTE_WAIT_ENDED || m->kind == ROUTE_REFUSAL || m->kind == ROUTE_BLOCKING)
	{
		notice.kind = m->kind == ROUTE_WAIT_ENDED ? NOTICE_WAIT_ENDED
					  : m->kind == ROUTE_REFUSAL  ? NOTICE_REFUSAL
												  : NOTICE_BLOCKING;
		notify_host(n, &notice);
	}
}

void node_ask_reservation(Node *n, NdGroupId group, TxnId txn, uint64_t index)
{
	NodeGroup *g = node__group(n, group);
	RouteMessage m = {.kind = ROUTE_ASK_RESERVATION, .group = group, .txn = txn, .index = index};

	if (g != NULL && g->certifier != NULL && n->failed == ND_OK)
		tell_node(g, node__route_leader(g), &m);
}

/* ---- multi-group transactions ---- */

static bool has_part_here(const Node *n, const NdBlob *request)
{
	SeqEntry e;
	SeqWalk walk = {0};
	SeqPart part;

	if (seq_decode(request->data, request->len, &e) != ND_OK)
		return false;
	while (seq_part(&e, &walk, &part))
	{
		const NodeGroup *g = node__group(n, part.group);

		if (g != NULL && node__rows_state(g) == REPLICA_READY)
			return true;
	}
	return false;
}

static NodeNotice describe_decision(const SeqTxn *t)
{
	NodeNotice notice = {.kind = NOTICE_DECISION,
						 .group = t->by,
						 .txn = t->txn,
						 .entry_kind = ENTRY_MARKER,
						 .timed_out = t->decided == SEQ_ABORT_SILENT};

	notice.verdict.kind = t->decided == SEQ_COMMIT ? VERDICT_COMMIT : VERDICT_ABORT_ELSEWHERE;
	for (uint32_t i = 0; notice.timed_out && notice.group == 0 && i < t->n_parts; i++)
		if (t->parts[i].vote == SEQ_VOTE_NONE)
			notice.group = t->parts[i].group;
	return notice;
}

void node__take_decision(Node *n, const SeqTxn *t)
{
	Pending *p = node__find_pending(n->sequencer_group, t->txn, ENTRY_MARKER, 0);
	NodeNotice notice = describe_decision(t);

	/* A late copy of a committed request can get a second decision, which aborts. */
	if (p == NULL || p->committed || (!n->routing->active && !node_is_partial(n)))
		return;
	/* Invariant 3: this node may have missed the first decision. */
	if (t->unproven && p->copies > 1 && node__may_lack_sequencer(n))
	{
		node__fail_pending(p, ND_COMPACTED);
		return;
	}
	p->committed = t->decided == SEQ_COMMIT;
	if (p->committed && has_part_here(n, p->entry))
	{
		node__await_outcome(p);
		return;
	}
	node__remove_pending(p);
	notify_host(n, &notice);
}

/* The host may propose again in its handler, so each answer begins a new search. */
void node__answer_committed(Node *n)
{
	Pending *p = n->sequencer_group != NULL ? n->sequencer_group->under_way.first : NULL;

	while (p != NULL)
	{
		NodeNotice notice = describe_decision(&(SeqTxn){.txn = p->txn, .decided = SEQ_COMMIT});

		if (!p->committed || has_part_here(n, p->entry))
		{
			p = p->next;
			continue;
		}
		node__remove_pending(p);
		notify_host(n, &notice);
		p = n->sequencer_group->under_way.first;
	}
}

void node__route_decided(Node *n, uint64_t after_decision)
{
	if (!n->routing->active && !node_is_partial(n))
		return;
	for (const SeqTxn *t = sequencer_next_decided(n->sequencer, 0, after_decision); t != NULL;
		 t = sequencer_next_decided(n->sequencer, 0, t->decision))
		node__take_decision(n, t);
}

NdGroupId node__unavailable_part(const Node *n, const NdBlob *request)
{
	SeqEntry e;
	SeqWalk walk = {0};
	SeqPart part;

	if (!n->routing->active || seq_decode(request->data, request->len, &e) != ND_OK ||
		e.kind != SEQ_REQUEST)
		return 0;
	while (seq_part(&e, &walk, &part))
	{
		const NodeGroup *g = node__group(n, part.group);

		if (g != NULL && node__route_unavailable(g))
			return part.group;
	}
	return 0;
}
