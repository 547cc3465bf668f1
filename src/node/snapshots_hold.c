/*
 * snapshots_hold.c: a replica's side of cluster snapshots: it answers, and keeps the holds.
 *
 * Invariants:
 * 1. A hold begins before the commit indexes of its answer are read.
 * 2. A repeated question gets the same hold, or a new ID if the first hold has ended.
 */
#include "snapshots_internal.h"

#include <string.h>

#include "node/placement/sequencer_members.h"

#define HOLD_TIMEOUTS                                                                              \
	20 /* election timeouts without a message, after which an asker has vanished */

static uint64_t expiry_tick(const Node *n)
{
	return n->tick + (uint64_t) HOLD_TIMEOUTS * n->config.election_ticks;
}

/* Renew the asker's holds that are in its list, and end the others. Both lists mostly ascend. */
static void keep_listed_holds(NodeSnapshots *s, NdNodeId asker, uint32_t incarnation,
							  const NdReader *list, uint64_t count)
{
	NdReader r = *list;
	uint64_t left = count;
	uint64_t listed = 0;
	uint32_t kept = 0;

	for (uint32_t i = 0; i < s->n_holds; i++)
	{
		HoldEntry *entry = &s->holds[i];

		if (entry->asker == asker && entry->incarnation < incarnation)
			continue;
		if (entry->asker == asker && entry->incarnation == incarnation)
		{
			if (listed > entry->number)
			{
				r = *list;
				left = count;
				listed = 0;
			}
			for (; listed < entry->number && left > 0; left--)
				listed = nd_read_varint(&r);
			if (listed != entry->number)
				continue;
			entry->expiry_tick = expiry_tick(s->node);
		}
		s->holds[kept++] = *entry;
	}
	s->n_holds = kept;
}

/* Returns NULL if there is no room for another hold. */
static const SnapshotHold *find_or_begin_hold(NodeSnapshots *s, NdNodeId asker,
											  uint32_t incarnation, uint64_t number)
{
	HoldEntry *entry;

	for (uint32_t i = 0; i < s->n_holds; i++)
	{
		entry = &s->holds[i];
		if (entry->asker == asker && entry->incarnation == incarnation && entry->number == number)
			return &entry->hold;
	}
	if (s->n_holds == s->cap_holds)
	{
		uint32_t capacity = s->cap_holds > 0 ? 2 * s->cap_holds : 16;

		if (capacity > SNAPSHOT_HOLDS_MAX)
			return NULL;
		entry = nd_realloc(s->holds, capacity * sizeof(HoldEntry));
		if (entry == NULL)
			return NULL;
		s->holds = entry;
		s->cap_holds = capacity;
	}
	entry = &s->holds[s->n_holds++];
	*entry = (HoldEntry){{.id = ++s->last_hold}, asker, incarnation, number, expiry_tick(s->node)};
	s->host.begin_hold(s->host.ctx, &entry->hold);
	return &entry->hold;
}

static void put_leadership(NdBuf *answer, const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);

	nd_buf_varint(answer, raft_commit_bound(g->raft));
	nd_buf_varint(answer, c->n);
	for (uint32_t i = 0; i < c->n; i++)
	{
		const RaftMember *m = &c->members[i];

		nd_buf_varint(answer, m->node);
		nd_buf_varint(answer, (m->role == RAFT_VOTER ? MEMBER_VOTES : 0) |
								  (c->joint && m->in_old ? MEMBER_VOTED : 0));
	}
}

static void put_group(NodeSnapshots *s, NdBuf *answer, NodeGroup *g, uint64_t ask_flags)
{
	bool is_data = g->certifier != NULL;
	bool leads = raft_leads(g->raft) != 0;
	bool ready = is_data && !s->node->config.witness && s->host.is_ready(s->host.ctx, g->id);
	RaftStatus status;

	raft_status(g->raft, &status);
	if (status.term == 0)
		return;
	if (ask_flags & ASK_WAKE)
		node__wake(g);
	nd_buf_varint(answer, g->id);
	nd_buf_varint(answer, (ready ? GROUP_READY : 0) | (leads ? GROUP_LEADS : 0));
	nd_buf_varint(answer, status.term);
	/* After a restart, the tables can be ahead of what this replica knows to be committed. */
	nd_buf_varint(answer, status.commit > g->applied_start ? status.commit : g->applied_start);
	nd_buf_varint(answer, is_data ? certifier_decision(g->certifier) : 0);
	if (leads)
		put_leadership(answer, g);
}

bool snapshots__serve(NodeSnapshots *s, NdNodeId from, uint64_t kind, NdReader *r, NdBuf *answer)
{
	Node *n = s->node;
	uint32_t incarnation = (uint32_t) nd_read_varint(r);
	uint64_t count = nd_read_varint(r);
	NdReader list = *r;
	const SnapshotHold *hold = NULL;
	uint64_t number;
	uint64_t flags;

	for (uint64_t i = 0; i < count && !r->failed; i++)
		(void) nd_read_varint(r);
	if (r->failed)
		return false;
	keep_listed_holds(s, from, incarnation, &list, count);
	if (kind != SNAPSHOT_ASK)
		return false;
	number = nd_read_varint(r);
	flags = nd_read_varint(r);
	if (r->failed)
		return false;
	if (!(flags & ASK_SEQUENCER) && !n->config.witness)
		hold = find_or_begin_hold(s, from, incarnation, number);
	nd_buf_varint(answer, SNAPSHOT_ANSWER);
	nd_buf_varint(answer, incarnation);
	nd_buf_varint(answer, number);
	nd_buf_varint(answer, flags);
	nd_buf_varint(answer, n->config.incarnation);
	nd_buf_varint(answer, hold != NULL ? hold->id : 0);
	nd_buf_varint(answer, hold != NULL ? hold->ticket : 0);
	/* A node whose disk may have been rolled back can have forgotten a term. */
	if (n->failed != ND_OK || n->recalling)
		return true;
	for (uint32_t i = 0; i < ENTRY_GROUPS_MAX && nd_reader_left(r) > 0 && !r->failed; i++)
	{
		NodeGroup *g = node__group(n, (NdGroupId) nd_read_varint(r));

		if (g != NULL && g->id != ND_GROUP_META && g->stopped == NULL && !node__installing(g) &&
			!node__is_mirrored(g))
			put_group(s, answer, g, flags);
	}
	return true;
}

void snapshots__expire_holds(NodeSnapshots *s)
{
	uint32_t kept = 0;

	for (uint32_t i = 0; i < s->n_holds; i++)
		if (s->holds[i].expiry_tick > s->node->tick)
			s->holds[kept++] = s->holds[i];
	s->n_holds = kept;
}

const SnapshotHold *node_snapshots_oldest_hold(const NodeSnapshots *s)
{
	return s->n_holds > 0 ? &s->holds[0].hold : NULL;
}

void node_snapshots_drop_oldest_hold(NodeSnapshots *s)
{
	if (s->n_holds > 0)
		memmove(s->holds, s->holds + 1, --s->n_holds * sizeof(HoldEntry));
}
