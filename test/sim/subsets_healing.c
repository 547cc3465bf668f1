/*
 * subsets_healing.c: a run in which the cluster moves its replicas by itself (subsets.h).
 *
 * The factor is 3. Nodes and zones fail for short and long times, links break, the whole cluster
 * stops, nodes join, and an operator moves a few replicas. Then one node or zone stays down, and
 * finally all nodes return. The oracle examines every new placement and every new configuration.
 */
#include <string.h>

#include "../../src/node/placement/replicas_internal.h"
#include "subsets.h"

#define FACTOR 3
#define NODES_MAX 9
#define GROUPS SUBSETS_SMALL_GROUPS_MAX
#define EPISODES 7
#define REPLACE_TICKS 300
#define DELAY_TICKS 20
#define NOTICE_TICKS 80 /* within which the nodes notice a failure or a return */
#define QUIET_TICKS 400
#define PLACEMENTS_MAX (3 * FACTOR * GROUPS) /* while the failures do not change */
#define FOREVER UINT64_MAX

typedef uint32_t NodeSet; /* one bit for each ID */

typedef struct NodeHistory
{
	uint64_t isolated_until;
	uint64_t up_tick;	 /* the last one at which it was up */
	uint64_t down_tick;	 /* likewise */
	uint64_t down_ticks; /* since all nodes were last up for long */
} NodeHistory;

typedef struct Healing
{
	World *world;
	NodeHistory nodes[NODES_MAX + 1];
	NdNodeId cut[2];	 /* a broken link, or zeros */
	uint64_t fault_tick; /* the last one at which anything was down */
	uint64_t version;	 /* of `placed` */
	GroupPlacement placed[GROUPS + 1];
	uint64_t moved_tick;
	uint64_t terms[GROUPS + 1];
	NodeSet voters[GROUPS + 1];
	uint64_t steady_from; /* no failure begins or ends after this tick */
	uint32_t seen_count;
	NodeSet seen[PLACEMENTS_MAX][GROUPS + 1]; /* the placements since then */
} Healing;

static bool has_node(NodeSet set, NdNodeId id)
{
	return (set >> id & 1) != 0;
}

static int count_nodes(NodeSet set)
{
	return __builtin_popcount(set);
}

static bool is_up(const Healing *h, NdNodeId id)
{
	const World *w = h->world;

	return w->servers[id].node != NULL && w->servers[id].paused_until <= w->tick &&
		   h->nodes[id].isolated_until <= w->tick;
}

static NodeSet up_nodes(const Healing *h)
{
	NodeSet set = 0;

	for (NdNodeId id = 1; id <= h->world->last_id; id++)
		set |= (NodeSet) is_up(h, id) << id;
	return set;
}

/* Without zones, each node is a zone of its own. */
static NodeSet zone_of(const World *w, NdNodeId id)
{
	NodeSet set = 1U << id;

	for (NdNodeId other = 1; w->zones > 0 && other <= w->last_id; other++)
		set |= (NodeSet) (other % w->zones == id % w->zones) << other;
	return set;
}

static NodeSet wanted_nodes(const GroupPlacement *g)
{
	NodeSet set = 0;

	for (uint32_t i = 0; i < g->count; i++)
		set |= (NodeSet) placed_is_wanted(&g->replicas[i]) << g->replicas[i].node;
	return set;
}

/* Returns NULL if no running node leads the group. */
static const NodeGroup *find_leader(const World *w, NdGroupId group)
{
	const NodeGroup *best = NULL;

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		const Node *n = w->servers[id].node;
		const NodeGroup *g = n != NULL ? node__group(n, group) : NULL;

		if (g != NULL && g->leads && (best == NULL || g->term > best->term))
			best = g;
	}
	return best;
}

static NodeSet voters_of(const NodeGroup *g)
{
	const RaftConfiguration *c = g != NULL ? raft_configuration(g->raft) : NULL;
	NodeSet set = 0;

	for (uint32_t i = 0; c != NULL && i < c->n; i++)
		set |= (NodeSet) (c->members[i].role == RAFT_VOTER) << c->members[i].node;
	return set;
}

/* ---- the oracle ---- */

/* A change of voters must not cost the group a working voter, or make it need one more. */
static void check_voters(Healing *h, NdGroupId group)
{
	World *w = h->world;
	const NodeGroup *g = find_leader(w, group);
	NodeSet before = h->voters[group];
	NodeSet after = voters_of(g);
	NodeSet surely_up = 0;
	NodeSet perhaps_up = 0;

	if (g == NULL || g->term < h->terms[group] || raft_configuration(g->raft)->index > g->commit)
		return;
	h->terms[group] = g->term;
	h->voters[group] = after;
	if (before == 0 || before == after)
		return;
	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		surely_up |= (NodeSet) (h->nodes[id].down_tick + NOTICE_TICKS < w->tick) << id;
		perhaps_up |= (NodeSet) (h->nodes[id].up_tick + NOTICE_TICKS >= w->tick) << id;
	}
	if (count_nodes(after) < FACTOR || 2 * count_nodes(after & perhaps_up) <= count_nodes(after) ||
		count_nodes(after & perhaps_up) <
			(count_nodes(before & surely_up) < FACTOR ? count_nodes(before & surely_up) : FACTOR))
		world_fail(w, "majority", "group %u went from voters %#x to %#x", group, before, after);
	if (group >= PLACEMENT_FIRST_GROUP && count_nodes(after) > count_nodes(before))
		world_fail(w, "quorum size", "group %u went from voters %#x to %#x", group, before, after);
}

static bool has_new_pin(const GroupPlacement *before, const GroupPlacement *after)
{
	for (uint32_t i = 0; i < after->count; i++)
		if (after->replicas[i].moved_from != 0 &&
			!placed_is_wanted(placement_find(before, after->replicas[i].node)))
			return true;
	return false;
}

static void check_sources(Healing *h, NdGroupId group, const GroupPlacement *after)
{
	const GroupPlacement *before = &h->placed[group];

	for (uint32_t i = 0; i < before->count; i++)
	{
		const PlacedReplica *r = &before->replicas[i];

		if (!placed_is_wanted(r) || placed_is_wanted(placement_find(after, r->node)) ||
			h->nodes[r->node].down_ticks + NOTICE_TICKS >= REPLACE_TICKS)
			continue;
		if (!h->world->healing.auto_rebalance)
			world_fail(h->world, "early", "node %u lost group %u after %llu ticks of downtime",
					   r->node, group, (unsigned long long) h->nodes[r->node].down_ticks);
		else if (r->moved_from != 0)
			world_fail(h->world, "pin", "group %u left node %u", group, r->node);
	}
}

static bool has_absent_replica(const Healing *h, const GroupPlacement *g)
{
	for (uint32_t i = 0; i < g->count; i++)
		if (!is_up(h, g->replicas[i].node))
			return true;
	return false;
}

/* A replacement does not wait for a planned move, and no move waits for rows that are loaded. */
static void check_rate(Healing *h, const Placement *p, NdGroupId group, NodeSet targets)
{
	for (NdNodeId id = 1; id <= h->world->last_id; id++)
		for (NdGroupId other = PLACEMENT_FIRST_GROUP; other <= GROUPS; other++)
		{
			const PlacedReplica *r = placement_find(&p->groups[other], id);

			if (has_node(targets, id) && other != group && r != NULL && r->stage == PLACED_ADDING &&
				!h->world->servers[id].tables[other].loaded &&
				(!has_absent_replica(h, &p->groups[group]) ||
				 has_absent_replica(h, &p->groups[other])))
				world_fail(h->world, "rate", "node %u gets groups %u and %u", id, group, other);
		}
}

static void check_oscillation(Healing *h)
{
	NodeSet now[GROUPS + 1] = {0};

	for (NdGroupId g = PLACEMENT_FIRST_GROUP; g <= GROUPS; g++)
		now[g] = wanted_nodes(&h->placed[g]);
	for (uint32_t i = 0; i < h->seen_count; i++)
		if (memcmp(h->seen[i], now, sizeof(now)) == 0)
			world_fail(h->world, "oscillation", "the replicas are back where they were");
	if (h->seen_count == PLACEMENTS_MAX)
		world_fail(h->world, "oscillation", "the replicas keep moving");
	else
		memcpy(h->seen[h->seen_count++], now, sizeof(now));
}

static void check_placement(Healing *h, const NodeReplicas *r)
{
	bool is_steady = h->world->tick >= h->steady_from;
	bool has_moved = false;

	if (r->version <= h->version)
		return;
	h->version = r->version;
	for (NdGroupId g = PLACEMENT_FIRST_GROUP; g <= GROUPS; g++)
	{
		const GroupPlacement *after = &r->placement->groups[g];
		NodeSet targets = wanted_nodes(after) & ~wanted_nodes(&h->placed[g]);

		if (!has_new_pin(&h->placed[g], after))
			check_sources(h, g, after);
		if (is_steady)
			check_rate(h, r->placement, g, targets);
		has_moved |= targets != 0;
		h->placed[g] = *after;
	}
	if (has_moved)
		h->moved_tick = h->world->tick;
	if (has_moved && is_steady)
		check_oscillation(h);
}

/* No majority can exist while fewer than two nodes are up, so that time is nobody's downtime. */
static void record_downtime(Healing *h)
{
	World *w = h->world;
	NodeSet up = up_nodes(h);

	if (count_nodes(up) < (int) w->last_id || h->cut[0] != 0)
		h->fault_tick = w->tick;
	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		NodeHistory *node = &h->nodes[id];

		*(has_node(up, id) ? &node->up_tick : &node->down_tick) = w->tick;
		node->down_ticks += !has_node(up, id) && count_nodes(up) >= 2;
		if (w->tick > h->fault_tick + 2 * (uint64_t) NOTICE_TICKS)
			node->down_ticks = 0;
	}
}

static void run_ticks(Healing *h, uint32_t ticks)
{
	World *w = h->world;

	for (uint32_t t = 0; t < ticks && !w->failed; t++)
	{
		for (NdNodeId a = 1; a <= w->last_id; a++)
			for (NdNodeId b = a + 1; b <= w->last_id; b++)
				(void) loopback_cut(w->hub, a, b,
									h->nodes[a].isolated_until > w->tick ||
										h->nodes[b].isolated_until > w->tick ||
										(a == h->cut[0] && b == h->cut[1]));
		world_tick(w);
		if (world_chance(w, 100))
			world_run_clients(w);
		record_downtime(h);
		for (NdNodeId id = 1; id <= w->last_id; id++)
			if (w->servers[id].node != NULL)
				check_placement(h, w->servers[id].node->replicas);
		for (NdGroupId g = 0; g <= GROUPS; g++)
			check_voters(h, g);
	}
}

/* ---- failures ---- */

static void fail_nodes(Healing *h, NodeSet set, uint32_t ticks)
{
	World *w = h->world;
	uint32_t kind = world_pick(w, 0, 2);

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		uint64_t until = w->tick + ticks + world_pick(w, 0, 60);

		if (!has_node(set, id) || !is_up(h, id))
			continue;
		if (kind == 0)
		{
			server_crash(&w->servers[id]);
			w->servers[id].starts_at = until;
		}
		else if (kind == 1)
			w->servers[id].paused_until = until;
		else
			h->nodes[id].isolated_until = until;
	}
}

static void add_node(Healing *h)
{
	World *w = h->world;
	const NodeGroup *meta = find_leader(w, ND_GROUP_META);
	NodeMember joiner = server_member(w, w->last_id + 1);

	if (w->last_id < NODES_MAX && meta != NULL && node_add_member(meta->node, &joiner) == ND_OK)
		server_create(w, ++w->last_id, 0);
}

static void move_by_hand(Healing *h)
{
	World *w = h->world;
	const NodeGroup *meta = find_leader(w, ND_GROUP_META);

	for (int attempt = 0; meta != NULL && attempt < 10; attempt++)
	{
		NodeChange c = {.kind = NODE_CHANGE_MOVE, .number = world_pick(w, 2, GROUPS)};

		c.node = world_pick(w, 1, w->last_id);
		c.target = world_pick(w, 1, w->last_id);
		if (node_change(meta->node, &c) == ND_BUSY)
			return;
	}
}

static void run_episode(Healing *h)
{
	World *w = h->world;
	NdNodeId id = world_pick(w, 1, w->last_id);
	const NodeGroup *meta = find_leader(w, ND_GROUP_META);
	NdNodeId leader = meta != NULL ? meta->node->config.self : id;
	uint32_t ticks = world_pick(w, 10, 2 * REPLACE_TICKS);
	uint32_t kind = world_pick(w, 0, 7);

	if (kind <= 2)
		fail_nodes(h, kind == 0 ? zone_of(w, id) : 1U << (kind == 1 ? id : leader), ticks);
	else if (kind == 3)
		fail_nodes(h, ~0U, ticks);
	else if (kind == 4 && id != leader)
	{
		h->cut[0] = id < leader ? id : leader;
		h->cut[1] = id < leader ? leader : id;
	}
	else if (kind == 5)
		add_node(h);
	else if (kind == 6)
		move_by_hand(h);
	for (uint32_t flaps = kind == 7 ? 6 : 0; flaps > 0; flaps--)
	{
		fail_nodes(h, 1U << id, 30);
		run_ticks(h, 100);
	}
	run_ticks(h, world_chance(w, 700) ? ticks + world_pick(w, 0, REPLACE_TICKS) : ticks / 2);
	h->cut[0] = h->cut[1] = 0;
}

/* ---- what the cluster must reach ---- */

static bool survives_any_zone(const World *w, NodeSet voters)
{
	for (NdNodeId id = 1; id <= w->last_id; id++)
		if (2 * count_nodes(voters & zone_of(w, id)) >= count_nodes(voters))
			return false;
	return true;
}

static bool has_even_loads(const Healing *h)
{
	int loads[NODES_MAX + 1] = {0};

	for (NdGroupId g = PLACEMENT_FIRST_GROUP; g <= GROUPS; g++)
		for (uint32_t i = 0; i < h->placed[g].count; i++)
		{
			if (h->placed[g].replicas[i].moved_from != 0)
				return true;
			loads[h->placed[g].replicas[i].node]++;
		}
	for (NdNodeId a = 1; a <= h->world->last_id; a++)
		for (NdNodeId b = 1; b <= h->world->last_id; b++)
			if ((h->world->zones == 0 || has_node(zone_of(h->world, a), b)) &&
				loads[a] > loads[b] + 1)
				return false;
	return true;
}

static int count_pins(const GroupPlacement *g)
{
	int pins = 0;

	for (uint32_t i = 0; i < g->count; i++)
		pins += g->replicas[i].moved_from != 0;
	return pins;
}

/* Returns what is still wrong, or NULL. */
static const char *find_defect(const Healing *h)
{
	const World *w = h->world;
	NodeSet up = up_nodes(h);
	bool is_whole = count_nodes(up) == (int) w->last_id;
	bool spreads = is_whole && w->healing.auto_rebalance;

	for (NdGroupId g = PLACEMENT_FIRST_GROUP; g <= GROUPS; g++)
	{
		if (h->placed[g].count != FACTOR || h->voters[g] != (wanted_nodes(&h->placed[g]) & up))
			return "a group lacks a replica";
		if (spreads && count_pins(&h->placed[g]) < 2 && !survives_any_zone(w, h->voters[g]))
			return "a group is not spread over the zones";
	}
	for (int i = 0; i < 3; i++)
	{
		NodeSet voters = voters_of(find_leader(w, i < 2 ? (NdGroupId) i : ND_GROUP_SEQUENCER));

		if (voters == 0 || (voters & ~up) != 0)
			return "a lost node votes in group 0, group 1 or the sequencer";
		if (is_whole && !survives_any_zone(w, voters))
			return "group 0, group 1 or the sequencer depends on one zone";
	}
	if (spreads && !has_even_loads(h))
		return "the loads are uneven";
	return w->tick < h->moved_tick + QUIET_TICKS ? "the replicas keep moving" : NULL;
}

static void await_healing(Healing *h)
{
	World *w = h->world;
	uint64_t deadline = w->tick + SUBSETS_PATIENCE;

	h->steady_from = w->tick + 2 * (uint64_t) NOTICE_TICKS;
	h->seen_count = 0;
	do
		run_ticks(h, 2 * NOTICE_TICKS);
	while (!w->failed && find_defect(h) != NULL && w->tick < deadline);
	if (!w->failed && find_defect(h) != NULL)
		world_fail(w, "healing", "%s", find_defect(h));
	h->steady_from = FOREVER;
}

static void end_failures(Healing *h)
{
	for (NdNodeId id = 1; id <= h->world->last_id; id++)
	{
		h->world->servers[id].starts_at = h->world->servers[id].paused_until = 0;
		h->nodes[id].isolated_until = 0;
	}
}

static void set_factor(Healing *h)
{
	World *w = h->world;
	NodeChange c = {.kind = NODE_CHANGE_FACTOR, .number = FACTOR};

	for (int t = 0; t < SUBSETS_PATIENCE && node_replication_factor(w->servers[1].node) == 0; t++)
	{
		(void) node_change(w->servers[1].node, &c);
		world_tick(w);
	}
	world_settle(w);
	run_ticks(h, 2 * NOTICE_TICKS);
}

void world_run_healing(World *w)
{
	static Healing h;
	NodeSet lost;

	h = (Healing){.world = w, .steady_from = FOREVER};
	w->healing =
		(NodeHealingSettings){(uint64_t) REPLACE_TICKS * w->config.tick_ms, world_chance(w, 600),
							  (uint64_t) DELAY_TICKS * w->config.tick_ms};
	world_tick(w);
	set_factor(&h);
	for (int i = 0; i < EPISODES; i++)
		run_episode(&h);
	end_failures(&h);
	await_healing(&h);
	/* A group that an operator has pinned or not rebalanced may have two replicas in one zone. */
	lost = zone_of(w, world_pick(w, 1, w->last_id));
	for (NdGroupId g = PLACEMENT_FIRST_GROUP; g <= GROUPS; g++)
		while (count_nodes(h.voters[g] & lost) > 1)
			lost &= lost - 1;
	fail_nodes(&h, lost, 2 * SUBSETS_PATIENCE);
	await_healing(&h);
	end_failures(&h);
	await_healing(&h);
	w->calm = true;
	if (!w->failed)
		world_probe_groups(w);
}
