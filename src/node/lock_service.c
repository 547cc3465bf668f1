/*
 * lock_service.c: connects core/locks to the node's peers, logs and leaders (lock_service.h).
 *
 * The timeouts follow from the election timeout. A silent node loses its locks after two and a half
 * of them: by then the slowest election has begun, and one ping interval has passed.
 */
#include "lock_service.h"

#include "node_internal.h"
#include "node/placement/replicas.h"
#include "witness.h"

#define QUIET_MS 100
#define UNUSED_MS 10000

static_assert(RAFT_MEMBERS_MAX < LOCKS_NODES_MAX, "all members can have a session");

static void put_message(NdBuf *buf, const void *item)
{
	wire_put_locks(buf, item);
}

static void send_message(void *ctx, NdNodeId to, const uint8_t *data, size_t len)
{
	node__put_item(ctx, to, put_message, &(WireLocks){data, len});
}

static uint32_t connected_peers(void *ctx, NdNodeId *out)
{
	const Node *n = ctx;
	uint32_t count = 0;

	for (uint32_t i = 0; i < n->n_peers && count < LOCKS_NODES_MAX - 1; i++)
		if (n->peers[i].wanted && node__connected(n, n->peers[i].node) &&
			!node__is_witness(n, n->peers[i].node))
			out[count++] = n->peers[i].node;
	return count;
}

static LockLogState log_state(void *ctx, NdGroupId group)
{
	const Node *n = ctx;
	const NodeGroup *g = node__group(n, group);

	if (g == NULL)
		return (LockLogState){0};
	return (LockLogState){.last = store_last_index(n->store, group),
						  .commit = g->commit,
						  .delivered = g->delivered,
						  .commit_bound = g->leads ? raft_commit_bound(g->raft) : 0};
}

static void expedite_log(void *ctx, NdGroupId group, NdNodeId peer, uint64_t index)
{
	NodeGroup *g = node__group(ctx, group);

	if (g == NULL || !g->leads || !node__ready(g))
		return;
	raft_index_wanted(g->raft, peer, index);
	node__event(g, ND_OK);
}

static bool is_partial(void *ctx)
{
	return node_is_partial(ctx);
}

void node__locks_follow_leader(NodeGroup *g)
{
	Node *n = g->node;
	const NodePeer *former = node__peer(n, g->lock_leader);
	bool silent = former != NULL && n->tick - former->heard_tick >= n->config.election_ticks;

	/* A witness opens no session, so no table lock waits for it. As a leader it serves none. */
	if (n->locks == NULL || g->certifier == NULL || n->config.witness)
		return;
	locks_set_leader(n->locks, g->id, g->leader, g->term, silent ? former->node : 0);
	if (g->leader != 0)
		g->lock_leader = g->leader;
}

void node__locks_delivered(NodeGroup *g, const NodeDelivery *d)
{
	Locks *locks = g->node->locks;
	bool commits = d->has_header && d->verdict.kind == VERDICT_COMMIT &&
				   (d->header.kind == ENTRY_TXN || d->header.kind == ENTRY_OUTCOME);
	const TxnId *txn = commits ? &d->header.txn : NULL;

	if (locks == NULL)
		return;
	locks_delivered(locks, g->id, d->index, txn);
	for (uint32_t i = 0; i < d->n_parts; i++)
		if (d->parts[i].group != g->id)
			locks_delivered(locks, d->parts[i].group, d->parts[i].index, txn);
}

static uint32_t at_least_one(uint32_t ticks)
{
	return ticks > 0 ? ticks : 1;
}

NdStatus node_start_locks(Node *n, const LockHost *host, Locks **out)
{
	uint32_t election_ticks = n->config.election_ticks;
	LocksConfig config = {.self = n->config.self,
						  .incarnation = n->config.incarnation,
						  .ping_ticks = at_least_one(election_ticks / 4),
						  .silence_ticks = election_ticks * 5 / 2,
						  .recovery_ticks = election_ticks,
						  .quiet_ticks = at_least_one(QUIET_MS / n->config.tick_ms),
						  .unused_ticks = at_least_one(UNUSED_MS / n->config.tick_ms)};
	LockNetwork network = {send_message, connected_peers, log_state, expedite_log, n, is_partial};
	NdStatus status = locks_create(&config, &network, host, &n->locks);

	*out = n->locks;
	for (uint32_t i = 0; i < n->n_groups; i++)
		node__locks_follow_leader(n->groups[i]);
	return status;
}
