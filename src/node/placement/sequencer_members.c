/*
 * sequencer_members.c: chooses the nodes that have the sequencer's log (sequencer_members.h).
 *
 * Every multi-group transaction costs each member an entry and a flush. So with a replication factor
 * the sequencer has five members. With a factor of 5 or more it has more, because the recovery of a
 * group needs a sequencer that has survived the loss of that group's majority. Its leader chooses the
 * members among the voters of group 0, one by one, each from a zone that has the fewest so far.
 * member.c moves the configuration toward that choice.
 *
 * Invariants:
 * 1. The choice is not stored. It follows from group 0, the configuration and the connections, and
 *    ties favor the current members. It is therefore stable, and survives a change of leader.
 * 2. A voter that is not chosen keeps its vote until all chosen nodes vote, unless it is leaving or
 *    has lost its vote in group 0.
 * 3. An absent voter is replaced after AWAY_TIMEOUTS. The sequencer's state is small, so that costs
 *    little, and the sequencer survives the loss of one node after another.
 * 4. Nodes are left out only when no transaction of an EPOCH is left, because those need the log on
 *    every leader of a data group.
 * 5. A learner that comes no closer to the end of the log for STALL_TIMEOUTS gives way to any other
 *    connected node, or it would block the replacement of absent voters. Only the leader remembers
 *    that, for RETRY_TIMEOUTS or until the learner reconnects.
 */
#include "sequencer_members.h"

#include <string.h>

#include "node/relay/relay.h"
#include "node/zones.h"

#define MEMBERS 5
#define MEMBERS_MIN 3 /* also the fewest zones of which one can fail */
#define AWAY_TIMEOUTS 10
#define STALL_TIMEOUTS 30
#define RETRY_TIMEOUTS 1000

/* Candidates with a lower rank are chosen first. Zones take precedence up to RANK_CONNECTED. */
typedef enum CandidateRank
{
	RANK_LEADER,
	RANK_VOTER,
	RANK_LEARNER,
	RANK_BRIEFLY_ABSENT_VOTER,
	RANK_CONNECTED,
	RANK_STALLED,
	RANK_ABSENT_VOTER,
	RANK_UNAVAILABLE
} CandidateRank;

typedef struct Candidate
{
	NdNodeId node;
	char zone[sizeof(((WireMember *) NULL)->zone)];
	bool is_in_preferred_zone;
	CandidateRank rank;
	uint32_t zone_members; /* of its zone that are chosen so far */
	uint32_t turn;		   /* it was the nth to be chosen; 0: it was not */
} Candidate;

/* How a peer has fared as a learner, during one connection and one term of this leader. */
typedef struct LearnerWatch
{
	NdNodeId node;
	uint64_t connection_tick;
	uint64_t term;
	uint64_t lag_min;		/* in entries */
	uint64_t progress_tick; /* when it reached lag_min; 0: it is not a learner */
	uint64_t retry_tick;	/* it counts as stalled until then */
} LearnerWatch;

struct SequencerChoice
{
	uint32_t member_count; /* the first so many turns count; 0: all nodes are members */
	uint32_t count;
	Candidate candidates[RAFT_MEMBERS_MAX];
	LearnerWatch watches[2 * RAFT_MEMBERS_MAX]; /* by place in Node.peers */
};

/* ---- learners that do not catch up (invariant 5) ---- */

static LearnerWatch *find_watch(const Node *n, const NodePeer *peer)
{
	LearnerWatch *w = &n->routing->relay->choice->watches[peer - n->peers];
	uint64_t term = n->sequencer_group->term;

	if (w->node != peer->node || w->connection_tick != peer->up_tick || w->term != term)
		*w = (LearnerWatch){.node = peer->node, .connection_tick = peer->up_tick, .term = term};
	return w;
}

static void watch_learner(const Node *n, const RaftStatus *s, LearnerWatch *w)
{
	uint64_t lag = UINT64_MAX;

	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == w->node && s->peers[i].match > 0)
			lag = s->last_index - s->peers[i].match;
	if (w->progress_tick == 0 || lag < w->lag_min)
	{
		w->lag_min = lag;
		w->progress_tick = n->tick;
	}
	if (n->tick - w->progress_tick >= (uint64_t) STALL_TIMEOUTS * n->config.election_ticks)
		w->retry_tick = n->tick + (uint64_t) RETRY_TIMEOUTS * n->config.election_ticks;
}

static void watch_learners(Node *n)
{
	const RaftConfiguration *c = raft_configuration(n->sequencer_group->raft);

	raft_status(n->sequencer_group->raft, &n->scratch_status);
	for (const NodePeer *peer = n->peers; peer < n->peers + n->n_peers; peer++)
	{
		const RaftMember *m = raft_configuration_find(c, peer->node);

		if (m != NULL && m->role == RAFT_LEARNER)
			watch_learner(n, &n->scratch_status, find_watch(n, peer));
		else
			find_watch(n, peer)->progress_tick = 0;
	}
}

/* ---- choosing ---- */

static CandidateRank rank_candidate(const Node *n, const RaftMember *in_goal)
{
	NdNodeId node = in_goal->node;
	const RaftMember *m =
		raft_configuration_find(raft_configuration(n->sequencer_group->raft), node);
	const NodePeer *peer = node__peer(n, node);
	bool votes = m != NULL && m->role == RAFT_VOTER;

	if (node == n->config.self)
		return RANK_LEADER;
	if (node__connected(n, node) && votes)
		return RANK_VOTER;
	if (node__connected(n, node) && peer->no_space)
		return RANK_UNAVAILABLE;
	if (node__connected(n, node) && n->tick < find_watch(n, peer)->retry_tick)
		return RANK_STALLED;
	if (node__connected(n, node))
		return m != NULL ? RANK_LEARNER : RANK_CONNECTED;
	if (!votes || peer == NULL)
		return RANK_UNAVAILABLE;
	return n->tick - peer->down_tick < (uint64_t) AWAY_TIMEOUTS * n->config.election_ticks
			   ? RANK_BRIEFLY_ABSENT_VOTER
			   : RANK_ABSENT_VOTER;
}

static void list_candidates(const Node *n, SequencerChoice *choice)
{
	choice->count = 0;
	for (const RaftMember *m = n->goal.members; m < n->goal.members + n->goal.n; m++)
	{
		Candidate *c = &choice->candidates[choice->count];
		WireMember w;

		if (m->role != RAFT_VOTER || wire_member_from_raft(m, &w) != ND_OK || w.leaving || w.learns)
			continue;
		*c = (Candidate){.node = m->node,
						 .is_in_preferred_zone = node__is_in_preferred_zone(n, &w),
						 .rank = rank_candidate(n, m)};
		memcpy(c->zone, w.zone, sizeof(c->zone));
		choice->count += c->rank != RANK_UNAVAILABLE;
	}
}

static bool is_better_member(const Candidate *a, const Candidate *b)
{
	if (a->rank != b->rank && (a->rank > RANK_CONNECTED || b->rank > RANK_CONNECTED))
		return a->rank < b->rank;
	if (a->zone_members != b->zone_members)
		return a->zone_members < b->zone_members;
	if (a->zone_members == 0 && a->is_in_preferred_zone != b->is_in_preferred_zone)
		return a->is_in_preferred_zone;
	return a->rank < b->rank;
}

static Candidate *choose_next(SequencerChoice *choice, uint32_t turn)
{
	Candidate *end = choice->candidates + choice->count;
	Candidate *best = NULL;

	for (Candidate *c = choice->candidates; c < end; c++)
		if (c->turn == 0 && (best == NULL || is_better_member(c, best)))
			best = c;
	if (best == NULL)
		return NULL;
	best->turn = turn;
	for (Candidate *c = choice->candidates; c < end; c++)
		c->zone_members += strcmp(c->zone, best->zone) == 0;
	return best;
}

/* The largest odd number of members that survives the loss of a zone, if any number does. */
static uint32_t choose_members(SequencerChoice *choice, uint32_t wanted)
{
	uint32_t count = 0;
	uint32_t zones = 0;
	uint32_t largest_zone = 0;

	for (uint32_t turn = 1; turn <= wanted; turn++)
	{
		const Candidate *c = choose_next(choice, turn);

		if (c == NULL)
			break;
		zones += c->zone_members == 1;
		largest_zone = c->zone_members > largest_zone ? c->zone_members : largest_zone;
		if (turn <= MEMBERS_MIN ||
			(turn % 2 == 1 && (zones < MEMBERS_MIN || 2 * largest_zone < turn)))
			count = turn;
	}
	return count;
}

static uint32_t wanted_members(const Node *n)
{
	uint32_t factor = node_replication_factor(n);

	return factor >= MEMBERS ? (factor + 1) | 1 : MEMBERS;
}

bool node_limits_sequencer(const Node *n)
{
	return node_replication_factor(n) > 0 && n->goal.n > wanted_members(n);
}

bool node__choose_sequencer_members(Node *n)
{
	Relay *r = n->routing->relay;

	/* After a start, this node passes through old placements and old states of the sequencer. */
	if (n->replicas->version < n->replicas->start_index)
		return false;
	if (!node__may_lack_sequencer(n))
		return true;
	if (!node__sequencer_leads(n) ||
		(r->choice == NULL && (r->choice = nd_zalloc(sizeof(SequencerChoice))) == NULL))
		return false;
	r->choice->member_count = 0;
	if (!node_limits_sequencer(n) || node__has_epochs(n))
		return true;
	watch_learners(n);
	list_candidates(n, r->choice);
	r->choice->member_count = choose_members(r->choice, wanted_members(n));
	return true;
}

/* A leader that sleeps takes no steps, and no event marks the end of a voter's absence. */
void node__sequencer_member_ticks(Node *n)
{
	NodeGroup *g = n->sequencer_group;

	if (n->tick % n->config.election_ticks == 0 && g->leads && g->sleep.asleep &&
		node__may_lack_sequencer(n) && node__choose_sequencer_members(n) &&
		!node__members_settled(g))
		node__wake(g);
}

/* ---- questions ---- */

bool node__has_chosen_members(const NodeGroup *g)
{
	const Relay *r = g->node->routing->relay;

	return g->id == ND_GROUP_SEQUENCER && r->choice != NULL && r->choice->member_count > 0;
}

static bool is_chosen(const SequencerChoice *choice, const Candidate *c)
{
	return c->turn != 0 && c->turn <= choice->member_count;
}

bool node__is_passed_over(const NodeGroup *g, NdNodeId node)
{
	const SequencerChoice *choice;

	if (!node__has_chosen_members(g))
		return false;
	choice = g->node->routing->relay->choice;
	for (uint32_t i = 0; i < choice->count; i++)
		if (choice->candidates[i].node == node)
			return !is_chosen(choice, &choice->candidates[i]);
	return true;
}

static bool all_chosen_vote(const NodeGroup *g)
{
	const SequencerChoice *choice = g->node->routing->relay->choice;

	for (const Candidate *c = choice->candidates; c < choice->candidates + choice->count; c++)
	{
		const RaftMember *m = raft_configuration_find(raft_configuration(g->raft), c->node);

		if (is_chosen(choice, c) && (m == NULL || m->role != RAFT_VOTER))
			return false;
	}
	return true;
}

bool node__is_replaced(const NodeGroup *g, const RaftMember *m)
{
	return node__is_passed_over(g, m->node) && (m->role != RAFT_VOTER || all_chosen_vote(g));
}

bool node__chosen_members_settled(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);

	return !c->joint && c->n == g->node->routing->relay->choice->member_count && all_chosen_vote(g);
}
