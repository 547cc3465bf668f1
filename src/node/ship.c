/*
 * ship.c: the sender's side of snapshots: a leader's members that need entries which were cut get its checkpoint, where their tables hold what it covers. The protocol stands in README.md.
 *
 * A shipment begins when the core announces (raft: SNAPSHOT) and ends with raft_snapshot_sent(), or when the core has found another way: the peer acknowledged
 * after all, this node leads no more, the peer is no member.
 *
 * Invariants:
 * 1. What is shipped is fixed at first: a checkpoint at C, the log's beginning L <= C and the configuration as of L. The receiver's tables hold S >= C, and no less than the
 *    sender's hold durably then. So L is below every chunk that a TXN above S may name: chunks below C that are open, or certified and not durable in the tables, now; but for
 *    those that the sender's own log has lost: they were over, and durable in its tables.
 * 2. From then on the log is kept from behind L until the peer has what was in the log when it said INSTALLED, or is given up.
 * 3. At most `window` bytes are under way; nothing is before the peer has answered the offer.
 * 4. An offset goes back only on the peer's word: it alone knows what it has. Silence makes us ask, not send again.
 */
#include <string.h>

#include "node_internal.h"
#include "copy_checkpoint.h"
#include "donors.h"
#include "node/placement/replicas_internal.h"

#define PATIENCE 32				/* election timeouts of silence, then the shipment is given up and the log let go */
#define PAUSE 2					/* election timeouts after a failure. Who gets a copy of other tables is left alone for PATIENCE: he comes with a new connection */
#define CHUNKS_PER_ROUND 4

bool node__copies(const Node *n)
{
	return node_format(n, WIRE_FORMAT_COPY) >= NODE_COPY_CHECKPOINT_FORMAT;
}

bool node__ships(const NodeGroup *g)
{
	return g->certifier != NULL ? node__copies(g->node) : g->id == ND_GROUP_SEQUENCER;
}

NdStatus node__log_begin(const NodeGroup *g, uint64_t chunk, uint64_t checkpoint, uint64_t *index, uint64_t *term, RaftConfiguration *c)
{
	const Store *store = g->node->store;

	/* After a restart a checkpoint may call open what was over. A leader that must have this member to learn how far its log is committed could else send it nothing. */
	if (chunk > 0 && chunk < store_first_index(store, g->id))
		chunk = store_first_index(store, g->id);
	*index = chunk > 0 && chunk - 1 < checkpoint ? chunk - 1 : checkpoint;
	*term = store_term(store, g->id, *index);
	return *term == 0 ? ND_COMPACTED : store_configuration(store, g->id, *index, c);
}

static void let_go(Shipment *s)
{
	nd_buf_free(&s->checkpoint);
	nd_buf_init(&s->checkpoint);
}

static void end(Shipment **at)
{
	Shipment   *s = *at;

	*at = s->next;
	let_go(s);
	nd_free(s);
}

static void retry_later(const Node *n, Shipment *s, uint32_t pause)
{
	let_go(s);
	s->state = SHIP_FAILED;
	s->until_tick = n->tick + pause * n->config.election_ticks;
}

static void fail(NodeGroup *g, Shipment *s, const char *why)
{
	node__log(g->node, 2, "group %u: node %u needs truncated log entries, but could not be sent a snapshot: %s", g->id, s->to, why);
	retry_later(g->node, s, PAUSE);
}

static void restart(const Node *n, Shipment *s)
{
	Shipment	fresh = {.next = s->next, .to = s->to, .state = SHIP_WAITING, .until_tick = n->tick + 2 * n->config.heartbeat_ticks};

	*s = fresh;
	nd_buf_init(&s->checkpoint);
}

void node__ship_wanted(NodeGroup *g, NdNodeId peer)
{
	Shipment   *s = g->shipments;

	while (s != NULL && s->to != peer)
		s = s->next;
	if (s == NULL && (s = nd_zalloc(sizeof(*s))) != NULL)
	{
		s->to = peer;
		s->next = g->shipments;
		g->shipments = s;
		restart(g->node, s);
	}
	else if (s == NULL)
	{
		if (node__ready(g))
			node__event(g, raft_snapshot_sent(g->raft, peer, 0));
	}
	else if (s->state == SHIP_BEHIND || s->state == SHIP_DONE)
	{
		let_go(s);
		restart(g->node, s);
	}
	node__wake(g);
}

static uint32_t under_way(const Node *n)
{
	uint32_t	count = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
		for (const Shipment *s = n->groups[i]->shipments; s != NULL; s = s->next)
			count += s->state == SHIP_SENDING;
	return count;
}

/* Invariant 1. ND_OK, or later. */
static NdStatus prepare(NodeGroup *g, Shipment *s)
{
	Node	   *n = g->node;
	WireSnapshotOffer *o = &s->offer;
	NdStatus	status;

	*o = (WireSnapshotOffer) {.group = g->id};
	status = store_read_checkpoint(n->store, g->id, &o->checkpoint, &s->checkpoint);
	if (status != ND_OK || s->checkpoint.failed)
		return status != ND_OK ? status : ND_NOMEM;
	status = node__log_begin(g, node__chunk_floor(g), o->checkpoint, &o->index, &o->term, &s->configuration);
	if (status != ND_OK)
		return status;
	o->applied = g->certifier != NULL && g->applied_durable > o->checkpoint ? g->applied_durable : o->checkpoint;
	o->configuration = &s->configuration;
	o->checkpoint_bytes = s->checkpoint.len;
	o->id = (uint64_t) n->config.incarnation << 32 | ++n->next_shipment;
	return ND_OK;
}

static void take_turn(NodeGroup *g, Shipment *s)
{
	Node	   *n = g->node;
	NdNodeId	heir;
	NdStatus	status;

	/* Who was only thought to lack it has answered the core's announcement by then. */
	if (n->tick < s->until_tick || under_way(n) >= NODE_SHIPMENTS_MAX || !node__ready(g))
		return;
	heir = node__better_leader_for(g, s->to);
	if (heir != 0 && node_transfer(n, g->id, heir) == ND_OK)
	{
		node__log(n, 1, "group %u: transferring leadership to node %u, whose log has the entries that node %u needs", g->id, heir, s->to);
		s->until_tick = n->tick + PATIENCE * n->config.election_ticks;
		return;
	}
	status = prepare(g, s);
	if (status == ND_OK)
	{
		s->state = SHIP_SENDING;
		s->offer_due = true;
		s->heard_tick = n->tick;
		node__log(n, 1, "group %u: offering node %u a snapshot (checkpoint at entry %llu, log resumes after entry %llu)", g->id, s->to, (unsigned long long) s->offer.checkpoint,
				  (unsigned long long) s->offer.index);
	}
	else
	{
		nd_buf_free(&s->checkpoint);
		nd_buf_init(&s->checkpoint);
		if (!node__log_lost(n, status) && status != ND_NOMEM && status != ND_BUSY)
			fail(g, s, nd_status_text(status));
	}
}

static void send_offer(NodeGroup *g, Shipment *s)
{
	s->offer_due = false;
	s->asked_tick = g->node->tick;
	s->offer.first = node__wants_no_entries(g, s->to) ? 0 : store_first_index(g->node->store, g->id);
	node__put_item(g->node, s->to, node__item_snapshot_offer, &s->offer);
}

/* One chunk from s->sent on. At the end, which a late answer may name again, an empty one says so once more. */
static void send_chunk(NodeGroup *g, Shipment *s)
{
	Node	   *n = g->node;
	uint32_t	cap = n->config.snapshot_chunk_bytes;
	WireSnapshotChunk c = {.group = g->id, .id = s->offer.id, .offset = s->sent, .data = s->checkpoint.data + s->sent};

	c.len = s->checkpoint.len - s->sent < cap ? s->checkpoint.len - s->sent : cap;
	c.last = s->sent + c.len == s->checkpoint.len;
	c.checksum = wire_snapshot_checksum(&c);
	node__put_item(n, s->to, node__item_snapshot_chunk, &c);
	s->sent += c.len;
	s->ended = c.last;
}

/* True: there is more to send at once. */
static bool send(NodeGroup *g, Shipment *s)
{
	if (s->offer_due)
		send_offer(g, s);
	for (int i = 0; s->accepted && !s->ended && s->sent - s->acked < g->node->config.snapshot_window_bytes; i++)
	{
		if (i == CHUNKS_PER_ROUND)
			return true;
		send_chunk(g, s);
	}
	return false;
}

bool node__ship(NodeGroup *g)
{
	Node	   *n = g->node;
	bool		more = false;

	if (n->failed != ND_OK)
		return false;
	while (g->shipments != NULL && (!g->leads || g->stopped != NULL))
		end(&g->shipments);
	for (Shipment *s = g->shipments; s != NULL; s = s->next)
	{
		if (s->state == SHIP_WAITING)
			take_turn(g, s);
		if (s->state == SHIP_SENDING)
			more |= send(g, s);
		if (s->state == SHIP_DONE && node__ready(g))
		{
			node__event(g, raft_snapshot_sent(g->raft, s->to, s->offer.index));
			s->state = SHIP_BEHIND;
			s->target = store_last_index(n->store, g->id);
			s->heard_tick = n->tick;
			more = true;
		}
	}
	return more;
}

/* ---- time ---- */

/* Is the shipment over, for whatever reason? */
static bool is_over(NodeGroup *g, Shipment *s, const RaftStatus *status)
{
	Node	   *n = g->node;
	const RaftPeerStatus *p = NULL;

	for (uint32_t i = 0; i < status->n_peers; i++)
		if (status->peers[i].node == s->to)
			p = &status->peers[i];
	if (p == NULL)
		return true;
	if (node__connected(n, s->to) && s->state == SHIP_BEHIND)
		s->heard_tick = n->tick;
	if (s->state == SHIP_BEHIND)
		return p->match >= s->target || n->tick - s->heard_tick >= PATIENCE * n->config.election_ticks;
	if (s->state == SHIP_FAILED && n->tick >= s->until_tick)
	{
		node__event(g, raft_snapshot_sent(g->raft, s->to, 0));
		return true;
	}
	return !p->snapshotting && s->state != SHIP_DONE;
}

void node__ship_ticks(NodeGroup *g)
{
	Node	   *n = g->node;
	RaftStatus *status = &n->scratch_status;

	if (g->shipments == NULL || !g->leads || !node__ready(g))
		return;
	for (Shipment **at = &g->shipments; *at != NULL;)
	{
		Shipment   *s = *at;

		raft_status(g->raft, status);
		if (is_over(g, s, status))
		{
			end(at);
			continue;
		}
		if (s->state == SHIP_SENDING && n->tick - s->heard_tick >= PATIENCE * n->config.election_ticks)
			fail(g, s, "the node does not respond");
		else if (s->state == SHIP_SENDING && n->tick - s->heard_tick >= n->config.election_ticks &&
				 n->tick - s->asked_tick >= n->config.election_ticks)
			s->offer_due = true;
		at = &s->next;
	}
}

void node__ship_peer_up(NodeGroup *g, NdNodeId peer)
{
	for (Shipment *s = g->shipments; s != NULL; s = s->next)
	{
		if (s->to == peer && s->state == SHIP_SENDING)
			s->offer_due = true;
		/* it may have got other tables, and the log that fits them */
		if (s->to == peer && s->state == SHIP_FAILED)
			s->until_tick = g->node->tick;
	}
}

uint64_t node__ship_floor(const NodeGroup *g)
{
	uint64_t	floor = UINT64_MAX;

	for (const Shipment *s = g->shipments; s != NULL; s = s->next)
		if (s->state != SHIP_WAITING && s->state != SHIP_FAILED && s->offer.index < floor)
			floor = s->offer.index;
	return floor;
}

/* ---- the peer's answers ---- */

void node__take_snapshot_ack(NodeGroup *g, NdNodeId from, const WireSnapshotAck *a)
{
	Shipment   *s = g->shipments;

	while (s != NULL && (s->to != from || s->state != SHIP_SENDING || s->offer.id != a->id))
		s = s->next;
	if (s == NULL || a->offset > s->checkpoint.len)
		return;
	s->heard_tick = g->node->tick;
	s->accepted = true;
	switch (a->kind)
	{
		case WIRE_SNAPSHOT_NEXT:
			s->acked = a->offset;
			/* It has more than we knew to have sent: it asked for a part again that was only late. */
			if (s->sent < a->offset)
			{
				s->sent = a->offset;
				s->ended = false;
			}
			break;
		case WIRE_SNAPSHOT_AGAIN:
			s->ended = false;
			s->sent = a->offset;
			if (s->acked > a->offset)
				s->acked = a->offset;
			break;
		case WIRE_SNAPSHOT_INSTALLED:
			let_go(s);
			s->state = SHIP_DONE;
			break;
		case WIRE_SNAPSHOT_REFUSED:
			if (g->certifier != NULL)
			{
				/* This is part of every join, so it is no warning. */
				node__log(g->node, 1, "group %u: node %u needs a node copy, because the log lacks its next entries", g->id, s->to);
				retry_later(g->node, s, PATIENCE);
			}
			else
				fail(g, s, "the node refused the snapshot");
			break;
	}
}

void node__free_shipments(NodeGroup *g)
{
	for (Shipment *s = g->shipments, *next; s != NULL; s = next)
	{
		next = s->next;
		nd_buf_free(&s->checkpoint);
		nd_free(s);
	}
	g->shipments = NULL;
}
