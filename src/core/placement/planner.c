/*
 * planner.c: chooses the nodes of each data group (placement.h).
 *
 * The priorities are: replicas of a group in different zones, then few moves, then an even load. A
 * node's load is the sum of the weights of the groups in which it is wanted. A group weighs its size
 * plus a base, because even an empty group takes requests and will grow. Groups of equal size are
 * thus balanced by their number.
 *
 * An "ordinary" node is one that is not leaving and does not keep all data. Only ordinary nodes count
 * toward the factor. A node that keeps all data is wanted in every group, and votes only where it
 * makes up for a lack of ordinary nodes.
 *
 * In automatic rebalancing, a pinned replica counts toward the load of the node that it came from.
 * An administrator's move therefore causes no move in the opposite direction.
 */
#include "placement.h"

#include "../base/mutant.h"

#define NONE UINT32_MAX /* as an index into PlannerCluster.nodes */
#define LOAD_MAX 0x7fff
#define BASE_MB_MIN 64
#define BASES_PER_MEAN 4 /* the base is this fraction of the groups' mean size */
#define BASE_WEIGHT 8

static_assert(BASE_WEIGHT * (BASES_PER_MEAN + 1) * PLACEMENT_LAST_GROUP <= LOAD_MAX,
			  "a node's load fits into a score");

typedef struct Planner
{
	const PlannerCluster *cluster;
	uint32_t loads[RAFT_MEMBERS_MAX];
	uint32_t weights[PLACEMENT_LAST_GROUP + 1];
	uint16_t
		heaviest_first[PLACEMENT_LAST_GROUP + 1]; /* group IDs, from PLACEMENT_FIRST_GROUP on */
	/* The rest is for automatic moves. */
	bool is_gradual;
	bool is_waiting;			  /* a move could not begin yet */
	bool busy[RAFT_MEMBERS_MAX];  /* the node is the target of a move */
	bool heals[RAFT_MEMBERS_MAX]; /* and that move is of a group with a lost replica */
	/* A move from a node with this load waits for the node, so emptier ones must not overtake it. */
	uint32_t awaited_by[RAFT_MEMBERS_MAX];
} Planner;

/* One group's ordinary replicas, and each node's stage in it (0 if it has none). */
typedef struct GroupView
{
	uint32_t count;
	uint32_t wanted[RAFT_MEMBERS_MAX]; /* indexes into PlannerCluster.nodes */
	uint8_t stages[RAFT_MEMBERS_MAX];
} GroupView;

static bool is_ordinary(const PlannerNode *node)
{
	return !node->leaving && !node->keep_all_data;
}

static uint32_t index_of(const PlannerCluster *cluster, NdNodeId node)
{
	for (uint32_t i = 0; i < cluster->count; i++)
		if (cluster->nodes[i].node == node)
			return i;
	return NONE;
}

static void view_group(const PlannerCluster *cluster, const GroupPlacement *g, GroupView *view)
{
	uint32_t at = 0;

	view->count = 0;
	for (uint32_t i = 0; i < cluster->count; i++)
	{
		while (at < g->count && g->replicas[at].node < cluster->nodes[i].node)
			at++;
		view->stages[i] = 0;
		if (at == g->count || g->replicas[at].node != cluster->nodes[i].node)
			continue;
		view->stages[i] = g->replicas[at].stage;
		if (placed_is_wanted(&g->replicas[at]) && is_ordinary(&cluster->nodes[i]))
			view->wanted[view->count++] = i;
	}
}

/* Count the replicas in the zone of `node`, apart from that node itself and `except`. */
static uint32_t zone_neighbors(const PlannerCluster *cluster, const GroupView *view, uint32_t node,
							   uint32_t except)
{
	uint32_t zone = cluster->nodes[node].zone;
	uint32_t count = 0;

	for (uint32_t k = 0; zone != 0 && k < view->count; k++)
		count += view->wanted[k] != node && view->wanted[k] != except &&
				 cluster->nodes[view->wanted[k]].zone == zone;
	return count;
}

static void want_replica(GroupPlacement *g, NdNodeId node)
{
	PlacedReplica *known = (PlacedReplica *) placement_find(g, node);
	uint32_t at = g->count;

	if (known != NULL)
	{
		if (known->stage == PLACED_LEAVING)
			known->stage = PLACED_ADDING;
		return;
	}
	if (g->count == RAFT_MEMBERS_MAX)
		return;
	for (; at > 0 && g->replicas[at - 1].node > node; at--)
		g->replicas[at] = g->replicas[at - 1];
	g->replicas[at] = (PlacedReplica){.node = node, .stage = PLACED_ADDING, .votes = true};
	g->count++;
}

static void unwant_replica(GroupPlacement *g, NdNodeId node)
{
	PlacedReplica *r = (PlacedReplica *) placement_find(g, node);

	if (!placed_is_wanted(r))
		return;
	r->stage = PLACED_LEAVING;
	r->moved_from = 0;
}

void placement_move(GroupPlacement *g, NdNodeId from, NdNodeId to)
{
	PlacedReplica *target;

	unwant_replica(g, from);
	want_replica(g, to);
	target = (PlacedReplica *) placement_find(g, to);
	if (target != NULL)
		target->votes = true;
}

void placement_move_and_pin(GroupPlacement *g, NdNodeId from, NdNodeId to)
{
	NdNodeId earlier = placement_find(g, from)->moved_from;
	PlacedReplica *target;

	placement_move(g, from, to);
	target = (PlacedReplica *) placement_find(g, to);
	if (target != NULL)
		target->moved_from = earlier != 0 ? earlier : from;
}

bool placement_move_keeps_zones(const GroupPlacement *g, const PlannerCluster *cluster,
								NdNodeId from, NdNodeId to)
{
	uint32_t source = index_of(cluster, from);
	uint32_t target = index_of(cluster, to);
	GroupView view;

	view_group(cluster, g, &view);
	return source != NONE && target != NONE &&
		   zone_neighbors(cluster, &view, target, source) <=
			   zone_neighbors(cluster, &view, source, NONE);
}

static uint64_t base_mb(const Placement *p, uint32_t last_group)
{
	uint64_t sum = 0;
	uint64_t bases = 0;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= last_group; id++)
	{
		sum += p->sizes_mb[id];
		bases += BASES_PER_MEAN;
	}
	return bases > 0 && sum > bases * BASE_MB_MIN ? sum / bases + 1 : BASE_MB_MIN;
}

bool placement_update_sizes(Placement *p, const uint32_t *sizes_mb, uint32_t last_group)
{
	uint64_t base = base_mb(p, last_group);
	bool matters = false;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= last_group; id++)
	{
		uint64_t before = base + p->sizes_mb[id];
		uint64_t now = base + sizes_mb[id];

		if (sizes_mb[id] != PLACEMENT_SIZE_UNKNOWN)
			matters |= 4 * now > 5 * before || 4 * before > 5 * now;
	}
	for (uint32_t id = PLACEMENT_FIRST_GROUP; matters && id <= last_group; id++)
		if (sizes_mb[id] != PLACEMENT_SIZE_UNKNOWN)
			p->sizes_mb[id] = sizes_mb[id];
	return matters;
}

static void weigh_groups(Planner *planner, const Placement *p)
{
	uint64_t base = base_mb(p, planner->cluster->last_group);
	uint16_t *order = planner->heaviest_first;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= planner->cluster->last_group; id++)
	{
		uint32_t weight = (uint32_t) (BASE_WEIGHT * (base + p->sizes_mb[id]) / base);
		uint32_t at = id;

		planner->weights[id] = weight;
		for (; at > PLACEMENT_FIRST_GROUP && planner->weights[order[at - 1]] < weight; at--)
			order[at] = order[at - 1];
		order[at] = (uint16_t) id;
	}
}

static void count_loads(Planner *planner, const Placement *p, const PlannerCluster *cluster)
{
	GroupView view;

	*planner = (Planner){.cluster = cluster};
	weigh_groups(planner, p);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
	{
		view_group(cluster, &p->groups[id], &view);
		for (uint32_t k = 0; k < view.count; k++)
			planner->loads[view.wanted[k]] += planner->weights[id];
	}
}

/* Combine four criteria into one number. The earlier ones take precedence. */
static uint64_t score_of(uint32_t first, uint32_t second, uint32_t third, uint32_t fourth)
{
	return (uint64_t) first << 48 | (uint64_t) second << 32 | (uint64_t) third << 16 | fourth;
}

static bool can_receive(const Planner *planner, const GroupView *view, uint32_t node)
{
	return is_ordinary(&planner->cluster->nodes[node]) &&
		   (view->stages[node] == 0 || view->stages[node] == PLACED_LEAVING);
}

static bool has_connected_source(const PlannerCluster *cluster, const GroupView *view)
{
	for (uint32_t i = 0; i < cluster->count; i++)
		if (view->stages[i] == PLACED_LEAVING && cluster->nodes[i].connected)
			return true;
	return false;
}

/*
 * Return the best node for another replica, or NONE. A disconnected node could not load its rows.
 * An evicted one is not expected back, and would take the vote of a node that keeps all data. It is
 * chosen only if a working replica would otherwise be released without a replacement.
 */
static uint32_t choose_addition(const Planner *planner, const GroupView *view)
{
	const PlannerCluster *cluster = planner->cluster;
	uint32_t best = NONE;
	uint64_t lowest = UINT64_MAX;
	bool skips_evicted = !has_connected_source(cluster, view);

	for (uint32_t i = 0; i < cluster->count; i++)
	{
		uint64_t score =
			score_of(!cluster->nodes[i].connected, zone_neighbors(cluster, view, i, NONE),
					 view->stages[i] != PLACED_LEAVING, planner->loads[i]);

		if (skips_evicted && cluster->nodes[i].evicted)
			continue;
		if (can_receive(planner, view, i) && score < lowest)
		{
			best = i;
			lowest = score;
		}
	}
	return best;
}

/* Return the replica that the group can best do without. */
static uint32_t choose_removal(const Planner *planner, const GroupView *view)
{
	uint32_t best = NONE;
	uint64_t highest = 0;

	for (uint32_t k = 0; k < view->count; k++)
	{
		uint32_t i = view->wanted[k];
		uint64_t score = score_of(!planner->cluster->nodes[i].connected,
								  zone_neighbors(planner->cluster, view, i, NONE),
								  view->stages[i] == PLACED_ADDING, planner->loads[i]);

		if (score >= highest)
		{
			best = i;
			highest = score;
		}
	}
	return best;
}

/* `spare_votes` is the number of votes that the ordinary replicas leave to the others. */
static void assign_votes(const PlannerCluster *cluster, GroupPlacement *g, uint32_t spare_votes)
{
	for (uint32_t k = 0; k < g->count; k++)
	{
		PlacedReplica *r = &g->replicas[k];
		bool is_additional;

		if (!placed_is_wanted(r))
			continue;
		is_additional = cluster->nodes[index_of(cluster, r->node)].keep_all_data;
		r->votes = !is_additional || spare_votes > 0;
		spare_votes -= is_additional && r->votes;
	}
}

static void repair_group(Planner *planner, GroupPlacement *g, uint32_t weight, uint32_t factor)
{
	const PlannerCluster *cluster = planner->cluster;
	GroupView view;

	for (uint32_t k = 0; k < g->count; k++)
	{
		uint32_t i = index_of(cluster, g->replicas[k].node);

		if (i == NONE || cluster->nodes[i].leaving)
			unwant_replica(g, g->replicas[k].node);
	}
	for (uint32_t i = 0; i < cluster->count; i++)
		if (cluster->nodes[i].keep_all_data && !cluster->nodes[i].leaving)
			want_replica(g, cluster->nodes[i].node);
	for (view_group(cluster, g, &view); view.count > factor; view_group(cluster, g, &view))
	{
		uint32_t i = choose_removal(planner, &view);

		unwant_replica(g, cluster->nodes[i].node);
		planner->loads[i] -= weight;
	}
	for (uint32_t missing = factor - view.count; missing > 0; missing--)
	{
		uint32_t i = choose_addition(planner, &view);

		if (i == NONE)
			break;
		want_replica(g, cluster->nodes[i].node);
		planner->loads[i] += weight;
		view_group(cluster, g, &view);
	}
	assign_votes(cluster, g, factor - view.count);
}

void placement_repair(Placement *p, const PlannerCluster *cluster)
{
	uint32_t factor = p->factor > 0 && p->factor < RAFT_MEMBERS_MAX ? p->factor : RAFT_MEMBERS_MAX;
	Planner planner;

	count_loads(&planner, p, cluster);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
		repair_group(&planner, &p->groups[id], planner.weights[id], factor);
}

/* ---- rebalancing ---- */

static bool is_pinned(const GroupPlacement *g, NdNodeId node)
{
	return placement_find(g, node)->moved_from != 0 && !MUTANT(PLACEMENT_IGNORES_PINS);
}

/* A group with a pinned replica moves only for the sake of its zones. */
static bool may_rebalance_group(const Planner *planner, const GroupPlacement *g, uint32_t id,
								const GroupView *view, uint32_t level)
{
	if (!planner->is_gradual)
		return true;
	for (uint32_t k = 0; k < view->count; k++)
	{
		const PlannerNode *node = &planner->cluster->nodes[view->wanted[k]];

		if (!node->steady || (level > 0 && is_pinned(g, node->node)))
			return false;
	}
	return planner->cluster->conditions[id] != GROUP_STOPPED;
}

static bool is_rebalance_target(const Planner *planner, const GroupView *view, uint32_t to)
{
	const PlannerNode *node = &planner->cluster->nodes[to];

	return can_receive(planner, view, to) && node->connected &&
		   (!planner->is_gradual || (node->usable && node->steady));
}

static bool is_moving(const GroupPlacement *g)
{
	for (uint32_t k = 0; k < g->count; k++)
		if (g->replicas[k].votes && g->replicas[k].stage != PLACED_HELD)
			return true;
	return false;
}

/* A move that cannot begin is not replaced by a worse one, which would have to be corrected later. */
static bool claim_target(Planner *planner, const GroupPlacement *g, uint32_t id, uint32_t source,
						 uint32_t target)
{
	uint32_t load = planner->loads[source];

	if (planner->busy[target] || load < planner->awaited_by[target] || is_moving(g) ||
		planner->cluster->conditions[id] != GROUP_COMPLETE)
	{
		planner->is_waiting = true;
		if (load > planner->awaited_by[target])
			planner->awaited_by[target] = load;
		return false;
	}
	planner->busy[target] = !MUTANT(PLACEMENT_ALL_AT_ONCE);
	return true;
}

/* Invariant 5 of placement.h. The margin makes the move worth its copy. */
static bool evens_out(const Planner *planner, uint32_t from, uint32_t to, uint32_t weight)
{
	uint32_t margin = planner->is_gradual && MUTANT(PLACEMENT_EVENS_OUT_ONE) ? 0 : weight / 4;

	return planner->loads[to] + weight + margin <= planner->loads[from];
}

/* `before` and `after` count the replica's neighbors in its zone. */
static bool suits_zones(const Planner *planner, uint32_t before, uint32_t after, uint32_t level)
{
	if (level == 0)
		return after < before;
	return after <= before || (planner->is_gradual && MUTANT(PLACEMENT_LOAD_BEFORE_ZONES));
}

/*
 * Make the group's best move, if it has one. With a `level` of 0, the move must improve the zones.
 * Otherwise it must not worsen them, and must go from a node with at least that load to a clearly
 * emptier one.
 */
static bool improve_group(Planner *planner, GroupPlacement *g, uint32_t id, uint32_t level)
{
	const PlannerCluster *cluster = planner->cluster;
	uint32_t *loads = planner->loads;
	uint32_t source = NONE;
	uint32_t target = NONE;
	uint64_t lowest = UINT64_MAX;
	GroupView view;

	view_group(cluster, g, &view);
	if (!may_rebalance_group(planner, g, id, &view, level))
		return false;
	for (uint32_t k = 0; k < view.count; k++)
	{
		uint32_t from = view.wanted[k];
		uint32_t before = zone_neighbors(cluster, &view, from, NONE);

		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): view.wanted never holds NONE */
		if (loads[from] < level || is_pinned(g, cluster->nodes[from].node))
			continue;
		for (uint32_t to = 0; to < cluster->count; to++)
		{
			uint32_t after;
			uint64_t score;

			if ((level > 0 && !evens_out(planner, from, to, planner->weights[id])) ||
				!is_rebalance_target(planner, &view, to))
				continue;
			after = zone_neighbors(cluster, &view, to, from);
			score = score_of(after, view.stages[to] != PLACED_LEAVING,
							 2 * loads[to] + planner->busy[to], LOAD_MAX - loads[from]);
			if (score < lowest && suits_zones(planner, before, after, level))
			{
				source = from;
				target = to;
				lowest = score;
			}
		}
	}
	if (source == NONE || (planner->is_gradual && !claim_target(planner, g, id, source, target)))
		return false;
	placement_move(g, cluster->nodes[source].node, cluster->nodes[target].node);
	loads[source] -= planner->weights[id];
	loads[target] += planner->weights[id];
	return true;
}

/* Light groups move last, to fill the gaps that the heavy ones leave. */
static bool improve_groups(Planner *planner, Placement *p, uint32_t level)
{
	bool improved = false;

	for (uint32_t at = PLACEMENT_FIRST_GROUP; at <= planner->cluster->last_group; at++)
	{
		uint32_t id = planner->heaviest_first[at];

		while (improve_group(planner, &p->groups[id], id, level))
			improved = true;
	}
	return improved;
}

static uint32_t highest_load_below(const Planner *planner, uint32_t limit)
{
	uint32_t highest = 0;

	for (uint32_t i = 0; i < planner->cluster->count; i++)
		if (planner->loads[i] < limit && planner->loads[i] > highest)
			highest = planner->loads[i];
	return highest;
}

/*
 * The fullest nodes give first. Otherwise a node with an average load could give a replica to an
 * empty node and then need another one, which takes two moves instead of one.
 */
static void even_out_loads(Planner *planner, Placement *p)
{
	for (bool improved = true; improved;)
	{
		improved = false;
		for (uint32_t level = UINT32_MAX;
			 (level = highest_load_below(planner, level)) > BASE_WEIGHT;)
			while (highest_load_below(planner, level + 1) == level &&
				   improve_groups(planner, p, level))
				improved = true;
	}
}

void placement_rebalance(Placement *p, const PlannerCluster *cluster)
{
	Planner planner;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
		for (uint32_t k = 0; k < p->groups[id].count; k++)
			p->groups[id].replicas[k].moved_from = 0;
	count_loads(&planner, p, cluster);
	(void) improve_groups(&planner, p, 0);
	even_out_loads(&planner, p);
}

/* ---- automatic moves ---- */

static bool has_lost_replica(const PlannerCluster *cluster, const GroupView *view)
{
	for (uint32_t i = 0; i < cluster->count; i++)
		if (view->stages[i] != 0 && cluster->nodes[i].lost)
			return true;
	return false;
}

/* A group without a majority gives its target nothing to load, and a loaded one nothing more. */
static bool keeps_targets_busy(GroupCondition condition)
{
	return condition != GROUP_STOPPED && condition != GROUP_LOADED;
}

static void begin_gradual_plan(Planner *planner, const Placement *p, const PlannerCluster *cluster)
{
	GroupView view;

	count_loads(planner, p, cluster);
	planner->is_gradual = true;
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
	{
		view_group(cluster, &p->groups[id], &view);
		for (uint32_t k = 0; keeps_targets_busy(cluster->conditions[id]) && k < view.count; k++)
		{
			if (view.stages[view.wanted[k]] != PLACED_ADDING)
				continue;
			planner->busy[view.wanted[k]] = true;
			planner->heals[view.wanted[k]] |= has_lost_replica(cluster, &view);
		}
	}
}

static void discount_pinned_moves(Planner *planner, const GroupPlacement *g, uint32_t weight)
{
	const PlannerCluster *cluster = planner->cluster;

	for (uint32_t k = 0; k < g->count; k++)
	{
		uint32_t at = index_of(cluster, g->replicas[k].node);
		uint32_t origin = index_of(cluster, g->replicas[k].moved_from);

		if (at == NONE || origin == NONE || !is_ordinary(&cluster->nodes[at]) ||
			!placed_is_wanted(&g->replicas[k]) || !is_pinned(g, g->replicas[k].node))
			continue;
		planner->loads[at] -= weight;
		planner->loads[origin] += weight;
	}
}

void placement_rebalance_gradually(Placement *p, const PlannerCluster *cluster)
{
	Planner planner;

	begin_gradual_plan(&planner, p, cluster);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
		discount_pinned_moves(&planner, &p->groups[id], planner.weights[id]);
	/* The moves between zones change the loads, so they come first. */
	if (!improve_groups(&planner, p, 0) && !planner.is_waiting)
		even_out_loads(&planner, p);
}

/* A LEAVING replica that was a move's source still has the rows, so it needs no room. */
static uint32_t choose_replacement(const Planner *planner, const GroupView *view, uint32_t from)
{
	const PlannerCluster *cluster = planner->cluster;
	uint32_t best = NONE;
	uint64_t lowest = UINT64_MAX;

	for (uint32_t to = 0; to < cluster->count; to++)
	{
		const PlannerNode *node = &cluster->nodes[to];
		bool is_source = view->stages[to] == PLACED_LEAVING && view->stages[from] == PLACED_ADDING;
		uint64_t score = score_of(zone_neighbors(cluster, view, to, from), !is_source,
								  planner->busy[to], planner->loads[to]);

		if (can_receive(planner, view, to) && score < lowest &&
			(node->usable || (is_source && node->steady && !node->overfilled)))
		{
			best = to;
			lowest = score;
		}
	}
	return best;
}

static bool must_be_replaced(const PlannerNode *node, const PlacedReplica *r)
{
	return node->lost || (node->overfilled && r->stage == PLACED_ADDING && r->moved_from == 0);
}

static bool replace_in_group(Planner *planner, GroupPlacement *g, uint32_t weight)
{
	const PlannerCluster *cluster = planner->cluster;
	bool has_work = false;
	GroupView view;

	view_group(cluster, g, &view);
	for (uint32_t k = 0; k < view.count; k++)
	{
		uint32_t from = view.wanted[k];
		const PlannerNode *node = &cluster->nodes[from];
		uint32_t to = must_be_replaced(node, placement_find(g, node->node))
						  ? choose_replacement(planner, &view, from)
						  : NONE;

		has_work |= to != NONE;
		/* A lost replica is more urgent than a planned move, and does not wait for it. */
		if (to == NONE || (node->lost ? planner->heals[to] : planner->busy[to]))
			continue;
		placement_move(g, node->node, cluster->nodes[to].node);
		planner->busy[to] = planner->heals[to] = !MUTANT(PLACEMENT_ALL_AT_ONCE);
		planner->loads[to] += weight;
		break;
	}
	return has_work;
}

bool placement_replace_lost(Placement *p, const PlannerCluster *cluster)
{
	bool has_work = false;
	Planner planner;

	begin_gradual_plan(&planner, p, cluster);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
		if (cluster->conditions[id] != GROUP_STOPPED)
			has_work |= replace_in_group(&planner, &p->groups[id], planner.weights[id]);
	return has_work;
}
