/*
 * voters.c: chooses which members vote. Commits wait for a majority of the voters, so a large
 * cluster is faster if only 3, 5 or 7 members vote and the rest are learners.
 *
 * The meta record holds the desired number of voters. The leader of group 0 marks the other members
 * as learners in its configuration, and every group follows (member.c). The choice is not stored;
 * it is derived from the current voters, their zones and which members are connected.
 *
 * Voters are chosen one by one, each from a zone that has the fewest chosen voters so far. Members
 * without a zone count as one zone. Remaining ties favor the current voters.
 *
 * With a replication factor, the data groups survive the loss of a zone, and of one node after
 * another. If no number of voters was set, as many members vote as lets groups 0 and 1 do the same:
 * none that is lost (healing.c), and fewer than half from any one zone, but at least three.
 *
 * Invariants:
 * 1. A connected voter loses its vote to another member only if that spreads the voters more
 *    evenly, or gives the preferred zone its first voter. The choice is therefore stable.
 * 2. A voter that is absent for AWAY_MS loses its vote to a connected learner, if there is one.
 * 3. A voter is demoted only after its successor votes in every group, and a connected voter only
 *    while all chosen members are connected and answer. Moving a vote therefore never weakens a
 *    group.
 * 4. A group never demotes a voter that it needs for its quorum (member.c, invariant 4).
 *
 * Each step is one change of group 0's configuration. After a crash or a leader change, the next
 * leader derives the remaining steps from that configuration.
 */
#include <string.h>

#include "donors.h"
#include "node_internal.h"
#include "zones.h"
#include "node/placement/replicas_internal.h"

#define AWAY_MS 300000
#define VOTERS_MIN 3 /* also the fewest zones of which one can fail */

/* Members with a lower rank become voters first. Zones take precedence up to RANK_READY_LEARNER. */
typedef enum VoterRank
{
	RANK_VOTER,
	RANK_BRIEFLY_ABSENT_VOTER,
	RANK_BEING_PROMOTED,
	RANK_READY_LEARNER,
	RANK_ABSENT_VOTER,
	RANK_STARTING_LEARNER,
	RANK_UNAVAILABLE_LEARNER,
	/* These do not count toward the automatic number of voters. */
	RANK_RETURNING_LEARNER,
	RANK_LOST_VOTER,
	RANK_ABSENT_LEARNER
} VoterRank;

typedef struct Candidate
{
	WireMember member;
	VoterRank rank;
	uint32_t zone_voters; /* members of its zone that are chosen so far */
	bool is_chosen;
} Candidate;

/* The members that are not leaving, in the order of their IDs. */
typedef struct Candidates
{
	uint32_t count;
	uint32_t voters; /* how many to choose; 0: all */
	Candidate items[RAFT_MEMBERS_MAX];
} Candidates;

bool node__learns(const RaftMember *m)
{
	WireMember w;

	return wire_member_from_raft(m, &w) == ND_OK && w.learns;
}

static bool is_present(const Node *n, NdNodeId node)
{
	return node == n->config.self || node__connected(n, node);
}

static bool votes_in_every_group(const Node *n, NdNodeId node)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const RaftConfiguration *c = raft_configuration(n->groups[i]->raft);
		const RaftMember *m = raft_configuration_find(c, node);

		/* An empty configuration only means that the group has not reached this node yet. */
		if (c->n > 0 && node__is_counted(n->groups[i]) && (m == NULL || m->role != RAFT_VOTER))
			return false;
	}
	return true;
}

static bool has_automatic_voters(const Node *n)
{
	return n->meta.voters == 0 && node_replication_factor(n) > 0;
}

/* Automatic voters follow nodedb.replace_after instead of AWAY_MS. */
static bool is_long_absent(const Node *n, const NodePeer *p)
{
	return p == NULL ||
		   (!has_automatic_voters(n) && (n->tick - p->down_tick) * n->config.tick_ms >= AWAY_MS);
}

static VoterRank voter_rank(const Node *n, const RaftMember *m, const WireMember *w)
{
	const NodePeer *p = node__peer(n, m->node);
	/* Such a learner may never get its copy, so it must not keep a ready one from voting. */
	bool needs_copy = m->role != RAFT_VOTER && !w->witness && !node__whole(n, m->node);

	if (!w->learns && node_is_member_lost(n, m->node) && !MUTANT(NODE_LOST_KEEPS_VOTE))
		return RANK_LOST_VOTER;
	if (w->learns && node_replication_factor(n) > 0 && !node__is_back(n, m->node))
		return is_present(n, m->node) ? RANK_RETURNING_LEARNER : RANK_ABSENT_LEARNER;
	if (!w->learns && is_present(n, m->node) && !needs_copy)
		return votes_in_every_group(n, m->node) ? RANK_VOTER : RANK_BEING_PROMOTED;
	if (!w->learns && m->role == RAFT_VOTER)
		return is_long_absent(n, p) ? RANK_ABSENT_VOTER : RANK_BRIEFLY_ABSENT_VOTER;
	if (!is_present(n, m->node) || node__is_drained(n, m))
		return RANK_UNAVAILABLE_LEARNER;
	return p == NULL || w->witness || p->health.said.ready ? RANK_READY_LEARNER
														   : RANK_STARTING_LEARNER;
}

static uint32_t automatic_voter_count(const Candidates *all)
{
	uint32_t members = 0;
	uint32_t zones = 0;
	uint32_t largest = 0;

	for (const Candidate *c = all->items; c < all->items + all->count; c++)
	{
		uint32_t position = 0; /* within its zone, from 1 */

		if (c->rank >= RANK_RETURNING_LEARNER)
			continue;
		for (const Candidate *other = all->items; other <= c; other++)
			position += other->rank < RANK_RETURNING_LEARNER &&
						strcmp(other->member.zone, c->member.zone) == 0;
		members++;
		zones += position == 1;
		if (position > largest)
			largest = position;
	}
	if (zones >= VOTERS_MIN && 2 * largest >= members)
		members = 2 * (members - largest) - 1;
	return members > VOTERS_MIN ? members : VOTERS_MIN;
}

static void list_candidates(const Node *n, Candidates *out)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	uint32_t connected_voters = 0;

	out->count = 0;
	for (uint32_t i = 0; i < c->n; i++)
	{
		Candidate *next = &out->items[out->count];

		*next = (Candidate){.is_chosen = n->meta.voters == 0 && !has_automatic_voters(n)};
		if (wire_member_from_raft(&c->members[i], &next->member) != ND_OK || next->member.leaving)
			continue;
		next->rank = voter_rank(n, &c->members[i], &next->member);
		connected_voters += next->rank == RANK_VOTER;
		out->count++;
	}
	out->voters = has_automatic_voters(n) ? automatic_voter_count(out) : n->meta.voters;
	/* If a vote must go, take it from an absent voter, whatever its zone. */
	for (uint32_t i = 0; i < out->count && connected_voters >= out->voters; i++)
		if (out->items[i].rank == RANK_BRIEFLY_ABSENT_VOTER)
			out->items[i].rank = RANK_ABSENT_VOTER;
}

static bool is_first_in_preferred_zone(const Node *n, const Candidate *c)
{
	return c->zone_voters == 0 && node__is_in_preferred_zone(n, &c->member);
}

static bool is_better_voter(const Node *n, const Candidate *a, const Candidate *b)
{
	if (a->rank != b->rank && (a->rank > RANK_READY_LEARNER || b->rank > RANK_READY_LEARNER))
		return a->rank < b->rank;
	if (a->zone_voters != b->zone_voters)
		return a->zone_voters < b->zone_voters;
	if (is_first_in_preferred_zone(n, a) != is_first_in_preferred_zone(n, b))
		return is_first_in_preferred_zone(n, a);
	if (a->rank != b->rank)
		return a->rank < b->rank;
	return !a->member.witness && b->member.witness;
}

static void choose_candidates(const Node *n, Candidates *all)
{
	for (uint32_t chosen = 0; chosen < all->voters; chosen++)
	{
		Candidate *best = NULL;

		for (Candidate *c = all->items; c < all->items + all->count; c++)
			if (!c->is_chosen && (best == NULL || is_better_voter(n, c, best)))
				best = c;
		if (best == NULL)
			return;
		best->is_chosen = true;
		for (Candidate *c = all->items; c < all->items + all->count; c++)
			c->zone_voters += strcmp(c->member.zone, best->member.zone) == 0;
	}
}

/* Invariant 3. */
static bool may_demote(const Node *n, const Candidates *all, const Candidate *voter)
{
	if (voter->member.role != RAFT_VOTER)
		return true;
	for (const Candidate *c = all->items; c < all->items + all->count; c++)
		if (c->is_chosen && c->rank != RANK_VOTER &&
			(is_present(n, c->member.node) ||
			 (is_present(n, voter->member.node) && voter->rank != RANK_LOST_VOTER)))
			return false;
	return true;
}

/* Find the next member whose mark must change, and return its new record in *out. */
static bool next_vote_change(const Node *n, WireMember *out)
{
	Candidates all;
	const Candidate *next = NULL;

	list_candidates(n, &all);
	choose_candidates(n, &all);
	for (const Candidate *c = all.items; c < all.items + all.count && next == NULL; c++)
		if (c->is_chosen && c->member.learns)
			next = c;
	for (const Candidate *c = all.items; c < all.items + all.count && next == NULL; c++)
		if (!c->is_chosen && !c->member.learns && may_demote(n, &all, c))
			next = c;
	if (next == NULL)
		return false;
	*out = next->member;
	out->learns = !next->is_chosen;
	return true;
}

/* A paused node stays connected. Only a leader that is awake knows whether a voter answers. */
static bool needs_vote_of(Node *n, NdNodeId voter)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	RaftStatus *s = &n->scratch_status;

	if (!is_present(n, voter) || node_is_member_lost(n, voter))
		return false;
	raft_status(n->groups[0]->raft, s);
	for (uint32_t i = 0; i < s->n_peers; i++)
	{
		const RaftMember *m = raft_configuration_find(c, s->peers[i].node);

		if (m != NULL && m->role == RAFT_VOTER && m->node != voter && !node__learns(m) &&
			is_present(n, m->node) && !node_is_member_lost(n, m->node) && !s->peers[i].active)
			return true;
	}
	return false;
}

bool node__choose_voters(Node *n)
{
	WireMember w;

	return next_vote_change(n, &w) && !(w.learns && needs_vote_of(n, w.node)) &&
		   node__put_member(n, &w) == ND_OK;
}

void node__voter_ticks(Node *n)
{
	NodeGroup *g = n->groups[0];
	WireMember w;

	if (n->tick % n->config.election_ticks == 0 && g->leads && node__ready(g) && g->sleep.asleep &&
		next_vote_change(n, &w))
		node__wake(g);
}
