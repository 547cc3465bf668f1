/*
 * snapshots.c: the asker's side of cluster snapshots (snapshots.h).
 *
 * A round has two steps, which confirm the data groups and then the sequencer in the same way. The
 * asker reads the decisions from its own copy of the sequencer's state, or its mirror, once that has
 * reached the confirmed index. snapshots_round.c decides when a group is confirmed. During the second
 * step, snapshots_predecessors.c raises the cuts until they contain each other's predecessors.
 */
#include "snapshots_round.h"

#include <string.h>

#include "node/placement/replicas.h"
#include "node/placement/sequencer_members.h"

#define REPEAT_TICKS 2

/* The places of nodes that have left the cluster are reused. */
static AskedPeer *find_peer(NodeSnapshots *s, NdNodeId node)
{
	uint32_t at;

	for (at = 0; at < SNAPSHOT_NODES_MAX; at++)
		if (s->peers[at].node == node)
			return &s->peers[at];
	for (at = 0; at < SNAPSHOT_NODES_MAX - 1; at++)
		if (s->peers[at].node != s->node->config.self &&
			raft_configuration_find(&s->node->goal, s->peers[at].node) == NULL)
			break;
	s->peers[at] = (AskedPeer){.node = node};
	return &s->peers[at];
}

/* ---- answers ---- */

static Round *find_round(const NodeSnapshots *s, uint64_t number)
{
	for (uint32_t i = 0; i < s->n_rounds; i++)
		if (s->rounds[i]->snapshot.number == number)
			return s->rounds[i];
	return NULL;
}

static void take_answer(NodeSnapshots *s, NdNodeId node, NdReader *r)
{
	uint64_t incarnation = nd_read_varint(r);
	Round *round = find_round(s, nd_read_varint(r));
	uint64_t flags = nd_read_varint(r);
	SnapshotHolder holder = {.node = node};
	uint64_t from = round != NULL ? round__node_bit(round, node) : 0;

	holder.incarnation = (uint32_t) nd_read_varint(r);
	holder.hold = nd_read_varint(r);
	holder.ticket = nd_read_varint(r);
	find_peer(s, node)->silent = false;
	if (r->failed || from == 0 || incarnation != s->node->config.incarnation ||
		(flags & ASK_SEQUENCER) != round->flags)
		return;
	round->answered |= from;
	if (!(flags & ASK_SEQUENCER))
	{
		/* The node may have restarted since an earlier answer. */
		round->snapshot.holders[__builtin_ctzll(from)] = holder;
		for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
			round->snapshot.cuts[group].holders &= ~from;
	}
	while (nd_reader_left(r) > 0 && !r->failed)
		round__count_group(round, from, holder.hold != 0, r);
}

static void take_checked(NodeSnapshots *s, NdNodeId node, NdReader *r)
{
	uint64_t incarnation = nd_read_varint(r);
	Round *round = find_round(s, nd_read_varint(r));
	uint64_t from = round != NULL ? round__node_bit(round, node) : 0;

	if (from != 0 && incarnation == s->node->config.incarnation)
		round__take_predecessors(s, round, from, r);
}

/* ---- messages ---- */

static void take_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	NodeSnapshots *s = ctx;
	NdReader r;
	NdBuf answer;
	uint64_t kind;

	nd_reader_init(&r, data, len);
	nd_buf_init(&answer);
	kind = nd_read_varint(&r);
	if (kind == SNAPSHOT_ANSWER)
		take_answer(s, from, &r);
	else if (kind == SNAPSHOT_CHECKED)
		take_checked(s, from, &r);
	else if (kind == SNAPSHOT_CHECK && snapshots__serve_check(s, &r, &answer))
		snapshots__send(s, from, &answer);
	else if ((kind == SNAPSHOT_ASK || kind == SNAPSHOT_KEEP) &&
			 snapshots__serve(s, from, kind, &r, &answer))
		snapshots__send(s, from, &answer);
	nd_buf_free(&answer);
}

void snapshots__send(NodeSnapshots *s, NdNodeId to, const NdBuf *message)
{
	if (message->failed)
		return;
	if (to == s->node->config.self)
		take_message(s, to, message->data, message->len);
	else
		s->has_sent |=
			node_message_send(s->node, to, WIRE_SERVICE_SNAPSHOTS, message->data, message->len);
}

static void begin_message(const NodeSnapshots *s, NdBuf *message, uint64_t kind)
{
	nd_buf_init(message);
	nd_buf_varint(message, kind);
	nd_buf_varint(message, s->node->config.incarnation);
	nd_buf_varint(message, s->n_open);
	for (uint32_t i = 0; i < s->n_open; i++)
		nd_buf_varint(message, s->open[i]);
}

static bool is_in_step(const Round *round, uint32_t place)
{
	if (round->flags & ASK_SEQUENCER)
		return place == SEQUENCER;
	return place != SEQUENCER && snapshot_groups_contain(&round->groups, place);
}

static void ask(NodeSnapshots *s, Round *round, uint64_t nodes, uint64_t flags)
{
	NdBuf message;

	begin_message(s, &message, SNAPSHOT_ASK);
	nd_buf_varint(&message, round->snapshot.number);
	nd_buf_varint(&message, round->flags | flags);
	for (uint32_t place = 0; place <= round->snapshot.n_groups; place++)
		if (is_in_step(round, place))
			nd_buf_varint(&message, place == SEQUENCER ? ND_GROUP_SEQUENCER : place);
	round->asked |= nodes;
	round->answered &= ~nodes;
	for (uint32_t i = 0; i < round->snapshot.n_holders; i++)
	{
		AskedPeer *peer;

		if (!(nodes >> i & 1))
			continue;
		peer = find_peer(s, round->snapshot.holders[i].node);
		if (peer->newest_asked < round->snapshot.number)
			peer->newest_asked = round->snapshot.number;
		snapshots__send(s, peer->node, &message);
	}
	nd_buf_free(&message);
}

static void send_keeps(NodeSnapshots *s)
{
	NdBuf message;

	begin_message(s, &message, SNAPSHOT_KEEP);
	for (AskedPeer *peer = s->peers; peer < s->peers + SNAPSHOT_NODES_MAX; peer++)
	{
		if (peer->newest_asked == 0)
			continue;
		snapshots__send(s, peer->node, &message);
		if (s->n_open == 0 || s->open[0] > peer->newest_asked)
			peer->newest_asked = 0;
	}
	nd_buf_free(&message);
	s->keep_tick = s->n_open > 0 ? s->node->tick + s->node->config.election_ticks : UINT64_MAX;
}

/* ---- rounds ---- */

/* The voters of a group, and the nodes that a session might read it on, as far as they are known. */
static uint64_t nodes_of_group(const Node *n, const Round *round, NdGroupId group)
{
	const NodeGroup *g = node__group(n, group);
	const RaftConfiguration *c = g != NULL ? node__known_configuration(g) : NULL;
	uint64_t nodes = round__node_bit(round, n->config.self);
	NodeGroupReplicas replicas;

	for (uint32_t i = 0; c != NULL && i < c->n; i++)
		if (c->members[i].role == RAFT_VOTER || c->members[i].in_old)
			nodes |= round__node_bit(round, c->members[i].node);
	if (group == 1 || group == ND_GROUP_SEQUENCER)
		return nodes;
	node_group_replicas(n, group, &replicas);
	for (uint32_t i = 0; i < replicas.count; i++)
		nodes |= round__node_bit(round, replicas.replicas[i].node);
	return nodes | round__node_bit(round, replicas.leader);
}

static void begin_step(NodeSnapshots *s, Round *round, uint64_t flags, uint32_t limit_ticks)
{
	uint64_t nodes = 0;

	round->flags = flags;
	round->asked = round->answered = 0;
	round->deadline_tick = s->node->tick + limit_ticks + 1;
	round->repeat_tick = s->node->tick + REPEAT_TICKS;
	for (uint32_t place = 0; place <= round->snapshot.n_groups; place++)
		if (is_in_step(round, place))
			nodes |=
				nodes_of_group(s->node, round, place == SEQUENCER ? ND_GROUP_SEQUENCER : place);
	ask(s, round, nodes, 0);
}

static void repeat_questions(NodeSnapshots *s, Round *round)
{
	uint64_t leaders = 0;
	bool lacks_quorum = false;

	for (uint32_t place = 0; place <= round->snapshot.n_groups; place++)
	{
		const Tally *t = &round->tallies[place];

		if (!is_in_step(round, place) || t->confirmed)
			continue;
		if (round__has_quorum(t))
			leaders |= t->leader; /* it is about to commit what it has offered */
		else
			lacks_quorum = true;
	}
	if (s->node->tick >= round->repeat_tick)
	{
		uint64_t all = UINT64_MAX >> (SNAPSHOT_NODES_MAX - round->snapshot.n_holders);

		round->repeat_tick = s->node->tick + REPEAT_TICKS;
		/* The asker's idea of the members may be out of date. */
		if (lacks_quorum)
			ask(s, round, all, ASK_WAKE);
		else
			ask(s, round, leaders | (round->asked & ~round->answered), 0);
	}
	else if (leaders & round->answered)
		ask(s, round, leaders & round->answered, 0);
}

/* Whether the first step is over. At the deadline, this notes what has delayed it (invariant 4). */
static bool groups_are_settled(NodeSnapshots *s, Round *round)
{
	bool late = s->node->tick >= round->deadline_tick;
	bool waits = false;

	for (uint32_t i = 0; i < round->snapshot.n_holders; i++)
	{
		const SnapshotHolder *holder = &round->snapshot.holders[i];
		AskedPeer *peer;

		if (!(round->asked >> i & 1) || holder->incarnation != 0 ||
			!node__connected(s->node, holder->node))
			continue;
		peer = find_peer(s, holder->node);
		peer->silent |= late;
		waits |= !peer->silent;
	}
	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
	{
		const Tally *t = &round->tallies[group];

		if (!is_in_step(round, group))
			continue;
		s->failing[group] = !t->confirmed && (s->failing[group] || late);
		waits |= !t->confirmed && (!s->failing[group] || round__has_quorum(t));
	}
	return late || !waits;
}

/* An abort is left out, because its OUTCOME can be arbitrarily late without delaying anything. */
static void read_decisions(const Sequencer *sequencer, NodeSnapshot *snapshot)
{
	for (NdGroupId group = 1; group <= snapshot->n_groups; group++)
		snapshot->cuts[group].decision = sequencer_acked(sequencer, group);
	for (const SeqTxn *t = sequencer_next_decided(sequencer, 0, 0); t != NULL;
		 t = sequencer_next_decided(sequencer, 0, t->decision))
		for (const SeqTxnPart *part = t->parts; part < t->parts + t->n_parts; part++)
			if (t->decided == SEQ_COMMIT && part->group <= snapshot->n_groups &&
				snapshot->cuts[part->group].decision < t->decision)
				snapshot->cuts[part->group].decision = t->decision;
}

static void set_indexes(Round *round)
{
	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
		if (round->tallies[group].confirmed)
			round->snapshot.cuts[group].index = round->tallies[group].commit;
}

static void set_decisions(NodeSnapshots *s, Round *round)
{
	if (s->node->sequencer != NULL && !MUTANT(SNAPSHOTS_INDEX_ALONE) &&
		!MUTANT(SNAPSHOTS_SEQUENCER_FIRST))
		read_decisions(node_sequencer(s->node), &round->snapshot);
	for (NdGroupId group = 1; group <= round->snapshot.n_groups; group++)
	{
		SnapshotCut *cut = &round->snapshot.cuts[group];

		if (cut->decision <= round->tallies[group].decision)
			cut->decision = 0;
		if (cut->index == 0)
			*cut = (SnapshotCut){0};
	}
	round->has_decisions = true;
}

static bool await_decisions(NodeSnapshots *s, uint64_t index)
{
	uint64_t asked = node__mirror_questions(s->node);
	bool has_them = node__await_sequencer(s->node, index);

	s->has_sent |= node__mirror_questions(s->node) != asked;
	return has_them;
}

/* Returns true when the host has been told the result. */
static bool advance_round(NodeSnapshots *s, Round *round)
{
	Node *n = s->node;
	const Tally *sequencer = &round->tallies[SEQUENCER];

	if (!round->has_decisions)
		repeat_questions(s, round);
	if (!(round->flags & ASK_SEQUENCER))
	{
		if (!groups_are_settled(s, round))
			return false;
		set_indexes(round);
		if (n->sequencer != NULL)
		{
			node__prefetch_sequencer(n);
			round->sessions_read_first = snapshots__sessions_read_first(n);
			begin_step(s, round, ASK_SEQUENCER, 2 * n->config.election_ticks);
		}
	}
	if (!round->has_decisions &&
		(n->sequencer == NULL || (sequencer->confirmed && await_decisions(s, sequencer->commit))))
		set_decisions(s, round);
	if (round__include_predecessors(s, round) && round->has_decisions)
		s->host.taken(s->host.ctx, round->snapshot.number,
					  round->may_be_torn ? NULL : &round->snapshot);
	else if (!round->has_decisions && n->tick >= round->deadline_tick)
		s->host.taken(s->host.ctx, round->snapshot.number, NULL);
	else
		return false;
	return true;
}

static void remove_round(NodeSnapshots *s, uint32_t at)
{
	nd_free(s->rounds[at]);
	s->rounds[at] = s->rounds[--s->n_rounds];
}

bool node_snapshots_work(NodeSnapshots *s)
{
	bool has_sent;

	for (uint32_t i = s->n_rounds; i > 0; i--)
		if (advance_round(s, s->rounds[i - 1]))
			remove_round(s, i - 1);
	if (s->last_tick != s->node->tick)
	{
		s->last_tick = s->node->tick;
		if (s->last_tick >= s->keep_tick)
			send_keeps(s);
		snapshots__expire_holds(s);
	}
	has_sent = s->has_sent;
	s->has_sent = false;
	return has_sent;
}

bool node_snapshots_can_take(const NodeSnapshots *s)
{
	return s->n_rounds < SNAPSHOT_ROUNDS_MAX;
}

NdStatus node_snapshots_take(NodeSnapshots *s, uint64_t number, const SnapshotGroups *groups)
{
	const Node *n = s->node;
	NodeSnapshot *snapshot;
	Round *round;

	if (!node_snapshots_can_take(s))
		return ND_BUSY;
	if (s->n_open == s->cap_open)
	{
		uint64_t *open = nd_realloc(s->open, (2 * (size_t) s->cap_open + 16) * sizeof(uint64_t));

		if (open == NULL)
			return ND_NOMEM;
		s->open = open;
		s->cap_open = 2 * s->cap_open + 16;
	}
	round = nd_zalloc(sizeof(Round));
	if (round == NULL)
		return ND_NOMEM;
	s->rounds[s->n_rounds++] = round;
	s->open[s->n_open++] = number;
	if (s->keep_tick == UINT64_MAX)
		s->keep_tick = n->tick + n->config.election_ticks;
	round->groups = *groups;
	snapshot = &round->snapshot;
	snapshot->number = number;
	snapshot->n_groups = node_data_groups(n);
	snapshot->holders[snapshot->n_holders++].node = n->config.self;
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (n->goal.members[i].node != n->config.self)
			snapshot->holders[snapshot->n_holders++].node = n->goal.members[i].node;
	if (MUTANT(SNAPSHOTS_SEQUENCER_FIRST))
		read_decisions(node_sequencer(n), snapshot);
	begin_step(s, round, 0, n->config.election_ticks / 2);
	return ND_OK;
}

void node_snapshots_release(NodeSnapshots *s, uint64_t number)
{
	uint32_t kept = 0;

	for (uint32_t i = s->n_rounds; i > 0; i--)
		if (s->rounds[i - 1]->snapshot.number == number)
			remove_round(s, i - 1);
	for (uint32_t i = 0; i < s->n_open; i++)
		if (s->open[i] != number)
			s->open[kept++] = s->open[i];
	s->n_open = kept;
	s->keep_tick = 0; /* at the next tick, so that releases share a message */
}

NodeSnapshots *node_snapshots_create(Node *n, const SnapshotHost *host)
{
	NodeSnapshots *s = nd_zalloc(sizeof(NodeSnapshots));

	if (s == NULL)
		return NULL;
	s->node = n;
	s->host = *host;
	s->keep_tick = UINT64_MAX;
	node_message_set_handler(n, WIRE_SERVICE_SNAPSHOTS, take_message, s);
	return s;
}

void node_snapshots_destroy(NodeSnapshots *s)
{
	if (s == NULL)
		return;
	node_message_set_handler(s->node, WIRE_SERVICE_SNAPSHOTS, NULL, NULL);
	while (s->n_rounds > 0)
		remove_round(s, 0);
	nd_free(s->open);
	nd_free(s->holds);
	nd_free(s);
}
