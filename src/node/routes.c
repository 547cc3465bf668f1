/*
 * routes.c: tracks the leaders of remote groups, and carries the messages of WIRE_SERVICE_ROUTES.
 *
 * A leader announces itself to all nodes when its term begins, when it resigns, and once per
 * election timeout while its commit index moves. A node that lacks a leader asks all nodes. Nothing
 * is sent per commit, so the nodes that a transaction does not involve do no work for it.
 *
 * Invariants:
 * 1. A route is only a hint. A wrong one costs a refusal or a timeout, and the request is repeated.
 * 2. A route's term never decreases, so a deposed leader cannot displace its successor.
 * 3. A route belongs to one connection. When it changes, everything under way is sent again,
 *    because the old leader or the old connection may have lost the request or its answer.
 *
 * A message is a byte with ROUTE_FORMAT, and then the fields of RouteMessage as varints.
 */
#include "routes_internal.h"
#include "node/placement/sequencer_members.h"

#define ROUTE_FORMAT 1
#define ANNOUNCE_ALL_TIMEOUTS 16 /* an idle leader repeats its announcement this rarely */
#define UNAVAILABLE_TIMEOUTS 3

/* ---- messages ---- */

static void put_txn(NdBuf *buf, TxnId txn)
{
	nd_buf_varint(buf, txn.node);
	nd_buf_varint(buf, txn.incarnation);
	nd_buf_varint(buf, txn.counter);
}

static TxnId read_txn(NdReader *r)
{
	TxnId txn;

	txn.node = (NdNodeId) nd_read_varint(r);
	txn.incarnation = (uint32_t) nd_read_varint(r);
	txn.counter = nd_read_varint(r);
	return txn;
}

static void encode_message(NdBuf *buf, const RouteMessage *m)
{
	nd_buf_init(buf);
	nd_buf_u8(buf, ROUTE_FORMAT);
	nd_buf_varint(buf, m->kind);
	nd_buf_varint(buf, m->group);
	nd_buf_varint(buf, m->term);
	nd_buf_varint(buf, m->index);
	nd_buf_varint(buf, m->context);
	put_txn(buf, m->txn);
	nd_buf_varint(buf, m->entry_kind);
	nd_buf_varint(buf, m->entry_flags);
	nd_buf_varint(buf, m->verdict.kind);
	nd_buf_varint(buf, m->verdict.key);
	nd_buf_varint(buf, m->verdict.by_index);
	put_txn(buf, m->verdict.by_txn);
	nd_buf_varint(buf, m->verdict.first);
}

static bool decode_message(const uint8_t *data, size_t len, RouteMessage *m)
{
	NdReader r;

	nd_reader_init(&r, data, len);
	if (nd_read_u8(&r) != ROUTE_FORMAT)
		return false;
	m->kind = (RouteMessageKind) nd_read_varint(&r);
	m->group = (NdGroupId) nd_read_varint(&r);
	m->term = nd_read_varint(&r);
	m->index = nd_read_varint(&r);
	m->context = nd_read_varint(&r);
	m->txn = read_txn(&r);
	m->entry_kind = (EntryKind) nd_read_varint(&r);
	m->entry_flags = (uint16_t) nd_read_varint(&r);
	m->verdict.kind = (VerdictKind) nd_read_varint(&r);
	m->verdict.key = nd_read_varint(&r);
	m->verdict.by_index = nd_read_varint(&r);
	m->verdict.by_txn = read_txn(&r);
	m->verdict.first = (VerdictKind) nd_read_varint(&r);
	return !r.failed;
}

void node__route_send(Node *n, NdNodeId to, const RouteMessage *m)
{
	NdBuf buf;

	encode_message(&buf, m);
	if (!buf.failed)
		(void) node_message_send(n, to, WIRE_SERVICE_ROUTES, buf.data, buf.len);
	nd_buf_free(&buf);
}

void node__route_broadcast(Node *n, const RouteMessage *m)
{
	NdBuf buf;

	encode_message(&buf, m);
	for (uint32_t i = 0; !buf.failed && i < n->n_peers; i++)
		(void) node_message_send(n, n->peers[i].node, WIRE_SERVICE_ROUTES, buf.data, buf.len);
	nd_buf_free(&buf);
}

/* ---- questions ---- */

bool node__is_routed(const NodeGroup *g)
{
	return g->certifier != NULL ? node__is_remote(g) : node__is_mirrored(g);
}

NdNodeId node__route_leader(const NodeGroup *g)
{
	return node__is_routed(g) ? node__route(g)->leader : g->leader;
}

bool node__rows_are_here(const NodeGroup *g)
{
	return !node__is_routed(g) && node__rows_state(g) == REPLICA_READY;
}

bool node__route_unavailable(const NodeGroup *g)
{
	return g->certifier != NULL && node__route(g)->unavailable;
}

void node_route(const Node *n, NdGroupId group, NodeRoute *out)
{
	const NodeGroup *g = node__group(n, group);
	const GroupRoute *route;

	*out = (NodeRoute){0};
	if (g == NULL || g->certifier == NULL)
		return;
	route = node__route(g);
	out->leader = node__route_leader(g);
	out->term = node__is_routed(g) ? route->term : g->term;
	out->commit = g->commit > route->commit ? g->commit : route->commit;
	out->unavailable = route->unavailable;
}

void node_set_notice_handler(Node *n, NodeNoticeHandler handler)
{
	n->routing->handler = handler;
}

/* ---- following leaders ---- */

static void change_route(NodeGroup *g, NdNodeId leader, uint64_t term)
{
	GroupRoute *route = node__route(g);
	const NodePeer *peer = node__peer(g->node, leader);

	route->leader = leader;
	route->term = term;
	route->connection_tick = peer != NULL ? peer->up_tick : 0;
	if (!node__is_routed(g))
		return;
	if (leader != 0)
		route->unavailable = false;
	node__requeue(g);
	node__repeat_reads(g);
	node__activate(g);
	g->node->changed = true;
}

static bool has_same_connection(const NodeGroup *g)
{
	const GroupRoute *route = node__route(g);

	return node__connected(g->node, route->leader) &&
		   node__peer(g->node, route->leader)->up_tick == route->connection_tick;
}

static void take_announcement(NodeGroup *g, NdNodeId from, const RouteMessage *m)
{
	GroupRoute *route = node__route(g);

	if (m->index > route->commit)
		route->commit = m->index;
	if (m->term > route->term ||
		(m->term == route->term && (from != route->leader || !has_same_connection(g))))
		change_route(g, from, m->term);
}

void node__route_announced(NodeGroup *g, NdNodeId leader, uint64_t term)
{
	take_announcement(g, leader, &(RouteMessage){.term = term});
}

void node__route_refused(NodeGroup *g, NdNodeId from)
{
	if (node__is_routed(g) && node__route(g)->leader == from)
		change_route(g, 0, node__route(g)->term);
}

/* ---- leading ---- */

static bool leads_data_group(const NodeGroup *g)
{
	return g->certifier != NULL && g->leads && g->stopped == NULL;
}

static RouteMessage make_announcement(const NodeGroup *g)
{
	return (RouteMessage){.kind = ROUTE_LEADS, .group = g->id, .term = g->term, .index = g->commit};
}

static void announce_changes(NodeGroup *g)
{
	Node *n = g->node;
	GroupRoute *route = node__route(g);
	uint64_t period = n->config.election_ticks;
	RouteMessage m = make_announcement(g);

	if (!leads_data_group(g))
	{
		m = (RouteMessage){.kind = ROUTE_RESIGNED, .group = g->id, .term = route->announced_term};
		if (route->announced_term != 0)
			node__route_broadcast(n, &m);
		route->announced_term = 0;
		return;
	}
	if (route->announced_commit == g->commit)
		period *= ANNOUNCE_ALL_TIMEOUTS;
	if (route->announced_term == g->term && n->tick % period != 0)
		return;
	route->announced_term = g->term;
	route->announced_commit = g->commit;
	node__route_broadcast(n, &m);
}

static void answer_who_leads(Node *n, NdNodeId to)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (leads_data_group(n->groups[i]))
		{
			RouteMessage m = make_announcement(n->groups[i]);

			node__route_send(n, to, &m);
		}
}

static void take_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Node *n = ctx;
	RouteMessage m;
	NodeGroup *g;

	if (!decode_message(data, len, &m))
		return;
	if (m.kind == ROUTE_WHO_LEADS)
		answer_who_leads(n, from);
	else if (m.kind == ROUTE_ASK_WAITS || m.kind == ROUTE_WAITS_FOR || m.kind == ROUTE_BREAK_CIRCLE)
		node__take_circle_message(n, from, &m);
	g = node__group(n, m.group);
	if (g == NULL || g->id == ND_GROUP_META)
		return;
	if (g->certifier == NULL && m.kind != ROUTE_READ && m.kind != ROUTE_READ_INDEX)
		return;
	switch (m.kind)
	{
		case ROUTE_LEADS:
			take_announcement(g, from, &m);
			break;
		case ROUTE_RESIGNED:
			if (from == node__route(g)->leader && m.term >= node__route(g)->term)
				change_route(g, 0, node__route(g)->term);
			break;
		case ROUTE_READ:
		case ROUTE_READ_INDEX:
			node__take_read_message(g, from, &m);
			break;
		case ROUTE_ASK_PREPARED:
		case ROUTE_PREPARED:
			node__take_prepared_message(g, from, &m);
			break;
		default:
			node__take_verdict_message(g, from, &m);
			break;
	}
}

/* ---- time ---- */

static bool lacks_majority(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	NodeGroupReplicas all;
	uint32_t ready = 0;
	uint32_t reachable = 0;

	node_group_replicas(g->node, g->id, &all);
	for (uint32_t i = 0; i < all.count; i++)
	{
		const PlacedReplica *replica =
			placed != NULL ? placement_find(placed, all.replicas[i].node) : NULL;

		if ((replica != NULL && !replica->votes) || all.replicas[i].lacks_vote)
			continue;
		/* A node that has been away since this one started has reported no state. */
		if (all.replicas[i].connected && !node_replica_counts_toward_majority(&all.replicas[i]))
			continue;
		ready++;
		reachable += all.replicas[i].connected;
	}
	return ready > 0 && reachable * 2 <= ready;
}

bool node__reaches_leader(const NodeGroup *g)
{
	NdNodeId leader = node__route_leader(g);

	return leader == g->node->config.self || (node__connected(g->node, leader) &&
											  (node__is_routed(g) || node__has_working_leader(g)));
}

/* Group 1 is on every node, so statements wait for it as they do without a replication factor. */
static void check_available(NodeGroup *g)
{
	Node *n = g->node;
	GroupRoute *route = node__route(g);
	bool was_unavailable = route->unavailable;

	if (g->id == 1 || !node_is_partial(n) || node__reaches_leader(g))
		route->leaderless_ticks = 0;
	else if (route->leaderless_ticks < UINT32_MAX)
		route->leaderless_ticks++;
	route->unavailable =
		route->leaderless_ticks >= UNAVAILABLE_TIMEOUTS * n->config.election_ticks &&
		lacks_majority(g);
	n->changed |= route->unavailable != was_unavailable;
}

/* The replica may restore the majority, but counts only once it has reported its state. */
void node__route_replica_connected(NodeGroup *g)
{
	if (!node__route_unavailable(g))
		return;
	node__route(g)->leaderless_ticks = (UNAVAILABLE_TIMEOUTS - 1) * g->node->config.election_ticks;
	node__route(g)->unavailable = false;
	g->node->changed = true;
}

void node__routing_ticks(Node *n)
{
	Routing *routing = n->routing;
	bool lacks_leader = false;

	routing->active |= node_is_partial(n);
	if (!routing->active)
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];

		if (g->certifier == NULL)
			continue;
		if (node__route(g)->leader != 0 && !has_same_connection(g))
			change_route(g, 0, node__route(g)->term);
		lacks_leader |= node__is_routed(g) && node__route(g)->leader == 0;
		announce_changes(g);
		check_available(g);
		node__expire_watches(g);
		if (n->tick % n->config.election_ticks == 0)
			node__check_stalled(g);
	}
	if (lacks_leader && n->tick >= routing->next_question_tick)
	{
		routing->next_question_tick = n->tick + n->config.election_ticks / 4 + 1;
		node__route_broadcast(n, &(RouteMessage){.kind = ROUTE_WHO_LEADS});
	}
}

/* ---- life ---- */

NdStatus node__routing_create(Node *n)
{
	n->routing = nd_zalloc(sizeof(Routing));
	node_message_set_handler(n, WIRE_SERVICE_ROUTES, take_message, n);
	return n->routing != NULL ? ND_OK : ND_NOMEM;
}

void node__routing_destroy(Node *n)
{
	for (uint32_t i = 0; n->routing != NULL && i <= ENTRY_GROUPS_MAX; i++)
	{
		GroupRoute *route = &n->routing->groups[i];

		nd_free(route->watches);
		for (ReadWait *w = route->parked_reads, *next; w != NULL; w = next)
		{
			next = w->next;
			nd_free(w);
		}
	}
	if (n->routing != NULL)
		nd_free(n->routing->circles);
	nd_free(n->routing);
}
