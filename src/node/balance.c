/*
 * balance.c: which node should lead a group, so that groups are spread over the nodes.
 *
 * Each group has an order of preference over its voters, which follows from its id and theirs: the same on all nodes, without talking. Consecutive groups
 * run through all orders, so each node is the first of as many as the others, and of those whose first one dies each survivor is the next of as many. (A
 * hash does it too, but with a spread that shows when groups are some dozens.) Elections follow it by waiting (tick.c). A node that leads too much hands over, to the first of that order only: so no
 * group goes to and fro. One at a time, at a pace: when a node comes back, or a new one joins, clients hardly notice.
 *
 * The order starts with the voters of the preferred zone and ends with a witness. A leader outside the preferred zone hands over whatever its share is. Automatic
 * balancing never moves a group out of the zone while its leader there may lead, so nodes that disagree on who is reachable cannot pass a group back and forth.
 *
 * Invariant: otherwise nothing is moved by itself unless this node leads at least two groups more than its share. One data group and the metadata group stay where they are, until an
 * administrator wants them moved (change.c): then each group goes to the first of its order, if that one can lead. A group that he has moved himself is not moved back, until then or
 * until this server's next start.
 */
#include <string.h>

#include "node_internal.h"
#include "serving_reason.h"
#include "zones.h"
#include "node/placement/replicas_internal.h"

#define EVERY 2					/* election timeouts between two moves; a transfer is given up after one */
#define SETTLED 4				/* election timeouts for which a node must have been connected */

/* A group's order lists its voters by tier. */
typedef enum LeaderTier
{
	TIER_PREFERRED_ZONE,
	TIER_OTHER,
	TIER_WITNESS
} LeaderTier;

bool node__is_in_preferred_zone(const Node *n, const WireMember *m)
{
	return !m->witness && m->zone[0] != '\0' && strcmp(m->zone, n->meta.preferred_zone) == 0;
}

void node__unpin_leaders(Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		n->groups[i]->placed_at = 0;
}

static bool may_lead(const Node *n, NdNodeId node)
{
	return node == n->config.self ? !n->no_space : node__connected(n, node) && !node__peer(n, node)->no_space;
}

static LeaderTier tier_of(const Node *n, NdNodeId node)
{
	const RaftMember *m = raft_configuration_find(&n->goal, node);
	WireMember	w;

	if (m == NULL || wire_member_from_raft(m, &w) != ND_OK)
		return TIER_OTHER;
	return w.witness ? TIER_WITNESS : node__is_in_preferred_zone(n, &w) ? TIER_PREFERRED_ZONE : TIER_OTHER;
}

/* Count the voters of a tier that may lead now. */
static uint32_t count_leaders(const Node *n, LeaderTier tier)
{
	uint32_t	count = 0;

	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		const RaftMember *m = &n->goal.members[i];

		count += m->role == RAFT_VOTER && may_lead(n, m->node) && tier_of(n, m->node) == tier;
	}
	return count;
}

/* Put the nodes in their k-th order. */
static void permute(NdNodeId *nodes, uint32_t n, uint64_t k)
{
	for (uint32_t i = 0; i < n; i++)
	{
		uint32_t	pick = i + (uint32_t) (k % (n - i));
		NdNodeId	node = nodes[pick];

		k /= n - i;
		for (; pick > i; pick--)
			nodes[pick] = nodes[pick - 1];
		nodes[i] = node;
	}
}

/* A preferred zone in which no voter may lead comes last, so that the other nodes share the groups. */
static uint32_t order_of(const NodeGroup *g, NdNodeId out[RAFT_MEMBERS_MAX])
{
	static const LeaderTier zone_first[] = {TIER_PREFERRED_ZONE, TIER_OTHER, TIER_WITNESS};
	static const LeaderTier zone_last[] = {TIER_OTHER, TIER_PREFERRED_ZONE, TIER_WITNESS};
	const LeaderTier *tiers = count_leaders(g->node, TIER_PREFERRED_ZONE) > 0 ? zone_first : zone_last;
	NdNodeId	voters[RAFT_MEMBERS_MAX];
	uint32_t	n_voters = node__group_voters(g, voters);
	uint32_t	n = 0;

	for (int t = 0; t <= TIER_WITNESS; t++)
	{
		uint32_t	first = n;

		for (uint32_t i = 0; i < n_voters; i++)
			if (tier_of(g->node, voters[i]) == tiers[t])
				out[n++] = voters[i];
		permute(out + first, n - first, g->id);
	}
	return n;
}

/* The time that a connected member needs to apply its backlog, or 0 if that hardly matters. */
static uint32_t catch_up_ms(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);
	uint32_t	ms = node == n->config.self ? n->health.catch_up_ms : p->health.known ? p->health.said.catch_up_ms : 0;

	return ms < HEALTH_CAUGHT_UP_MS ? 0 : ms;
}

uint32_t node__rank(const NodeGroup *g, NdNodeId gone)
{
	const Node *n = g->node;
	NdNodeId	order[RAFT_MEMBERS_MAX];
	uint32_t	voters = order_of(g, order);
	uint32_t	own_ms = catch_up_ms(n, n->config.self);
	uint32_t	before = 0;
	bool		earlier = true;

	/* A node that should not lead campaigns last. Among the others, a smaller backlog takes precedence over the order. */
	for (uint32_t i = 0; i < voters; i++)
	{
		if (order[i] == n->config.self)
			earlier = false;
		else if (order[i] != gone && may_lead(n, order[i]))
			before += n->no_space || catch_up_ms(n, order[i]) < own_ms || (earlier && catch_up_ms(n, order[i]) == own_ms);
	}
	return before;
}

/* Can it take the group over now: another node, connected for a while, with all that the log holds? */
static bool can_take_over(NodeGroup *g, NdNodeId node)
{
	Node	   *n = g->node;
	const RaftConfiguration *c = raft_configuration(g->raft);
	RaftStatus *s = &n->scratch_status;
	const NodePeer *p = node__peer(n, node);

	if (p == NULL || !node__connected(n, node) || p->no_space || !node__has_ready_replica(g, node) || n->tick - p->up_tick < SETTLED * n->config.election_ticks)
		return false;
	raft_status(g->raft, s);
	if (!s->term_committed || c->joint || c->index > s->commit)
		return false;
	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == node)
			return s->peers[i].active && !s->peers[i].snapshotting && s->peers[i].match + NODE_CAUGHT_UP >= s->last_index;
	return false;
}

/* The first one of the order, if it can take over. */
static NdNodeId preferred(NodeGroup *g)
{
	NdNodeId	order[RAFT_MEMBERS_MAX];

	return order_of(g, order) > 0 && can_take_over(g, order[0]) ? order[0] : 0;
}

/* The first voter of the preferred zone that can take over, or 0. It must be able to serve, because a node that lacks a majority would lose the election again and again. */
static NdNodeId preferred_in_zone(NodeGroup *g)
{
	NdNodeId	order[RAFT_MEMBERS_MAX];
	uint32_t	voters = order_of(g, order);
	MemberHealth health;

	for (uint32_t i = 0; i < voters && tier_of(g->node, order[i]) == TIER_PREFERRED_ZONE; i++)
		if (can_take_over(g, order[i]) && node_member_health(g->node, order[i], &health) && health.known && member_health_reported_reason(&health.said) == SERVING_READY &&
			!health.flaps)
			return order[i];
	return 0;
}

bool node__is_balanced(const Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		NdNodeId	order[RAFT_MEMBERS_MAX];
		NdNodeId	leader = node__group_leader(g);
		NdNodeId	first = order_of(g, order) > 0 ? order[0] : leader;

		if (leader == 0 || (may_lead(n, first) && node__has_ready_replica(g, first) && leader != first))
			return false;
	}
	return true;
}

/* Whatever the shares are. */
static void balance_now(Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup  *g = n->groups[i];
		NdNodeId	to = g->leads && node__ready(g) ? preferred(g) : 0;

		if (to != 0 && to != n->config.self && node_transfer(n, g->id, to) == ND_OK)
			node__log(n, 1, "rebalancing leaders: transferring leadership of group %d to node %u", (int) g->id, to);
	}
}

void node__balance(Node *n)
{
	uint32_t	leads = 0;
	uint32_t	nodes;
	bool		outside_zone;

	node__voter_ticks(n);
	if (n->tick < n->balance_until && n->tick % (n->config.election_ticks + 1) == 0)
		balance_now(n);

	/* One tick more than a multiple: right after a quorum check nobody counts as active, and that comes at the same place of every timeout. */
	if (n->config.fixed_leaders || n->tick % (EVERY * n->config.election_ticks + 1) != 0)
		return;
	nodes = count_leaders(n, TIER_PREFERRED_ZONE);
	outside_zone = nodes > 0 && tier_of(n, n->config.self) != TIER_PREFERRED_ZONE;
	if (nodes == 0)
		nodes = count_leaders(n, TIER_OTHER);
	for (uint32_t i = 0; i < n->n_groups; i++)
		leads += n->groups[i]->leads && n->groups[i]->stopped == NULL;
	if (!outside_zone && (nodes == 0 || leads < (n->n_groups + nodes - 1) / nodes + 2))
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		uint32_t	at = (n->balanced + 1 + i) % n->n_groups;
		NodeGroup  *g = n->groups[at];
		NdNodeId	to;

		if (!g->leads || !node__ready(g) || g->placed_at == n->config.self)
			continue;
		to = outside_zone ? preferred_in_zone(g) : preferred(g);
		if (to == 0 || node_transfer(n, g->id, to) != ND_OK)
			continue;
		n->balanced = at;
		if (outside_zone)
			node__log(n, 1, "zone \"%s\" is preferred: transferring leadership of group %d to node %u", n->meta.preferred_zone, (int) g->id, to);
		else
			node__log(n, 1, "this node leads %u of %u groups: transferring leadership of group %d to node %u", leads, n->n_groups, (int) g->id, to);
		return;
	}
}
