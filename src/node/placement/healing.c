/*
 * healing.c: decides which members are lost or steady, and has the planner begin the automatic
 * moves (healing.h).
 *
 * Every node times the absence of every other member, and names in its report (replica_reports.c)
 * those that are overdue. A member is *lost* if most of the present members say so. Nothing is
 * stored, and only the leader of group 0 acts.
 *
 * Invariants:
 * 1. Downtime is counted in ticks, and only while this node hears a majority of the voters. A node
 *    that is paused, cut off or restarted therefore counts too little, and never too much.
 * 2. No single node's timer decides. A new leader of group 0 does not start from zero, and a broken
 *    link between two nodes replaces neither of them.
 * 3. A brief return only pauses a member's timer, so a node that keeps crashing is replaced too. It
 *    gets no replica until its timer has been reset.
 * 4. Each further time that a member is overdue doubles the time for which it must be present
 *    before it takes part in rebalancing.
 * 5. A wrong decision costs only a copy. These moves take the same steps as an administrator's, so
 *    no replica is released before its replacement is ready (replica_goal.c).
 */
#include <string.h>

#include "replicas_internal.h"

#define SILENT_TIMEOUTS 3 /* election timeouts without a frame, after which a member is absent */
#define RESET_DIVISOR 5	  /* presence for this fraction of replace_after resets the timer */
#define DOUBLINGS_MAX 6

void node_set_healing(Node *n, const NodeHealingSettings *settings)
{
	n->replicas->healing.settings = *settings;
}

void node_set_room(Node *n, NodeRoom room)
{
	n->replicas->healing.room = room;
}

/* ---- this node's view ---- */

/* An idle peer may send nothing but its report, which it repeats to one node per heartbeat. */
static bool is_present(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);
	uint64_t limit_ticks = (uint64_t) SILENT_TIMEOUTS * n->config.election_ticks +
						   (uint64_t) n->n_peers * n->config.heartbeat_ticks;

	return node == n->config.self ||
		   (node__connected(n, node) && n->tick - p->heard_tick < limit_ticks);
}

static bool hears_majority(const Node *n)
{
	uint32_t voters = 0;
	uint32_t heard = 0;

	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		if (n->goal.members[i].role != RAFT_VOTER)
			continue;
		voters++;
		heard += is_present(n, n->goal.members[i].node);
	}
	return 2 * heard > voters;
}

static const MemberWatch *find_watch(const NodeHealing *h, NdNodeId node)
{
	for (uint32_t i = 0; i < h->watch_count; i++)
		if (h->watches[i].node == node)
			return &h->watches[i];
	return NULL;
}

static bool is_overdue(const NodeHealing *h, const MemberWatch *w)
{
	return h->settings.replace_after_ms > 0 && w->down_ms >= h->settings.replace_after_ms;
}

/* Invariant 4. */
static bool is_steady(const NodeHealing *h, const MemberWatch *w)
{
	uint32_t doublings = w->lapses > 0 ? w->lapses - 1 : 0;

	return w->up_ms > 0 && !is_overdue(h, w) &&
		   w->up_ms >= h->settings.rebalance_delay_ms << doublings;
}

static void time_presence(const NodeHealing *h, MemberWatch *w, uint64_t elapsed_ms)
{
	uint64_t reset_ms = h->settings.replace_after_ms / RESET_DIVISOR;

	w->up_ms += elapsed_ms;
	if (w->up_ms >= reset_ms)
		w->down_ms = 0;
	if (w->up_ms >= reset_ms + (h->settings.rebalance_delay_ms << (DOUBLINGS_MAX + 1)))
		w->lapses = 0;
}

static void time_absence(Node *n, MemberWatch *w, uint64_t elapsed_ms)
{
	const NodeHealing *h = &n->replicas->healing;
	bool was_overdue = is_overdue(h, w);

	w->down_ms += elapsed_ms;
	if (was_overdue || !is_overdue(h, w))
		return;
	w->lapses += w->lapses <= DOUBLINGS_MAX;
	node__log(n, 1, "node %u has been unreachable for longer than nodedb.replace_after", w->node);
}

/* Make the watches those of the members, in the same order. */
static void follow_members(Node *n)
{
	NodeHealing *h = &n->replicas->healing;
	MemberWatch watches[RAFT_MEMBERS_MAX];

	if (h->goal_index == n->goal.index && h->watch_count == n->goal.n)
		return;
	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		const MemberWatch *known = find_watch(h, n->goal.members[i].node);

		watches[i] = known != NULL ? *known : (MemberWatch){.node = n->goal.members[i].node};
	}
	memcpy(h->watches, watches, n->goal.n * sizeof(*watches));
	h->watch_count = n->goal.n;
	h->goal_index = n->goal.index;
	h->quiet_ms = 0;
}

static bool is_joining(const RaftMember *m)
{
	return m->role != RAFT_VOTER && !node__learns(m);
}

void node__watch_members(Node *n)
{
	NodeHealing *h = &n->replicas->healing;
	uint64_t elapsed_ms = (uint64_t) n->config.heartbeat_ticks * n->config.tick_ms;
	bool counts_absence = hears_majority(n) || MUTANT(NODE_DOWN_WHILE_CUT_OFF);

	follow_members(n);
	h->quiet_ms += elapsed_ms;
	for (uint32_t i = 0; i < h->watch_count; i++)
	{
		MemberWatch *w = &h->watches[i];

		if (is_present(n, w->node))
		{
			time_presence(h, w, elapsed_ms);
			if (is_joining(&n->goal.members[i]))
				h->quiet_ms = 0;
			continue;
		}
		w->up_ms = 0;
		if (counts_absence)
			time_absence(n, w, elapsed_ms);
	}
}

void node__describe_healing(const Node *n, HealingReport *out)
{
	const NodeHealing *h = &n->replicas->healing;

	memset(out, 0, sizeof(*out));
	out->room = (uint8_t) h->room;
	out->rebalances = h->settings.auto_rebalance;
	for (uint32_t i = 0; i < h->watch_count; i++)
		if (h->watches[i].up_ms == 0 && is_overdue(h, &h->watches[i]))
			out->overdue[out->overdue_count++] = h->watches[i].node;
}

bool node__is_back(const Node *n, NdNodeId node)
{
	const MemberWatch *w = find_watch(&n->replicas->healing, node);

	return w != NULL && w->up_ms > 0 && !is_overdue(&n->replicas->healing, w);
}

/* ---- the majority's view ---- */

static bool names_overdue(const HealingReport *report, NdNodeId node)
{
	for (uint32_t i = 0; i < report->overdue_count; i++)
		if (report->overdue[i] == node)
			return true;
	return false;
}

static bool wants_rebalancing(const HealingReport *report, NdNodeId unused)
{
	(void) unused;
	return report->rebalances;
}

static bool most_members_agree(const Node *n, bool (*says)(const HealingReport *, NdNodeId),
							   NdNodeId about)
{
	uint32_t present = 0;
	uint32_t agreeing = 0;

	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		const ReplicaReport *report = node__report_of(n, n->goal.members[i].node);

		if (!is_present(n, n->goal.members[i].node))
			continue;
		present++;
		agreeing += report != NULL && says(&report->healing, about);
	}
	return 2 * agreeing > present && hears_majority(n);
}

bool node_is_member_lost(const Node *n, NdNodeId member)
{
	if (node_replication_factor(n) == 0 || is_present(n, member))
		return false;
	if (MUTANT(NODE_LOST_BY_LEADER_ALONE))
		return names_overdue(&n->replicas->own.healing, member);
	return most_members_agree(n, names_overdue, member);
}

/* ---- planning ---- */

static bool is_healthy(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);

	if (node == n->config.self)
		return n->health.reason == SERVING_READY;
	return p != NULL &&
		   (!p->health.known || member_health_reported_reason(&p->health.said) == SERVING_READY);
}

static void judge_node(const Node *n, PlannerNode *node)
{
	const NodeHealing *h = &n->replicas->healing;
	const RaftMember *m = raft_configuration_find(&n->goal, node->node);
	const ReplicaReport *report = node__report_of(n, node->node);
	const MemberWatch *w = find_watch(h, node->node);
	bool takes_part = w != NULL && report != NULL && report->version > 0 &&
					  is_present(n, node->node) && node__is_back(n, node->node) && !is_joining(m);
	bool heals = h->settings.replace_after_ms > 0 || h->settings.auto_rebalance;

	node->lost = node_is_member_lost(n, node->node);
	node->steady = takes_part && is_steady(h, w);
	node->overfilled = takes_part && heals && report->healing.room == NODE_ROOM_OVERFILLED;
	node->usable = takes_part && report->healing.room == NODE_ROOM_AMPLE &&
				   is_healthy(n, node->node) && !node__is_drained(n, m);
}

/* The reports may be older than the placement, or a group would seem leaderless after each record. */
static GroupCondition judge_group(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	bool has_leader = false;
	bool is_complete = true;
	bool is_loaded = true;
	int margin = 0; /* present voters minus absent ones */

	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];
		const ReplicaReport *report = node__report_of(g->node, r->node);
		bool has_reported = report != NULL && is_present(g->node, r->node);

		has_leader |= has_reported && (report->groups[g->id] & REPORT_LEADS) != 0;
		if (r->votes && (r->stage == PLACED_HELD || r->stage == PLACED_LEAVING))
			margin += has_reported ? 1 : -1;
		if (r->votes)
			is_complete &= has_reported && node__reported_state(g, r->node) == REPLICA_READY;
		if (r->stage == PLACED_ADDING)
			is_loaded &= has_reported && (report->groups[g->id] & REPORT_LOADED) != 0;
	}
	if (!has_leader && margin <= 0)
		return GROUP_STOPPED;
	if (has_leader && is_complete)
		return GROUP_COMPLETE;
	return is_loaded ? GROUP_LOADED : GROUP_WORKING;
}

void node__plan_automatic_moves(const Node *n, Placement *next, PlannerCluster *cluster)
{
	const NodeHealing *h = &n->replicas->healing;

	if (next->factor == 0)
		return;
	for (uint32_t i = 0; i < cluster->count; i++)
		judge_node(n, &cluster->nodes[i]);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
		cluster->conditions[id] = (uint8_t) judge_group(node__group(n, id));
	if (placement_replace_lost(next, cluster))
		return;
	/* More nodes may be about to join, and an earlier plan would move some replicas twice. */
	if (h->goal_index == n->goal.index && h->quiet_ms >= h->settings.rebalance_delay_ms &&
		most_members_agree(n, wants_rebalancing, 0))
		placement_rebalance_gradually(next, cluster);
}
