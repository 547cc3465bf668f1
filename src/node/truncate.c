/*
 * truncate.c: how far the log may be cut.
 *
 * Kept is everything that
 *   - the tables do not hold durably, or that stands above the durable checkpoint (a restart needs it),
 *   - a TXN still to come names as its chunk, or one that is certified and not yet durable in the tables: a crash applies it again,
 *   - is an EPOCH of a transaction that the sequencer's durable checkpoint has unfinished: its parts stand there,
 *   - some member has not stored as committed, as long as not all members can get a copy of another node's tables (copy_checkpoint.h): there is no other way for it,
 *   - stands behind a snapshot that is under way to a member, or behind the seed for which this node waits,
 *   - some voter lacks, and the cluster has not given up: others are to be copied from those who have all (donors.c),
 *   - is among the newest keep_bytes of the files, of all groups together.
 * Group 0 is never cut, but written anew.
 *
 * Where there are copies a member that lags, or waits for the log behind a seed, holds only a part that is bounded: hold_bytes beyond keep_bytes, while it is connected or was of late,
 * and while the disk has space. Who needs what is gone already holds nothing. So a log does not outgrow keep_bytes for a member that is away.
 * Both amounts shrink as the disk fills (retention.h). A witness keeps more (witness.h, invariant 4), and only the disk limits what is kept for most replicas of a placed group (donors.c).
 *
 * What is above the newest checkpoint cannot be cut. One is taken each `checkpoint_every` entries (deliver.c), and earlier when nothing else holds files that are longer than
 * keep_bytes by a quarter; but not for less than the checkpoints of all groups take, twice over: their own records would fill what they free.
 */
#include <string.h>

#include "retention.h"
#include "donors.h"
#include "witness.h"
#include "node/placement/replicas_internal.h"
#include "node/placement/sequencer_members.h"

#define HOLD_BYTES_LEAST (UINT64_C(1) << 30)

GroupPeer *node__group_peer(NodeGroup *g, NdNodeId node, bool create)
{
	GroupPeer  *place = NULL;

	for (uint32_t i = 0; i < g->n_peers; i++)
		if (g->peers[i].node == node)
			return &g->peers[i];
	if (!create)
		return NULL;
	/* the group of a node that joins has no members yet: the goal has */
	for (uint32_t i = 0; i < g->n_peers; i++)
		if (raft_configuration_find(raft_configuration(g->raft), g->peers[i].node) == NULL && raft_configuration_find(&g->node->goal, g->peers[i].node) == NULL)
			place = &g->peers[i];
	if (place == NULL && g->n_peers == g->cap_peers && g->n_peers < 2 * RAFT_MEMBERS_MAX)
	{
		uint32_t	cap = g->cap_peers > 0 ? 2 * g->cap_peers : 4;
		GroupPeer  *grown = nd_realloc(g->peers, cap * sizeof(*grown));

		if (grown != NULL)
		{
			g->peers = grown;
			g->cap_peers = cap;
		}
	}
	if (place == NULL && g->n_peers < g->cap_peers)
		place = &g->peers[g->n_peers++];
	if (place != NULL)
	{
		memset(place, 0, sizeof(*place));
		place->node = node;
	}
	return place;
}

static uint64_t min64(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

void node__need_log(NodeGroup *g, uint64_t index, uint64_t floor)
{
	if (index <= g->applied_durable)
		return;
	if (g->chunks_new.floor == 0 || floor < g->chunks_new.floor)
		g->chunks_new.floor = floor;
	g->chunks_new.until = index;
}

/*
 * The certifier forgets a TXN's chunks with its verdict; the tables need them until they durably hold the TXN. Two spans instead of a list: the
 * older one ends when the tables have passed it, whatever comes meanwhile, so that steady traffic cannot keep the log for ever.
 */
void node__need_chunks(NodeGroup *g, uint64_t index, const EntryHeader *h)
{
	NdReader	r;

	if (h->n_chunks == 0)
		return;
	nd_reader_init(&r, h->chunks, (size_t) (h->body - h->chunks));
	node__need_log(g, index, nd_read_varint(&r));
}

static uint64_t chunks_certified(NodeGroup *g)
{
	for (int i = 0; i < 2 && (g->chunks_old.floor == 0 || g->applied_durable >= g->chunks_old.until); i++)
	{
		g->chunks_old = g->chunks_new;
		g->chunks_new = (ChunkNeed) {0};
	}
	if (g->chunks_new.floor > 0)
		return min64(g->chunks_old.floor, g->chunks_new.floor);
	return g->chunks_old.floor;
}

uint64_t node__chunk_floor(NodeGroup *g)
{
	uint64_t	open;
	uint64_t	certified;

	if (g->certifier == NULL)
		return MUTANT(NODE_EPOCH_CUT) ? 0 : g->epochs;
	open = certifier_open_chunk_floor(g->certifier);
	certified = chunks_certified(g);
	if (MUTANT(NODE_TRUNCATE_CHUNKS))
		return 0;
	return open > 0 && certified > 0 ? min64(open, certified) : open + certified;
}

/* What members still need: they can get it in no other way. */
static uint64_t members_have(NodeGroup *g, const RaftConfiguration *c)
{
	const Node *n = g->node;
	uint64_t	limit = UINT64_MAX;

	for (uint32_t i = 0; i < c->n; i++)
	{
		const GroupPeer *p = node__group_peer(g, c->members[i].node, false);

		if (c->members[i].node != n->config.self)
			limit = min64(limit, p != NULL ? p->stored : 0);
	}
	/* A leader whose member's last acknowledgement was lost would ask for the entry behind it, and find it cut. */
	if (g->leads)
	{
		RaftStatus *status = &g->node->scratch_status;

		raft_status(g->raft, status);
		for (uint32_t i = 0; i < status->n_peers; i++)
			limit = min64(limit, status->peers[i].match);
	}
	/* Members on their way into this group begin with its first entry. */
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (raft_configuration_find(c, n->goal.members[i].node) == NULL && node__is_placed(g, n->goal.members[i].node))
			return 0;
	return limit;
}

/* An absent data node may return to find that only the witness has what it lacks. */
static bool is_witness_holding(const Node *n)
{
	return n->config.witness && !MUTANT(NODE_WITNESS_HOLDS_BRIEFLY);
}

/* The last entry of which this member can do without the log; UINT64_MAX: it can do without it, or the log is of no use to it. */
static uint64_t member_lacks(NodeGroup *g, NdNodeId id)
{
	const Node *n = g->node;
	const NodePeer *peer = node__peer(n, id);
	const GroupPeer *p = node__group_peer(g, id, false);
	uint64_t	first = store_first_index(n->store, g->id);
	uint64_t	has;

	if (id == n->config.self || (!node__connected(n, id) && (peer == NULL || (n->tick - peer->down_tick >= n->config.hold_ticks && !is_witness_holding(n)))))
		return UINT64_MAX;
	if (p == NULL || !p->told)
		return first - 1;
	has = p->wants > 0 && !MUTANT(NODE_HOLD_NONE) ? p->wants - 1 : p->stored;
	/* A witness gives up on no member: a restarted one reports less than its log has, and a copy may fail with its donor. */
	if (is_witness_holding(n))
		return min64(has, p->stored) + 1 < first ? first - 1 : min64(has, p->stored);
	return has + 1 < first ? UINT64_MAX : has;
}

/* What is above it is held for members that lag, within bounds. */
static uint64_t members_lack(NodeGroup *g)
{
	const Node *n = g->node;
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t	limit = UINT64_MAX;

	if (g->certifier == NULL)
		return limit;
	for (uint32_t i = 0; i < c->n; i++)
		limit = min64(limit, member_lacks(g, c->members[i].node));
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (node__is_placed(g, n->goal.members[i].node))
			limit = min64(limit, member_lacks(g, n->goal.members[i].node));
	return limit;
}

/* How much log may be kept beyond keep_bytes; `wanted` applies unless the host has configured it. */
static uint64_t hold_bytes(const NodeGroup *g, uint64_t wanted)
{
	const Node *n = g->node;

	if (store_full(n->store))
		return 0;
	/* no sums that could wrap: keep_bytes may be anything */
	return min64(min64(n->config.hold_bytes > 0 ? n->config.hold_bytes : wanted, n->hold_bytes_max), UINT64_MAX - g->keep_bytes);
}

/* The last entry that nobody needs; keep_bytes aside. */
static uint64_t dispensable(NodeGroup *g)
{
	const RaftConfiguration *c = raft_configuration(g->raft);
	uint64_t	limit = MUTANT(NODE_TRUNCATE_NEEDED) ? g->delivered : min64(min64(g->applied_durable, g->checkpoint), g->delivered);
	uint64_t	chunk = node__chunk_floor(g);

	if (chunk > 0)
		limit = min64(limit, chunk - 1);
	if (raft_configuration_find(c, g->node->config.self) == NULL && !node__is_mirrored(g))
		return 0;
	limit = min64(limit, node__witness_truncation_limit(g));
	if (g->wants > 0)
		limit = min64(limit, g->wants - 1);
	if (!MUTANT(NODE_SNAPSHOT_LOG_CUT))
		limit = min64(limit, node__ship_floor(g));
	return node__ships(g) ? limit : min64(limit, members_have(g, c));
}

/* About what the checkpoints of all groups take. */
static uint64_t checkpoint_bytes(const Node *n)
{
	uint64_t	bytes = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		CertifierStatus status;

		if (n->groups[i]->certifier == NULL)
			continue;
		certifier_status(n->groups[i]->certifier, &status);
		bytes += 24 * (status.keys + status.ids);
	}
	return bytes;
}

/* Does the entry stand before the newest `bytes` of the files? */
static bool is_beyond(const NodeGroup *g, uint64_t index, uint64_t bytes)
{
	StorePosition at;

	return store_position(g->node->store, g->id, index, &at) == ND_OK &&
		   store_is_before(at, store_horizon(g->node->store, bytes));
}

static uint64_t max64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

bool node__is_retained_after(const NodeGroup *g, uint64_t stored)
{
	uint64_t	index = stored + 1;

	if (stored == node__index_on_placed_groups(g))
		index = max64(index, store_first_index(g->node->store, g->id));
	return g->keep_bytes < UINT64_MAX / 2 && is_beyond(g, index, g->keep_bytes + g->keep_bytes / 4);
}

void node__truncate(NodeGroup *g)
{
	Node	   *n = g->node;
	uint64_t	first = store_first_index(n->store, g->id);
	uint64_t	step = n->config.checkpoint_every / 4 + 1;
	uint64_t	cut = g->cut;
	uint64_t	slack = g->keep_bytes / 8;
	uint64_t	limit;
	uint64_t	held_above;
	uint64_t	needed_above;
	StorePosition kept_from;
	StorePosition held_from;
	StorePosition needed_from;
	StorePosition at;
	NdStatus	status;

	if (g->id == ND_GROUP_META || !node__ready(g) || node__installing(g))
		return;
	limit = dispensable(g);
	held_above = cut <= limit ? members_lack(g) : 0;
	needed_above = cut <= limit ? node__index_on_placed_groups(g) : UINT64_MAX;
	kept_from = store_horizon(n->store, g->keep_bytes);
	held_from = store_horizon(n->store, g->keep_bytes + hold_bytes(g, max64(g->keep_bytes, HOLD_BYTES_LEAST)));
	needed_from = store_horizon(n->store, g->keep_bytes + hold_bytes(g, UINT64_MAX));
	while (cut <= limit && store_position(n->store, g->id, cut, &at) == ND_OK &&
		   store_is_before(at, cut > needed_above ? needed_from : cut > held_above ? held_from : kept_from))
		cut++;
	if (cut > g->checkpoint && g->delivered > g->checkpoint && g->keep_bytes > 0 &&
		is_beyond(g, g->checkpoint + 1, g->keep_bytes + 2 * slack) && is_beyond(g, g->checkpoint + 1, 2 * checkpoint_bytes(n)))
		node__take_checkpoint(g, g->delivered + g->held);	/* of all that was judged: an entry that the host was too busy to take is among it */
	/* Each cut costs a record: not for single entries, unless they keep an old file. */
	if (cut <= first || (cut < first + step && (g->keep_bytes == 0 || !is_beyond(g, first, g->keep_bytes + slack))))
		return;
	if (g->certifier != NULL && node__copies(n))
		cut = node__agreed_cut(g, cut);
	if (cut <= first)
		return;
	g->cut = cut;
	/* The core first, which does not look below: it may have to wait for what the store has behind it already. */
	status = raft_compacted(g->raft, g->cut);
	if (status != ND_OK)
	{
		if (status != ND_INVALID)
			node__event(g, status);
		return;
	}
	status = store_truncate_prefix(n->store, g->id, g->cut);
	if (status == ND_IO || status == ND_DAMAGED)
		node__fail(n, status, "could not truncate the replicated log");
}

/*
 * Group 0 keeps all its entries, a few of each year. They are written anew when they are old, so that
 * none of them keeps a file. An append at an index that is there replaces all from there on, and its
 * flush is recovered whole or not at all: no moment is without them.
 */
static void renew_meta(NodeGroup *g, uint64_t keep_bytes)
{
	Store	   *store = g->node->store;
	uint64_t	first = store_first_index(store, g->id);
	uint64_t	n = store_last_index(store, g->id) + 1 - first;
	uint64_t	bytes = 0;
	uint32_t	got = 0;
	StorePosition at;
	RaftEntry  *entries;
	NdStatus	status;

	/* The place of an entry that is delivered must be durable. */
	if (!node__ready(g) || g->dirty || n == 0 || g->delivered < first + n - 1 || !is_beyond(g, first, keep_bytes))
		return;
	for (uint64_t i = first; i < first + n && store_position(store, g->id, i, &at) == ND_OK; i++)
		bytes += at.len;
	if (!is_beyond(g, first, max64(keep_bytes, 16 * bytes)) || (entries = nd_alloc(n * sizeof(*entries))) == NULL)
		return;
	status = store_entries(store, g->id, first, first + n, UINT64_MAX, entries, (uint32_t) n, &got);
	if (status == ND_OK && got == n)
		status = store_append(store, g->id, entries, got);
	for (uint32_t i = 0; i < got; i++)
		nd_blob_unref(entries[i].payload);
	nd_free(entries);
	if (status == ND_IO || status == ND_DAMAGED)
		node__fail(g->node, status, "could not rewrite the log of group 0");
}

void node_applied_durable(Node *n, NdGroupId group, uint64_t index, uint64_t keep_bytes)
{
	NodeGroup  *g = node__group(n, group);

	if (g == NULL || n->failed != ND_OK)
		return;
	if (index > g->applied_durable && g->certifier != NULL)
	{
		g->applied_durable = index;
		g->gossip_due = true;
	}
	keep_bytes = node__limit_retention(n, keep_bytes);
	g->keep_bytes = keep_bytes;
	if (n->sequencer_group != NULL)
		n->sequencer_group->keep_bytes = keep_bytes;
	node__store_checkpoint(g);
	/* The host calls this for every group, and most groups of a large cluster have no log here. */
	if (node__placement(g) != NULL && store_last_index(n->store, group) == 0)
		return;
	node__truncate(g);
	renew_meta(n->groups[0], keep_bytes);
}
