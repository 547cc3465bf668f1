/*
 * witness.c: identifies witnesses, admits them, and moves leadership away from them (witness.h).
 */
#include "witness.h"

#include <stdio.h>
#include <string.h>

bool node__member_is_witness(const RaftMember *m)
{
	WireMember w;

	return wire_member_from_raft(m, &w) == ND_OK && w.witness;
}

bool node__is_witness(const Node *n, NdNodeId id)
{
	const RaftMember *m;

	if (id == n->config.self)
		return n->config.witness;
	/* The flag never changes, so an uncommitted record is as good as a committed one. */
	m = raft_configuration_find(&n->goal, id);
	if (m == NULL)
		m = raft_configuration_find(raft_configuration(n->groups[0]->raft), id);
	return m != NULL && node__member_is_witness(m);
}

bool node__has_witness(const Node *n)
{
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (node__member_is_witness(&n->goal.members[i]))
			return true;
	return false;
}

uint32_t node__other_data_voters(const RaftConfiguration *c, NdNodeId except)
{
	uint32_t count = 0;
	WireMember w;

	for (uint32_t i = 0; i < c->n; i++)
		count += c->members[i].node != except && c->members[i].role == RAFT_VOTER &&
				 (wire_member_from_raft(&c->members[i], &w) != ND_OK || !(w.leaving || w.witness));
	return count;
}

void node__witness_check_self(Node *n)
{
	const RaftMember *self = raft_configuration_find(&n->goal, n->config.self);

	if (self == NULL || node__member_is_witness(self) == n->config.witness)
		return;
	snprintf(n->failure, sizeof(n->failure),
			 "the cluster knows this node as a %s, but its data directory belongs to a %s",
			 n->config.witness ? "data node" : "witness",
			 n->config.witness ? "witness" : "data node");
	node__fail(n, ND_INVALID, n->failure);
}

/* ---- joining ---- */

/* Return true and fill in `a` if this member rules out the request. */
static bool conflicts_with_member(const WireJoinRequest *r, const WireMember *w, WireJoinAnswer *a)
{
	bool is_same_server = w->host_id == r->host_id && strcmp(w->name, r->name) == 0;

	if (w->leaving || w->node == r->replaces)
		return false;
	if (is_same_server && w->witness != r->witness)
		snprintf(a->text, sizeof(a->text),
				 "this server has already been added as node %u, a %s; remove it with "
				 "nodedb.remove_node(%u), then join again",
				 w->node, w->witness ? "witness" : "data node", w->node);
	else if (!is_same_server && w->witness && r->witness)
		snprintf(a->text, sizeof(a->text),
				 "the cluster already has a witness, node %u; to replace it, join with "
				 "replaces => %u",
				 w->node, w->node);
	else
		return false;
	return true;
}

bool node__witness_refuse_join(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	/* The newest configuration includes a witness whose addition has not committed yet. */
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	bool refused = false;
	WireMember w;

	for (uint32_t i = 0; i < c->n && !refused; i++)
		refused =
			wire_member_from_raft(&c->members[i], &w) == ND_OK && conflicts_with_member(r, &w, a);
	if (!refused && r->witness && node__other_data_voters(c, r->replaces) == 0)
	{
		snprintf(a->text, sizeof(a->text),
				 "a witness cannot replace node %u, which is the last data node", r->replaces);
		refused = true;
	}
	if (refused)
		a->kind = WIRE_JOIN_REFUSED;
	return refused;
}

/* ---- truncation ---- */

uint64_t node__witness_truncation_limit(NodeGroup *g)
{
	const Node *n = g->node;
	uint64_t limit = 0;

	if (!n->config.witness || g->certifier == NULL || MUTANT(NODE_WITNESS_CUTS_LAST_COPY))
		return UINT64_MAX;
	for (uint32_t i = 0; i < g->n_peers; i++)
	{
		const GroupPeer *p = &g->peers[i];
		const RaftMember *m = raft_configuration_find(&n->goal, p->node);

		if (m != NULL && !node__member_is_witness(m) && node__connected(n, p->node) &&
			p->stored > limit)
			limit = p->stored;
	}
	return limit;
}

/* ---- leadership ---- */

/* Return the other witness if its log reaches a connected data node that this one's does not. */
static NdNodeId find_witness_with_longer_log(NodeGroup *g)
{
	Node *n = g->node;
	RaftStatus *s = &n->scratch_status;
	bool is_stuck = false;
	NdNodeId other = 0;

	raft_status(g->raft, s);
	for (uint32_t i = 0; g->certifier != NULL && i < s->n_peers; i++)
	{
		NdNodeId id = s->peers[i].node;
		const GroupPeer *p = node__group_peer(g, id, false);

		if (!node__connected(n, id))
			continue;
		if (!node__is_witness(n, id))
			is_stuck |= s->peers[i].snapshotting;
		else if (p != NULL && p->first > 0 && p->first < store_first_index(n->store, g->id))
			other = id;
	}
	return is_stuck ? other : 0;
}

void node__witness_hand_over(Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];
		NdNodeId heir;

		if (!g->leads || !node__ready(g))
			continue;
		/* A sleeping leader would not notice that a data node has caught up. */
		node__wake(g);
		/* Repeating a transfer would restart its timeout, and proposals wait meanwhile. */
		if (g->handed_over_term == g->term &&
			n->tick - g->handed_over_tick < 2 * (uint64_t) n->config.election_ticks)
			continue;
		/* A data node that should not lead is still better, because it serves locks. */
		heir = node__heir(g, false);
		if (heir == 0)
			heir = node__heir(g, true);
		if (heir == 0)
			heir = find_witness_with_longer_log(g);
		if (heir == 0 || node_transfer(n, g->id, heir) != ND_OK)
			continue;
		g->handed_over_term = g->term;
		g->handed_over_tick = n->tick;
		node__log(n, 1, "this node is a witness: transferring leadership of group %d to node %u",
				  (int) g->id, heir);
	}
}
