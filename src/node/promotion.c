/*
 * promotion.c: decides when a learner may become a voter (promotion.h).
 *
 * A new member catches up in group 0 at once, but may need a node copy for the data groups, and
 * that copy can fail. A vote in any group would make the cluster depend on a server that an
 * administrator regards as not joined, and may stop or erase.
 *
 * Invariants:
 * 1. Group 0 promotes a learner only after it has reported that it has caught up in every group.
 * 2. The other groups promote only members that vote in group 0's committed configuration. One
 *    entry therefore decides the promotion, and a group that is added later agrees with it.
 *
 * No state is stored. A new leader waits for the next reports, and lost reports are repeated. A
 * voter that falls behind or is rebuilt keeps its vote. All versions send the reports, but a leader
 * that runs version 0.5 or older promotes a learner as soon as it has caught up in that one group.
 */
#include "promotion.h"

#include "donors.h"
#include "node/placement/replicas_internal.h"

static bool is_awaiting_promotion(const Node *n, NdNodeId id)
{
	const RaftMember *m = raft_configuration_find(&n->goal, id);

	return m != NULL && m->role == RAFT_LEARNER && !node__learns(m);
}

/* Reports lag, so they are compared with this node's position of about a second ago. */
static bool has_caught_up_everywhere(const Node *n, NdNodeId id)
{
	uint64_t stored = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const GroupPeer *p = node__group_peer(n->groups[i], id, false);

		if (!node__is_counted(n->groups[i]))
			continue;
		if (p == NULL || !p->told || p->stored == 0)
			return false;
		stored += p->stored;
	}
	return node__whole(n, id) && stored + NODE_CAUGHT_UP >= n->health.reached_before;
}

bool node__may_promote(const NodeGroup *g, NdNodeId id)
{
	const RaftMember *m = raft_configuration_find(&g->node->goal, id);

	if (g->id == ND_GROUP_META)
		return has_caught_up_everywhere(g->node, id);
	return m != NULL && m->role == RAFT_VOTER;
}

void node__note_learner_progress(NodeGroup *g, NdNodeId from, const WireGossip *gossip)
{
	GroupPeer *p;

	if (gossip->recall || gossip->recalls || !is_awaiting_promotion(g->node, from))
		return;
	p = node__group_peer(g, from, true);
	if (p == NULL)
		return;
	p->stored = gossip->stored;
	p->told = true;
}

/* The regular reports would delay every join by an election timeout, or by 16 if one is lost. */
void node__promotion_ticks(Node *n)
{
	if (n->tick % n->config.heartbeat_ticks != 0 || !is_awaiting_promotion(n, n->config.self))
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (n->groups[i]->stopped == NULL)
			node__put_gossip(n->groups[i]);
}
