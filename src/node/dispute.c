/*
 * dispute.c: reports entries that cannot be applied, and keeps voided entries from being applied.
 * core/dispute/dispute.h defines the reports and the outcomes. This file decides when to send a
 * report and when an entry may be delivered.
 *
 * While its applier is blocked at an entry, the host calls node_cannot_apply() repeatedly. After a
 * while, the driver sends a CANNOT report to group 0's log. Every other node reports whether it has
 * applied the entry once it gets that far. NodeCallbacks.disputed passes the outcomes to the host
 * in log order, and repeats all of them at every start. The applier skips voided entries.
 *
 * The first meta record that has rows format 2 says that all members run release 0.7. From there
 * on, only node_discard() voids an entry, and the host keeps retrying after a CANNOT. Group 0's log
 * is never truncated and is replayed at every start, so all nodes change the rule at that record.
 *
 * Invariants:
 * 1. A node reports CANNOT only after trying for ASK_TIMEOUTS election timeouts. An entry is
 *    therefore voided no sooner than that after it committed.
 * 2. An entry that may be older than that is delivered only once this node knows what has been
 *    voided. A node that returns, restarts or joins must skip the entry even if the cause has been
 *    fixed. Such a node lags behind the leader's commit index. It requests a read index for group
 *    0, and delivers the entries that were committed at that time once group 0 has reached the read
 *    index (node__cleared()).
 * 3. If this node reported CANNOT in an earlier incarnation, or without having reached the entry,
 *    the entry is held back until the withdrawal or the outcome is in the log. The host does not
 *    remember such a report.
 * 4. Groups do not wait for each other, so nodes can be blocked at different entries and never
 *    reach each other's. After PRESUME_TIMEOUTS, a blocked node also reports CANNOT for other open
 *    disputes in which only the origin has applied the entry. It withdraws that report in the log
 *    before its applier continues. A node that cannot advance in this incarnation, because it has
 *    stopped applying or waits for a node copy, reports CANNOT if most others have. Thus it never
 *    prevents a majority.
 * 5. Only invariant 2 depends on clocks, and safety does not depend on it. A host that finds a
 *    voided entry in its tables has diverged, and must quarantine itself.
 * 6. Nothing is decided without a quorum. After a timeout, the node then delivers the entries that
 *    it knows to be committed, so that its readers see what they saw before a restart.
 *
 * Failures:
 * - If a report is lost or the leader fails, the report is repeated after an election timeout.
 * - A duplicate or late report has an old number and is ignored.
 * - After a crash before CANNOT is logged, the applier tries again. After a later crash, invariant
 *   3 applies.
 * - After a crash that follows the outcome, group 0 is replayed, and the outcome arrives before the
 *   entry.
 * - A node that reported HOLDS can lose the entry in a crash, and then applies it again. If that
 *   fails, its CANNOT replaces the report, unless the entry already stands.
 * - A DISCARD that is lost is repeated while the administrator waits. A duplicate has no effect.
 * - If there is no majority either way because a member is absent, the blocked nodes wait. Removing
 *   that member lets the others decide.
 * - If some member cannot read reports, there is no vote. As in version 0.1, the entry stands
 *   (NODE_DISPUTED_STANDS).
 * - With a replication factor, a node reports only the part that it cannot apply, and the replicas of
 *   that part's group vote (dispute_part.h).
 */
#include "dispute_part.h"
#include "node_internal.h"
#include "witness.h"
#include "node/placement/replicas_internal.h"

#include <stdio.h>
#include <string.h>

#define ASK_TIMEOUTS 4 /* election timeouts of retrying before CANNOT is reported */
/* A group that was caught up this recently counts as current. Must be below ASK_TIMEOUTS. */
#define CURRENT_TIMEOUTS 2
#define PRESUME_TIMEOUTS 16
#define ROUND_TIMEOUTS 8
#define ROWS_FORMAT_DISCARD 2 /* of release 0.7 */

/* ---- creation ---- */

NdStatus node__disputes_create(Node *n)
{
	return disputes_create(&n->disputes.state);
}

void node__disputes_destroy(Node *n)
{
	disputes_destroy(n->disputes.state);
	nd_free(n->disputes.own.parts);
}

const Disputes *node_disputes(const Node *n)
{
	return n->disputes.state;
}

/* ---- group 0's log ---- */

static bool has_open_cannot(const Node *n, const Dispute *d)
{
	const DisputeOpinion *o = dispute_opinion(d, n->config.self);

	return d->outcome == DISPUTE_OPEN && o != NULL && o->says == DISPUTE_CANNOT;
}

static bool is_own(const Node *n, TxnId txn, NdGroupId only_group)
{
	return txnid_compare(txn, n->disputes.own.txn) == 0 && only_group == n->disputes.own.only_group;
}

static const Dispute *find_own(const Node *n)
{
	return disputes_find_part(n->disputes.state, n->disputes.own.txn, n->disputes.own.only_group);
}

/* Has this incarnation reported CANNOT for an entry that its applier has not reached? */
static bool is_presumed(const Node *n, const Dispute *d)
{
	return has_open_cannot(n, d) &&
		   dispute_opinion(d, n->config.self)->incarnation == n->config.incarnation &&
		   !is_own(n, d->txn, d->only_group);
}

static bool is_old_claim(const Node *n, const Dispute *d)
{
	return has_open_cannot(n, d) &&
		   dispute_opinion(d, n->config.self)->incarnation < n->config.incarnation;
}

/* Invariant 3. */
static bool holds_back(const Node *n, const Dispute *d)
{
	return (is_old_claim(n, d) || is_presumed(n, d)) && !MUTANT(NODE_DISPUTE_FORGOTTEN);
}

static void notify_host(Node *n)
{
	NodeDisputes *nd = &n->disputes;
	const Dispute *d;

	nd->n_held_back = 0;
	for (uint32_t i = 0; i < disputes_count(nd->state); i++)
		nd->n_held_back += holds_back(n, disputes_at(nd->state, i));
	while ((d = disputes_decided(nd->state, nd->told)) != NULL)
	{
		char part[48] = "";

		nd->told++;
		if (d->only_group != 0)
			snprintf(part, sizeof(part), "the part in data group %u of ", d->only_group);
		node__log(n, 2, "%stransaction %u.%u.%llu %s: %s", part, d->txn.node, d->txn.incarnation,
				  (unsigned long long) d->txn.counter,
				  d->outcome != DISPUTE_VOIDED
					  ? "stays committed because enough nodes have applied it"
				  : d->discarded_by != 0 ? "is voided because an administrator has discarded it"
										 : "is voided because most nodes cannot apply it",
				  d->reason);
		if (n->callbacks.disputed != NULL && !n->config.witness)
			n->callbacks.disputed(n->callbacks.ctx, d);
	}
}

/* A witness applies nothing, so it has no vote here. `c` is changed. */
static void set_voters(Node *n, RaftConfiguration *c)
{
	for (uint32_t i = 0; i < c->n && !MUTANT(NODE_WITNESS_DISPUTES); i++)
		if (node__member_is_witness(&c->members[i]))
			c->members[i].role = RAFT_LEARNER;
	disputes_members(n->disputes.state, c);
}

/*
 * Use the initial configuration only if it has several members, which means that all nodes started
 * with it. Otherwise it differs: one member on the first node, and none on those that joined.
 */
static void take_first_members(Node *n)
{
	RaftConfiguration *c = &n->scratch_configuration;

	if (n->disputes.begun)
		return;
	n->disputes.begun = true;
	if (store_configuration(n->store, ND_GROUP_META, 0, c) == ND_OK && c->n > 1)
		set_voters(n, c);
}

void node__disputes_members(Node *n)
{
	take_first_members(n);
	disputes_placement(n->disputes.state, n->replicas->placement);
	raft_configuration_copy(&n->scratch_configuration, &n->goal);
	set_voters(n, &n->scratch_configuration);
	notify_host(n);
}

void node__disputes_formats(Node *n)
{
	if (node_format(n, WIRE_FORMAT_ROWS) >= ROWS_FORMAT_DISCARD)
		disputes_require_discard(n->disputes.state);
}

NdStatus node__disputes_entry(Node *n, const RaftEntry *e)
{
	DisputeReport s;
	NdStatus status = dispute_decode(e->payload->data, e->payload->len, &s);

	if (status == ND_VERSION)
		return status;
	take_first_members(n);
	/* Every node sees the same malformed entry, so all can ignore it. */
	if (status == ND_OK)
		status = disputes_take(n->disputes.state, &s);
	if (status == ND_NOMEM)
		return status;
	notify_host(n);
	return ND_OK;
}

/* ---- sending reports ---- */

/* Can all members read reports? */
static bool all_read_reports(const Node *n)
{
	return node_format(n, WIRE_FORMAT_ENTRY) >= ENTRY_FORMAT_HONOURS;
}

static bool is_news(const Node *n, const DisputeReport *s)
{
	const Dispute *d = disputes_find_part(n->disputes.state, s->txn, dispute_only_group(s));
	const DisputeOpinion *o = d == NULL ? NULL : dispute_opinion(d, s->node);

	if (s->says == DISPUTE_DISCARD)
		return disputes_would_discard(n->disputes.state, s->txn, dispute_only_group(s), s->n_parts);
	if (d == NULL)
		return s->says != DISPUTE_HOLDS && disputes_have_room(n->disputes.state, s->n_parts);
	return d->outcome == DISPUTE_OPEN &&
		   (o == NULL || s->incarnation > o->incarnation ||
			(s->incarnation == o->incarnation && s->number > o->number));
}

/* On the leader of group 0, append a report. The sender repeats it if this fails. */
static void propose_report(Node *n, NdNodeId from, const void *data, size_t len)
{
	NodeGroup *g = n->groups[0];
	DisputeReport s;
	NdBlob *blob;
	uint64_t first;
	uint64_t term;
	NdStatus status;

	if (!node__ready(g) || !all_read_reports(n) || !node__room(n, len + NODE_ENTRY_OVERHEAD) ||
		dispute_decode(data, len, &s) != ND_OK || s.node != from || !is_news(n, &s))
		return;
	blob = nd_blob_new(data, (uint32_t) len);
	if (blob == NULL)
		return;
	status = raft_propose(g->raft, &blob, 1, &first, &term);
	nd_blob_unref(blob);
	node__wake(g);
	node__event(g, status);
}

bool node__take_report(Node *n, NdNodeId from, const WireProposal *p)
{
	if (!dispute_is_report(p->entry, p->len))
		return false;
	if (n->groups[0]->leads && n->groups[0]->stopped == NULL)
		propose_report(n, from, p->entry, p->len);
	return true;
}

static void send_report(Node *n, DisputeSays says, TxnId txn, NdGroupId only_group,
						const DisputePart *parts, uint32_t n_parts, const char *reason)
{
	NodeGroup *g = n->groups[0];
	DisputeReport s = {.node = n->config.self,
					   .incarnation = n->config.incarnation,
					   .number = ++n->disputes.number,
					   .says = says,
					   .txn = txn,
					   .alone = only_group != 0,
					   .n_parts = n_parts};
	NdBuf buf;

	if (g->stopped != NULL || !all_read_reports(n))
		return;
	snprintf(s.reason, sizeof(s.reason), "%s", reason);
	nd_buf_init(&buf);
	if (dispute_encode(&s, parts, &buf) == ND_OK)
	{
		WireProposal item = {.group = ND_GROUP_META, .entry = buf.data, .len = buf.len};

		if (g->leads)
			propose_report(n, n->config.self, buf.data, buf.len);
		else if (g->leader != 0 && node__connected(n, g->leader))
			node__put_item(n, g->leader, node__item_proposal, &item);
		else
			node__wake(g);
	}
	nd_buf_free(&buf);
}

/* ---- catching up with group 0 ---- */

static void clear_asked(Node *n)
{
	n->disputes.round = DISPUTE_ROUND_NONE;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];

		if (g->watch.asked > g->watch.cleared)
			g->watch.cleared = g->watch.asked;
	}
}

void node__disputes_informed(Node *n, NdStatus status, uint64_t index)
{
	if (status != ND_OK)
	{
		clear_asked(n); /* invariant 6 */
		return;
	}
	n->disputes.round = DISPUTE_ROUND_ANSWERED;
	n->disputes.index = index;
}

/* Complete the round if group 0 has been delivered up to the read index. */
static void finish_round(Node *n)
{
	if (n->disputes.round != DISPUTE_ROUND_ANSWERED || n->groups[0]->delivered < n->disputes.index)
		return;
	n->disputes.informed = true;
	clear_asked(n);
}

static void request_read_index(Node *n)
{
	NdStatus status;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];

		g->watch.asked = g->commit < g->durable ? g->commit : g->durable;
	}
	n->disputes.round = DISPUTE_ROUND_ASKED;
	status = node_read(n, ND_GROUP_META, NODE_READ_OWN, ROUND_TIMEOUTS * n->config.election_ticks);
	if (status == ND_NOMEM || status == ND_BUSY)
		n->disputes.round = DISPUTE_ROUND_NONE;
	else if (status != ND_OK)
		clear_asked(n);
}

/* ---- the host's reports about its applier ---- */

/* Is this node's current report in the log? */
static bool own_report_is_logged(const Node *n)
{
	const DisputeOwn *own = &n->disputes.own;
	const Dispute *d = find_own(n);
	const DisputeOpinion *o = d == NULL ? NULL : dispute_opinion(d, n->config.self);

	return o != NULL && o->incarnation == n->config.incarnation && o->number >= own->number;
}

static void send_own_report(Node *n, DisputeSays says)
{
	DisputeOwn *own = &n->disputes.own;

	if (own->says != says)
	{
		own->says = says;
		own->number = n->disputes.number + 1;
		own->said_tick = 0;
	}
	if (own_report_is_logged(n) ||
		(own->said_tick != 0 && n->tick - own->said_tick < n->config.election_ticks))
		return;
	own->said_tick = n->tick;
	send_report(n, says, own->txn, own->only_group, own->parts, own->n_parts, own->reason);
}

static bool outcome_of(const Node *n, TxnId txn, NdGroupId only_group, NodeDisputed *answer)
{
	const Dispute *d = disputes_find(n->disputes.state, txn);

	/* The whole transaction may have been decided before the cluster got its factor. */
	if (only_group != 0 && (d == NULL || d->outcome == DISPUTE_OPEN))
		d = disputes_find_part(n->disputes.state, txn, only_group);
	if (d == NULL || d->outcome == DISPUTE_OPEN)
		return false;
	*answer = d->outcome == DISPUTE_VOIDED ? NODE_DISPUTED_VOIDED : NODE_DISPUTED_STANDS;
	if (disputes_need_discard(n->disputes.state))
		return true;
	/* Invariant 4. */
	for (uint32_t i = 0; i < disputes_count(n->disputes.state); i++)
		if (is_presumed(n, disputes_at(n->disputes.state, i)))
			*answer = NODE_DISPUTED_WAIT;
	return true;
}

static bool begin_own(Node *n, TxnId txn, NdGroupId only_group, const DisputePart *parts,
					  uint32_t n_parts)
{
	DisputeOwn *own = &n->disputes.own;
	DisputePart *copy = nd_alloc(n_parts * sizeof(*copy));

	if (copy == NULL)
		return false;
	nd_free(own->parts);
	memcpy(copy, parts, n_parts * sizeof(*copy));
	*own = (DisputeOwn){.txn = txn,
						.only_group = only_group,
						.since_tick = n->tick,
						.n_parts = n_parts,
						.parts = copy};
	return true;
}

static bool lacks_room(const Node *n, TxnId txn, NdGroupId only_group, uint32_t n_parts)
{
	return disputes_find_part(n->disputes.state, txn, only_group) == NULL &&
		   !disputes_have_room(n->disputes.state, n_parts);
}

static NodeDisputed report_failure(Node *n, TxnId txn, NdGroupId only_group,
								   const DisputePart *parts, uint32_t n_parts, const char *reason)
{
	DisputeOwn *own = &n->disputes.own;
	NodeDisputed answer;

	if (outcome_of(n, txn, only_group, &answer))
		return answer;
	/* After a start, the members and formats are out of date until group 0 has been replayed. */
	if (!n->disputes.informed)
	{
		if (n->disputes.round == DISPUTE_ROUND_NONE)
			request_read_index(n);
		return NODE_DISPUTED_TRY;
	}
	/* A first node that has always been alone has no configuration in its log to vote with. */
	if ((n->goal.n < 2 && n->goal.index == 0) || !all_read_reports(n) ||
		lacks_room(n, txn, only_group, n_parts))
		return disputes_need_discard(n->disputes.state) ? NODE_DISPUTED_TRY : NODE_DISPUTED_STANDS;
	if (!is_own(n, txn, only_group) && !begin_own(n, txn, only_group, parts, n_parts))
		return NODE_DISPUTED_TRY;
	if (n->tick - own->since_tick < ASK_TIMEOUTS * n->config.election_ticks)
		return NODE_DISPUTED_TRY;
	snprintf(own->reason, sizeof(own->reason), "%s", reason);
	send_own_report(n, DISPUTE_CANNOT);
	return disputes_need_discard(n->disputes.state) ? NODE_DISPUTED_TRY : NODE_DISPUTED_WAIT;
}

NodeDisputed node_cannot_apply(Node *n, TxnId txn, const DisputePart *parts, uint32_t n_parts,
							   const char *reason)
{
	return report_failure(n, txn, 0, parts, n_parts, reason);
}

NodeDisputed node_cannot_apply_part(Node *n, TxnId txn, DisputePart part, const char *reason)
{
	return report_failure(n, txn, part.group, &part, 1, reason);
}

NodeDisputed node_try_again(Node *n, TxnId txn)
{
	DisputeOwn *own = &n->disputes.own;
	NodeDisputed answer;

	if (outcome_of(n, txn, txnid_compare(own->txn, txn) == 0 ? own->only_group : 0, &answer))
		return answer;
	if (txnid_compare(own->txn, txn) != 0 || own->says == 0 ||
		disputes_need_discard(n->disputes.state))
		return NODE_DISPUTED_TRY;
	send_own_report(n, DISPUTE_TRIES);
	return own_report_is_logged(n) ? NODE_DISPUTED_TRY : NODE_DISPUTED_WAIT;
}

NodeDiscard node_discard(Node *n, TxnId txn, bool alone, const DisputePart *parts, uint32_t n_parts,
						 bool propose)
{
	NodeDisputes *nd = &n->disputes;
	NdGroupId only_group = alone ? parts[0].group : 0;
	NodeDisputed outcome = NODE_DISPUTED_TRY;

	(void) outcome_of(n, txn, only_group, &outcome);
	if (outcome == NODE_DISPUTED_VOIDED)
		return NODE_DISCARD_DONE;
	if (!disputes_need_discard(nd->state))
		return NODE_DISCARD_OLD_RULE;
	if (!disputes_would_discard(nd->state, txn, only_group, n_parts))
	{
		if (!disputes_have_room_to_void(nd->state, n_parts))
			return NODE_DISCARD_NO_ROOM;
		return outcome == NODE_DISPUTED_STANDS ? NODE_DISCARD_APPLIED : NODE_DISCARD_UNCONFIRMED;
	}
	if (propose &&
		(nd->discard_tick == 0 || n->tick - nd->discard_tick >= n->config.election_ticks))
	{
		nd->discard_tick = n->tick;
		send_report(n, DISPUTE_DISCARD, txn, only_group, parts, n_parts, "");
	}
	return NODE_DISCARD_POSSIBLE;
}

void node_set_idle(Node *n, bool idle)
{
	n->disputes.idle = idle;
}

void node_set_ended(Node *n)
{
	n->disputes.idle = n->disputes.ended = true;
}

void node__disputes_lacks(NodeGroup *g)
{
	g->watch.lacks_tables = true;
}

/* ---- disputes of other nodes and of earlier incarnations ---- */

static bool is_blocked_for(const Node *n, uint32_t timeouts)
{
	const DisputeOwn *own = &n->disputes.own;
	const Dispute *d = find_own(n);

	return own->says == DISPUTE_CANNOT && (d == NULL || d->outcome == DISPUTE_OPEN) &&
		   n->tick - own->since_tick >= timeouts * n->config.election_ticks;
}

/* True if the host has set it, or if the applier has long been blocked at a disputed entry. */
bool node__is_idle(const Node *n)
{
	return n->disputes.idle || is_blocked_for(n, PRESUME_TIMEOUTS);
}

static bool is_held_by_others(const Dispute *d)
{
	for (uint32_t i = 0; i < d->n_opinions; i++)
		if (d->opinions[i].says == DISPUTE_HOLDS && d->opinions[i].node != d->txn.node)
			return true;
	return false;
}

/* Is this node certain not to reach the entry in its current state? */
static bool is_out_of_reach(const Node *n, const Dispute *d)
{
	bool out = n->disputes.ended;

	for (uint32_t i = 0; i < n->n_groups && !out; i++)
		for (uint32_t p = 0; p < d->n_parts && !out; p++)
			out = n->groups[i]->id == d->parts[p].group && n->groups[i]->watch.lacks_tables &&
				  store_last_index(n->store, d->parts[p].group) < d->parts[p].index;
	return out;
}

/* Has a majority of the other voters reported CANNOT? */
static bool most_others_cannot(const Node *n, const Dispute *d)
{
	const NodeGroup *g = d->only_group != 0 ? node__group(n, d->only_group) : NULL;
	bool is_placed = g != NULL && node__placement(g) != NULL;
	uint32_t others = 0;
	uint32_t cannot = 0;

	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		const RaftMember *m = &n->goal.members[i];
		const DisputeOpinion *o = dispute_opinion(d, m->node);

		if (m->node == n->config.self || node__member_is_witness(m) ||
			(is_placed ? !node__is_placed(g, m->node) : m->role != RAFT_VOTER))
			continue;
		others++;
		cannot += o != NULL && o->says == DISPUTE_CANNOT;
	}
	return 2 * cannot > others;
}

/* Invariant 4. */
static bool may_presume(const Node *n, const Dispute *d)
{
	if (has_open_cannot(n, d) || is_own(n, d->txn, d->only_group) || MUTANT(NODE_DISPUTE_ELSEWHERE))
		return false;
	return (is_blocked_for(n, PRESUME_TIMEOUTS) && !is_held_by_others(d)) ||
		   (is_out_of_reach(n, d) && most_others_cannot(n, d));
}

/* Without the rows, the watermark passes an entry that was never applied. */
static const DisputePart *first_ready_part(const Node *n, const Dispute *d)
{
	for (uint32_t p = 0; p < d->n_parts; p++)
	{
		const NodeGroup *g = node__group(n, d->parts[p].group);

		if (g == NULL || node__rows_state(g) == REPLICA_READY)
			return &d->parts[p];
	}
	return NULL;
}

/* The host retries without withdrawing its CANNOT, so it can get past the entry at any time. */
static void forget_own_if_applied(Node *n)
{
	DisputeOwn *own = &n->disputes.own;

	if (own->n_parts == 0 || !disputes_need_discard(n->disputes.state) ||
		n->callbacks.holds == NULL ||
		!n->callbacks.holds(n->callbacks.ctx, own->parts[0].group, own->parts[0].index))
		return;
	nd_free(own->parts);
	*own = (DisputeOwn){0};
}

static void report_on_open_disputes(Node *n)
{
	const NodeDisputes *nd = &n->disputes;

	forget_own_if_applied(n);
	for (uint32_t i = 0; i < disputes_count(nd->state); i++)
	{
		const Dispute *d = disputes_at(nd->state, i);
		const DisputeOpinion *o = dispute_opinion(d, n->config.self);
		const DisputePart *part;

		if (d->outcome != DISPUTE_OPEN || (o != NULL && o->says == DISPUTE_HOLDS))
			continue;
		part = first_ready_part(n, d);
		if (part == NULL && !has_open_cannot(n, d))
			continue;
		if (part != NULL && n->callbacks.holds != NULL &&
			n->callbacks.holds(n->callbacks.ctx, part->group, part->index))
			send_report(n, DISPUTE_HOLDS, d->txn, d->only_group, d->parts, d->n_parts, "");
		else if ((is_old_claim(n, d) || (is_presumed(n, d) && !is_blocked_for(n, 0))) &&
				 !is_out_of_reach(n, d))
			send_report(n, DISPUTE_TRIES, d->txn, d->only_group, d->parts, d->n_parts, "");
		else if (may_presume(n, d))
			send_report(n, DISPUTE_CANNOT, d->txn, d->only_group, d->parts, d->n_parts,
						"the node is blocked at an earlier entry");
	}
}

/* ---- tracking whether a group is current ---- */

void node__disputes_told(NodeGroup *g, const RaftMessage *m)
{
	if (m->type != RAFT_MSG_APPEND && m->type != RAFT_MSG_HEARTBEAT)
		return;
	if (m->commit > g->watch.told)
		g->watch.told = m->commit;
	g->watch.told_term = m->term;
}

/* Note whether the group has caught up. A new leader will commit its whole log. */
static void update_watch(NodeGroup *g)
{
	Node *n = g->node;
	DisputeWatch *w = &g->watch;

	if (g->leads && w->told_term != g->term)
	{
		w->told_term = g->term;
		if (store_last_index(n->store, g->id) > w->told)
			w->told = store_last_index(n->store, g->id);
	}
	else if (!g->leads && (g->leader == 0 || !node__connected(n, g->leader)))
		w->told_term = 0;
	if (w->told_term != 0 && w->told_term == g->term && g->delivered >= w->told)
		w->current_tick = n->tick;
}

void node__disputes_ticks(Node *n)
{
	finish_round(n);
	for (uint32_t i = 0; i < n->n_active; i++)
		if (n->active[i]->certifier != NULL)
			update_watch(n->active[i]);
	if (n->tick % n->config.election_ticks == 0 && !n->config.witness)
		report_on_open_disputes(n);
}

/* A sleeping group stays current as long as its leader is still connected. */
void node__disputes_woken(NodeGroup *g)
{
	const NodePeer *p = node__peer(g->node, g->leader);

	if (g->watch.current_tick != 0 &&
		(g->leads ||
		 (p != NULL && p->up && g->node->tick - p->heard_tick <= g->node->config.election_ticks)))
		g->watch.current_tick = g->node->tick;
}

/* ---- what may be delivered ---- */

/* Invariant 3. */
static uint64_t below_claims(const NodeGroup *g, uint64_t limit)
{
	const NodeDisputes *nd = &g->node->disputes;

	for (uint32_t i = 0; nd->n_held_back > 0 && i < disputes_count(nd->state); i++)
	{
		const Dispute *d = disputes_at(nd->state, i);

		if (!holds_back(g->node, d))
			continue;
		for (uint32_t p = 0; p < d->n_parts; p++)
			if (d->parts[p].group == g->id && d->parts[p].index <= limit)
				limit = d->parts[p].index - 1;
	}
	return limit;
}

uint64_t node__cleared(NodeGroup *g, uint64_t limit)
{
	Node *n = g->node;
	DisputeWatch *w = &g->watch;

	finish_round(n);
	if (g->certifier == NULL || limit <= g->applied_start || n->config.witness ||
		MUTANT(NODE_DISPUTE_UNINFORMED))
		return limit;
	/* Nothing more will be voided or withdrawn. */
	if (n->abandonment.has_begun)
		return n->groups[0]->delivered < n->groups[0]->commit ? g->delivered : limit;
	if (limit > w->cleared && w->current_tick != 0 &&
		n->tick - w->current_tick <= CURRENT_TIMEOUTS * n->config.election_ticks)
		w->cleared = limit;
	if (limit > w->cleared && n->disputes.round == DISPUTE_ROUND_NONE)
		request_read_index(n);
	if (limit > w->cleared)
		limit = w->cleared > g->applied_start ? w->cleared : g->applied_start;
	return below_claims(g, limit);
}
