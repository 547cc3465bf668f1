/*
 * leaders.h: plans a leader for each data group from 2 up, so that the nodes lead equally many.
 * A node is a number below RAFT_MEMBERS_MAX, and a set of nodes has one bit for each.
 *
 * Invariants:
 * 1. The same input gives the same plan, so the nodes agree on it without a message.
 * 2. No choice among the candidates is more even. That holds once no chain of transfers leads from
 *    a node to one with two groups less (Harvey et al., "Semi-matchings for bipartite graphs and
 *    load balancing").
 * 3. A group's order of succession does not depend on which nodes are available.
 */
#ifndef ND_PLACEMENT_LEADERS_H
#define ND_PLACEMENT_LEADERS_H

#include "placement.h"

#define LEADER_NONE RAFT_MEMBERS_MAX

static_assert(LEADER_NONE < 64, "a set of nodes fits into 64 bits");

typedef struct LeaderPlan
{
	uint32_t last_group;
	uint64_t candidates[PLACEMENT_LAST_GROUP + 1];
	uint8_t leaders[PLACEMENT_LAST_GROUP + 1]; /* LEADER_NONE if a group has no candidate */
} LeaderPlan;

static inline uint64_t leaders_bit(uint32_t node)
{
	return UINT64_C(1) << node;
}

/* Give each group the candidate that its ID selects, as release 0.6 does. */
void leaders_choose_by_id(LeaderPlan *plan);

/*
 * Even the plan out, and return whether that has changed it. If the shares must differ, `busy_node`
 * gets a smaller one.
 */
bool leaders_even_out(LeaderPlan *plan, uint32_t busy_node);

/*
 * Return the first available candidate in the group's order of succession, or LEADER_NONE. The order
 * begins with the planned leader, and the groups of one leader continue with different candidates.
 */
uint32_t leaders_first_available(const LeaderPlan *plan, uint32_t group, uint64_t available);

#endif
