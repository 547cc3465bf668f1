/*
 * disk_rollback.c: detects that this node's disk was rolled back, by asking its peers.
 *
 * After a virtual machine or a volume is restored from a snapshot or cloned, the server's files are
 * consistent but old. The node has forgotten votes and acknowledged entries, and nothing on its
 * disk shows that. If it participated, it could help elect a leader that lacks committed entries.
 * So each node remembers what its peers have reported, and a starting node asks them first. Until
 * it has the answers, its groups get no events (node__ready()), so it does not vote, acknowledge,
 * campaign or serve strong reads.
 *
 * For each member and group, a node remembers:
 *   term    the member's durable term (from gossip)
 *   stored  the index up to which its log was durable and committed (from gossip)
 *   acked   what it acknowledged to this node as the leader of `term`; lost at a restart
 *
 * Gossip goes to a group's replicas once per election timeout. A group's only replica reports these
 * values to all members instead. They are written with the next flush, as the otherwise unused
 * checkpoint of group 0.
 *
 * Invariants:
 * 1. Every remembered value was durable when it was reported. A log is truncated at its end only
 *    above the commit index, a durable term never decreases, and no acknowledged entry is removed
 *    within a term. So a disk that keeps synced data never contradicts those values after a crash.
 * 2. A node checks itself, and stops permanently if its disk contradicts any answer. No node stops
 *    another.
 * 3. The wait is bounded. Absent members and version 0.1 nodes, which do not answer, get one
 *    election timeout. The node then participates, but still asks members that connect later.
 *
 * Cases:
 * - A single restarted node participates after one round trip, or after an election timeout if
 *   members are absent.
 * - If all nodes restart, they answer each other. This needs no quorum.
 * - A lost request or answer is repeated with the next heartbeat. Duplicates are harmless.
 * - A node that crashes before it writes the values remembers less, never more.
 * - A joining node has promised nothing, so it does not wait for answers.
 * - A rollback that is more recent than the last gossip (a few election timeouts) is detected only
 *   by the leader of that term, if it is still running.
 * - Only the term is checked for a replica that was given up and is not back yet, and for a group
 *   that was recovered on another node.
 * - If all nodes that remember are gone, this file detects nothing. When a node with the lost
 *   entries returns, its group stops where the logs differ (core/raft/append.c).
 * - If all nodes were rolled back to the same moment, they agree. That is a restore of the cluster.
 */
#include <stdio.h>
#include <string.h>

#include "node_internal.h"
#include "node/placement/replicas_internal.h"

#define MAGIC UINT32_C(0x5453504e) /* "NPST" */
#define VERSION 1
#define NUMBERS 4			 /* per group in an answer: group, term, stored, acked */
#define BYTES_PER_ROUND 4096 /* a larger record is written less often */

/* ---- remembering what peers report ---- */

/*
 * A leader has every entry that was committed before its term. If a member knows a later commit but
 * no newer term, this leader was elected with a vote from a rolled-back disk.
 */
static void compare_with_leader(NodeGroup *g, const GroupPeer *p, const WireGossip *gossip)
{
	uint64_t last = store_last_index(g->node->store, g->id);

	if (!g->leads || g->told_ahead || gossip->term > g->hard.term || gossip->stored <= last ||
		!node__ready(g))
		return;
	g->told_ahead = true;
	node__alarm(
		g,
		"node %u has committed entries up to %llu, but the leader's log ends at %llu: a node's "
		"disk was rolled back to an earlier state, and this node has lost transactions",
		p->node, (unsigned long long) gossip->stored, (unsigned long long) last);
}

void node__remember(NodeGroup *g, GroupPeer *p, const WireGossip *gossip)
{
	if (gossip->term == 0)
		return;
	compare_with_leader(g, p, gossip);
	if (gossip->term <= p->past_term && gossip->stored <= p->past_stored)
		return;
	if (gossip->term > p->past_term)
		p->past_term = gossip->term;
	if (gossip->stored > p->past_stored)
		p->past_stored = gossip->stored;
	g->node->past_changed = true;
}

/* Because of `recalls`, receivers only remember these values, and version 0.6 ignores them. */
void node__report_if_alone(NodeGroup *g, const WireGossip *gossip)
{
	const GroupPlacement *placed = node__placement(g);
	WireGossip report = {.group = g->id,
						 .stored = gossip->stored,
						 .no_space = gossip->no_space,
						 .term = gossip->term,
						 .recalls = true};

	if (placed != NULL && placed->count == 1)
		node__broadcast(g->node, node__item_gossip, &report);
}

static void put_past(const Node *n, NdBuf *out)
{
	size_t start = nd_seal_begin(out, MAGIC, VERSION);

	for (uint32_t i = 0; i < n->n_groups; i++)
		for (uint32_t k = 0; k < n->groups[i]->n_peers; k++)
		{
			const GroupPeer *p = &n->groups[i]->peers[k];

			if (p->past_term == 0 && p->past_stored == 0)
				continue;
			nd_buf_u32(out, n->groups[i]->id);
			nd_buf_u32(out, p->node);
			nd_buf_u64(out, p->past_term);
			nd_buf_u64(out, p->past_stored);
		}
	nd_seal_end(out, start);
}

void node__keep_past(Node *n)
{
	NdBuf buf;

	if (!n->past_changed || n->tick < n->past_tick || n->failed != ND_OK)
		return;
	nd_buf_init(&buf);
	put_past(n, &buf);
	/* If memory or space is short, the next round tries again. */
	if (!buf.failed &&
		store_checkpoint(n->store, ND_GROUP_META, n->past_index + 1, buf.data, buf.len) == ND_OK)
	{
		n->past_index++;
		n->past_changed = false;
		n->past_tick = n->tick + (1 + buf.len / BYTES_PER_ROUND) * n->config.election_ticks;
	}
	nd_buf_free(&buf);
}

NdStatus node__read_past(Node *n)
{
	NdBuf buf;
	NdReader r;
	NdStatus status;

	nd_buf_init(&buf);
	status = store_read_checkpoint(n->store, ND_GROUP_META, &n->past_index, &buf);
	if (status == ND_OK)
		status = nd_seal_open(&r, buf.data, buf.len, MAGIC, VERSION);
	while (status == ND_OK && nd_reader_left(&r) > 0 && !MUTANT(NODE_RECALL_FORGOTTEN))
	{
		NodeGroup *g = node__group(n, nd_read_u32(&r));
		NdNodeId node = nd_read_u32(&r);
		uint64_t term = nd_read_u64(&r);
		uint64_t stored = nd_read_u64(&r);
		GroupPeer *p = g != NULL && !r.failed ? node__group_peer(g, node, true) : NULL;

		if (r.failed)
			status = ND_DAMAGED;
		else if (p != NULL)
		{
			p->past_term = term;
			p->past_stored = stored;
		}
	}
	nd_buf_free(&buf);
	/*
	 * This check is only a second line of defense, so a record in a newer format does not prevent
	 * startup.
	 */
	return status == ND_NOTFOUND || status == ND_VERSION ? ND_OK : status;
}

/* ---- answering ---- */

/* Return the index that `node` has acknowledged to this leader in the current term. */
static uint64_t acked_index(NodeGroup *g, NdNodeId node)
{
	RaftStatus *s = &g->node->scratch_status;

	if (!g->leads || g->stopped != NULL)
		return 0;
	raft_status(g->raft, s);
	for (uint32_t i = 0; i < s->n_peers; i++)
		if (s->peers[i].node == node)
			return s->peers[i].match;
	return 0;
}

static void send_remembered_state(Node *n, NdNodeId to)
{
	uint64_t *numbers = nd_alloc(n->n_groups * NUMBERS * sizeof(*numbers));
	WireGossip w = {
		.group = ND_GROUP_META, .no_space = n->no_space, .recalls = true, .recalled = numbers};

	if (numbers == NULL)
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];
		const GroupPeer *p = node__group_peer(g, to, false);
		uint64_t match = acked_index(g, to);
		uint64_t *at = &numbers[w.n_recalled];

		if (match == 0 && (p == NULL || (p->past_term == 0 && p->past_stored == 0)))
			continue;
		at[0] = g->id;
		at[1] = p != NULL ? p->past_term : 0;
		at[2] = p != NULL ? p->past_stored : 0;
		at[3] = match;
		/* An acknowledgment in a term proves that the peer reached that term. */
		if (match > 0 && g->term > at[1])
			at[1] = g->term;
		else if (match > 0 && g->term < at[1])
			at[3] = 0;
		w.n_recalled += NUMBERS;
	}
	node__put_item(n, to, node__item_gossip, &w);
	nd_free(numbers);
}

/* ---- asking ---- */

static void request_remembered_state(Node *n, const NodePeer *p)
{
	WireGossip w = {.group = ND_GROUP_META, .no_space = n->no_space, .recall = true};

	node__put_item(n, p->node, node__item_gossip, &w);
}

/* Has this node ever promised anything? */
static bool has_past(const Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (n->groups[i]->hard.term > 0 || store_last_index(n->store, n->groups[i]->id) > 0)
			return true;
	return false;
}

static bool is_awaited(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);

	if (node == n->config.self || (p != NULL && p->recalled))
		return false;
	return n->tick < n->config.election_ticks ||
		   (p != NULL && p->up && n->tick - p->up_tick < n->config.election_ticks);
}

static void resume_if_all_answered(Node *n)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);

	for (uint32_t i = 0; i < c->n; i++)
		if (is_awaited(n, c->members[i].node))
			return;
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (is_awaited(n, n->goal.members[i].node))
			return;
	n->recalling = false;
	for (uint32_t i = 0; i < n->n_groups; i++)
		node__wake(n->groups[i]);
}

void node__disk_rollback_begin(Node *n)
{
	n->recalling = has_past(n) && !MUTANT(NODE_RECALL_LATE);
	if (n->recalling)
		resume_if_all_answered(n);
}

void node__disk_rollback_ticks(Node *n)
{
	if (n->tick % n->config.heartbeat_ticks == 0)
		for (uint32_t i = 0; i < n->n_peers; i++)
			if (n->peers[i].up && !n->peers[i].recalled &&
				n->tick - n->peers[i].up_tick < 2 * n->config.election_ticks)
				request_remembered_state(n, &n->peers[i]);
	if (n->recalling)
		resume_if_all_answered(n);
}

void node__disk_rollback_peer_up(Node *n, const NodePeer *p)
{
	if (!p->recalled)
		request_remembered_state(n, p);
}

/* Stop this node and return true if its disk contradicts what a peer remembers. */
static bool stop_if_rolled_back(Node *n, NdNodeId from, const uint64_t *numbers)
{
	const NodeGroup *g = numbers[0] <= UINT32_MAX ? node__group(n, (NdGroupId) numbers[0]) : NULL;
	uint64_t last = g != NULL ? store_last_index(n->store, g->id) : 0;
	uint64_t term = g != NULL ? g->hard.term : 0;

	/* A node that loses a replica empties its log, but keeps the term. */
	if (g != NULL && node__may_have_emptied(g))
		last = UINT64_MAX;
	if (term >= numbers[1] && last >= numbers[2] && (term > numbers[1] || last >= numbers[3]))
		return false;
	snprintf(n->failure, sizeof(n->failure),
			 "this node's disk was rolled back to an earlier state, or this is a copy of the node: "
			 "its log of group %u ends at entry %llu in term %llu, but node %u has seen it at "
			 "entry %llu and term %llu",
			 (uint32_t) numbers[0], (unsigned long long) last, (unsigned long long) term, from,
			 (unsigned long long) (numbers[2] > numbers[3] ? numbers[2] : numbers[3]),
			 (unsigned long long) numbers[1]);
	node__fail(n, ND_DAMAGED, n->failure);
	node__leave_peers(n);
	return true;
}

void node__take_recall(Node *n, NdNodeId from, const WireGossip *gossip)
{
	NodePeer *p = node__peer(n, from);

	if (gossip->recall)
		send_remembered_state(n, from);
	if (!gossip->recalls || p == NULL || p->recalled)
		return;
	for (uint32_t i = 0; i + NUMBERS <= gossip->n_recalled; i += NUMBERS)
		if (stop_if_rolled_back(n, from, &gossip->recalled[i]))
			return;
	p->recalled = true;
	if (n->recalling)
		resume_if_all_answered(n);
}

const char *node_failure(const Node *n)
{
	return n->failure[0] != '\0' ? n->failure : NULL;
}
