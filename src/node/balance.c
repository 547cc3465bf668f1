/*
 * balance.c: which node should lead a group, so that groups are spread over the nodes.
 *
 * Each group has an order of preference over its voters, which follows from its ID and theirs. It
 * starts with the preferred zone and ends with a witness. Elections follow it by waiting (tick.c).
 *
 * That order ignores where the other groups are. So every node also computes the same plan for the
 * data groups from 2 up (core/placement/leaders.h). A node that leads more of them than the plan
 * gives it transfers one at a time. A leader outside the preferred zone does so whatever its share is.
 *
 * Invariants:
 * 1. The plan depends only on the voters, the leader of group 1, and whether the preferred zone can
 *    lead. A transfer moves a group forward in the plan's order of succession, or into that zone. So
 *    nodes that disagree on whether a node is reachable do not pass a group back and forth.
 * 2. Groups 0 and 1 and the sequencer move only into the preferred zone, or on request (change.c).
 *    A new leader of group 1 would leave a gap in every sequence.
 * 3. A group that an administrator has moved stays until the next such request or restart.
 * 4. While a member runs release 0.6, the plan has the leaders that this member would choose.
 */
#include <string.h>

#include "core/placement/leaders.h"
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

/* A node that lacks a majority would lose the election again and again. */
static bool is_steady(const Node *n, NdNodeId node, bool if_unknown)
{
	MemberHealth health;

	if (!node_member_health(n, node, &health) || !health.known)
		return if_unknown;
	return member_health_reported_reason(&health.said) == SERVING_READY && !health.flaps;
}

/* The first voter of the preferred zone that can take over, or 0. */
static NdNodeId preferred_in_zone(NodeGroup *g)
{
	NdNodeId	order[RAFT_MEMBERS_MAX];
	uint32_t	voters = order_of(g, order);

	for (uint32_t i = 0; i < voters && tier_of(g->node, order[i]) == TIER_PREFERRED_ZONE; i++)
		if (can_take_over(g, order[i]) && is_steady(g->node, order[i], false))
			return order[i];
	return 0;
}

/* ---- the plan ---- */

static bool is_planned(const NodeGroup *g)
{
	return g->id >= PLACEMENT_FIRST_GROUP && g->id <= PLACEMENT_LAST_GROUP;
}

/* A node's number in the plan. */
static uint32_t position_of(const Node *n, NdNodeId node)
{
	const RaftMember *m = raft_configuration_find(&n->goal, node);

	return m != NULL ? (uint32_t) (m - n->goal.members) : LEADER_NONE;
}

/* Only its replicas know the configuration of a placed group, but all nodes know the placement. */
static uint64_t agreed_voters(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	NdNodeId	voters[RAFT_MEMBERS_MAX];
	uint32_t	count = placed == NULL ? node__group_voters(g, voters) : 0;
	uint64_t	set = 0;

	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];

		if (r->votes && (r->stage == PLACED_HELD || r->stage == PLACED_LEAVING))
			voters[count++] = r->node;
	}
	for (uint32_t i = 0; i < count; i++)
		set |= leaders_bit(position_of(g->node, voters[i]));
	return set;
}

static void plan_leaders(const Node *n, NdNodeId group_1_leader, LeaderPlan *plan)
{
	uint64_t	tiers[TIER_WITNESS + 1] = {0};

	for (uint32_t i = 0; i < n->goal.n; i++)
		tiers[tier_of(n, n->goal.members[i].node)] |= leaders_bit(i);
	if (count_leaders(n, TIER_PREFERRED_ZONE) == 0 && tier_of(n, n->config.self) != TIER_PREFERRED_ZONE)
		tiers[TIER_PREFERRED_ZONE] = 0;
	*plan = (LeaderPlan) {.last_group = node__data_groups(n)};
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= plan->last_group; id++)
	{
		uint64_t	voters = agreed_voters(node__group(n, id));
		uint64_t	in_zone = voters & tiers[TIER_PREFERRED_ZONE];

		plan->candidates[id] = in_zone != 0 ? in_zone : voters & tiers[TIER_OTHER];
	}
	leaders_choose_by_id(plan);
	if (node_format(n, WIRE_FORMAT_ROWS) >= 2)
		(void) leaders_even_out(plan, position_of(n, group_1_leader));
}

static bool is_available(const NodeGroup *g, NdNodeId node)
{
	return may_lead(g->node, node) && node__has_ready_replica(g, node);
}

/* The first of the group's order if it is available, and otherwise the present leader. */
static NdNodeId first_of_order(const NodeGroup *g)
{
	NdNodeId	order[RAFT_MEMBERS_MAX];

	return order_of(g, order) > 0 && is_available(g, order[0]) ? order[0] : node__group_leader(g);
}

/* The node that should lead the group now. */
static NdNodeId wanted_leader(const NodeGroup *g, const LeaderPlan *plan)
{
	const Node *n = g->node;
	NdNodeId	voters[RAFT_MEMBERS_MAX];
	uint64_t	available = 0;
	uint32_t	position;

	if (!is_planned(g))
		return first_of_order(g);
	for (uint32_t i = node__group_voters(g, voters); i-- > 0;)
		if (is_available(g, voters[i]))
			available |= leaders_bit(position_of(n, voters[i]));
	position = leaders_first_available(plan, g->id, available);
	/* Release 0.6 knows no successors, so a request must not wait for its transfers to them. */
	if (position == LEADER_NONE || (position != plan->leaders[g->id] && node_format(n, WIRE_FORMAT_ROWS) < 2))
		return node__group_leader(g);
	return n->goal.members[position].node;
}

/* ---- on request ---- */

static void plan_all_leaders(const Node *n, LeaderPlan *plan)
{
	plan_leaders(n, node__group(n, 1) != NULL ? first_of_order(node__group(n, 1)) : 0, plan);
}

bool node__is_balanced(const Node *n)
{
	LeaderPlan	plan;

	plan_all_leaders(n, &plan);
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NdNodeId	leader = node__group_leader(n->groups[i]);

		if (leader == 0 || leader != wanted_leader(n->groups[i], &plan))
			return false;
	}
	return true;
}

/* Whatever the shares are. */
static void balance_now(Node *n)
{
	LeaderPlan	plan;

	plan_all_leaders(n, &plan);
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup  *g = n->groups[i];
		NdNodeId	to = g->leads && node__ready(g) ? wanted_leader(g, &plan) : 0;

		if (to != 0 && can_take_over(g, to) && node_transfer(n, g->id, to) == ND_OK)
			node__log(n, 1, "rebalancing leaders: transferring leadership of group %d to node %u", (int) g->id, to);
	}
}

/* ---- automatically ---- */

static bool exceeds_share(const Node *n, const LeaderPlan *plan)
{
	int			excess = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];

		if (is_planned(g) && g->stopped == NULL && !node__is_outside(g))
			excess += (int) g->leads - (int) (wanted_leader(g, plan) == n->config.self);
	}
	return excess > 0;
}

/* Leaders that differ from the plan stay if they are just as even. */
static bool can_be_improved(const Node *n, const LeaderPlan *plan, NdNodeId group_1_leader)
{
	LeaderPlan	present = *plan;

	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= plan->last_group; id++)
		present.leaders[id] = (uint8_t) position_of(n, node__group_leader(node__group(n, id)));
	return leaders_even_out(&present, position_of(n, group_1_leader));
}

static bool move_into_zone(NodeGroup *g, NdNodeId planned)
{
	Node	   *n = g->node;
	NdNodeId	to = tier_of(n, planned) == TIER_PREFERRED_ZONE && is_steady(n, planned, false) ? planned : preferred_in_zone(g);

	if (to == 0 || node_transfer(n, g->id, to) != ND_OK)
		return false;
	node__log(n, 1, "zone \"%s\" is preferred: transferring leadership of group %d to node %u", n->meta.preferred_zone, (int) g->id, to);
	return true;
}

static bool move_to_planned(NodeGroup *g, NdNodeId planned)
{
	if (planned == 0 || !is_steady(g->node, planned, true) || node_transfer(g->node, g->id, planned) != ND_OK)
		return false;
	node__log(g->node, 1, "this node leads more than its share: transferring leadership of group %d to node %u", (int) g->id, planned);
	return true;
}

static void move_one_group(Node *n)
{
	NdNodeId	group_1_leader = node__group(n, 1) != NULL ? node__group(n, 1)->leader : 0;
	bool		outside_zone = count_leaders(n, TIER_PREFERRED_ZONE) > 0 && tier_of(n, n->config.self) != TIER_PREFERRED_ZONE;
	bool		has_excess;
	LeaderPlan	plan;

	plan_leaders(n, group_1_leader, &plan);
	has_excess = group_1_leader != 0 && exceeds_share(n, &plan) && can_be_improved(n, &plan, group_1_leader);
	for (uint32_t i = 0; (outside_zone || has_excess) && i < n->n_groups; i++)
	{
		uint32_t	at = (n->balanced + 1 + i) % n->n_groups;
		NodeGroup  *g = n->groups[at];
		NdNodeId	planned;

		if (!g->leads || !node__ready(g) || g->placed_at == n->config.self)
			continue;
		planned = is_planned(g) ? wanted_leader(g, &plan) : 0;
		if (!can_take_over(g, planned))
			planned = 0;
		if ((outside_zone && move_into_zone(g, planned)) || (has_excess && move_to_planned(g, planned)))
		{
			n->balanced = at;
			return;
		}
	}
}

void node__balance(Node *n)
{
	node__voter_ticks(n);

	/* One tick more than a multiple: right after a quorum check nobody counts as active, and that comes at the same place of every timeout. */
	if (n->tick < n->balance_until)
	{
		if (n->tick % (n->config.election_ticks + 1) == 0)
			balance_now(n);
	}
	else if (!n->config.fixed_leaders && n->tick % (EVERY * n->config.election_ticks + 1) == 0)
		move_one_group(n);
}
