/*
 * orphan.c: what the transactions of a node that is gone have left behind in the certifiers: keys that they own, chunks for which the log is kept.
 * Their process cannot give them up any more, and until somebody does nobody else can have those keys (docs/internals/rules.md, "Several data groups").
 *
 * Two ends:
 *   - A node that starts again announces its new life to every data group, with a CANCEL of an id that no transaction has: the first entry of a
 *     higher incarnation fences the ones before (certifier.h). It is proposed until it is delivered; nothing of the old lives outlasts it.
 *   - A group's leader cancels the ids of nodes that it has not reached for orphan_ticks, or that are members no more. An id that holds up another transaction has only
 *     contested_ticks. So others wait briefly for a node that has failed, and a node that was only stalled loses nothing that nobody wanted.
 *
 * Invariants:
 * 1. Safe whatever the leader believes: a CANCEL is a tombstone. If the owner lives after all, the first of its TXN and the CANCEL in the log wins,
 *    and its client hears an abort at worst.
 * 2. The CANCEL's base is the entry at which the id began, which is below its TXN: so its verdict is a proof (entry.h).
 * 3. Bounded: at most one CANCEL per id is under way, and it lapses with the leader's reason for it.
 */
#include "node_internal.h"

#define PAGE 64

/* Counters of transactions begin at 1 and never come here. */
#define ANNOUNCED_COUNTER UINT64_MAX

/* At the start of a node. The first life of an id has nothing to end. */
NdStatus node__announce(NodeGroup *g)
{
	const NodeConfig *config = &g->node->config;
	TxnId		txn = {config->self, config->incarnation, ANNOUNCED_COUNTER};

	if (config->orphan_ticks == 0 || config->incarnation <= 1 || g->certifier == NULL)
		return ND_OK;
	return node__propose_cancel(g, txn, g->delivered, NODE_NO_DEADLINE);
}

void node__note_refusal(NodeGroup *g, const Verdict *verdict)
{
	if (verdict->by_txn.node != g->node->config.self && !node__connected(g->node, verdict->by_txn.node))
		g->contested = verdict->by_txn;
}

static bool is_contested(const NodeGroup *g, TxnId txn)
{
	CertifierReservation waiter;
	CertifierAdvisory lock;
	TxnId		blocker;

	for (uint64_t i = 0; certifier_reservation(g->certifier, i, &waiter); i++)
		if (waiter.since == 0 && waiter.txn.node != txn.node && certifier_waits_for(g->certifier, &waiter, txn))
			return true;
	for (uint64_t i = 0; certifier_advisory(g->certifier, i, &lock); i++)
		for (uint64_t at = 0; lock.waits && lock.session.node != txn.node && certifier_advisory_blocker(g->certifier, i, &at, &blocker);)
			if (txnid_compare(blocker, txn) == 0)
				return true;
	return txnid_compare(g->contested, txn) == 0;
}

static bool is_orphan(const NodeGroup *g, TxnId txn)
{
	const Node *n = g->node;
	NdNodeId	node = txn.node;
	const NodePeer *p = node__peer(n, node);

	if (node == n->config.self)
		return false;
	/* A goal that lags does not know the newest members: those are above all ids in it. */
	if (raft_configuration_find(&n->goal, node) == NULL)
		return node <= n->highest_seen;
	if (p == NULL || node__connected(n, node))
		return false;
	return n->tick - p->down_tick >= n->config.orphan_ticks ||
		(n->config.contested_ticks > 0 && n->tick - p->down_tick >= n->config.contested_ticks && is_contested(g, txn));
}

void node__cancel_orphans(NodeGroup *g)
{
	Node	   *n = g->node;
	CertifierOwner owners[PAGE];
	uint64_t	after = 0;
	uint32_t	count = PAGE;

	if (g->certifier == NULL || !node__ready(g))
		return;
	while (count == PAGE)
	{
		count = certifier_owners(g->certifier, after, owners, PAGE);
		for (uint32_t i = 0; i < count; i++)
		{
			after = owners[i].index;
			if (is_orphan(g, owners[i].txn) &&
				node__propose_cancel(g, owners[i].txn, owners[i].index, n->config.orphan_ticks) == ND_OK)
				node__log(n, 1, "group %u: node %u is unreachable; canceling its transaction %u.%llu, which has been open since entry %llu", g->id,
						  owners[i].txn.node, owners[i].txn.incarnation, (unsigned long long) owners[i].txn.counter, (unsigned long long) after);
		}
	}
}
