/*
 * read.c: read indexes for local clients.
 *
 * All that wait when a round starts share it, and nobody joins a round that has started: its index may be older than his question
 * (thesis, 6.4). A round that is lost, or silent for an election timeout, is asked again under a new context, until the deadlines.
 *
 * A context is unique over all lives of this node: a late answer to an earlier life must not answer a new question.
 *
 * A round of a remote group is a message to its leader, which reads on this node's behalf. In a partial cluster the replica that reads also covers
 * the multi-group transactions that are decided (read_outcomes.c).
 */
#include "routes_internal.h"
#include "witness.h"

#define OFFERS_ENTRY_FORMAT 6	/* members that read this entry format understand offers */

NdStatus node__start_read(NodeGroup *g, const Read *model)
{
	Node	   *n = g->node;
	Read	   *read;

	if (n->failed != ND_OK)
		return n->failed;
	if (g->stopped != NULL)
		return ND_FROZEN;
	if (n->n_reads >= NODE_READS_MAX)
		return ND_BUSY;
	read = nd_alloc(sizeof(*read));
	if (read == NULL)
		return ND_NOMEM;
	*read = *model;
	read->first_decision = g->certifier != NULL ? certifier_decision(g->certifier) : 0;
	read->wait.next = g->reads;
	g->reads = &read->wait;
	g->n_reads++;
	n->n_reads++;
	node__wake(g);
	return ND_OK;
}

NdStatus node_read(Node *n, NdGroupId group, uint64_t token, uint32_t deadline_ticks)
{
	NodeGroup  *g = node__group(n, group);

	if (g == NULL)
		return ND_NOTFOUND;
	return node__start_read(g, &(Read) {.wait = {.token = token, .deadline_tick = n->tick + deadline_ticks}});
}

void node__end_read(NodeGroup *g, Read *read, NdStatus status, uint64_t index)
{
	Node	   *n = g->node;
	uint64_t	token = read->wait.token;

	g->n_reads--;
	n->n_reads--;
	if (read->asker != 0 || read->is_barrier)
	{
		/* Neither needs to hear of a failure, because both have deadlines of their own. */
		if (status == ND_OK && read->is_barrier)
			node__barrier_done(n, token, index);
		else if (status == ND_OK)
			node__route_send(n, read->asker, &(RouteMessage) {.kind = ROUTE_READ_INDEX, .group = g->id, .context = token, .index = index});
	}
	else if (token == NODE_READ_OWN)
		node__disputes_informed(n, status, index);
	else
		n->callbacks.read_done(n->callbacks.ctx, g->id, token, status, index);
	nd_free(read);
}

static void end_reads(NodeGroup *g, ReadWait *waits, NdStatus status, uint64_t index)
{
	for (ReadWait *next; waits != NULL; waits = next)
	{
		next = waits->next;
		node__end_read(g, (Read *) waits, status, index);
	}
}

void node__read_finish(NodeGroup *g, ReadWait *waits, NdStatus status, uint64_t index)
{
	bool		may_park = status == ND_OK && g->certifier != NULL && !MUTANT(NODE_READ_INDEX_ALONE);

	for (ReadWait *next; waits != NULL; waits = next)
	{
		Read	   *read = (Read *) waits;

		next = waits->next;
		if (may_park && (read->asker != 0 || node_is_partial(g->node)))
			node__park_read(g, read, index);
		else
			node__end_read(g, read, status, index);
	}
	if (may_park)
		(void) node__advance_parked_reads(g);
}

static void ask_again(NodeGroup *g, ReadRound *round)
{
	while (round->waits != NULL)
	{
		ReadWait   *w = round->waits;

		round->waits = w->next;
		w->next = g->reads;
		g->reads = w;
	}
	round->context = 0;
}

void node__repeat_reads(NodeGroup *g)
{
	for (int i = 0; i < NODE_READ_ROUNDS; i++)
		ask_again(g, &g->rounds[i]);
}

/* Such a peer may be unable to store an offered entry, for which all reads would then wait. */
static bool has_peer_without_space(const NodeGroup *g)
{
	const Node *n = g->node;

	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		const NodePeer *p = &n->peers[i];

		if (p->no_space && p->up && !node__is_witness(n, p->node) && raft_configuration_find(raft_configuration(g->raft), p->node) != NULL)
			return true;
	}
	return false;
}

/*
 * An offer saves a follower one round trip per commit (core/raft/offer.c). But until it is
 * acknowledged, the leader's sessions cannot read without a round, which may cost them one round trip
 * per statement. So there are no offers while those sessions read, or use a lease.
 */
static void allow_offers(NodeGroup *g)
{
	Node	   *n = g->node;
	bool		local_readers;

	if (g->id == ND_GROUP_META || g->id == ND_GROUP_SEQUENCER || !node__ready(g))
		return;
	if (g->leads && g->n_reads > 0)
		g->offers_tick = n->tick + n->config.election_ticks / 3 + 1;
	local_readers = n->want_leases || n->tick < g->offers_tick;
	raft_allow_offers(g->raft, node_format(n, WIRE_FORMAT_ENTRY) >= OFFERS_ENTRY_FORMAT && (!local_readers || n->config.eager_offers) &&
					  !has_peer_without_space(g));
}

static NdStatus ask_for_index(NodeGroup *g, uint64_t context)
{
	NdStatus	status;

	if (node__is_routed(g))
	{
		if (!node__connected(g->node, node__route_leader(g)))
			return ND_NOLEADER;
		node__route_send(g->node, node__route_leader(g), &(RouteMessage) {.kind = ROUTE_READ, .group = g->id, .context = context});
		return ND_OK;
	}
	status = raft_read_index(g->raft, context);
	node__event(g, status);
	return status;
}

void node__take_read_message(NodeGroup *g, NdNodeId from, const RouteMessage *m)
{
	Node	   *n = g->node;

	if (m->kind == ROUTE_READ_INDEX)
		end_reads(g, node__read_answer(g, &(RaftReadState) {.context = m->context, .index = m->index}), ND_OK, m->index);
	else if (node__is_routed(g) || g->stopped != NULL)
		node__route_send(n, from, &(RouteMessage) {.kind = ROUTE_RESIGNED, .group = g->id, .term = UINT64_MAX});
	else
		(void) node__start_read(g, &(Read) {.wait = {.token = m->context, .deadline_tick = n->tick + n->config.election_ticks}, .asker = from});
}

uint64_t node__new_read_context(Node *n)
{
	return (uint64_t) n->config.incarnation << 40 | (++n->next_read & ((UINT64_C(1) << 40) - 1));
}

static bool start_round(NodeGroup *g)
{
	Node	   *n = g->node;

	if (g->reads == NULL || !node__ready(g))
		return false;
	allow_offers(g);
	if (MUTANT(NODE_READ_WITHOUT_ROUND))
	{
		ReadWait   *waits = g->reads;

		g->reads = NULL;
		node__read_finish(g, waits, ND_OK, g->commit);
		return true;
	}
	for (int i = 0; i < NODE_READ_ROUNDS; i++)
	{
		ReadRound  *round = &g->rounds[i];
		uint64_t	context;

		if (round->context != 0)
			continue;
		context = node__new_read_context(n);
		if (ask_for_index(g, context) != ND_OK)
			return false;
		round->context = context;
		round->lost_tick = n->tick + n->config.election_ticks;
		round->waits = g->reads;
		g->reads = NULL;
		return true;
	}
	return false;
}

bool node__read_round(NodeGroup *g)
{
	bool		more = g->n_reads > 0 && g->certifier != NULL && node__advance_parked_reads(g);

	return start_round(g) || more;
}

/* The waits of a finished round, to be told once the core may have events again; NULL: lost, or not ours. */
ReadWait *node__read_answer(NodeGroup *g, const RaftReadState *r)
{
	for (int i = 0; i < NODE_READ_ROUNDS; i++)
	{
		ReadRound  *round = &g->rounds[i];
		ReadWait   *waits = round->waits;

		if (round->context != r->context || r->context == 0)
			continue;
		if (r->lost)
		{
			ask_again(g, round);
			return NULL;
		}
		round->context = 0;
		round->waits = NULL;
		return waits;
	}
	return NULL;
}

/* Move those whose deadline has passed from a list to another. */
static void take_late(NodeGroup *g, ReadWait **list, ReadWait **late)
{
	while (*list != NULL)
	{
		ReadWait   *w = *list;

		if (w->deadline_tick > g->node->tick && !node__route_unavailable(g))
		{
			list = &w->next;
			continue;
		}
		*list = w->next;
		w->next = *late;
		*late = w;
	}
}

/* ---- leases ---- */

static void want_lease(NodeGroup *g)
{
	Node	   *n = g->node;
	bool		wanted = n->want_leases && node_format(n, WIRE_FORMAT_LEASE) > 0;

	if (g->id == ND_GROUP_META || g->id == ND_GROUP_SEQUENCER || !node__ready(g))
		return;
	raft_want_lease(g->raft, wanted);
	if (wanted && g->leads)
		node__wake(g);			/* one that sleeps has no lease: nobody hears its leader */
}

void node_want_leases(Node *n, bool wanted)
{
	n->want_leases = wanted;
}

void node__tell_lease(NodeGroup *g, uint64_t commit)
{
	Node	   *n = g->node;
	NodeLease	lease = {commit, raft_lease(g->raft), raft_leads(g->raft), raft_commit_covers(g->raft), raft_handed_over(g->raft)};

	if (g->certifier != NULL)
	{
		node__route(g)->lease_suspended = lease.leads != 0 && node__may_lack_outcomes(g) && !MUTANT(NODE_READ_INDEX_ALONE);
		if (node__route(g)->lease_suspended)
		{
			lease.until_us = 0;
			lease.covers = false;
		}
	}
	if (n->callbacks.lease == NULL || g->id == ND_GROUP_META || g->id == ND_GROUP_SEQUENCER || (lease.leads == 0 && g->lease.leads == 0) ||
		(lease.until_us == g->lease.until_us && lease.commit == g->lease.commit && lease.leads == g->lease.leads && lease.covers == g->lease.covers))
		return;
	g->lease = lease;
	n->callbacks.lease(n->callbacks.ctx, g->id, lease);
}

void node__read_ticks(NodeGroup *g)
{
	ReadWait   *late = NULL;

	want_lease(g);
	allow_offers(g);
	if (g->n_reads == 0)
		return;
	take_late(g, &g->reads, &late);
	if (g->certifier != NULL)
		take_late(g, &node__route(g)->parked_reads, &late);
	for (int i = 0; i < NODE_READ_ROUNDS; i++)
	{
		take_late(g, &g->rounds[i].waits, &late);
		if (g->rounds[i].context != 0 && g->rounds[i].lost_tick <= g->node->tick)
			ask_again(g, &g->rounds[i]);
	}
	node__read_finish(g, late, ND_NOLEADER, 0);
}

void node__fail_reads(NodeGroup *g, NdStatus reason)
{
	ReadWait   *waits;

	node__repeat_reads(g);
	waits = g->reads;
	g->reads = NULL;
	end_reads(g, waits, reason, 0);
	if (g->certifier == NULL)
		return;
	waits = node__route(g)->parked_reads;
	node__route(g)->parked_reads = NULL;
	end_reads(g, waits, reason, 0);
}
