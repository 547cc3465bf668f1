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
 * 3. A multi-group commit gets its missing OUTCOMEs, in the order of the decisions, if all its
 *    MARKERs are here. Otherwise none of it is delivered, nor is anything that follows an OUTCOME of it.
 */
#include "../../core/sequencer/sequencer_int.h"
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

/* ---- missing OUTCOMEs ---- */

static bool lacks_only_outcome(const NodeGroup *g, const DecidedCommit *c)
{
	return g != NULL && node__ready(g) && g->delivered == store_last_index(g->node->store, g->id) &&
		   certifier_decision(g->certifier) < c->decision &&
		   certifier_is_prepared(g->certifier, c->txn);
}

static bool can_complete(const Node *n, const DecidedCommit *c)
{
	for (uint32_t i = 0; i < c->group_count; i++)
	{
		const NodeGroup *g = node__group(n, c->groups[i]);

		if (!lacks_only_outcome(g, c) && (g == NULL || !g->held || g->held_decision != c->decision))
			return false;
	}
	return true;
}

static NdStatus describe_held_commit(const NodeGroup *g, DecidedCommit *out)
{
	RaftEntry entry;
	EntryHeader header;
	uint32_t count = 0;
	NdStatus status = store_entries(g->node->store, g->id, g->delivered + 1, g->delivered + 2, 1,
									&entry, 1, &count);

	if (status != ND_OK || count == 0)
		return ND_BUSY;
	status = entry_decode(entry.payload->data, entry.payload->len, &header);
	if (status == ND_OK)
	{
		*out = (DecidedCommit){header.txn, header.position, header.decision, header.n_groups, {0}};
		entry_groups(&header, out->groups);
	}
	nd_blob_unref(entry.payload);
	return status;
}

/* The sequencer may have forgotten a commit whose OUTCOME is in a log, and may know one that is in none. */
static NdStatus find_first_commit(const Node *n, DecidedCommit *first)
{
	*first = (DecidedCommit){.decision = UINT64_MAX};
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		DecidedCommit other;

		if (g->certifier == NULL || n->sequencer == NULL)
			continue;
		if (g->held && g->held_decision != 0 && g->held_decision <= first->decision &&
			describe_held_commit(g, first) != ND_OK)
			return ND_BUSY;
		for (const SeqTxn *t = node__next_commit(g, certifier_decision(g->certifier));
			 t != NULL && t->decision < first->decision; t = node__next_commit(g, t->decision))
		{
			node__describe_commit(t, &other);
			if (can_complete(n, &other))
				*first = other;
		}
	}
	return first->group_count > 0 && can_complete(n, first) ? ND_OK : ND_NOTFOUND;
}

/* Call this when no group can advance. Returns false if no transaction can be completed. */
static bool complete_next_commit(Node *n)
{
	DecidedCommit commit;
	NdStatus status = find_first_commit(n, &commit);

	for (uint32_t i = 0; status == ND_OK && i < commit.group_count; i++)
	{
		NodeGroup *g = node__group(n, commit.groups[i]);

		if (lacks_only_outcome(g, &commit))
		{
			node__wake(g);
			(void) node__append_outcome(g, &commit);
		}
	}
	return status != ND_NOTFOUND;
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
	n->abandonment.is_done =
		is_done && left_count == n->abandonment.left_count && !complete_next_commit(n);
	n->abandonment.left_count = left_count;
}

NodeAbandonment node_abandonment(const Node *n)
{
	return n->abandonment;
}
