/*
 * abandon.c: lets the last node of a lost cluster deliver everything in its data groups' logs.
 *
 * A follower learns only later that an entry is committed, so the end of its log can hold
 * acknowledged commits. No leader will confirm them any more, and the node commits them itself.
 *
 * Invariants:
 * 1. An abandoned node sends and receives nothing, because its commits may contradict those of a
 *    majority that returns. The host keeps that true across restarts.
 * 2. Only data groups are committed. A record in group 0 could drop rows or replicas.
 * 3. Delivery keeps its usual order, so no transaction is applied in part or before its
 *    predecessors. An entry that depends on a missing one stays undelivered, like all later ones of
 *    its group.
 */
#include "recovery_internal.h"

void node_abandon(Node *n)
{
	n->abandonment.has_begun = true;
}

/* Returns whether the group has delivered all that it can, unless another group advances. */
static bool commit_group(NodeGroup *g, uint64_t last_index)
{
	if (g->stopped != NULL)
		return true;
	if (g->commit >= last_index)
		return g->delivered >= last_index || (g->held && g->awaits_group);
	node__wake(g);
	if (node__ready(g))
		(void) node__append_and_commit(g, NULL);
	return false;
}

void node__abandon_ticks(Node *n)
{
	uint64_t left_count = 0;
	bool is_done = true;

	if (!n->abandonment.has_begun)
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];
		uint64_t last_index = store_last_index(n->store, g->id);

		if (g->certifier == NULL || node__rows_state(g) != REPLICA_READY)
			continue;
		is_done &= commit_group(g, last_index);
		left_count += last_index - g->delivered;
	}
	/* A group may not have noticed yet that the one it waits for has advanced. */
	n->abandonment.is_done = is_done && left_count == n->abandonment.left_count;
	n->abandonment.left_count = left_count;
}

NodeAbandonment node_abandonment(const Node *n)
{
	return n->abandonment;
}
