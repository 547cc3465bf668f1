/*
 * donors.c: which members lack nothing that was cut.
 *
 * A copy of another node's server brings the tables of all data groups at once (copy_checkpoint.h). So it is
 * not enough that each group's entries are on some node: one node must have everything. A member is
 * whole when in no data group anybody's log begins, or may begin, above what it needs next: it has
 * the rest, or gets it from the logs.
 *
 * Invariant: at least half of a data group's voters that stay are whole. So every majority has one
 * that the others can be copied from, whichever nodes are lost.
 *
 * Who keeps it:
 * 1. What some voter lacks is cut only when the cluster has given it up: group 0's record says so
 *    (WireMeta.given_up). Its leader writes there, one group after the other, what half of the
 *    voters have, those first that are whole. A majority has what is committed, so this holds up a
 *    cut only while different members lag in different groups.
 * 2. member.c lets a whole voter go, or lose its vote, when at least half of those that stay are
 *    whole: the others get their copies first. Who is out of reach gives no copies: he goes when one
 *    that stays can.
 *
 * Why a record: nodes that do not hear each other, though a third one hears both, would cut the logs
 * of two groups, each above the other. It may be heard late, for what is given up stays so, and who
 * is counted as whole has all of that. What members tell of themselves may be old, too: they have no
 * less than that.
 *
 * As long as some members do not know such records each node judges by what it has heard.
 */
#include "donors.h"

#define GIVE_UP_FORMAT 5 /* of WIRE_FORMAT_META */

static uint64_t stored(const NodeGroup *g, NdNodeId id)
{
	const GroupPeer *p;

	if (id == g->node->config.self)
		return g->commit < g->durable ? g->commit : g->durable;
	p = node__group_peer((NodeGroup *) g, id, false);
	return p != NULL && p->told ? p->stored : 0;
}

static uint64_t max64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

/* The first entry of the shortest log that is known, or that there may be. */
static uint64_t first(const NodeGroup *g)
{
	uint64_t found = max64(store_first_index(g->node->store, g->id), g->node->meta.given_up[g->id]);

	for (uint32_t i = 0; i < g->n_peers; i++)
		if (g->peers[i].told && g->peers[i].first > found &&
			raft_configuration_find(&g->node->goal, g->peers[i].node) != NULL)
			found = g->peers[i].first;
	return found;
}

bool node__whole(const Node *n, NdNodeId id)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];

		if (g->certifier != NULL && stored(g, id) + 1 < first(g))
			return false;
	}
	return true;
}

/* The n-th largest; they are few. */
static uint64_t nth(uint64_t *values, uint32_t count, uint32_t n)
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

/* The last entry that half of the voters that stay have, those first that are whole. */
static uint64_t half_has(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t whole[RAFT_MEMBERS_MAX];
	uint64_t others[RAFT_MEMBERS_MAX];
	uint32_t n_whole = 0;
	uint32_t n_others = 0;
	uint32_t half;
	uint64_t rest;
	uint64_t all;

	for (uint32_t i = 0; i < c->n; i++)
	{
		NdNodeId id = c->members[i].node;

		if (c->members[i].role != RAFT_VOTER || !node__stays(g, &c->members[i]))
			continue;
		if (node__whole(g->node, id) || MUTANT(NODE_GIVE_UP_ALL))
			whole[n_whole++] = stored(g, id);
		else
			others[n_others++] = stored(g, id);
	}
	half = (n_whole + n_others + 1) / 2;
	if (half == 0)
		return 0;
	if (n_whole >= half)
		return nth(whole, n_whole, half);
	rest = nth(others, n_others, half - n_whole);
	all = n_whole > 0 ? nth(whole, n_whole, n_whole) : rest;
	return all < rest ? all : rest;
}

void node__hear_cuts(const NodeGroup *g)
{
	NodeGroup *meta = g->node->groups[0];

	/* its leader has a record to write */
	if (meta->leads)
		node__wake(meta);
}

/* The last entry that all voters have. */
static uint64_t all_have(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t least = UINT64_MAX;

	for (uint32_t i = 0; i < c->n; i++)
		if (c->members[i].role == RAFT_VOTER && stored(g, c->members[i].node) < least)
			least = stored(g, c->members[i].node);
	return least == UINT64_MAX ? 0 : least;
}

uint64_t node__agreed_cut(NodeGroup *g, uint64_t wanted)
{
	uint64_t agreed;

	if (MUTANT(NODE_CUT_ALONE))
		return wanted;
	if (node_format(g->node, WIRE_FORMAT_META) < GIVE_UP_FORMAT)
		agreed = half_has(g) + 1;
	else
		agreed = max64(all_have(g) + 1, g->node->meta.given_up[g->id]);
	/* the leader of group 0 is told */
	g->cuts = wanted > agreed ? wanted : 0;
	if (g->cuts > 0)
	{
		g->gossip_due = true;
		node__hear_cuts(g);
	}
	return wanted > agreed ? agreed : wanted;
}

/* The farthest that any member would cut this log. */
static uint64_t wanted_cut(const NodeGroup *g)
{
	uint64_t wanted = g->cuts;

	for (uint32_t i = 0; i < g->n_peers; i++)
		if (raft_configuration_find(&g->node->goal, g->peers[i].node) != NULL)
			wanted = max64(wanted, g->peers[i].cuts);
	return wanted;
}

/*
 * All that half of the voters have, though less was asked for: so there is one record for as much
 * log as is kept, not one for each entry.
 */
void node__give_up(const Node *n, WireMeta *m)
{
	if (m->formats.newest[WIRE_FORMAT_META] < GIVE_UP_FORMAT || !node__copies(n))
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		uint64_t *given_up = &m->given_up[g->certifier != NULL ? g->id : 0];
		uint64_t wanted = g->certifier != NULL ? wanted_cut(g) : 0;
		uint64_t had;

		if (wanted <= *given_up || wanted <= all_have(g) + 1)
			continue;
		had = half_has(g) + 1;
		if (had <= *given_up || (had < wanted && had - *given_up < n->config.checkpoint_every))
			continue;
		/* who is whole then is known when this stands in the log */
		*given_up = had;
		return;
	}
}
