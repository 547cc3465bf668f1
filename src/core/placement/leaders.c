/*
 * leaders.c: plans the leaders of the data groups (leaders.h).
 */
#include "leaders.h"

#define GROUP_LOAD 2 /* the busy node starts with half of this, which only breaks ties */

static uint32_t count_nodes(uint64_t set)
{
	return (uint32_t) __builtin_popcountll(set);
}

/* The position wraps around. */
static uint32_t node_at(uint64_t set, uint32_t position)
{
	if (set == 0)
		return LEADER_NONE;
	for (position %= count_nodes(set); position > 0; position--)
		set &= set - 1;
	return (uint32_t) __builtin_ctzll(set);
}

void leaders_choose_by_id(LeaderPlan *plan)
{
	for (uint32_t group = PLACEMENT_FIRST_GROUP; group <= plan->last_group; group++)
		plan->leaders[group] = (uint8_t) node_at(plan->candidates[group], group);
}

/*
 * Search breadth first for a node that should take load from `source`, and return it or LEADER_NONE.
 * Each node of the chain would take over the group via[node].
 */
static uint32_t find_chain(const LeaderPlan *plan, const uint32_t *loads, uint32_t source,
						   uint32_t *via)
{
	uint64_t seen = leaders_bit(source);

	for (uint64_t expanded = 0; expanded != seen;)
	{
		expanded = seen;
		for (uint32_t group = PLACEMENT_FIRST_GROUP; group <= plan->last_group; group++)
			while ((expanded & leaders_bit(plan->leaders[group])) != 0 &&
				   (plan->candidates[group] & ~seen) != 0)
			{
				uint32_t node = node_at(plan->candidates[group] & ~seen, 0);

				seen |= leaders_bit(node);
				via[node] = group;
				if (loads[node] + GROUP_LOAD < loads[source])
					return node;
			}
	}
	return LEADER_NONE;
}

static bool relieve_node(LeaderPlan *plan, uint32_t *loads, uint32_t source)
{
	uint32_t via[RAFT_MEMBERS_MAX + 1] = {0};
	uint32_t node = find_chain(plan, loads, source, via);

	if (node == LEADER_NONE)
		return false;
	loads[source] -= GROUP_LOAD;
	loads[node] += GROUP_LOAD;
	while (node != source)
	{
		uint32_t giver = plan->leaders[via[node]];

		plan->leaders[via[node]] = (uint8_t) node;
		node = giver;
	}
	return true;
}

/* This ends, because each chain lowers the sum of the squares of the loads. */
bool leaders_even_out(LeaderPlan *plan, uint32_t busy_node)
{
	uint32_t loads[RAFT_MEMBERS_MAX + 1] = {0};
	uint32_t passes = 0;

	loads[busy_node] = GROUP_LOAD / 2;
	for (uint32_t group = PLACEMENT_FIRST_GROUP; group <= plan->last_group; group++)
		loads[plan->leaders[group]] += GROUP_LOAD;
	for (bool improved = true; improved; passes++)
	{
		improved = false;
		for (uint32_t node = 0; node < RAFT_MEMBERS_MAX; node++)
			improved |= loads[node] > GROUP_LOAD && relieve_node(plan, loads, node);
	}
	return passes > 1;
}

uint32_t leaders_first_available(const LeaderPlan *plan, uint32_t group, uint64_t available)
{
	uint32_t node = plan->leaders[group];
	uint64_t left = plan->candidates[group];
	uint32_t position = 0;

	if ((available & leaders_bit(node)) != 0)
		return node;
	for (uint32_t other = PLACEMENT_FIRST_GROUP; other < group; other++)
		position += plan->leaders[other] == node;
	while (node != LEADER_NONE && (available & leaders_bit(node)) == 0)
	{
		left &= ~leaders_bit(node);
		node = node_at(left, position);
	}
	return node;
}
