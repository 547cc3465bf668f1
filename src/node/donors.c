/*
 * donors.c: limits log truncation so that some member can always supply a node copy.
 *
 * A copy contains the tables of all data groups (copy_checkpoint.h), so one member must be able to
 * catch up in all of them. A member is an eligible donor ("whole") if no node has truncated, or is
 * allowed to truncate, a log entry that the member still needs.
 *
 * Invariant: at least half of a data group's voters, not counting those that are leaving, are
 * eligible donors. Every majority therefore contains one. Two rules maintain this:
 *
 * 1. Entries that some voter lacks are truncated only after group 0's meta record has released them
 *    (WireMeta.given_up). The leader of group 0 releases, for one group at a time, the entries that
 *    half of the voters have, counting only eligible donors. A majority has every committed entry,
 *    so this delays truncation only while different members lag in different groups.
 * 2. member.c removes or demotes an eligible donor only if at least half of the remaining voters
 *    are eligible, so the others get their copies first. An unreachable voter cannot supply copies,
 *    so it can be removed as soon as one remaining voter can.
 *
 * The record is needed because two nodes that cannot reach each other, but can both reach a third,
 * could each truncate a different group's log above the other node. A node may learn of the record
 * late, because a release is permanent and every eligible donor has the released entries. The
 * members' progress reports may also be old, because that only makes a member seem ineligible, and
 * nothing is released while too few seem eligible.
 *
 * A witness has no tables, so "voters" means data voters throughout this file. With two data nodes
 * and a witness, a majority may therefore contain no eligible donor, but only after one data node
 * has fallen behind the witness's log as well (witness.h).
 *
 * With a replication factor, all this concerns only group 1. A replica of another group that lacks
 * truncated entries loads that group's rows again (replicas.c). Its source must have caught up in
 * group 1, and a node copy would replace the source's rows. So group 1's log is retained for most
 * replicas of every group, however long they are absent, as far as the disk allows (retention.h).
 * A leader whose log starts too late for them transfers the group to a voter with a longer one.
 *
 * Until all members support the record, each node decides from the reports that it has received.
 */
#include "donors.h"
#include "witness.h"
#include "node/placement/replicas_internal.h"

#define GIVE_UP_FORMAT 5 /* of WIRE_FORMAT_META */

static uint64_t stored_index(const NodeGroup *g, NdNodeId id)
{
	const GroupPeer *p;

	if (id == g->node->config.self)
		return g->commit < g->durable ? g->commit : g->durable;
	p = node__group_peer((NodeGroup *) g, id, false);
	return p != NULL && p->told ? p->stored : 0;
}

bool node__has_reported(const NodeGroup *g, NdNodeId id)
{
	const GroupPeer *p = node__group_peer((NodeGroup *) g, id, false);

	return id == g->node->config.self || (p != NULL && p->told);
}

static uint64_t max64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

/* Return the highest index at which any member's log starts or is allowed to start. */
static uint64_t highest_first_index(const NodeGroup *g)
{
	uint64_t found = max64(store_first_index(g->node->store, g->id), g->node->meta.given_up[g->id]);

	for (uint32_t i = 0; i < g->n_peers; i++)
		if (g->peers[i].told && g->peers[i].first > found &&
			raft_configuration_find(&g->node->goal, g->peers[i].node) != NULL)
			found = g->peers[i].first;
	return found;
}

static bool is_data_voter(const NodeGroup *g, const RaftMember *m)
{
	return m->role == RAFT_VOTER && !node__is_witness(g->node, m->node);
}

bool node__whole(const Node *n, NdNodeId id)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];

		if (g->certifier != NULL && node__placement(g) == NULL &&
			stored_index(g, id) + 1 < highest_first_index(g))
			return false;
	}
	return true;
}

/* Return the n-th largest of a few values, reordering the array. */
static uint64_t nth_largest(uint64_t *values, uint32_t count, uint32_t n)
{
	for (uint32_t i = 0; i < n; i++)
		for (uint32_t k = i + 1; k < count; k++)
			if (values[k] > values[i])
			{
				uint64_t larger = values[k];

				values[k] = values[i];
				values[i] = larger;
			}
	return values[n - 1];
}

/*
 * Return the last index that half of the remaining voters have, counting only eligible donors. If
 * too few seem to be eligible, any of the others may be so, with a report that is old or missing.
 */
static uint64_t index_on_half_of_voters(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t whole[RAFT_MEMBERS_MAX];
	uint64_t least = UINT64_MAX;
	uint32_t n_whole = 0;
	uint32_t n_voters = 0;

	for (uint32_t i = 0; i < c->n; i++)
	{
		NdNodeId id = c->members[i].node;
		uint64_t stored = stored_index(g, id);

		if (!is_data_voter(g, &c->members[i]) || !node__stays(g, &c->members[i]))
			continue;
		n_voters++;
		least = stored < least ? stored : least;
		if (node__whole(g->node, id) || MUTANT(NODE_GIVE_UP_ALL))
			whole[n_whole++] = stored;
	}
	if (n_voters == 0)
		return 0;
	return 2 * n_whole >= n_voters ? nth_largest(whole, n_whole, (n_voters + 1) / 2) : least;
}

/*
 * Return the last entry of g that most replicas of a placed group have. A replica that seems to need
 * a node copy counts too, because after a crash it reports less than its log has.
 */
static uint64_t index_on_most_replicas(const NodeGroup *g, const GroupPlacement *placed)
{
	uint64_t stored[RAFT_MEMBERS_MAX];
	uint32_t count = 0;

	for (const PlacedReplica *r = placed->replicas; r < placed->replicas + placed->count; r++)
		if (r->votes && (r->stage == PLACED_HELD || r->stage == PLACED_LEAVING))
			stored[count++] = stored_index(g, r->node);
	return count > 0 ? nth_largest(stored, count, count / 2 + 1) : UINT64_MAX;
}

uint64_t node__index_on_placed_groups(const NodeGroup *g)
{
	const Node *n = g->node;
	uint64_t least = UINT64_MAX;

	for (uint32_t i = 0; g->id == 1 && i < n->n_groups; i++)
	{
		const GroupPlacement *placed = node__placement(n->groups[i]);
		uint64_t index = placed != NULL ? index_on_most_replicas(g, placed) : UINT64_MAX;

		least = index < least ? index : least;
	}
	return least;
}

/* Return where a member's log starts, or UINT64_MAX if it has not reported that. */
static uint64_t first_index(const NodeGroup *g, NdNodeId id)
{
	const GroupPeer *p = node__group_peer((NodeGroup *) g, id, false);

	if (id == g->node->config.self)
		return store_first_index(g->node->store, g->id);
	return p != NULL && p->first > 0 ? p->first : UINT64_MAX;
}

NdNodeId node__better_leader_for(NodeGroup *g, NdNodeId follower)
{
	Node *n = g->node;
	const RaftConfiguration *c = raft_configuration(g->raft);
	RaftStatus *status = &n->scratch_status;
	uint64_t first = store_first_index(n->store, g->id);
	uint64_t needed = first;

	if (node__index_on_placed_groups(g) >= first - 1 || !node__has_replicas(n, follower))
		return 0;
	raft_status(g->raft, status);
	for (uint32_t i = 0; i < status->n_peers; i++)
		if (status->peers[i].node == follower)
			needed = status->peers[i].log_end + 1;
	for (uint32_t i = 0; needed < first && i < status->n_peers; i++)
	{
		const RaftPeerStatus *peer = &status->peers[i];
		const RaftMember *m = raft_configuration_find(c, peer->node);

		if (m != NULL && is_data_voter(g, m) && node__connected(n, m->node) && peer->active &&
			peer->match + 1 >= first && first_index(g, m->node) <= needed)
			return m->node;
	}
	return 0;
}

bool node__witness_lacks_needed_entries(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t first = 0;
	uint64_t stored = UINT64_MAX - 1;

	for (uint32_t i = 0; i < c->n; i++)
	{
		const RaftMember *m = &c->members[i];

		if (!node__stays(g, m))
			continue;
		if (node__is_witness(g->node, m->node))
			first = max64(first, first_index(g, m->node));
		else if (m->role == RAFT_VOTER && stored_index(g, m->node) < stored)
			stored = stored_index(g, m->node);
	}
	return stored + 1 < first;
}

void node__hear_cuts(const NodeGroup *g)
{
	NodeGroup *meta = g->node->groups[0];

	/* The leader of group 0 may have a record to write. */
	if (meta->leads)
		node__wake(meta);
}

/* The last entry that all voters have. */
static uint64_t index_on_all_voters(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t least = UINT64_MAX;

	for (uint32_t i = 0; i < c->n; i++)
		if (is_data_voter(g, &c->members[i]) && stored_index(g, c->members[i].node) < least)
			least = stored_index(g, c->members[i].node);
	return least == UINT64_MAX ? 0 : least;
}

/*
 * The last entry that some ready replica of a placed group has. Other replicas are loaded from it.
 * Once a wanted replica is HELD, the leaving ones may be released, and so no longer count.
 */
static uint64_t index_on_ready_replica(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	PlacedStage stage = PLACED_LEAVING;
	uint64_t highest = 0;

	if (!node__knows_placement(g))
		return 0;
	for (uint32_t i = 0; i < placed->count; i++)
		if (placed->replicas[i].stage == PLACED_HELD)
			stage = PLACED_HELD;
	for (uint32_t i = 0; i < placed->count; i++)
		if (placed->replicas[i].stage == stage &&
			node__reported_state(g, placed->replicas[i].node) == REPLICA_READY)
			highest = max64(highest, stored_index(g, placed->replicas[i].node));
	return highest;
}

uint64_t node__agreed_cut(NodeGroup *g, uint64_t wanted)
{
	uint64_t agreed;

	if (MUTANT(NODE_CUT_ALONE))
		return wanted;
	if (node__placement(g) != NULL)
	{
		g->cuts = 0;
		agreed = index_on_ready_replica(g) + 1;
		return wanted > agreed ? agreed : wanted;
	}
	if (node_format(g->node, WIRE_FORMAT_META) < GIVE_UP_FORMAT)
		agreed = index_on_half_of_voters(g) + 1;
	else
		agreed = max64(index_on_all_voters(g) + 1, g->node->meta.given_up[g->id]);
	/* Ask the leader of group 0 to release more, through gossip. */
	g->cuts = wanted > agreed ? wanted : 0;
	if (g->cuts > 0)
	{
		g->gossip_due = true;
		node__hear_cuts(g);
	}
	return wanted > agreed ? agreed : wanted;
}

/* Return the highest index at which any member wants to truncate this log. */
static uint64_t wanted_cut(const NodeGroup *g)
{
	uint64_t wanted = g->cuts;

	for (uint32_t i = 0; i < g->n_peers; i++)
		if (raft_configuration_find(&g->node->goal, g->peers[i].node) != NULL)
			wanted = max64(wanted, g->peers[i].cuts);
	return wanted;
}

/*
 * Release everything that half of the voters have, even if less was requested. This avoids writing
 * a record for every entry.
 */
void node__give_up(const Node *n, WireMeta *m)
{
	if (m->formats.newest[WIRE_FORMAT_META] < GIVE_UP_FORMAT || !node__copies(n))
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		uint64_t *given_up = &m->given_up[g->certifier != NULL ? g->id : 0];
		uint64_t wanted = g->certifier != NULL && node__placement(g) == NULL ? wanted_cut(g) : 0;
		uint64_t had;

		if (wanted <= *given_up || wanted <= index_on_all_voters(g) + 1)
			continue;
		had = index_on_half_of_voters(g) + 1;
		if (had <= *given_up || (had < wanted && had - *given_up < n->config.checkpoint_every))
			continue;
		/* Release only one group, because this record changes which members are eligible. */
		*given_up = had;
		return;
	}
}
