/*
 * subsets_leaders.c: checks that the leaders of a healthy cluster spread out by themselves, and then
 * stay where they are (subsets.h).
 */
#include "subsets.h"

#define QUIET_TICKS (10 * SUBSETS_ELECTION)

static bool leads(const Server *s, NdGroupId group)
{
	return s->node != NULL && raft_is_leader(node_raft(s->node, group));
}

/* The spread is the best possible if no chain of transfers ends at a node with two groups less. */
static bool is_even(const World *w)
{
	uint32_t counts[SUBSETS_NODES_MAX + 1] = {0};
	uint64_t reaches[SUBSETS_NODES_MAX + 1] = {0};

	for (NdNodeId id = 1; id <= w->last_id; id++)
		for (NdGroupId g = 2; g <= w->groups; g++)
		{
			const RaftConfiguration *c;

			if (!leads(&w->servers[id], g))
				continue;
			counts[id]++;
			c = raft_configuration(node_raft(w->servers[id].node, g));
			for (uint32_t i = 0; i < c->n; i++)
				reaches[id] |= (uint64_t) (c->members[i].role == RAFT_VOTER) << c->members[i].node;
		}
	for (NdNodeId via = 1; via <= w->last_id; via++)
		for (NdNodeId id = 1; id <= w->last_id; id++)
			if (reaches[id] >> via & 1)
				reaches[id] |= reaches[via];
	for (NdNodeId from = 1; from <= w->last_id; from++)
		for (NdNodeId to = 1; to <= w->last_id; to++)
			if ((reaches[from] >> to & 1) && counts[from] > counts[to] + 1)
				return false;
	return true;
}

static uint64_t sum_terms(const World *w)
{
	uint64_t sum = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		for (NdGroupId g = 1; g <= w->groups; g++)
			if (leads(&w->servers[id], g))
				sum += raft_leads(node_raft(w->servers[id].node, g));
	return sum;
}

void world_check_leaders(World *w)
{
	uint64_t deadline = w->tick + SUBSETS_PATIENCE;

	while (!w->failed)
	{
		uint64_t terms = sum_terms(w);

		for (int i = 0; i < QUIET_TICKS; i++)
			world_tick(w);
		if (is_even(w) && terms == sum_terms(w))
			return;
		if (w->tick >= deadline)
			world_fail(w, "spread", "the leaders %s", is_even(w) ? "keep moving" : "stay uneven");
	}
}
