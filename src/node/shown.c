/*
 * shown.c: how far are all nodes? Is an entry visible on them: a schema change is over when it can be used everywhere. And have they prepared what they
 * replay of a large transaction ahead of its TXN: its owner proposes that when it holds nobody up.
 *
 * Who wants to know asks all members; each answers when it is there, and, for prepared, at each step on the way. Nothing here is remembered over a broken
 * connection and nothing is asked again: who waits does so for a bounded time, and periodic gossip says how far everybody is as well.
 *
 * Gossip reaches only a group's replicas. In a partial cluster the origin of a large transaction may have none, so progress also travels as route messages.
 */
#include <stddef.h>
#include <string.h>

#include "routes_internal.h"
#include "witness.h"

static void tell_commit(NodeGroup *g)
{
	if (!g->leads || !node__ready(g))
		return;
	raft_feed_spares(g->raft);
	raft_tell_commit(g->raft);
	node__event(g, ND_OK);
}

/* A schema change has a part in every group, and a node shows it only when it knows that all of them are committed. */
static void tell_all_commits(Node *n)
{
	node_feed_spares(n);
	node_tell_commit(n);
}

void node_ask_shown(Node *n, NdGroupId group, uint64_t index)
{
	NodeGroup  *g = node__group(n, group);

	if (g == NULL || g->stopped != NULL || n->failed != ND_OK)
		return;
	tell_all_commits(n);
	node__put_question(g, index, 0);
}

void node_ask_prepared(Node *n, NdGroupId group, uint64_t index)
{
	NodeGroup  *g = node__group(n, group);

	if (g == NULL || g->stopped != NULL || n->failed != ND_OK)
		return;
	tell_commit(g);
	if (g->certifier != NULL && node__is_remote(g))
		node__route_broadcast(n, &(RouteMessage) {.kind = ROUTE_ASK_PREPARED, .group = group, .index = index});
	else
		node__put_question(g, 0, index);
}

void node__take_prepared_message(NodeGroup *g, NdNodeId from, const RouteMessage *m)
{
	GroupPeer  *p;

	if (m->kind == ROUTE_ASK_PREPARED && g->stopped == NULL && !node__is_remote(g))
	{
		tell_commit(g);
		if (m->index > g->prepared && m->index > g->prepared_wanted)
			g->prepared_wanted = m->index;
		node__route_send(g->node, from, &(RouteMessage) {.kind = ROUTE_PREPARED, .group = g->id, .index = g->prepared});
	}
	else if (m->kind == ROUTE_PREPARED && (p = node__group_peer(g, from, true)) != NULL && m->index > p->prepared)
	{
		p->prepared = m->index;
		g->node->changed = true;
	}
}

void node__take_shown(NodeGroup *g, GroupPeer *p, const WireGossip *gossip)
{
	if (gossip->shown > p->shown)
	{
		p->shown = gossip->shown;
		g->node->changed = true;
	}
	if (gossip->prepared > p->prepared)
	{
		p->prepared = gossip->prepared;
		g->node->changed = true;
	}
	if (gossip->shown_wanted == 0 && gossip->prepared_wanted == 0)
		return;
	/* Nobody can show what he does not know to be committed. */
	if (gossip->shown_wanted > 0)
		tell_all_commits(g->node);
	else
		tell_commit(g);
	p->asks_shown |= gossip->shown_wanted > g->shown;
	if (gossip->shown_wanted > g->shown && gossip->shown_wanted > g->shown_wanted)
		g->shown_wanted = gossip->shown_wanted;
	if (gossip->prepared_wanted > g->prepared && gossip->prepared_wanted > g->prepared_wanted)
		g->prepared_wanted = gossip->prepared_wanted;
	/* For prepared an answer in any case: it tells who waits that somebody is at work. */
	if (gossip->prepared_wanted > 0)
		node__put_gossip(g);
	else if (gossip->shown_wanted <= g->shown)
		node__answer_wants(g, p->node, 0);
}

bool node_shown(Node *n, NdGroupId group, uint64_t index)
{
	NodeGroup  *g = node__group(n, group);

	if (g == NULL || g->stopped != NULL || n->failed != ND_OK)
		return false;
	if (index > g->shown)
		g->shown = index;
	if (g->shown_wanted == 0)
		return false;
	if (g->shown < g->shown_wanted)
		return true;
	g->shown_wanted = 0;
	for (GroupPeer *p = g->peers; p < g->peers + g->n_peers; p++)
	{
		if (p->asks_shown)
			node__answer_wants(g, p->node, 0);
		p->asks_shown = false;
	}
	return false;
}

void node_prepared(Node *n, NdGroupId group, uint64_t until)
{
	NodeGroup  *g = node__group(n, group);
	uint64_t	index;

	if (g == NULL || g->stopped != NULL || n->failed != ND_OK)
		return;
	index = until > g->delivered ? g->delivered : until - (until > 0);
	if (index <= g->prepared)
		return;
	g->prepared = index;
	if (g->prepared_wanted == 0)
		return;
	if (index >= g->prepared_wanted)
		g->prepared_wanted = 0;
	node__put_gossip(g);
	if (node_is_partial(n))
		node__route_broadcast(n, &(RouteMessage) {.kind = ROUTE_PREPARED, .group = group, .index = index});
}

/* Such a member stays connected until an administrator has repaired it. */
static bool has_stopped_applying(const Node *n, NdNodeId node)
{
	const PeerHealth *health = &node__peer(n, node)->health;
	uint32_t	reason = health->known ? member_health_reported_reason(&health->said) : SERVING_READY;

	return reason == SERVING_NOT_APPLYING || reason == SERVING_QUARANTINED;
}

/* Has it clients who expect to see what others see? A node that joins has none yet. */
static bool counts(const Node *n, const RaftMember *m)
{
	return node__connected(n, m->node) && !has_stopped_applying(n, m->node) && !node__member_is_witness(m) && (m->role == RAFT_VOTER || (node__learns(m) && node__peer(n, m->node)->health.said.ready));
}

static bool is_ready_replica(const NodeGroupReplicas *all, NdNodeId node)
{
	for (uint32_t i = 0; i < all->count; i++)
		if (all->replicas[i].node == node)
			return all->replicas[i].state == REPLICA_READY;
	return false;
}

/* The least of the connected members but this one. A learner that is still catching up is not waited for. */
static uint64_t least(const Node *n, NdGroupId group, size_t field)
{
	NodeGroup  *g = node__group(n, group);
	uint64_t	least = UINT64_MAX;
	bool		on_some_nodes = g != NULL && group > 1 && node_is_partial(n);
	NodeGroupReplicas replicas = {0};

	if (on_some_nodes)
		node_group_replicas(n, group, &replicas);
	for (uint32_t i = 0; g != NULL && i < n->goal.n; i++)
	{
		NdNodeId	id = n->goal.members[i].node;
		const GroupPeer *p = node__group_peer(g, id, false);
		uint64_t	index = 0;

		if (id == n->config.self || !counts(n, &n->goal.members[i]) || (on_some_nodes && !is_ready_replica(&replicas, id)))
			continue;
		if (p != NULL)
			memcpy(&index, (const char *) p + field, sizeof(index));
		if (index < least)
			least = index;
	}
	return least;
}

uint64_t node_shown_wanted(const Node *n, NdGroupId group)
{
	const NodeGroup *g = node__group(n, group);

	return g == NULL ? 0 : g->shown_wanted;
}

uint64_t node_shown_by_all(const Node *n, NdGroupId group)
{
	return least(n, group, offsetof(GroupPeer, shown));
}

uint64_t node_shown_by(const Node *n, NdGroupId group, NdNodeId member)
{
	NodeGroup  *g = node__group(n, group);
	const GroupPeer *p = g == NULL ? NULL : node__group_peer(g, member, false);

	return p == NULL ? 0 : p->shown;
}

uint64_t node_prepared_by_all(const Node *n, NdGroupId group)
{
	return least(n, group, offsetof(GroupPeer, prepared));
}
