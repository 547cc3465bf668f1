/*
 * voters.c: chooses which members vote. Commits wait for a majority of the voters, so a large
 * cluster is faster if only 3, 5 or 7 members vote and the rest are learners.
 *
 * The meta record holds the desired number of voters. The leader of group 0 marks the other members
 * as learners in its configuration, and every group follows (member.c). The choice is not stored;
 * it is derived from the current voters and from which members are connected.
 *
 * Invariants:
 * 1. A connected voter keeps its vote. Members that join or return displace no voter.
 * 2. A voter that is absent for AWAY_MS loses its vote to a connected learner, if there is one.
 * 3. A group never demotes a voter that it needs for its quorum (member.c, invariant 4).
 */
#include "node_internal.h"

#define AWAY_MS 300000

bool node__learns(const RaftMember *m)
{
	WireMember w;

	return wire_member_from_raft(m, &w) == ND_OK && w.learns;
}

/* Members with a lower rank become voters first. */
static int voter_rank(const Node *n, const RaftMember *m, const WireMember *w)
{
	const NodePeer *p = node__peer(n, m->node);
	bool here = m->node == n->config.self || node__connected(n, m->node);
	bool away = !here && (p == NULL || (n->tick - p->down_tick) * n->config.tick_ms >= AWAY_MS);

	if (w->leaving)
		return 5;
	if (!w->learns)
		return away ? 2 : 0;
	if (!here || node__is_drained(n, m))
		return 4;
	return p != NULL && !p->health.said.ready ? 3 : 1;
}

bool node__choose_voters(Node *n)
{
	NodeGroup *g = n->groups[0];
	const RaftConfiguration *c = raft_configuration(g->raft);
	int places[RAFT_MEMBERS_MAX];
	WireMember w;

	for (uint32_t i = 0; i < c->n; i++)
		places[i] = wire_member_from_raft(&c->members[i], &w) == ND_OK
						? voter_rank(n, &c->members[i], &w)
						: 0;
	for (uint32_t i = 0; i < c->n; i++)
	{
		uint32_t before = 0;
		bool learns;

		if (places[i] == 5 || wire_member_from_raft(&c->members[i], &w) != ND_OK)
			continue;
		for (uint32_t k = 0; k < c->n; k++)
			before += places[k] < places[i] || (places[k] == places[i] && k < i);
		learns = n->meta.voters > 0 && before >= n->meta.voters;
		if (learns == w.learns)
			continue;
		w.learns = learns;
		return node__put_member(n, &w) == ND_OK;
	}
	return false;
}
