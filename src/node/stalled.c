/*
 * stalled.c: reports committed multi-group transactions that a group has not recorded.
 *
 * If a group loses its majority between its vote and its OUTCOME, nodes without that group apply
 * the other parts. The transaction is then half applied until the group returns. No reader sees
 * that state, because the group serves no strong read, but an administrator must know of it before
 * giving the group up. Every node can tell from the sequencer's state alone.
 */
#include "node/recovery/recovery_internal.h"
#include "routes_internal.h"

#define STALLED_TIMEOUTS 5 /* an acknowledgment normally takes half an election timeout */

static const SeqTxn *find_oldest_unrecorded(const NodeGroup *g)
{
	const Sequencer *s = node_sequencer(g->node);
	const SeqTxn *t = sequencer_next_decided(s, g->id, sequencer_acked(s, g->id));

	while (t != NULL && t->decided != SEQ_COMMIT)
		t = sequencer_next_decided(s, g->id, t->decision);
	return t;
}

static void log_unrecorded(NodeGroup *g)
{
	const Sequencer *s = node_sequencer(g->node);

	for (const SeqTxn *t = find_oldest_unrecorded(g); t != NULL;
		 t = sequencer_next_decided(s, g->id, t->decision))
		if (t->decided == SEQ_COMMIT)
			node__log(g->node, 2,
					  "transaction %u.%u.%llu is committed, but data group %u has not confirmed "
					  "that it has applied its part",
					  t->txn.node, t->txn.incarnation, (unsigned long long) t->txn.counter, g->id);
}

/* A recovered group also confirms the transactions whose parts it has lost. */
static void log_end_of_wait(NodeGroup *g, TxnId txn)
{
	if (node__recovery(g) != NULL)
		node__log(g->node, 1,
				  "transaction %u.%u.%llu no longer waits for data group %u; if the group was "
				  "recovered meanwhile, nodedb.recover_group() reports whether its part is lost",
				  txn.node, txn.incarnation, (unsigned long long) txn.counter, g->id);
	else
		node__log(g->node, 1, "data group %u has applied its part of transaction %u.%u.%llu", g->id,
				  txn.node, txn.incarnation, (unsigned long long) txn.counter);
}

void node__check_stalled(NodeGroup *g)
{
	Node *n = g->node;
	GroupRoute *route = node__route(g);
	const SeqTxn *t = n->sequencer != NULL && node_is_partial(n) ? find_oldest_unrecorded(g) : NULL;

	if (t == NULL || t->decision != route->waiting_decision)
	{
		if (route->stalled)
			log_end_of_wait(g, route->waiting_txn);
		n->changed |= route->stalled;
		route->stalled = false;
		route->waiting_decision = t != NULL ? t->decision : 0;
		route->waiting_txn = t != NULL ? t->txn : (TxnId){0};
		route->waiting_since_tick = n->tick;
	}
	else if (!route->stalled && n->tick - route->waiting_since_tick >=
									(uint64_t) STALLED_TIMEOUTS * n->config.election_ticks)
	{
		route->stalled = true;
		n->changed = true;
		log_unrecorded(g);
	}
}

bool node_stalled_commit(const Node *n, NdGroupId group, NodeStalledCommit *out)
{
	const GroupRoute *route = group <= ENTRY_GROUPS_MAX ? &n->routing->groups[group] : NULL;

	if (route == NULL || !route->stalled)
		return false;
	out->txn = route->waiting_txn;
	out->age_ms = (n->tick - route->waiting_since_tick) * n->config.tick_ms;
	return true;
}
