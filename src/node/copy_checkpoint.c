/*
 * copy_checkpoint.c: builds and installs copy checkpoints (seeds), and makes the members retain
 * their logs in the meantime (copy_checkpoint.h).
 *
 * A request to retain the log (a "hold") is the `wants` field in a group's gossip. Each member
 * responds with the first index of its own log, and truncate.c keeps the requested entries. Holds
 * are not stored. A restarted member receives them again with the next gossip, and truncates
 * nothing before that (GroupPeer.told).
 */
#include "copy_checkpoint.h"

#include <string.h>

#include "node_internal.h"
#include "node/placement/replicas_internal.h"

#define MAGIC UINT32_C(0x44534e4e) /* "NNSD" */

/* ---- encoding ---- */

typedef struct Parts
{
	NodeCopyCheckpoint seed;
	RaftConfiguration configuration;
	const uint8_t *state; /* the certifier's */
	size_t state_len;
} Parts;

static bool encode_seed(const Parts *p, NdBuf *out)
{
	size_t start = nd_seal_begin(out, MAGIC, NODE_COPY_CHECKPOINT_FORMAT);
	NdBuf members;

	nd_buf_init(&members);
	if (raft_configuration_encode(&p->configuration, &members) != ND_OK)
		members.failed = true;
	nd_buf_u32(out, p->seed.group);
	nd_buf_u64(out, p->seed.index);
	nd_buf_u64(out, p->seed.term);
	nd_buf_u64(out, p->seed.checkpoint);
	nd_buf_u64(out, p->configuration.index);
	nd_buf_u32(out, (uint32_t) members.len);
	nd_buf_bytes(out, members.data, members.len);
	nd_buf_bytes(out, p->state, p->state_len);
	nd_seal_end(out, start);
	out->failed |= members.failed;
	nd_buf_free(&members);
	return !out->failed;
}

/* Read the last commit and the oldest open chunk from the certifier state. */
static NdStatus inspect_certifier_state(Parts *p, uint64_t *chunk_floor)
{
	Certifier *certifier;
	NdStatus status = certifier_restore(p->state, p->state_len, &certifier);

	if (status != ND_OK)
		return status;
	p->seed.last_commit = certifier_last_commit(certifier);
	*chunk_floor = certifier_open_chunk_floor(certifier);
	if (certifier_last_index(certifier) > p->seed.checkpoint)
		status = ND_DAMAGED;
	certifier_destroy(certifier);
	return status;
}

static NdStatus decode_seed(const void *seed, size_t len, Parts *p)
{
	NdReader r;
	NdStatus status = nd_seal_open(&r, seed, len, MAGIC, NODE_COPY_CHECKPOINT_FORMAT);
	uint64_t configured;
	uint64_t chunk_floor;
	const uint8_t *members;
	uint32_t members_len;

	if (status != ND_OK)
		return status;
	p->seed.group = nd_read_u32(&r);
	p->seed.index = nd_read_u64(&r);
	p->seed.term = nd_read_u64(&r);
	p->seed.checkpoint = nd_read_u64(&r);
	configured = nd_read_u64(&r);
	members_len = nd_read_u32(&r);
	members = nd_read_bytes(&r, members_len);
	p->state_len = nd_reader_left(&r);
	p->state = nd_read_bytes(&r, p->state_len);
	if (r.failed || p->seed.index > p->seed.checkpoint || configured > p->seed.index ||
		raft_configuration_decode(members, members_len, &p->configuration) != ND_OK)
		return ND_DAMAGED;
	p->configuration.index = configured;
	return inspect_certifier_state(p, &chunk_floor);
}

NdStatus node_copy_checkpoint_read(const void *seed, size_t len, NodeCopyCheckpoint *out)
{
	Parts *p = nd_zalloc(sizeof(*p));
	NdStatus status = p != NULL ? decode_seed(seed, len, p) : ND_NOMEM;

	if (status == ND_OK)
		*out = p->seed;
	nd_free(p);
	return status;
}

/* ---- the logs of other members ---- */

/* Does every possible leader of this group retain the entries after the seed? */
static NdStatus retention_status(NodeGroup *g, uint64_t wants)
{
	const Node *n = g->node;
	uint32_t voters = 0;
	uint32_t heard = 0;
	NdStatus status = ND_OK;

	/* If a placed group's entries are gone after all, only that group's rows are loaded again. */
	if (node__placement(g) != NULL)
		return ND_OK;
	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		NdNodeId id = n->goal.members[i].node;
		const GroupPeer *p = node__group_peer(g, id, false);

		if (n->goal.members[i].role != RAFT_VOTER)
			continue;
		voters++;
		heard += id == n->config.self;
		if (id == n->config.self || !node__connected(n, id))
			continue;
		if (p != NULL && p->first > wants)
			return ND_COMPACTED;
		if (p == NULL || p->first == 0 || p->held == 0 || p->held > wants)
			status = ND_BUSY;
		else
			heard++;
	}
	return heard * 2 > voters ? status : ND_BUSY;
}

/* ---- on the donor (A) ---- */

/* Does the stored checkpoint cover entry *fresh - 1? If not, start a new checkpoint. */
static bool checkpoint_is_fresh(NodeGroup *g, uint64_t *fresh)
{
	if (*fresh == 0)
		*fresh = g->delivered + 1;
	if (g->checkpoint + 1 >= *fresh)
		return true;
	node__take_checkpoint(g, g->delivered + g->held);
	return false;
}

static NdStatus build_seed(NodeGroup *g, Parts *p, NdBuf *state)
{
	Node *n = g->node;
	NdStatus status = store_read_checkpoint(n->store, g->id, &p->seed.checkpoint, state);
	uint64_t chunk_floor = 0;

	if (status == ND_OK && MUTANT(NODE_SEED_AHEAD))
	{
		nd_buf_reset(state);
		p->seed.checkpoint = g->delivered;
		status = certifier_save(g->certifier, state);
	}
	if (status != ND_OK || state->failed)
		return status != ND_OK ? status : ND_NOMEM;
	p->seed.group = g->id;
	p->state = state->data;
	p->state_len = state->len;
	/* Use the chunks that were open at C, because a TXN between C and S may refer to them. */
	status = inspect_certifier_state(p, &chunk_floor);
	if (status == ND_OK)
		status = node__log_begin(g, chunk_floor, p->seed.checkpoint, &p->seed.index, &p->seed.term,
								 &p->configuration);
	/* If another member has truncated entries that this seed needs, this node lags. */
	if (status == ND_OK && retention_status(g, p->seed.index + 1) == ND_COMPACTED)
		status = ND_COMPACTED;
	return status;
}

/* A donor without the group's rows or log gives a seed at index 0, which changes no log. */
static bool gives_empty_seed(const NodeGroup *g)
{
	return node__rows_state(g) == REPLICA_ABSENT || node__is_remote(g) || node__rows_are_behind(g);
}

static NdStatus build_empty_seed(NodeGroup *g, Parts *p, NdBuf *state)
{
	Certifier *empty;
	NdStatus status = certifier_create(node__certifier_limits(g->node), &empty);

	if (status != ND_OK)
		return status;
	status = certifier_save(empty, state);
	certifier_destroy(empty);
	p->seed.group = g->id;
	p->state = state->data;
	p->state_len = state->len;
	return state->failed ? ND_NOMEM : status;
}

NdStatus node_copy_checkpoint(Node *n, NdGroupId group, uint64_t *fresh, NdBuf *out)
{
	NodeGroup *g = node__group(n, group);
	size_t before = out->len;
	Parts *p;
	NdBuf state;
	NdStatus status;

	if (g == NULL || g->certifier == NULL)
		return ND_NOTFOUND;
	if (n->failed != ND_OK || g->stopped != NULL)
		return ND_FROZEN;
	if (!node__ready(g) || node__installing(g) ||
		(!gives_empty_seed(g) && !checkpoint_is_fresh(g, fresh)))
		return ND_BUSY;
	p = nd_zalloc(sizeof(*p));
	if (p == NULL)
		return ND_NOMEM;
	nd_buf_init(&state);
	status = gives_empty_seed(g) ? build_empty_seed(g, p, &state) : build_seed(g, p, &state);
	if (status == ND_OK && !encode_seed(p, out))
	{
		out->failed = false;
		out->len = before;
		status = ND_NOMEM;
	}
	nd_buf_free(&state);
	nd_free(p);
	if (node__log_lost(n, status))
		return ND_FROZEN;
	return status;
}

/* ---- on the receiver (D), before the swap ---- */

static NdStatus request_retention(NodeGroup *g, uint64_t wants)
{
	NdStatus status;

	if (g->wants != wants)
	{
		/* Confirmations of an earlier hold are invalid, because that hold was released. */
		for (uint32_t i = 0; g->wants == 0 && i < g->n_peers; i++)
			g->peers[i].held = 0;
		g->wants = wants;
		g->gossip_due = true;
	}
	if (wants == 0)
		return ND_OK;
	if (store_first_index(g->node->store, g->id) > wants)
		return ND_COMPACTED;
	status = g->arrival != NULL ? ND_BUSY : retention_status(g, wants);
	/* The request or the response may be lost. */
	g->gossip_due |= status == ND_BUSY;
	return status;
}

/* A replica that was detached from a group without a majority is COPYING, but has all rows. */
static bool may_have_last_rows(NodeGroup *g)
{
	return node__placement(g) != NULL && node__rows_state(g) != REPLICA_ABSENT &&
		   node__is_placed(g, g->node->config.self) && !node__has_other_ready_replica(g);
}

static void clear_obsolete_alarm(NodeGroup *g)
{
	if (g->alarm == NULL || strcmp(g->alarm, NODE_COPY_WAITS_ALARM) != 0 || may_have_last_rows(g))
		return;
	g->alarm = NULL;
	g->node->changed = true;
}

/* The copy replaces this node's rows, so it must wait while no other node has them. */
static NdStatus hold_group(NodeGroup *g, const NodeCopyCheckpoint *seed)
{
	bool is_empty = seed->index == 0 && node__placement(g) != NULL;
	NdStatus status = request_retention(g, is_empty ? 0 : seed->index + 1);

	if (status != ND_OK || !(is_empty || seed->lacks_rows) || !may_have_last_rows(g))
		return status;
	if (g->alarm == NULL)
		node__alarm(g, NODE_COPY_WAITS_ALARM);
	return ND_BUSY;
}

NdStatus node_hold(Node *n, const NodeCopyCheckpoint *seeds, uint32_t n_seeds)
{
	NdStatus status = n->failed;
	uint32_t found = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];
		const NodeCopyCheckpoint *seed = NULL;
		NdStatus one;

		clear_obsolete_alarm(g);
		for (uint32_t k = 0; k < n_seeds && g->certifier != NULL; k++)
			if (seeds[k].group == g->id)
				seed = &seeds[k];
		found += seed != NULL;
		one = seed != NULL ? hold_group(g, seed) : request_retention(g, 0);
		/* A has not created this group, so its tables lack the group's entries. */
		if (n_seeds > 0 && g->certifier != NULL && seed == NULL)
			one = ND_COMPACTED;
		if (status == ND_OK || one == ND_COMPACTED)
			status = one;
	}
	/* A seed may belong to a group that this node has not created yet. */
	return status == ND_OK && found < n_seeds ? ND_BUSY : status;
}

/* ---- on the receiver (D), after the swap ---- */

/* The stored term must not be below the term of the entry at which the log restarts. */
static NdStatus raise_term(Store *s, const NodeCopyCheckpoint *seed, RaftRestore *restore)
{
	NdStatus status = store_restore(s, seed->group, restore);
	RaftHardState hard = {.term = seed->term, .commit = restore->hard.commit};

	if (status != ND_OK || restore->hard.term >= seed->term)
		return status;
	return store_hard_state(s, seed->group, &hard);
}

static NdStatus install_seed(Store *s, const Parts *p)
{
	const NodeCopyCheckpoint *seed = &p->seed;
	RaftRestore *restore = nd_zalloc(sizeof(*restore));
	RaftConfiguration *nobody = nd_zalloc(sizeof(*nobody));
	NdStatus status = restore != NULL && nobody != NULL ? ND_OK : ND_NOMEM;

	if (status == ND_OK && store_first_index(s, seed->group) == 0)
		status = store_create_group(s, seed->group, nobody);
	/* The seed may be empty, or a crash may have brought back one that the log has passed. */
	if (status != ND_OK || (seed->checkpoint == 0 && p->configuration.n == 0) ||
		store_first_index(s, seed->group) > seed->index + 1)
		;
	else if (store_last_index(s, seed->group) >= seed->index &&
			 store_term(s, seed->group, seed->index) == seed->term && !MUTANT(NODE_PLANT_OVER))
		status = store_checkpoint(s, seed->group, seed->checkpoint, p->state, p->state_len);
	else
	{
		status = raise_term(s, seed, restore);
		if (status == ND_OK)
			status = store_reset_group(s, seed->group, seed->index, seed->term, &p->configuration,
									   seed->checkpoint, p->state, p->state_len);
	}
	nd_free(restore);
	nd_free(nobody);
	return status;
}

NdStatus node_plant(Store *s, const void *seed, size_t len, uint64_t applied)
{
	Parts *p = nd_zalloc(sizeof(*p));
	NdStatus status = p != NULL ? decode_seed(seed, len, p) : ND_NOMEM;

	if (status == ND_OK && applied < p->seed.last_commit && !MUTANT(NODE_PLANT_UNSEEN))
		status = ND_INVALID;
	if (status == ND_OK)
		status = install_seed(s, p);
	nd_free(p);
	return status;
}

NdStatus node_planted(Store *s)
{
	uint64_t durable;
	uint64_t wanted;
	NdStatus status = store_flush_poll(s, &durable);

	if (status == ND_OK && store_dirty(s))
		status = store_flush_start(s, &wanted);
	if (status != ND_OK)
		return status == ND_NOMEM || status == ND_FULL ? ND_BUSY : status;
	return store_undurable_bytes(s) > 0 ? ND_BUSY : ND_OK;
}
