/*
 * relay.c: carries the messages of relayed transactions (relay.h).
 *
 * A message is a byte with RELAY_FORMAT, the numbers of RelayMessage as varints, and then its entry.
 */
#include "relay.h"

#define RELAY_FORMAT 1
#define RELAYING_CERTIFIER_FORMAT 7
#define RELAYING_SEQUENCER_FORMAT 2 /* of both its entries and its checkpoints */

bool node__may_relay(const Node *n)
{
	return node_format(n, WIRE_FORMAT_ENTRY) >= ENTRY_FORMAT_RELAYED &&
		   node_format(n, WIRE_FORMAT_CERTIFIER) >= RELAYING_CERTIFIER_FORMAT &&
		   node_format(n, WIRE_FORMAT_SEQUENCER) >= RELAYING_SEQUENCER_FORMAT &&
		   node_format(n, WIRE_FORMAT_SEQUENCER_ENTRY) >= RELAYING_SEQUENCER_FORMAT;
}

void node__relay_tell_origin(Node *n, const SeqTxn *t)
{
	RelayMessage m = {.kind = RELAY_DECIDED,
					  .group = t->by,
					  .txn = t->txn,
					  .number = (uint64_t) t->decided << 1 | t->unproven};

	(void) node__relay_send(n, t->txn.node, &m);
}

static void take_decided(Node *n, const RelayMessage *m)
{
	uint64_t decided = m->number >> 1;

	if (decided != SEQ_OPEN && decided <= SEQ_ABORT_SILENT)
		node__take_decision(n, &(SeqTxn){.txn = m->txn,
										 .decided = (SeqDecision) decided,
										 .by = m->group,
										 .unproven = m->number & 1});
}

/* A leader that knows the record ignores the evicted nodes. */
static void confirm_settled(Node *n, NdNodeId to, const RelayMessage *m)
{
	RelayMessage answer = {.kind = RELAY_SETTLED,
						   .group = m->group,
						   .number = m->number,
						   .decision = n->sequencer_group->term};

	if (node__sequencer_leads(n) && n->replicas->version >= m->number &&
		!node__relay_counts_on(n, m->group))
		(void) node__relay_send(n, to, &answer);
}

static void dispatch_group_message(Node *n, NdNodeId from, const RelayMessage *m)
{
	NodeGroup *g = m->group <= ENTRY_GROUPS_MAX ? node__group(n, m->group) : NULL;

	if (g == NULL || g->certifier == NULL)
		return;
	if (m->kind == RELAY_APPEND)
		node__relay_take_append(g, from, m);
	else if (m->kind == RELAY_POLL)
		node__relay_take_poll(g, from, m);
	else if (m->kind == RELAY_SETTLED)
		node__relay_take_settled(g, m);
	else if (m->kind == RELAY_ASK_SETTLED)
		confirm_settled(n, from, m);
	else if (!node__sequencer_leads(n) || !sequencer_relays(n->sequencer))
		return;
	else if (m->kind == RELAY_VOTE)
		node__relay_take_vote(n, m);
	else if (m->kind == RELAY_PROGRESS || m->kind == RELAY_MISSING)
		node__relay_take_progress(n, m);
	else if (m->kind == RELAY_BUSY)
		node__relay_take_busy(n, m);
}

static void dispatch_message(Node *n, NdNodeId from, const RelayMessage *m)
{
	if (m->kind == RELAY_DECIDED)
		take_decided(n, m);
	else if (m->kind == RELAY_ASK_STATE || m->kind == RELAY_STATE)
		node__take_mirror_message(n, from, m);
	else
		dispatch_group_message(n, from, m);
}

static void take_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	RelayMessage m;
	NdReader r;

	nd_reader_init(&r, data, len);
	if (nd_read_u8(&r) != RELAY_FORMAT)
		return;
	m.kind = (RelayMessageKind) nd_read_varint(&r);
	m.group = (NdGroupId) nd_read_varint(&r);
	m.txn.node = (NdNodeId) nd_read_varint(&r);
	m.txn.incarnation = (uint32_t) nd_read_varint(&r);
	m.txn.counter = nd_read_varint(&r);
	m.number = nd_read_varint(&r);
	m.decision = nd_read_varint(&r);
	m.entry = r.p;
	m.entry_len = nd_reader_left(&r);
	if (!r.failed)
		dispatch_message(ctx, from, &m);
}

bool node__relay_send(Node *n, NdNodeId to, const RelayMessage *m)
{
	NdBuf buf;
	bool sent;

	if (to == n->config.self)
	{
		dispatch_message(n, to, m);
		return true;
	}
	nd_buf_init(&buf);
	nd_buf_u8(&buf, RELAY_FORMAT);
	nd_buf_varint(&buf, m->kind);
	nd_buf_varint(&buf, m->group);
	nd_buf_varint(&buf, m->txn.node);
	nd_buf_varint(&buf, m->txn.incarnation);
	nd_buf_varint(&buf, m->txn.counter);
	nd_buf_varint(&buf, m->number);
	nd_buf_varint(&buf, m->decision);
	if (m->entry_len > 0)
		nd_buf_bytes(&buf, m->entry, m->entry_len);
	sent = !buf.failed && node_message_send(n, to, WIRE_SERVICE_RELAY, buf.data, buf.len);
	nd_buf_free(&buf);
	return sent;
}

bool node__relay_follow(const NodeGroup *g, RelayRoute *route)
{
	const Node *n = g->node;
	RelayRoute now = {.leader = node__route_leader(g),
					  .term = node__is_routed(g) ? node__route(g)->term : g->term};

	if (node__connected(n, now.leader))
		now.connection_tick = node__peer(n, now.leader)->up_tick;
	else if (now.leader != n->config.self)
		now = (RelayRoute){0};
	if (now.leader == route->leader && now.term == route->term &&
		now.connection_tick == route->connection_tick)
		return false;
	*route = now;
	return true;
}

NdStatus node__relay_create(Node *n)
{
	n->routing->relay = nd_zalloc(sizeof(Relay));
	if (n->routing->relay == NULL)
		return ND_NOMEM;
	node_message_set_handler(n, WIRE_SERVICE_RELAY, take_message, n);
	return ND_OK;
}

void node__relay_destroy(Node *n)
{
	if (n->routing == NULL || n->routing->relay == NULL)
		return;
	node__relay_reset(n);
	node__mirror_destroy(n);
	nd_free(n->routing->relay->choice);
	nd_free(n->routing->relay->ballots);
	nd_free(n->routing->relay);
}
