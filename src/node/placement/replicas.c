/*
 * replicas.c: this node's rows and logs of the data groups that are on some of the nodes
 * (replicas.h). ../README.md describes the protocol.
 *
 * Invariants:
 * 1. Group 0 is replayed at every start, so the node passes through old placements. It drops nothing
 *    and takes no part in placed groups until it is back at the newest one that it ever acted on.
 * 2. Once the host was told to drop rows, it is told so until it reports ABSENT. The rows are not
 *    reported as ready meanwhile, even if the placement names this node again.
 * 3. A log is emptied only when the placement no longer names this node, and never loses its term and
 *    vote. A node that gets the log again neither votes nor campaigns until it has the configuration
 *    that added it, because it has forgotten entries that older configurations counted on.
 * 4. Stale rows are dropped only while another node reports a ready replica that cannot
 *    be released in favor of these rows.
 * 5. One group at a time is loaded. A group without a source does not hold up the others, nor does
 *    one that has all its rows and waits for the host's transactions.
 * 6. A schema change waits even for a detached group. That group's earlier entries were written for
 *    the old schema, so applying them later could fail, and its rows may be the last ones.
 * 7. A node with keep_all_data, or without a majority, detaches no ready group and waits instead.
 *    Backups, change streams and the recovery of a lost cluster need all its groups in step.
 */
#include <string.h>

#include "node/recovery/recovery_internal.h"
#include "node/routes_internal.h"
#include "split_internal.h"
#include "node/witness.h"
#include "core/wire/range_modes.h"

#define BLOCKING_TIMEOUTS 10 /* election timeouts for which a leaderless group may hold up others */

static bool can_be_placed(NdGroupId id)
{
	return id >= PLACEMENT_FIRST_GROUP && id <= PLACEMENT_LAST_GROUP;
}

/* The entry of a group that cannot be placed stays zero, which means READY. */
static LocalReplica *local_of(const NodeGroup *g)
{
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): can_be_placed() checks the index */
	return &g->node->replicas->local[can_be_placed(g->id) ? g->id : 0];
}

NdStatus node__replicas_create(Node *n)
{
	n->replicas = nd_zalloc(sizeof(*n->replicas));
	if (n->replicas == NULL)
		return ND_NOMEM;
	node__reports_create(n);
	return node__scan_placements(n);
}

void node__replicas_destroy(Node *n)
{
	if (n->replicas == NULL)
		return;
	nd_free(n->replicas->placement);
	nd_free(n->replicas->scratch);
	nd_free(n->replicas->recoveries);
	nd_free(n->replicas->splits);
	nd_free(n->replicas);
}

/* ---- the log ---- */

const GroupPlacement *node__placement(const NodeGroup *g)
{
	const Placement *p = g->node->replicas->placement;

	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): can_be_placed() checks the index */
	if (p == NULL || !p->active || !can_be_placed(g->id) || p->groups[g->id].count == 0)
		return NULL;
	return &p->groups[g->id];
}

bool node__is_placed(const NodeGroup *g, NdNodeId node)
{
	const GroupPlacement *placed = node__placement(g);

	return placed == NULL || placement_find(placed, node) != NULL;
}

bool node__has_replicas(const Node *n, NdNodeId node)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__placement(n->groups[i]) != NULL && node__is_placed(n->groups[i], node))
			return true;
	return false;
}

/* Invariant 1. */
static bool awaits_placement(const NodeGroup *g)
{
	const NodeReplicas *r = g->node->replicas;

	return !r->current && can_be_placed(g->id) &&
		   (r->version < r->start_index || node__placement(g) != NULL);
}

bool node__is_outside(const NodeGroup *g)
{
	return awaits_placement(g) || !node__is_placed(g, g->node->config.self);
}

bool node__is_remote(const NodeGroup *g)
{
	const RaftConfiguration *c;

	if (node__is_outside(g))
		return true;
	if (node__has_abandoned_log(g))
		return true;
	if (node__placement(g) == NULL)
		return false;
	c = raft_configuration(g->raft);
	return raft_configuration_find(c, g->node->config.self) == NULL ||
		   node__configuration_stamp(c) < local_of(g)->added_index;
}

/* Invariant 3. */
bool node__accepts_raft(const NodeGroup *g, const RaftMessage *m)
{
	const LocalReplica *local = local_of(g);

	if (node__is_outside(g) || node__is_recovering(g))
		return false;
	if (node__has_abandoned_log(g))
		return node__is_from_new_log(g, m);
	if (local->released_index == 0 ||
		node__configuration_stamp(raft_configuration(g->raft)) >= local->added_index)
		return true;
	/* A deposed leader may remember what this node acknowledged before it emptied its log. */
	if (m->type == RAFT_MSG_HEARTBEAT)
		return m->commit <= store_last_index(g->node->store, g->id);
	return m->type == RAFT_MSG_APPEND || m->type == RAFT_MSG_SNAPSHOT;
}

/* A configuration from after the release follows all entries that the former replica had. */
bool node__may_have_emptied(const NodeGroup *g)
{
	uint64_t released = local_of(g)->released_index;

	return released != 0 && node__configuration_stamp(raft_configuration(g->raft)) <= released;
}

bool node__has_unflushed_writes(const NodeGroup *g)
{
	const FlushMark *marks[] = {&g->gather, &g->flight, &g->owed};

	for (size_t i = 0; i < sizeof(marks) / sizeof(marks[0]); i++)
		if (marks[i]->index > 0 || marks[i]->hard_seq > 0 || marks[i]->checkpoint > 0)
			return true;
	return g->dirty;
}

/* The hard state is written first, because its commit index must never exceed the log. */
static NdStatus reset_stored_log(NodeGroup *g)
{
	Node *n = g->node;
	RaftHardState hard = {.term = g->hard.term, .vote = g->hard.vote};
	Certifier *empty = NULL;
	NdBuf state;
	NdStatus status = certifier_create(node__certifier_limits(n), &empty);

	nd_buf_init(&state);
	if (status == ND_OK)
		status = certifier_save(empty, &state);
	if (status == ND_OK)
		status = state.failed ? ND_NOMEM : store_hard_state(n->store, g->id, &hard);
	memset(&n->scratch_configuration, 0, sizeof(n->scratch_configuration));
	if (status == ND_OK)
		status = store_reset_group(n->store, g->id, 0, 0, &n->scratch_configuration, 0, state.data,
								   state.len);
	if (empty != NULL)
		certifier_destroy(empty);
	nd_buf_free(&state);
	return status;
}

/* If the store has no room or memory for it now, the next review tries again. */
static void empty_log(NodeGroup *g)
{
	Node *n = g->node;
	LocalReplica *local = local_of(g);
	NdStatus status;

	if (!node__ready(g) || node__has_unflushed_writes(g) || g->wants > 0 ||
		(store_last_index(n->store, g->id) == 0 && raft_configuration(g->raft)->n == 0))
		return;
	status = reset_stored_log(g);
	if (node__log_lost(n, status) || status != ND_OK)
		return;
	local->ticket_index = local->needed_index = 0;
	local->caught_up = false;
	node__restart_group(g);
	node__log(n, 1, "group %u: discarded its log, because this node no longer has a replica",
			  g->id);
}

/* ---- the rows ---- */

ReplicaState node__rows_state(const NodeGroup *g)
{
	return local_of(g)->state;
}

bool node__rows_are_behind(const NodeGroup *g)
{
	const LocalReplica *local = local_of(g);

	return local->state != REPLICA_ABSENT &&
		   (local->behind_checkpoint || node__has_abandoned_log(g) ||
			(local->needed_index > g->commit && !node__is_recovering(g)));
}

bool node__is_loaded(const NodeGroup *g)
{
	const LocalReplica *local = local_of(g);

	return local->state == REPLICA_COPYING && local->rows_complete && local->in_step &&
		   !local->dropping && !node__rows_are_behind(g);
}

bool node__tolerate_old_tables(NodeGroup *g)
{
	if (!can_be_placed(g->id) || g->node->replicas->start_index == 0)
		return false;
	local_of(g)->behind_checkpoint = true;
	return true;
}

bool node__rows_miss_snapshot(NodeGroup *g, const WireSnapshotOffer *o)
{
	if (node__placement(g) == NULL && node__rows_state(g) == REPLICA_READY)
		return false;
	local_of(g)->needed_index = o->index;
	g->node->replicas->review_due = true;
	return true;
}

bool node__needs_no_entries(const NodeGroup *g)
{
	const LocalReplica *local = local_of(g);

	return local->state == REPLICA_ABSENT && g->applied_durable >= local->ticket_index;
}

bool node__holds_delivery(const NodeGroup *g)
{
	return local_of(g)->behind_checkpoint && local_of(g)->state != REPLICA_ABSENT;
}

/* A log keeps nothing for absent rows, so a load that a crash has set back can find a gap. */
bool node__can_apply(NodeGroup *g, const NodeDelivery *d)
{
	uint64_t oldest = d->index;
	NdReader r;

	if (d->replayed || !d->has_header || d->verdict.kind != VERDICT_COMMIT ||
		!can_be_placed(g->id) || !node_is_partial(g->node))
		return true;
	if (d->header.kind == ENTRY_OUTCOME)
		oldest = d->verdict.by_index;
	else if (d->header.kind == ENTRY_TXN && d->header.n_chunks > 0)
	{
		nd_reader_init(&r, d->header.chunks, (size_t) (d->header.body - d->header.chunks));
		oldest = nd_read_varint(&r);
	}
	if (oldest >= store_first_index(g->node->store, g->id))
		return true;
	local_of(g)->behind_checkpoint = true;
	g->node->replicas->review_due = true;
	return false;
}

void node__note_ticket(NodeGroup *g, uint64_t index)
{
	if (can_be_placed(g->id))
		local_of(g)->ticket_index = index;
}

bool node__is_skipped(const NodeGroup *g)
{
	return local_of(g)->state == REPLICA_ABSENT || local_of(g)->detached;
}

/* A schema change has a part in every group, and an exclusive key in group 1. */
static NdStatus examine_marker(Node *n, const EntryHeader *outcome, uint64_t marker)
{
	NodeReplicas *r = n->replicas;
	NdGroupId groups[ENTRY_GROUPS_MAX];
	RaftEntry e;
	EntryHeader h;
	uint32_t got = 0;
	NdStatus status = store_entries(n->store, 1, marker, marker + 1, UINT32_MAX, &e, 1, &got);

	if (node__log_lost(n, status) || status != ND_OK || got == 0)
		return ND_BUSY;
	entry_groups(outcome, groups);
	r->examined_decision = outcome->decision;
	r->is_schema_change = false;
	if (groups[outcome->n_groups - 1] == outcome->n_groups &&
		entry_decode(e.payload->data, e.payload->len, &h) == ND_OK)
		for (uint32_t i = 0; i < h.n_keys; i++)
			r->is_schema_change |=
				key_mode_without_ranges(entry_key(&h, i).mode) >= KEY_REL_EXCLUSIVE;
	nd_blob_unref(e.payload);
	return ND_OK;
}

/* Invariant 6. */
bool node__needs_detached(const NodeGroup *g, const EntryHeader *outcome, const NodePart *first)
{
	const NodeReplicas *r = g->node->replicas;

	if (!local_of(g)->detached || first->group != 1 || MUTANT(NODE_SCHEMA_SKIPS_DETACHED))
		return false;
	if (r->examined_decision != outcome->decision &&
		examine_marker(g->node, outcome, first->marker) != ND_OK)
		return true;
	return r->is_schema_change;
}

void node__note_awaited(NodeGroup *g)
{
	if (node__placement(g) != NULL && local_of(g)->awaited_tick == 0)
		local_of(g)->awaited_tick = g->node->tick;
}

/* A LEAVING replica may be released at any moment in favor of this node's, if that one is HELD. */
static bool can_rely_on(const NodeGroup *g, NdNodeId node, bool is_for_load)
{
	bool gives_up_rows = local_of(g)->state == REPLICA_READY;
	const GroupPlacement *placed = node__placement(g);
	const PlacedReplica *other = placed != NULL ? placement_find(placed, node) : NULL;
	const PlacedReplica *own = placed != NULL ? placement_find(placed, g->node->config.self) : NULL;
	uint16_t report = node__fresh_report(g, node);

	/* A node copy waits while its receiver has the last replica, so that must serve as a source. */
	if (is_for_load)
		report &= (uint16_t) ~REPORT_REPLACING;
	if ((report & (REPORT_STATE | REPORT_HAS_LOG | REPORT_REPLACING)) !=
		(REPLICA_READY | REPORT_HAS_LOG))
		return false;
	if (placed == NULL || placed_is_wanted(other))
		return true;
	return other != NULL && other->stage == PLACED_LEAVING &&
		   (!gives_up_rows || own == NULL || own->stage != PLACED_HELD);
}

static bool can_rely_on_any(const NodeGroup *g, bool is_for_load)
{
	const Node *n = g->node;

	for (uint32_t i = 0; i < n->n_peers; i++)
		if (can_rely_on(g, n->peers[i].node, is_for_load))
			return true;
	return false;
}

bool node__has_other_ready_replica(const NodeGroup *g)
{
	return can_rely_on_any(g, false);
}

/* A node that has just joined keeps the rows that the next record is going to ask of it. */
static bool is_about_to_be_placed(const NodeGroup *g, const GroupPlacement *placed)
{
	const Node *n = g->node;
	const RaftMember *self = raft_configuration_find(&n->goal, n->config.self);
	uint32_t factor = n->replicas->placement->factor;
	uint32_t voters = 0;
	WireMember member;

	if (self == NULL || wire_member_from_raft(self, &member) != ND_OK || member.leaving)
		return false;
	for (uint32_t i = 0; i < placed->count; i++)
		voters += placed_is_wanted(&placed->replicas[i]) && placed->replicas[i].votes;
	return n->attributes.keep_all_data || factor == 0 || voters < factor;
}

static bool must_drop_rows(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	const PlacedReplica *own = placed != NULL ? placement_find(placed, g->node->config.self) : NULL;

	/* These rows may be the ones that the group is waiting for. */
	if (node__awaits_backup(g) || node__is_recovering(g))
		return false;
	if (placed != NULL && own == NULL && !is_about_to_be_placed(g, placed))
		return true;
	if (own != NULL && (own->stage == PLACED_RELEASED ||
						(own->stage == PLACED_LEAVING && MUTANT(NODE_SOURCE_DROPPED_EARLY))))
		return true;
	return node__rows_are_behind(g) && node__has_other_ready_replica(g);
}

static bool is_wanted_here(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);

	return placed == NULL || placed_is_wanted(placement_find(placed, g->node->config.self));
}

/* The other groups wait for a COPYING group, and the load needs the schema in group 1. */
static bool can_load(const NodeGroup *g)
{
	const NodeGroup *schema = node__group(g->node, 1);

	return is_wanted_here(g) && !node__is_remote(g) && local_of(g)->caught_up &&
		   g->node->replicas->local[1].caught_up && schema->wants == 0 && can_rely_on_any(g, true);
}

/* Invariant 5. */
static void choose_group_to_load(Node *n)
{
	NodeReplicas *r = n->replicas;
	NdGroupId next = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		const LocalReplica *local = local_of(g);

		if (local->state == REPLICA_READY || local->dropping || local->detached ||
			node__is_loaded(g) || !can_load(g))
			continue;
		if (local->state == REPLICA_COPYING)
		{
			next = g->id;
			break;
		}
		if (next == 0 || g->id == r->loading)
			next = g->id;
	}
	n->changed |= next != r->loading;
	r->loading = next;
}

/* ---- multi-group transactions ---- */

/* The group has delivered all its OUTCOMEs up to this decision. */
static uint64_t passed_decision(const NodeGroup *g)
{
	return g->held && g->held_decision > 0 ? g->held_decision - 1
										   : certifier_decision(g->certifier);
}

static bool has_passed(const NodeGroup *g, uint64_t decision)
{
	const Sequencer *sequencer = node_sequencer(g->node);
	uint64_t passed = passed_decision(g);
	const SeqTxn *next = sequencer_next_decided(sequencer, g->id, passed);

	return passed >= decision || (sequencer_decision(sequencer) >= decision &&
								  sequencer_acked(sequencer, g->id) <= passed &&
								  (next == NULL || next->decision > decision));
}

/*
 * From the moment that a group is COPYING, its OUTCOMEs are delivered together with those of the
 * other groups. Earlier ones may have been delivered on one side only. None of those is above the
 * highest decision that a group has passed by then, so all groups must pass that decision.
 */
static bool is_in_step(const NodeGroup *g)
{
	const Node *n = g->node;
	LocalReplica *local = local_of(g);
	uint64_t highest = 0;
	bool passed = true;

	if (n->sequencer == NULL || MUTANT(NODE_READY_TOO_EARLY))
		return true;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *other = n->groups[i];

		if (other->certifier == NULL || node__is_skipped(other))
			continue;
		/* After a start, the tables are ahead of what has been delivered. */
		if (other->delivered < other->applied_start)
			return false;
		if (passed_decision(other) > highest)
			highest = passed_decision(other);
		passed = passed && local->has_barrier && has_passed(other, local->barrier);
	}
	if (!local->has_barrier)
		local->barrier = highest;
	local->has_barrier = true;
	return passed;
}

/* A heartbeat names no index that the follower lacks, so only the leader's gossip shows a gap. */
static bool has_caught_up(const NodeGroup *g)
{
	const GroupPeer *leader = node__group_peer((NodeGroup *) g, g->leader, false);
	uint64_t target = g->commit > g->watch.told ? g->commit : g->watch.told;

	if (g->leader == 0 || g->commit == 0 || node__is_remote(g))
		return false;
	if (!g->leads && (leader == NULL || !leader->told))
		return false;
	if (g->delivered < g->applied_start)
		return false;
	if (!g->leads && leader->stored > target)
		target = leader->stored;
	return g->delivered + NODE_CAUGHT_UP >= target;
}

static bool awaits_snapshot(const NodeGroup *g)
{
	return g->arrival != NULL || local_of(g)->needed_index > g->commit;
}

/* A replica without a vote never campaigns, so it remembers a leader that has lost its majority. */
bool node__has_working_leader(const NodeGroup *g)
{
	const RaftMember *own =
		raft_configuration_find(raft_configuration(g->raft), g->node->config.self);

	return g->leader != 0 &&
		   ((own != NULL && own->role == RAFT_VOTER) || node__reaches_most_voters(g) ||
			g->commit > local_of(g)->reviewed_commit);
}

/* Invariant 7. The survivor of another group's recovery needs that group's old log delivered. */
static bool must_keep_rows_in_step(const NodeGroup *g)
{
	const Node *n = g->node;

	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__is_recovering(n->groups[i]))
			return false;
	return local_of(g)->state == REPLICA_READY &&
		   (n->attributes.keep_all_data || !node_hears_majority(n));
}

static bool is_awaited(const NodeGroup *g)
{
	const Node *n = g->node;

	for (uint32_t i = 0; i < n->n_groups; i++)
		if (n->groups[i]->held && n->groups[i]->awaited == g)
			return true;
	return false;
}

/* A group without a majority cannot log the OUTCOME of a transaction that it has voted for. */
static void review_blocking(NodeGroup *g)
{
	const Node *n = g->node;
	LocalReplica *local = local_of(g);
	bool follows_log = !node__is_remote(g) && !node__rows_are_behind(g);
	bool is_overdue;

	if (follows_log && node__has_working_leader(g))
	{
		local->awaited_tick = 0;
		if (local->detached && has_caught_up(g))
			local->detached = false;
	}
	local->reviewed_commit = g->commit;
	if (local->awaited_tick != 0 && (node__is_recovering(g) || !is_awaited(g)))
		local->awaited_tick = 0;
	is_overdue =
		local->state != REPLICA_ABSENT && !local->detached && local->awaited_tick != 0 &&
		n->tick - local->awaited_tick >= BLOCKING_TIMEOUTS * (uint64_t) n->config.election_ticks;
	local->holds_node = is_overdue && follows_log && must_keep_rows_in_step(g);
	local->blocking = is_overdue && !local->holds_node;
}

/* Whether node__needs_detached() holds back the next entry of group 1 because of this group. */
static bool blocks_schema_change(const NodeGroup *g)
{
	const NodeReplicas *r = g->node->replicas;
	uint64_t decision = r->examined_decision;

	return local_of(g)->detached && r->is_schema_change &&
		   node__group(g->node, 1)->held_decision == decision && g->held_decision != decision &&
		   passed_decision(g) < decision;
}

bool node_waits_for_lost_group(const Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (local_of(n->groups[i])->holds_node || blocks_schema_change(n->groups[i]))
			return true;
	return false;
}

static void wake_data_groups(Node *n)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (n->groups[i]->held)
			node__activate(n->groups[i]);
}

void node_detach_replica(Node *n, NdGroupId group)
{
	NodeGroup *g = node__group(n, group);
	LocalReplica *local = g != NULL ? local_of(g) : NULL;

	if (local == NULL || local->state != REPLICA_COPYING || local->detached)
		return;
	local->detached = true;
	local->in_step = local->has_barrier = false;
	n->replicas->review_due = true;
	wake_data_groups(n);
	node__log(n, 2, "group %u has no majority; the other groups continue without it", group);
}

/* ---- reviewing ---- */

/* The lock service and the pending proposals follow the leader, which a remote group has not. */
static void review_log(NodeGroup *g)
{
	Node *n = g->node;
	LocalReplica *local = local_of(g);
	bool remote = node__is_remote(g);

	if (remote != local->was_remote)
	{
		local->was_remote = remote;
		n->changed = true;
		node__wake(g);
	}
	if (!node__is_placed(g, n->config.self) && node__needs_no_entries(g))
		empty_log(g);
}

static void review_group(NodeGroup *g)
{
	LocalReplica *local = local_of(g);
	LocalReplica before = *local;

	node__continue_recovery(g);
	review_log(g);
	if (local->state != REPLICA_ABSENT && must_drop_rows(g))
		local->dropping = true;
	local->caught_up =
		!node__is_remote(g) && !awaits_snapshot(g) && (local->caught_up || has_caught_up(g));
	review_blocking(g);
	if (local->state == REPLICA_COPYING && !local->detached && !local->in_step)
		local->in_step = local->caught_up && is_in_step(g);
	g->node->changed |= local->dropping != before.dropping || local->in_step != before.in_step ||
						local->blocking != before.blocking;
}

static bool has_become_current(const Node *n)
{
	uint64_t last = store_last_index(n->store, ND_GROUP_META);
	uint64_t needed = n->replicas->start_index < last ? n->replicas->start_index : last;

	return n->groups[0]->delivered >= needed &&
		   raft_configuration_find(&n->goal, n->config.self) != NULL;
}

void node__review_replicas(Node *n)
{
	NodeReplicas *r = n->replicas;

	if (!r->current && has_become_current(n))
	{
		r->current = r->review_due = true;
		/* A group that waited for the placement has had no ticks. */
		for (uint32_t i = 0; r->partial && i < n->n_groups; i++)
			node__wake(n->groups[i]);
	}
	if (!r->current || !r->review_due || n->failed != ND_OK)
		return;
	r->review_due = false;
	if (r->version == 0 && !r->partial)
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];

		if (g->id == 1)
			r->local[1].caught_up |= has_caught_up(g);
		else if (can_be_placed(g->id))
			review_group(g);
	}
	node__answer_committed(n);
	node__review_splits(n);
	node__send_report(n);
	choose_group_to_load(n);
}

void node__replica_ticks(Node *n)
{
	NodeReplicas *r = n->replicas;

	if (!r->partial)
		return;
	node__recovery_ticks(n);
	if (n->tick % n->config.heartbeat_ticks == 0)
		node__watch_members(n);
	if (r->loading != 0 || n->tick % n->config.heartbeat_ticks == 0)
		r->review_due = true;
	if (r->plan_due || n->tick % n->config.election_ticks == 0)
		node__lead_placement(n);
}

/* ---- the host's interface ---- */

bool node_is_partial(const Node *n)
{
	return n->replicas->partial;
}

/* False for the additional replica of a node that keeps all data, although that has no vote. */
static bool lacks_vote(const NodeGroup *g, NdNodeId node, bool connected)
{
	const GroupPlacement *placed = node__placement(g);
	const PlacedReplica *r = placed != NULL ? placement_find(placed, node) : NULL;
	bool is_arriving = r != NULL && r->stage == PLACED_ADDING && r->votes && connected;

	return r != NULL && (is_arriving || !placed_is_wanted(r)) && !node__is_group_voter(g, node);
}

static void add_replica(const NodeGroup *g, NdNodeId node, bool wanted, NodeGroupReplicas *out)
{
	const Node *n = g->node;
	ReplicaState state = node__reported_state(g, node);
	bool connected = node == n->config.self || node__connected(n, node);

	if (wanted || state != REPLICA_ABSENT)
		out->replicas[out->count++] =
			(NodeReplica){.node = node,
						  .state = state,
						  .wanted = wanted,
						  .connected = connected,
						  .lacks_vote = lacks_vote(g, node, connected),
						  .votes_early = (node__last_report(g, node) & REPORT_LOADED) &&
										 node__is_group_voter(g, node)};
}

void node_group_replicas(const Node *n, NdGroupId group, NodeGroupReplicas *out)
{
	const NodeGroup *g = node__group(n, group);
	const GroupPlacement *placed = g != NULL ? node__placement(g) : NULL;
	const LocalReplica *local;

	memset(out, 0, sizeof(*out));
	out->rows_wanted = true;
	if (g == NULL)
		return;
	local = local_of(g);
	out->leader = node__group_leader(g);
	out->has_log = !node__is_remote(g) || node__is_recovering(g);
	out->rows_wanted =
		local->state == REPLICA_ABSENT ? n->replicas->loading == group : !local->dropping;
	out->rows_stale = local->dropping && node__rows_are_behind(g);
	out->in_step = local->in_step && !local->dropping && !node__rows_are_behind(g);
	out->rows_blocking = local->blocking;
	out->blocks_schema_change = blocks_schema_change(g);
	/* The survivor of a recovery serves nothing yet, but needs its rows first (recovery_log.c). */
	out->in_step |= node__is_recovering(g);
	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
		add_replica(g, placed->replicas[i].node, placed_is_wanted(&placed->replicas[i]), out);
	for (uint32_t i = 0; placed == NULL && i < n->goal.n; i++)
		if (!node__member_is_witness(&n->goal.members[i]))
			add_replica(g, n->goal.members[i].node, true, out);
}

void node_set_replica_state(Node *n, NdGroupId group, ReplicaState state)
{
	NodeReplicas *r = n->replicas;
	NodeGroup *g = node__group(n, group);
	LocalReplica *local;

	if (!can_be_placed(group) || r->local[group].state == state)
		return;
	local = &r->local[group];
	/* What was delivered without rows is not applied again. */
	if (local->state == REPLICA_ABSENT && g != NULL && g->delivered > g->applied_start)
		g->applied_start = g->delivered;
	if (state == REPLICA_ABSENT)
		local->dropping = local->behind_checkpoint = false;
	/* The next review decides whether the group can be loaded. */
	if (r->loading == group && state != REPLICA_COPYING)
		r->loading = 0;
	local->state = state;
	local->in_step = local->has_barrier = local->detached = local->rows_complete = false;
	r->partial |= state != REPLICA_READY;
	r->review_due = n->changed = true;
	if (g != NULL)
		node__wake(g);
	wake_data_groups(n);
}

void node_set_rows_complete(Node *n, NdGroupId group, bool is_complete)
{
	NodeReplicas *r = n->replicas;

	if (!can_be_placed(group) || r->local[group].rows_complete == is_complete)
		return;
	r->local[group].rows_complete = is_complete;
	r->review_due = true;
}
