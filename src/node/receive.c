/*
 * receive.c: frames from peers: each item goes to its group. What a stopped or waiting group cannot take is dropped, as if the network had lost it.
 */
#include "node_internal.h"
#include "promotion.h"
#include "node/recovery/recovery_internal.h"

typedef struct Receiving
{
	Node	   *node;
	NdNodeId	from;
} Receiving;

/* The first entry of a term has no payload, and the store keeps room for it. */
static bool has_room(Node *n, const RaftMessage *m)
{
	uint64_t	bytes = 0;

	for (uint32_t i = 0; i < m->n_entries; i++)
		bytes += NODE_ENTRY_OVERHEAD + (m->entries[i].payload != NULL ? m->entries[i].payload->len : 0);
	return bytes == (uint64_t) m->n_entries * NODE_ENTRY_OVERHEAD || node__room(n, bytes);
}

/* A node that does not know yet that it was evicted from a group may use only group 0. */
static NodeGroup *find_open_group(const Receiving *r, NdGroupId id)
{
	return id != ND_GROUP_META && node__is_fenced(r->node, r->from) ? NULL : node__group(r->node, id);
}

static void take_raft(void *ctx, const RaftMessage *m)
{
	Receiving  *r = ctx;
	NodeGroup  *g = find_open_group(r, m->group);

	if (g == NULL || !node__ready(g) || !node__accepts_raft(g, m) || !has_room(r->node, m))
		return;
	if (m->type == RAFT_MSG_READ_INDEX && !node__may_read_through(g, r->from))
		return;
	/* A leader that is awake beats; its members' answers must not keep it awake for ever, nor wake it when it has just fallen asleep. */
	if (m->type == RAFT_MSG_HEARTBEAT_REPLY ? g->sleep.asleep && m->term != g->term : g->sleep.asleep || m->type != RAFT_MSG_HEARTBEAT)
		node__wake(g);
	node__disputes_told(g, m);
	node__event(g, raft_step(g->raft, m));
	if (m->type == RAFT_MSG_PREVOTE)
		node__outdo_campaign(g, m);
}

static void take_proposal(void *ctx, const WireProposal *p)
{
	Receiving  *r = ctx;
	NodeGroup  *g = find_open_group(r, p->group);

	if (g != NULL)
		node__take_proposal(g, r->from, p);
}

static void take_answer(void *ctx, const WireAnswer *a)
{
	Receiving  *r = ctx;
	NodeGroup  *g = find_open_group(r, a->group);

	if (g != NULL)
		node__take_answer(g, r->from, a);
}

static void take_gossip(void *ctx, const WireGossip *gossip)
{
	Receiving  *r = ctx;
	NodeGroup  *g = node__group(r->node, gossip->group);

	if (g != NULL && g->stopped == NULL)
		node__take_gossip(g, r->from, gossip);
	else if (g != NULL)
		node__note_learner_progress(g, r->from, gossip);
}

static void take_sleep(void *ctx, const WireSleep *s)
{
	Receiving  *r = ctx;
	NodeGroup  *g = node__group(r->node, s->group);

	if (g == NULL || !node__ready(g) || r->node->config.sleep_after_ticks == 0)
		return;
	raft_status(g->raft, &r->node->scratch_status);
	multiraft_follow(&g->sleep, &r->node->scratch_status, r->from, s->term, s->commit);
}

static void take_members(void *ctx, const WireMembers *m)
{
	Receiving  *r = ctx;

	node__take_hint(r->node, r->from, m);
}

static void take_snapshot_offer(void *ctx, const WireSnapshotOffer *o)
{
	Receiving  *r = ctx;
	NodeGroup  *g = find_open_group(r, o->group);

	if (g != NULL && !node__is_outside(g))
		node__take_snapshot_offer(g, r->from, o);
}

static void take_snapshot_chunk(void *ctx, const WireSnapshotChunk *c)
{
	Receiving  *r = ctx;
	NodeGroup  *g = node__group(r->node, c->group);

	if (g != NULL)
		node__take_snapshot_chunk(g, r->from, c);
}

static void take_snapshot_ack(void *ctx, const WireSnapshotAck *a)
{
	Receiving  *r = ctx;
	NodeGroup  *g = node__group(r->node, a->group);

	if (g != NULL)
		node__take_snapshot_ack(g, r->from, a);
}

static void take_health(void *ctx, const WireHealth *h)
{
	Receiving  *r = ctx;

	node__take_health(r->node, r->from, h);
}

static void take_locks(void *ctx, const WireLocks *l)
{
	Receiving  *r = ctx;

	if (r->node->locks != NULL)
		locks_receive(r->node->locks, r->from, l->data, l->len);
}

static void take_message(void *ctx, const WireMessage *m)
{
	Receiving  *r = ctx;

	if (m->service == WIRE_SERVICE_REPLICAS || !node__is_fenced(r->node, r->from))
		node__take_message(r->node, r->from, m);
}

void node_frame(Node *n, NdNodeId from, const uint8_t *data, size_t len)
{
	NodePeer   *p = node__peer(n, from);
	Receiving	r = {n, from};
	WireSink	sink = {
		take_raft, take_proposal, take_answer, take_gossip, take_sleep, &r, take_members, take_snapshot_offer, take_snapshot_chunk, take_snapshot_ack,
		take_health, take_locks, take_message,
	};
	NdStatus	status;

	if (p == NULL || n->failed != ND_OK || n->abandonment.has_begun)
		return;
	p->heard_tick = n->tick;
	status = wire_decode(data, len, from, n->config.self, &sink);
	if (status == ND_INVALID || status == ND_VERSION)
		node__log(n, 2, "discarding a message from node %u (%zu bytes) that could not be decoded: %s", from, len, nd_status_text(status));
}
