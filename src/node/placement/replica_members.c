/*
 * replica_members.c: the leader of a placed group moves its configuration toward the placement.
 *
 * No step is remembered, so any leader continues where another stopped. Each configuration carries a
 * *stamp* in its members' contexts: the index of the placement record that it follows.
 *
 * Invariants:
 * 1. A leader that has not delivered the record of the stamp takes no step. It could otherwise remove
 *    a new replica, or add a node that has emptied its log.
 * 2. A node is added only after it has reported that it knows the placement. It could otherwise
 *    acknowledge entries, and then empty its log because of an earlier record.
 * 3. Only a ready replica is given the leadership. A replica that is not ready is promoted only if it
 *    has all rows and takes the vote of no working node. Transactions can keep it from becoming
 *    ready for hours, during which the group must survive another failure.
 * 4. A voter is removed or demoted only while a majority of the remaining voters responds.
 * 5. With three or more voters, one change promotes a move's target and demotes its source. A group
 *    that had both as voters would stop if their common zone failed, or if the target failed while it
 *    replaces a node that is down. A target that replaces the leader stays a learner until another
 *    voter leads.
 * 6. Released replicas leave the configuration together, and are learners until then. The placement
 *    forgets them together too. A node that was removed earlier would not learn of its removal, and
 *    would wait for the leader's messages instead of treating the group as remote.
 */
#include <string.h>

#include "node/promotion.h"
#include "replicas_internal.h"
#include "sequencer_members.h"

#define STAMP_BYTES 8 /* a member's context in group 0 is always longer */
#define SWAP_VOTERS_MIN 3

uint64_t node__configuration_stamp(const RaftConfiguration *c)
{
	uint64_t highest = 0;

	for (uint32_t i = 0; i < c->n; i++)
	{
		NdReader r;
		uint64_t stamp;

		if (c->members[i].context_len != STAMP_BYTES)
			continue;
		nd_reader_init(&r, c->members[i].context, STAMP_BYTES);
		stamp = nd_read_u64(&r);
		if (stamp > highest)
			highest = stamp;
	}
	return highest;
}

static void append_member(RaftConfiguration *c, NdNodeId node, RaftRole role, uint64_t stamp)
{
	RaftMember *m = &c->members[c->n++];

	*m = (RaftMember){.node = node, .role = role, .context_len = STAMP_BYTES};
	for (int i = 0; i < STAMP_BYTES; i++)
		m->context[i] = (uint8_t) (stamp >> (8 * i));
}

static uint64_t placement_index(const NodeGroup *g)
{
	return g->node->replicas->local[g->id].changed_index;
}

bool node__knows_placement(const NodeGroup *g)
{
	return node__configuration_stamp(raft_configuration(g->raft)) <= g->node->replicas->version ||
		   MUTANT(NODE_OLD_PLACEMENT);
}

bool node__first_placed_members(const Node *n, NdGroupId group, RaftConfiguration *out)
{
	const Placement *p = n->replicas->placement;
	const GroupPlacement *placed = p != NULL && p->active ? &p->groups[group] : NULL;

	if (placed == NULL || placed->count == 0)
		return false;
	memset(out, 0, sizeof(*out));
	for (uint32_t i = 0; placement_find(placed, n->config.self) != NULL && i < placed->count; i++)
		append_member(out, placed->replicas[i].node,
					  placed->replicas[i].stage == PLACED_HELD && placed->replicas[i].votes
						  ? RAFT_VOTER
						  : RAFT_LEARNER,
					  n->replicas->local[group].changed_index);
	return true;
}

static uint32_t count_wanted_voters(const GroupPlacement *placed)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < placed->count; i++)
		count += placed_is_wanted(&placed->replicas[i]) && placed->replicas[i].votes;
	return count;
}

/*
 * Sets votes[i] for each replica of a remote group. A LEAVING replica that cannot report is taken to
 * vote until another one has its vote (invariant 5).
 */
static void infer_votes(const NodeGroup *g, const GroupPlacement *placed, bool *votes)
{
	uint32_t wanted = count_wanted_voters(placed);
	uint32_t count = 0;

	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];

		votes[i] =
			(node__last_report(g, r->node) & REPORT_VOTES) || (r->votes && r->stage == PLACED_HELD);
		count += votes[i];
	}
	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];

		if (votes[i] || !r->votes || r->stage != PLACED_LEAVING)
			continue;
		votes[i] =
			wanted < SWAP_VOTERS_MIN || (count < wanted && !node__connected(g->node, r->node));
		count += votes[i];
	}
}

uint32_t node__group_voters(const NodeGroup *g, NdNodeId out[RAFT_MEMBERS_MAX])
{
	const RaftConfiguration *c = node__known_configuration(g);
	const GroupPlacement *placed = node__is_remote(g) ? node__placement(g) : NULL;
	bool votes[RAFT_MEMBERS_MAX];
	uint32_t count = 0;

	for (uint32_t i = 0; placed == NULL && i < c->n; i++)
		if (c->members[i].role == RAFT_VOTER)
			out[count++] = c->members[i].node;
	if (placed != NULL)
		infer_votes(g, placed, votes);
	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
		if (votes[i])
			out[count++] = placed->replicas[i].node;
	return count;
}

bool node__is_group_voter(const NodeGroup *g, NdNodeId node)
{
	NdNodeId voters[RAFT_MEMBERS_MAX];

	for (uint32_t i = node__group_voters(g, voters); i-- > 0;)
		if (voters[i] == node)
			return true;
	return false;
}

static bool is_released(const PlacedReplica *r)
{
	return r == NULL || r->stage == PLACED_RELEASED;
}

static bool follows_placement(const NodeGroup *g, const RaftConfiguration *c)
{
	return !c->joint && c->index <= g->commit && node__configuration_stamp(c) >= placement_index(g);
}

bool node__is_configured(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	const GroupPlacement *placed = node__placement(g);

	if (placed == NULL || !follows_placement(g, c))
		return false;
	for (uint32_t i = 0; i < c->n; i++)
		if (is_released(placement_find(placed, c->members[i].node)))
			return false;
	return true;
}

bool node__placed_members_settled(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	const GroupPlacement *placed = node__placement(g);

	if (!follows_placement(g, c) || c->n != placed->count || node__rows_state(g) != REPLICA_READY)
		return false;
	for (uint32_t i = 0; i < c->n; i++)
		if (c->members[i].node != placed->replicas[i].node ||
			!placed_is_wanted(&placed->replicas[i]) ||
			(c->members[i].role == RAFT_VOTER) != placed->replicas[i].votes)
			return false;
	return true;
}

/* ---- steps ---- */

static const RaftPeerStatus *active_peer(const RaftStatus *s, NdNodeId node)
{
	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == node && s->peers[i].active && !s->peers[i].snapshotting)
			return &s->peers[i];
	return NULL;
}

static bool has_current_log(const RaftStatus *s, NdNodeId node)
{
	const RaftPeerStatus *peer = active_peer(s, node);

	return peer != NULL && peer->match > 0 && peer->match + NODE_CAUGHT_UP >= s->last_index;
}

static bool is_ready_peer(const NodeGroup *g, const RaftStatus *s, NdNodeId node)
{
	return has_current_log(s, node) && node__fresh_report(g, node) != 0 &&
		   node__has_ready_replica(g, node);
}

static bool may_succeed(const NodeGroup *g, const RaftStatus *s, const GroupPlacement *placed,
						const RaftMember *m)
{
	const PlacedReplica *r = placement_find(placed, m->node);

	return m->role == RAFT_VOTER && !is_released(r) && r->votes && is_ready_peer(g, s, m->node);
}

/* Returns true if a transfer has begun. Repeating one would restart its timeout. */
static bool hand_over_to_ready(NodeGroup *g, const RaftStatus *s, const GroupPlacement *placed)
{
	Node *n = g->node;
	const RaftConfiguration *c = raft_configuration(g->raft);

	if (g->handed_over_term == g->term &&
		n->tick - g->handed_over_tick < 2 * (uint64_t) n->config.election_ticks)
		return false;
	for (uint32_t k = 0; k < c->n; k++)
	{
		const RaftMember *m = &c->members[(g->id + k) % c->n];

		if (!may_succeed(g, s, placed, m))
			continue;
		g->handed_over_term = g->term;
		g->handed_over_tick = n->tick;
		return node_transfer(n, g->id, m->node) == ND_OK;
	}
	return false;
}

/* Invariant 4. A voter that is to be demoted also waits until its successor votes. */
static bool may_lose_voters(const NodeGroup *g, const RaftStatus *s, const GroupPlacement *placed,
							bool *all_vote)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint32_t staying = 0;
	uint32_t heard = 0;

	*all_vote = true;
	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];
		const RaftMember *m = raft_configuration_find(c, r->node);

		if (is_released(r) || !r->votes)
			continue;
		if (m == NULL || m->role != RAFT_VOTER)
		{
			*all_vote &= !placed_is_wanted(r);
			continue;
		}
		staying++;
		heard += r->node == g->node->config.self || active_peer(s, r->node) != NULL;
	}
	return 2 * heard > staying;
}

/* A node that has joined votes nowhere until group 0 has promoted it or made it a learner. */
static bool has_finished_joining(const Node *n, NdNodeId node)
{
	const RaftMember *m = raft_configuration_find(&n->goal, node);

	return m != NULL && (m->role == RAFT_VOTER || node__learns(m));
}

/* Sessions use a released replica until its rows are dropped, so it needs the log until then. */
static bool still_has_rows(const NodeGroup *g, NdNodeId node)
{
	return node__connected(g->node, node) && node__reported_state(g, node) != REPLICA_ABSENT &&
		   !node_is_member_lost(g->node, node);
}

/*
 * A host learns its position only from delivered entries. If a snapshot covers the whole log, a load
 * would wait for the group's next write, so the leader repeats the configuration.
 */
static bool needs_entry_after_snapshot(const NodeGroup *g, const RaftStatus *s,
									   const PlacedReplica *r)
{
	return g->checkpoint == s->last_index && placed_is_wanted(r) &&
		   node__reported_state(g, r->node) != REPLICA_READY;
}

static bool may_remove(const NodeGroup *g, const RaftMember *m, bool may_lose_voter)
{
	return m->node != g->node->config.self && !still_has_rows(g, m->node) &&
		   (m->role != RAFT_VOTER || may_lose_voter);
}

/* Invariant 6. */
static bool may_remove_all_released(const NodeGroup *g, const GroupPlacement *placed,
									bool may_lose_voter)
{
	const RaftConfiguration *c = raft_configuration(g->raft);

	for (const RaftMember *m = c->members; m < c->members + c->n; m++)
		if (is_released(placement_find(placed, m->node)) && !may_remove(g, m, may_lose_voter))
			return false;
	return true;
}

/* Returns whether anything changes besides promotions, which may yet be postponed. */
static bool plan_configuration(const NodeGroup *g, const RaftStatus *s,
							   const GroupPlacement *placed, RaftConfiguration *next)
{
	const Node *n = g->node;
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t stamp = placement_index(g);
	bool changed = node__configuration_stamp(c) < stamp;
	bool all_vote;
	bool may_lose = may_lose_voters(g, s, placed, &all_vote);
	bool removes_released = may_remove_all_released(g, placed, may_lose);

	memset(next, 0, sizeof(*next));
	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];
		const RaftMember *m = raft_configuration_find(c, r->node);
		const ReplicaReport *report = node__report_of(n, r->node);
		bool is_other = r->node != n->config.self;
		RaftRole role = m != NULL ? m->role : RAFT_LEARNER;

		if (is_released(r) && removes_released)
		{
			changed |= m != NULL;
			continue;
		}
		if (m == NULL && (r->stage == PLACED_LEAVING || report == NULL || report->version < stamp))
			continue;
		if (is_released(r) && m != NULL && may_remove(g, m, may_lose))
			role = RAFT_LEARNER;
		else if (placed_is_wanted(r) && r->votes && is_ready_peer(g, s, r->node) &&
				 has_finished_joining(n, r->node))
			role = RAFT_VOTER;
		else if (placed_is_wanted(r) && !r->votes && is_other && may_lose && all_vote)
			role = RAFT_LEARNER;
		else if (MUTANT(NODE_SOURCE_DEMOTED_EARLY) && !placed_is_wanted(r) && is_other)
			role = RAFT_LEARNER;
		changed |= m == NULL || (m->role == RAFT_VOTER && role != RAFT_VOTER) ||
				   needs_entry_after_snapshot(g, s, r);
		append_member(next, r->node, role, stamp);
	}
	return changed;
}

/* The placement forgets a node only after the group has, so this is false only for an old one. */
static bool names_all_members(const GroupPlacement *placed, const RaftConfiguration *c)
{
	for (uint32_t i = 0; i < c->n; i++)
		if (placement_find(placed, c->members[i].node) == NULL)
			return false;
	return true;
}

static bool is_promoted(const RaftConfiguration *before, const RaftMember *m)
{
	const RaftMember *old = raft_configuration_find(before, m->node);

	return m->role == RAFT_VOTER && (old == NULL || old->role != RAFT_VOTER);
}

static bool share_zone(const Node *n, NdNodeId a, NdNodeId b)
{
	const RaftMember *first = raft_configuration_find(&n->goal, a);
	const RaftMember *second = raft_configuration_find(&n->goal, b);
	WireMember one;
	WireMember other;

	return first != NULL && second != NULL && wire_member_from_raft(first, &one) == ND_OK &&
		   wire_member_from_raft(second, &other) == ND_OK && strcmp(one.zone, other.zone) == 0;
}

/* The unwanted voter that `target` replaces: one that is down, else one of its zone. May be NULL. */
static RaftMember *choose_replaced_voter(const NodeGroup *g, const RaftStatus *s,
										 RaftConfiguration *next, NdNodeId target)
{
	const GroupPlacement *placed = node__placement(g);
	RaftMember *best = NULL;
	uint32_t highest = 0;

	for (RaftMember *m = next->members; m < next->members + next->n; m++)
	{
		const PlacedReplica *r = placement_find(placed, m->node);
		bool is_other = m->node != g->node->config.self;
		bool stays = placed_is_wanted(r) && r->votes;
		uint32_t score;

		if (m->role != RAFT_VOTER || m->node == target || stays != MUTANT(NODE_SWAP_ANY_VOTER))
			continue;
		score = 1 + 4 * (is_other && active_peer(s, m->node) == NULL) +
				2 * share_zone(g->node, m->node, target) + is_other;
		if (score > highest)
		{
			best = m;
			highest = score;
		}
	}
	return best;
}

static bool is_down(const NodeGroup *g, const RaftStatus *s, NdNodeId node)
{
	return node != g->node->config.self && active_peer(s, node) == NULL &&
		   (!node__connected(g->node, node) || node_is_member_lost(g->node, node));
}

/* Invariant 3. The ready replicas have been promoted in `next` already. */
static void promote_loaded_replicas(const NodeGroup *g, const RaftStatus *s,
									RaftConfiguration *next)
{
	const GroupPlacement *placed = node__placement(g);
	uint32_t wanted = count_wanted_voters(placed);
	uint32_t staying = 0;

	for (const RaftMember *m = next->members; m < next->members + next->n; m++)
		staying += m->role == RAFT_VOTER &&
				   (placed_is_wanted(placement_find(placed, m->node)) || !is_down(g, s, m->node));
	for (RaftMember *m = next->members; m < next->members + next->n && staying < wanted; m++)
	{
		const PlacedReplica *r = placement_find(placed, m->node);

		if (m->role == RAFT_VOTER || !placed_is_wanted(r) || !r->votes ||
			(node__fresh_report(g, m->node) & (REPORT_LOADED | REPORT_REPLACING)) !=
				REPORT_LOADED ||
			!has_current_log(s, m->node) || !has_finished_joining(g->node, m->node))
			continue;
		m->role = RAFT_VOTER;
		staying++;
	}
}

/* Invariant 5. Returns false if a promotion was postponed because it replaces this leader. */
static bool demote_replaced_voters(const NodeGroup *g, const RaftStatus *s, RaftConfiguration *next)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint32_t wanted = count_wanted_voters(node__placement(g));
	uint32_t voters = 0;
	bool is_complete = true;

	for (uint32_t i = 0; i < next->n; i++)
		voters += next->members[i].role == RAFT_VOTER;
	for (uint32_t i = 0; i < next->n && voters > wanted && wanted >= SWAP_VOTERS_MIN; i++)
	{
		RaftMember *replaced;

		if (!is_promoted(c, &next->members[i]))
			continue;
		replaced = choose_replaced_voter(g, s, next, next->members[i].node);
		if (replaced == NULL || MUTANT(NODE_VOTER_ADDED_FIRST))
			continue;
		if (replaced->node == g->node->config.self)
		{
			replaced = &next->members[i];
			is_complete = false;
		}
		replaced->role = RAFT_LEARNER;
		voters--;
	}
	return is_complete;
}

static bool has_peer(const RaftStatus *s, NdNodeId node)
{
	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == node)
			return true;
	return false;
}

bool node__wants_no_entries(const NodeGroup *g, NdNodeId node)
{
	return node__placement(g) != NULL && node__ships(g) &&
		   node__reported_state(g, node) == REPLICA_ABSENT;
}

void node__reconcile_placed(NodeGroup *g, const RaftStatus *s)
{
	Node *n = g->node;
	const GroupPlacement *placed = node__placement(g);
	const PlacedReplica *own = placement_find(placed, n->config.self);
	const RaftConfiguration *c = raft_configuration(g->raft);
	RaftConfiguration *next = &n->scratch_configuration;
	bool changed;
	bool is_replaced;
	uint64_t index;
	NdStatus status;

	if ((is_released(own) || !own->votes || !node__has_ready_replica(g, n->config.self)) &&
		hand_over_to_ready(g, s, placed))
		return;
	if (!names_all_members(placed, c))
		return;
	changed = plan_configuration(g, s, placed, next);
	promote_loaded_replicas(g, s, next);
	is_replaced = !demote_replaced_voters(g, s, next);
	for (uint32_t i = 0; i < next->n; i++)
		changed |= is_promoted(c, &next->members[i]);
	/* The other changes come first, or voters that are all replaced would only swap leadership. */
	if (!changed)
	{
		if (is_replaced)
			(void) hand_over_to_ready(g, s, placed);
		return;
	}
	status = raft_propose_configuration(g->raft, next, &index);
	node__event(g, status);
	node__wake(g);
	/* A node without rows needs only the certifier's state, not the entries that led to it. */
	for (uint32_t i = 0; status == ND_OK && i < placed->count; i++)
		if (!has_peer(s, placed->replicas[i].node) &&
			node__wants_no_entries(g, placed->replicas[i].node))
			raft_prefer_snapshot(g->raft, placed->replicas[i].node, g->checkpoint);
}
