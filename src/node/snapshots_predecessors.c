/*
 * snapshots_predecessors.c: makes a cluster snapshot contain the predecessors of its entries.
 *
 * The groups answer a round at different moments, so one cut can have a session's commit while
 * another lacks the session's earlier one. The asker therefore asks a holder of each group for the
 * predecessors up to the cut, raises the other cuts to them, and asks again for those that it raised.
 *
 * Invariants:
 * 1. A predecessor of an entry in a cut was committed before the sequencer was confirmed, because a
 *    session reads the entry's group before it proposes (predecessors.h, invariant 1). So the raising
 *    ends, and never passes an OUTCOME whose decision the snapshot lacks.
 * 2. Only a holder's answer counts, and only from the incarnation that began the hold. Another
 *    replica may have skipped the entries of this round.
 * 3. A group that is not checked within half an election timeout is left out of the snapshot.
 * 4. A session makes that read only if its node knows of a replication factor. While some node may
 *    not, a round fails if a cut is raised after the decisions are known, and the host repeats it.
 */
#include "snapshots_round.h"

#include "predecessors.h"
#include "node/placement/replicas_internal.h"

#define REPEAT_TICKS 2

/* ---- the replica ---- */

static void put_cut(NdBuf *out, uint64_t group, uint64_t index, uint64_t decision)
{
	nd_buf_varint(out, group);
	nd_buf_varint(out, index);
	nd_buf_varint(out, decision);
}

bool snapshots__serve_check(NodeSnapshots *s, NdReader *r, NdBuf *answer)
{
	uint64_t highest[ENTRY_GROUPS_MAX + 1] = {0};
	uint32_t count = 0;
	NdBuf cuts;

	nd_buf_varint(answer, SNAPSHOT_CHECKED);
	nd_buf_varint(answer, nd_read_varint(r));
	nd_buf_varint(answer, nd_read_varint(r));
	nd_buf_varint(answer, s->node->config.incarnation);
	nd_buf_init(&cuts);
	for (uint32_t i = 0; i < ENTRY_GROUPS_MAX && nd_reader_left(r) > 0 && !r->failed; i++)
	{
		const NodeGroup *g = node__group(s->node, (NdGroupId) nd_read_varint(r));
		uint64_t index = nd_read_varint(r);
		uint64_t decision = nd_read_varint(r);

		if (g == NULL || g->certifier == NULL ||
			!node__predecessors_up_to(g, index, decision, highest))
			continue;
		put_cut(&cuts, g->id, index, decision);
		count++;
	}
	nd_buf_varint(answer, count);
	if (count > 0)
		nd_buf_bytes(answer, cuts.data, cuts.len);
	answer->failed |= cuts.failed;
	nd_buf_free(&cuts);
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
	{
		if (highest[group] == 0)
			continue;
		nd_buf_varint(answer, group);
		nd_buf_varint(answer, highest[group]);
	}
	return !r->failed;
}

/* ---- the asker ---- */

/* A member that has been silent since this node started must not make every round unsafe. */
bool snapshots__sessions_read_first(const Node *n)
{
	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		NdNodeId member = n->goal.members[i].node;
		const ReplicaReport *report = node__report_of(n, member);

		if (report != NULL ? !report->partial : node__connected(n, member))
			return false;
	}
	return true;
}

void round__take_predecessors(NodeSnapshots *s, Round *round, uint64_t from, NdReader *r)
{
	NodeSnapshot *snapshot = &round->snapshot;

	if (nd_read_varint(r) != snapshot->holders[__builtin_ctzll(from)].incarnation)
		return;
	for (NdGroupId group = 1; group <= snapshot->n_groups; group++)
		round->checks[group].asked &= ~from;
	for (uint64_t left = nd_read_varint(r); left > 0 && !r->failed; left--)
	{
		uint64_t group = nd_read_varint(r);
		Check check = {.index = nd_read_varint(r)};

		check.decision = nd_read_varint(r);
		if (r->failed || group == 0 || group > snapshot->n_groups ||
			check.index != snapshot->cuts[group].index ||
			check.decision != snapshot->cuts[group].decision)
			continue;
		round->checks[group] = check;
		s->unchecked[group] = false;
	}
	while (nd_reader_left(r) > 0 && !r->failed)
	{
		uint64_t group = nd_read_varint(r);
		uint64_t index = nd_read_varint(r);

		if (r->failed || group > snapshot->n_groups || snapshot->cuts[group].index == 0 ||
			snapshot->cuts[group].index >= index)
			continue;
		snapshot->cuts[group].index = index;
		round->may_be_torn |= round->has_decisions && !(round->sessions_read_first &&
														snapshots__sessions_read_first(s->node));
	}
}

/* A group without a holder cannot be read under the snapshot. */
static bool is_readable(const SnapshotCut *cut)
{
	return cut->index != 0 && cut->holders != 0;
}

static bool needs_check(const Round *round, NdGroupId group)
{
	const SnapshotCut *cut = &round->snapshot.cuts[group];
	const Check *check = &round->checks[group];

	return is_readable(cut) && (check->index != cut->index || check->decision != cut->decision);
}

static bool is_complete(const Round *round)
{
	uint32_t readable = 0;
	bool is_checked = true;

	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
	{
		readable += is_readable(&round->snapshot.cuts[group]);
		is_checked &= !needs_check(round, group);
	}
	return is_checked || readable < 2;
}

/* The holders to ask now. The leader reaches a cut first, so the others are asked only later. */
static uint64_t choose_holders(NodeSnapshots *s, Round *round, NdGroupId group)
{
	const Node *n = s->node;
	SnapshotCut *cut = &round->snapshot.cuts[group];
	Check *check = &round->checks[group];
	uint64_t leader = cut->holders & round->tallies[group].leader;

	if (check->deadline_tick == 0)
	{
		check->repeat_tick = n->tick + REPEAT_TICKS;
		check->deadline_tick =
			n->tick + 1 + (s->unchecked[group] ? REPEAT_TICKS : n->config.election_ticks / 2);
	}
	if (n->tick >= check->deadline_tick)
	{
		s->unchecked[group] = true;
		*cut = (SnapshotCut){0};
		return 0;
	}
	if (n->tick >= check->repeat_tick)
	{
		check->repeat_tick = n->tick + REPEAT_TICKS;
		return check->asked = cut->holders;
	}
	if (check->asked != 0)
		return 0;
	return check->asked = leader != 0 ? leader : cut->holders;
}

/* `holders` has, for each group, the set of nodes to ask. */
static void ask_holder(NodeSnapshots *s, const Round *round, const uint64_t *holders, int position)
{
	const NodeSnapshot *snapshot = &round->snapshot;
	NdBuf message;

	nd_buf_init(&message);
	nd_buf_varint(&message, SNAPSHOT_CHECK);
	nd_buf_varint(&message, s->node->config.incarnation);
	nd_buf_varint(&message, snapshot->number);
	for (NdGroupId group = 1; group <= snapshot->n_groups; group++)
		if (holders[group] >> position & 1)
			put_cut(&message, group, snapshot->cuts[group].index, snapshot->cuts[group].decision);
	snapshots__send(s, snapshot->holders[position].node, &message);
	nd_buf_free(&message);
}

bool round__include_predecessors(NodeSnapshots *s, Round *round)
{
	uint64_t holders[ENTRY_GROUPS_MAX + 1];
	uint64_t nodes = 0;

	if (node_format(s->node, WIRE_FORMAT_ENTRY) < ENTRY_FORMAT_PREDECESSORS || is_complete(round))
		return true;
	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
	{
		holders[group] = needs_check(round, group) ? choose_holders(s, round, group) : 0;
		nodes |= holders[group];
	}
	for (; nodes != 0; nodes &= nodes - 1)
		ask_holder(s, round, holders, __builtin_ctzll(nodes));
	/* This node's own answer may have raised a cut, and no message would prompt the next question. */
	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
		s->has_sent |= needs_check(round, group) && round->checks[group].deadline_tick == 0;
	return is_complete(round);
}
