/*
 * sequencer_mirror.c: gives the nodes without the sequencer's log a copy of its state
 * (sequencer_members.h).
 *
 * The leader sends such a node a STATE message once per election timeout, and when the node asks.
 * The message names the committed members, and has the sequencer's checkpoint if the node lacks it.
 * The node keeps the newest one in memory, as its *mirror*. So it does no work for a transaction
 * that does not involve it. A caller that needs a current state obtains a read index, as on a member,
 * and waits for node__await_sequencer().
 *
 * A new member can need minutes to catch up. So learners get the message too, and one that is far
 * behind is left out of the members in its own message. It uses its mirror until it has caught up.
 *
 * Invariants:
 * 1. A mirror is the state at a committed index, so it is true whichever node has sent it.
 * 2. That this node is no member is only a hint: it stops campaigning, and sends its requests to the
 *    announced leader. It keeps its log, term and vote, and answers Raft messages as always.
 * 3. That hint comes from a committed configuration, and ends when this node's log has a later one.
 *    A node that a majority may need as its leader therefore campaigns.
 *
 * The entry of a STATE message is: varint n, then n times varint node * 2 + votes; then the
 * checkpoint, or nothing. n is 0 while the members change.
 */
#include "sequencer_members.h"

#include "node/relay/relay.h"

#define REPEAT_TICKS 2
#define SILENCE_TIMEOUTS 3 /* after which the announced leader counts as gone */

/* At the leader: a node without the log. */
typedef struct MirrorClient
{
	NdNodeId node;
	uint64_t connection_tick;
	uint64_t term;	/* of the last message to it */
	uint64_t index; /* of its mirror, unless a message was lost */
	bool waits;		/* for a state above that index */
} MirrorClient;

struct SequencerMirror
{
	Sequencer *state; /* NULL: none has arrived */
	uint64_t index;
	RaftConfiguration members; /* with index 0, like any that needs no commit */
	uint64_t members_index;	   /* they were the committed members at this index; 0: not known */
	uint64_t members_term;	   /* of the leader that said so */
	uint64_t heard_tick;
	uint64_t ask_again_tick; /* 0: no question is open */
	uint64_t questions;
	bool was_mirrored;

	MirrorClient clients[2 * RAFT_MEMBERS_MAX]; /* by place in Node.peers */
	bool has_waiting_client;
	uint64_t announced_configuration;
};

static SequencerMirror *find_mirror(const Node *n)
{
	return n->routing != NULL && n->routing->relay != NULL ? n->routing->relay->mirror : NULL;
}

static SequencerMirror *find_or_create_mirror(Node *n)
{
	if (n->routing->relay->mirror == NULL)
		n->routing->relay->mirror = nd_zalloc(sizeof(SequencerMirror));
	return n->routing->relay->mirror;
}

void node__mirror_destroy(Node *n)
{
	SequencerMirror *mirror = find_mirror(n);

	if (mirror != NULL)
		sequencer_destroy(mirror->state);
	nd_free(mirror);
}

/* ---- questions ---- */

bool node__is_mirrored(const NodeGroup *g)
{
	const SequencerMirror *mirror = g->id == ND_GROUP_SEQUENCER ? find_mirror(g->node) : NULL;
	uint64_t own;

	if (mirror == NULL || mirror->members_index == 0 || g->leads ||
		raft_configuration_find(&mirror->members, g->node->config.self) != NULL)
		return false;
	/* An uncommitted entry of an earlier term will be overwritten. */
	own = raft_configuration(g->raft)->index;
	return own <= mirror->members_index ||
		   (own > g->commit && raft_term_of(g->raft, own) < mirror->members_term);
}

const RaftConfiguration *node__known_configuration(const NodeGroup *g)
{
	return node__is_mirrored(g) ? &find_mirror(g->node)->members : raft_configuration(g->raft);
}

static bool is_ahead_of_log(const Node *n, const SequencerMirror *mirror)
{
	return mirror != NULL && mirror->index > n->sequencer_group->delivered;
}

const Sequencer *node_sequencer(const Node *n)
{
	const SequencerMirror *mirror = find_mirror(n);

	return is_ahead_of_log(n, mirror) ? mirror->state : n->sequencer;
}

static uint64_t known_index(const Node *n)
{
	const SequencerMirror *mirror = find_mirror(n);

	return is_ahead_of_log(n, mirror) ? mirror->index : n->sequencer_group->delivered;
}

void node__show_mirror(const NodeGroup *g, NodeGroupStatus *status)
{
	const RaftConfiguration *members = node__known_configuration(g);

	status->raft.leader = node__route_leader(g);
	status->raft.term = node__route(g)->term;
	status->raft.state = RAFT_FOLLOWER;
	status->raft.commit = status->delivered = known_index(g->node);
	status->n_replicas = members->n;
	for (uint32_t i = 0; i < members->n; i++)
		status->replicas[i] = members->members[i].node;
}

/* ---- a node without the log ---- */

void node__prefetch_sequencer(Node *n)
{
	SequencerMirror *mirror = find_mirror(n);
	RelayMessage question = {.kind = RELAY_ASK_STATE, .number = known_index(n)};

	if (node__is_mirrored(n->sequencer_group) && n->tick >= mirror->ask_again_tick &&
		node__relay_send(n, node__route_leader(n->sequencer_group), &question))
	{
		mirror->ask_again_tick = n->tick + REPEAT_TICKS;
		mirror->questions++;
	}
}

uint64_t node__mirror_questions(const Node *n)
{
	return find_mirror(n) != NULL ? find_mirror(n)->questions : 0;
}

bool node__await_sequencer(Node *n, uint64_t index)
{
	if (known_index(n) >= index ||
		(MUTANT(RELAY_MIRROR_STALE) && node__is_mirrored(n->sequencer_group)))
		return true;
	node__prefetch_sequencer(n);
	return false;
}

static bool read_members(NdReader *r, RaftConfiguration *members)
{
	uint64_t count = nd_read_varint(r);

	if (count > RAFT_MEMBERS_MAX)
		return false;
	members->n = (uint32_t) count;
	members->joint = false;
	members->index = 0;
	for (uint32_t i = 0; i < members->n; i++)
	{
		uint64_t value = nd_read_varint(r);

		members->members[i] = (RaftMember){.node = (NdNodeId) (value >> 1),
										   .role = value & 1 ? RAFT_VOTER : RAFT_LEARNER};
	}
	return !r->failed;
}

/* What was under way went to a leader that this node no longer follows in the same way. */
static void note_membership(Node *n, SequencerMirror *mirror)
{
	NodeGroup *g = n->sequencer_group;

	if (mirror->was_mirrored == node__is_mirrored(g))
		return;
	mirror->was_mirrored = !mirror->was_mirrored;
	node__requeue(g);
	node__repeat_reads(g);
	node__wake(g);
	n->changed = true;
}

static void take_state(Node *n, SequencerMirror *mirror, NdNodeId from, const RelayMessage *m)
{
	RaftConfiguration *members = &n->scratch_configuration;
	Sequencer *state;
	NdReader r;

	nd_reader_init(&r, m->entry, m->entry_len);
	if (!read_members(&r, members))
		return;
	if (members->n > 0 && m->number >= mirror->members_index)
	{
		raft_configuration_copy(&mirror->members, members);
		mirror->members_index = m->number;
		mirror->members_term = m->decision;
	}
	if (m->number > mirror->index && nd_reader_left(&r) > 0 &&
		sequencer_restore(r.p, nd_reader_left(&r), &state) == ND_OK)
	{
		sequencer_destroy(mirror->state);
		mirror->state = state;
		mirror->index = m->number;
		mirror->ask_again_tick = 0;
	}
	node__route_announced(n->sequencer_group, from, m->decision);
	if (node__route(n->sequencer_group)->leader == from)
		mirror->heard_tick = n->tick;
	note_membership(n, mirror);
	/* This repairs a mirror whose checkpoint was lost on its way. */
	if (m->number > known_index(n))
		node__prefetch_sequencer(n);
}

static void follow_leader(Node *n, SequencerMirror *mirror)
{
	NodeGroup *g = n->sequencer_group;
	NdNodeId leader = node__route(g)->leader;

	note_membership(n, mirror);
	if (!mirror->was_mirrored)
		return;
	if (leader != 0 &&
		(!node__connected(n, leader) ||
		 n->tick - mirror->heard_tick > (uint64_t) SILENCE_TIMEOUTS * n->config.election_ticks))
		node__route_refused(g, leader);
	/* The old log must not keep its files for good. */
	if (n->tick % n->config.election_ticks == 0)
		node__truncate(g);
}

/* ---- the leader ---- */

static bool has_committed_members(const NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);

	return !c->joint && c->index <= g->delivered;
}

static MirrorClient *find_client(const Node *n, SequencerMirror *mirror, const NodePeer *peer)
{
	MirrorClient *client = &mirror->clients[peer - n->peers];

	if (client->node != peer->node || client->connection_tick != peer->up_tick)
		*client = (MirrorClient){.node = peer->node, .connection_tick = peer->up_tick};
	return client;
}

static bool is_voter(const RaftConfiguration *c, NdNodeId node)
{
	const RaftMember *m = raft_configuration_find(c, node);

	return m != NULL && m->role == RAFT_VOTER;
}

static bool is_lagging_learner(Node *n, NdNodeId node)
{
	const NodeGroup *g = n->sequencer_group;
	const RaftConfiguration *c = raft_configuration(g->raft);
	RaftStatus *s = &n->scratch_status;

	raft_status(g->raft, s);
	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == node && raft_configuration_find(c, node) != NULL &&
			!is_voter(c, node))
			return s->peers[i].match < c->index || s->peers[i].match + NODE_CAUGHT_UP < s->commit;
	return false;
}

static void put_members(Node *n, NdNodeId to, NdBuf *entry)
{
	const RaftConfiguration *c = raft_configuration(n->sequencer_group->raft);
	bool omits_receiver;

	if (!has_committed_members(n->sequencer_group))
	{
		nd_buf_varint(entry, 0);
		return;
	}
	omits_receiver = is_lagging_learner(n, to);
	nd_buf_varint(entry, c->n - omits_receiver);
	for (const RaftMember *m = c->members; m < c->members + c->n; m++)
		if (m->node != to || !omits_receiver)
			nd_buf_varint(entry, (uint64_t) m->node << 1 | (m->role == RAFT_VOTER));
}

static void send_state(Node *n, MirrorClient *client)
{
	const NodeGroup *g = n->sequencer_group;
	RelayMessage m = {.kind = RELAY_STATE, .number = g->delivered, .decision = g->term};
	NdBuf entry;

	nd_buf_init(&entry);
	put_members(n, client->node, &entry);
	if (client->index < m.number && sequencer_save(n->sequencer, &entry) != ND_OK)
		entry.failed = true;
	m.entry = entry.data;
	m.entry_len = entry.len;
	if (!entry.failed && node__relay_send(n, client->node, &m))
	{
		client->waits &= client->index >= m.number;
		client->index = m.number;
		client->term = g->term;
	}
	nd_buf_free(&entry);
}

void node__serve_mirrors(Node *n)
{
	SequencerMirror *mirror = find_mirror(n);

	if (mirror == NULL || !mirror->has_waiting_client)
		return;
	mirror->has_waiting_client = false;
	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		MirrorClient *client = find_client(n, mirror, &n->peers[i]);

		if (client->waits && client->index < n->sequencer_group->delivered)
			send_state(n, client);
		mirror->has_waiting_client |= client->waits && node__connected(n, client->node);
	}
}

static void take_question(Node *n, SequencerMirror *mirror, NdNodeId from, const RelayMessage *m)
{
	const NodePeer *peer = node__peer(n, from);
	MirrorClient *client;

	if (peer == NULL || !node__sequencer_leads(n))
		return;
	client = find_client(n, mirror, peer);
	client->index = m->number;
	client->waits = mirror->has_waiting_client = true;
}

static void announce_state(Node *n, SequencerMirror *mirror)
{
	const NodeGroup *g = n->sequencer_group;
	const RaftConfiguration *c = raft_configuration(g->raft);
	bool is_due = n->tick % n->config.election_ticks == 0;

	if (has_committed_members(g) && mirror->announced_configuration != c->index)
	{
		mirror->announced_configuration = c->index;
		is_due = true;
	}
	for (const NodePeer *peer = n->peers; peer < n->peers + n->n_peers; peer++)
	{
		MirrorClient *client = find_client(n, mirror, peer);

		if ((is_due || client->term != g->term) && !is_voter(c, peer->node) &&
			node__connected(n, peer->node))
			send_state(n, client);
	}
}

/* ---- both ---- */

void node__take_mirror_message(Node *n, NdNodeId from, const RelayMessage *m)
{
	SequencerMirror *mirror = find_or_create_mirror(n);

	if (mirror != NULL && m->kind == RELAY_STATE)
		take_state(n, mirror, from, m);
	else if (mirror != NULL)
		take_question(n, mirror, from, m);
}

void node__mirror_ticks(Node *n)
{
	bool announces =
		node__may_lack_sequencer(n) && node__sequencer_leads(n) && !node__has_epochs(n);
	SequencerMirror *mirror = announces ? find_or_create_mirror(n) : find_mirror(n);

	if (mirror == NULL)
		return;
	follow_leader(n, mirror);
	if (announces)
		announce_state(n, mirror);
}
