/*
 * replica_reports.c: each node reports the state of its replicas to all others.
 *
 * A report is a message of WIRE_SERVICE_REPLICAS:
 *   u8 format (2)  u8 partial  u64 placement version  u16 last group  one byte for each group from 2
 *   u8 room  u8 rebalances  u8 count  count times u32 overdue member
 *   until the end: u16 group with REPORT_LOADED, which release 0.6 ignores
 *
 * Invariants:
 * 1. A report is complete, so the last one received counts. It is sent when it changes and after each
 *    reconnection. Messages can be dropped, so it is also repeated to one peer at each review.
 * 2. A decision about a group uses only reports from nodes that know its current placement. An older
 *    READY may be from before the node dropped its rows.
 * 3. A cluster that has never had a replication factor sends no reports.
 * 4. A group's rows are released only after it has committed a configuration with a stamp. From
 *    then on, only a node that is partial gets a read index of the group, because other nodes do not
 *    look for missing OUTCOMEs (read_outcomes.c). The stamp makes the leader partial, and the leader
 *    ignores a follower's requests until the follower has reported that it knows a placement.
 */
#include <string.h>

#include "node/dispute_part.h"
#include "node/recovery/recovery_internal.h"
#include "split_internal.h"
#include "node/routes_internal.h"

#define REPORT_FORMAT 2
#define PEER_SLOTS (2 * RAFT_MEMBERS_MAX)

static ReplicaReport *find_slot(const Node *n, NdNodeId node)
{
	for (uint32_t i = 0; i < PEER_SLOTS && n->replicas->peers[i].node != 0; i++)
		if (n->replicas->peers[i].node == node)
			return &n->replicas->peers[i];
	return NULL;
}

/* There are as many slots as the node can have peers, so a peer always gets one. */
static ReplicaReport *claim_slot(const Node *n, NdNodeId node)
{
	ReplicaReport *slot = find_slot(n, node);

	for (uint32_t i = 0; slot == NULL && i < PEER_SLOTS; i++)
		if (n->replicas->peers[i].node == 0 || node__peer(n, n->replicas->peers[i].node) == NULL)
		{
			slot = &n->replicas->peers[i];
			*slot = (ReplicaReport){.node = node};
		}
	return slot;
}

const ReplicaReport *node__report_of(const Node *n, NdNodeId node)
{
	const ReplicaReport *report = node == n->config.self ? &n->replicas->own : find_slot(n, node);

	return report != NULL && report->last_group > 0 ? report : NULL;
}

static bool is_reachable(const Node *n, NdNodeId node)
{
	return node == n->config.self || node__connected(n, node);
}

uint16_t node__last_report(const NodeGroup *g, NdNodeId node)
{
	const ReplicaReport *report = node__report_of(g->node, node);

	if (report == NULL || !is_reachable(g->node, node) || g->id > report->last_group)
		return 0;
	return report->groups[g->id];
}

uint16_t node__fresh_report(const NodeGroup *g, NdNodeId node)
{
	uint16_t flags = node__last_report(g, node);

	if (flags == 0 ||
		node__report_of(g->node, node)->version < g->node->replicas->local[g->id].changed_index)
		return 0;
	return flags;
}

ReplicaState node__reported_state(const NodeGroup *g, NdNodeId node)
{
	const ReplicaReport *report = node__report_of(g->node, node);
	const GroupPlacement *placed = node__placement(g);
	const PlacedReplica *replica = placed != NULL ? placement_find(placed, node) : NULL;
	uint16_t flags;

	if (g->id < PLACEMENT_FIRST_GROUP || !g->node->replicas->partial)
		return REPLICA_READY;
	/* Without a report, the placement tells what the node had when it was last heard from. */
	if (report == NULL || g->id > report->last_group)
		return placed == NULL || (replica != NULL && (replica->stage == PLACED_HELD ||
													  replica->stage == PLACED_LEAVING))
				   ? REPLICA_READY
				   : REPLICA_ABSENT;
	flags = report->groups[g->id];
	if ((flags & REPORT_STATE) == REPLICA_READY && !(flags & REPORT_HAS_LOG))
		return REPLICA_COPYING;
	return (ReplicaState) (flags & REPORT_STATE);
}

bool node__has_ready_replica(const NodeGroup *g, NdNodeId node)
{
	return node__placement(g) == NULL ||
		   (is_reachable(g->node, node) && node__reported_state(g, node) == REPLICA_READY);
}

NdNodeId node__group_leader(const NodeGroup *g)
{
	NdNodeId reported;

	if (!node__is_remote(g))
		return node__route_leader(g);
	reported = g->node->replicas->local[g->id].reported_leader;
	return node__connected(g->node, reported) ? reported : 0;
}

void node__send_to_placed(NodeGroup *g, void (*put)(NdBuf *buf, const void *item), const void *item)
{
	const GroupPlacement *placed = node__placement(g);

	if (placed == NULL)
		node__broadcast(g->node, put, item);
	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
		node__put_item(g->node, placed->replicas[i].node, put, item);
}

/* A peer may know of a placement before this node does, or still lack rows after it has ended. */
static void update_partial(Node *n)
{
	NodeReplicas *r = n->replicas;
	bool partial = r->own.partial || (r->placement != NULL && r->placement->active) ||
				   !r->current || r->newest_stamp > r->version;

	for (uint32_t i = 0; !partial && i < PEER_SLOTS && r->peers[i].node != 0; i++)
		partial = r->peers[i].partial && r->peers[i].version >= r->version &&
				  node__connected(n, r->peers[i].node);
	n->changed |= partial != r->partial;
	r->partial = partial;
}

void node__note_configuration(NodeGroup *g)
{
	NodeReplicas *r = g->node->replicas;
	uint64_t stamp =
		g->certifier != NULL ? node__configuration_stamp(raft_configuration(g->raft)) : 0;

	if (stamp <= r->version || stamp <= r->newest_stamp || MUTANT(NODE_READER_UNAWARE))
		return;
	r->newest_stamp = stamp;
	r->partial = g->node->changed = true;
}

bool node__may_read_through(const NodeGroup *g, NdNodeId node)
{
	uint64_t stamp =
		g->certifier != NULL ? node__configuration_stamp(raft_configuration(g->raft)) : 0;
	const ReplicaReport *report = stamp > 0 ? node__report_of(g->node, node) : NULL;

	if (stamp == 0 || MUTANT(NODE_READER_UNAWARE))
		return true;
	return report != NULL && report->version > 0 && (report->partial || report->version >= stamp);
}

/* ---- receiving ---- */

/* A deposed leader may claim the group for a while, so a new claim takes precedence. */
static void follow_leader(NodeGroup *g, NdNodeId from, uint16_t before, uint16_t now)
{
	Node *n = g->node;
	NdNodeId *leader = &n->replicas->local[g->id].reported_leader;

	if ((now & REPORT_LEADS) && (!(before & REPORT_LEADS) || !node__connected(n, *leader)))
		*leader = from;
	if ((now & REPORT_LEADS) || *leader != from)
		return;
	*leader = 0;
	for (uint32_t i = 0; i < PEER_SLOTS && n->replicas->peers[i].node != 0; i++)
		if ((n->replicas->peers[i].groups[g->id] & REPORT_LEADS) &&
			node__connected(n, n->replicas->peers[i].node))
			*leader = n->replicas->peers[i].node;
}

static void store_report(Node *n, ReplicaReport *slot, const ReplicaReport *report)
{
	bool is_news = slot->version != report->version || slot->partial != report->partial ||
				   memcmp(&slot->healing, &report->healing, sizeof(slot->healing)) != 0;

	slot->healing = report->healing;
	slot->version = report->version;
	slot->partial = report->partial;
	slot->last_group = report->last_group;
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= report->last_group; id++)
	{
		uint16_t before = slot->groups[id];
		NdNodeId leader = n->replicas->local[id].reported_leader;
		NodeGroup *g;

		if (before == report->groups[id] && !(before & REPORT_LEADS) && leader != slot->node)
			continue;
		g = node__group(n, id);
		slot->groups[id] = report->groups[id];
		is_news |= before != report->groups[id];
		if (g == NULL)
			continue;
		follow_leader(g, slot->node, before, report->groups[id]);
		is_news |= leader != n->replicas->local[id].reported_leader;
		if (g->leads && before != report->groups[id])
			node__wake(g);
	}
	if (!is_news)
		return;
	n->replicas->partial |= report->partial && report->version >= n->replicas->version;
	n->changed = n->replicas->review_due = n->replicas->plan_due = true;
}

static bool read_healing(NdReader *r, HealingReport *out)
{
	out->room = nd_read_u8(r);
	out->rebalances = nd_read_u8(r) != 0;
	out->overdue_count = nd_read_u8(r);
	if (out->overdue_count > RAFT_MEMBERS_MAX)
		return false;
	for (uint32_t i = 0; i < out->overdue_count; i++)
		out->overdue[i] = nd_read_u32(r);
	return !r->failed;
}

static bool read_loaded_groups(NdReader *r, ReplicaReport *report)
{
	while (!r->failed && nd_reader_left(r) > 0)
	{
		NdGroupId id = nd_read_u16(r);

		if (id < PLACEMENT_FIRST_GROUP || id > report->last_group)
			return false;
		report->groups[id] |= REPORT_LOADED;
	}
	return !r->failed;
}

static void take_report(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Node *n = ctx;
	ReplicaReport report = {0};
	ReplicaReport *slot;
	const uint8_t *bytes;
	NdReader r;

	nd_reader_init(&r, data, len);
	if (node__take_recovery_message(n, from, data, len) || nd_read_u8(&r) != REPORT_FORMAT)
		return;
	report.partial = nd_read_u8(&r) != 0;
	report.version = nd_read_u64(&r);
	report.last_group = nd_read_u16(&r);
	if (report.last_group == 0 || report.last_group > PLACEMENT_LAST_GROUP)
		return;
	bytes = nd_read_bytes(&r, report.last_group + 1 - PLACEMENT_FIRST_GROUP);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; !r.failed && id <= report.last_group; id++)
	{
		report.groups[id] = bytes[id - PLACEMENT_FIRST_GROUP];
		if ((report.groups[id] & REPORT_STATE) > REPLICA_ABSENT)
			return;
	}
	if (!read_healing(&r, &report.healing) || !read_loaded_groups(&r, &report))
		return;
	slot = claim_slot(n, from);
	if (slot != NULL && report.version >= slot->version)
		store_report(n, slot, &report);
}

void node__reports_create(Node *n)
{
	node_message_set_handler(n, WIRE_SERVICE_REPLICAS, take_report, n);
}

/* The peer may restart, so only the state of its rows is kept, for display. */
void node__reports_peer_changed(Node *n, NdNodeId peer)
{
	ReplicaReport *slot = find_slot(n, peer);

	n->replicas->review_due = n->replicas->plan_due = true;
	n->changed |= n->replicas->partial;
	if (slot == NULL)
		return;
	slot->has_ours = false;
	slot->version = 0;
	memset(&slot->healing, 0, sizeof(slot->healing));
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= slot->last_group; id++)
	{
		NodeGroup *g = node__group(n, id);

		slot->groups[id] &= REPORT_STATE | REPORT_HAS_LOG;
		if (g != NULL)
			follow_leader(g, peer, 0, 0);
	}
}

/* ---- sending ---- */

void node_set_discarded(Node *n)
{
	n->replicas->review_due |= !n->replicas->tables_are_discarded;
	n->replicas->tables_are_discarded = true;
}

static uint16_t describe_group(const NodeGroup *g)
{
	const Node *n = g->node;
	const LocalReplica *local = &n->replicas->local[g->id];
	const RaftConfiguration *c = raft_configuration(g->raft);
	const RaftMember *self = raft_configuration_find(c, n->config.self);
	uint16_t flags = (uint16_t) local->state;

	if (node__is_remote(g) || g->stopped != NULL)
		return flags;
	if (!local->dropping && !node__rows_are_behind(g) && !n->replicas->tables_are_discarded)
		flags |= REPORT_HAS_LOG;
	/* The configuration that follows the newest record proves that the log was complete then. */
	if (local->caught_up && !node__awaits_split(g) &&
		(node__placement(g) == NULL || node__configuration_stamp(c) >= local->changed_index))
		flags |= REPORT_CAUGHT_UP;
	if (self != NULL && self->role == RAFT_VOTER && c->index <= g->commit)
		flags |= REPORT_VOTES;
	if (node__group(n, 1)->wants > 0)
		flags |= REPORT_REPLACING;
	if (node__is_loaded(g) && (flags & REPORT_HAS_LOG))
		flags |= REPORT_LOADED;
	if (g->leads)
		flags |= REPORT_LEADS | (node__is_configured(g) ? REPORT_CONFIGURED : 0);
	return flags;
}

/* Bring this node's own report up to date, and return whether it has changed. */
static bool update_own_report(Node *n)
{
	NodeReplicas *r = n->replicas;
	ReplicaReport own = {.node = n->config.self,
						 .version = r->version,
						 .partial = r->placement != NULL && r->placement->active,
						 .last_group = node__data_groups(n)};

	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= own.last_group; id++)
	{
		own.groups[id] = describe_group(node__group(n, id));
		own.partial |= r->local[id].state != REPLICA_READY;
	}
	node__describe_healing(n, &own.healing);
	if (own.version == r->own.version && own.partial == r->own.partial &&
		own.last_group == r->own.last_group &&
		memcmp(own.groups, r->own.groups, sizeof(own.groups)) == 0 &&
		memcmp(&own.healing, &r->own.healing, sizeof(own.healing)) == 0)
		return false;
	r->own = own;
	n->changed = r->plan_due = true;
	return true;
}

static void encode_report(const ReplicaReport *report, NdBuf *out)
{
	nd_buf_u8(out, REPORT_FORMAT);
	nd_buf_u8(out, report->partial);
	nd_buf_u64(out, report->version);
	nd_buf_u16(out, (uint16_t) report->last_group);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= report->last_group; id++)
		nd_buf_u8(out, (uint8_t) report->groups[id]);
	nd_buf_u8(out, report->healing.room);
	nd_buf_u8(out, report->healing.rebalances);
	nd_buf_u8(out, (uint8_t) report->healing.overdue_count);
	for (uint32_t i = 0; i < report->healing.overdue_count; i++)
		nd_buf_u32(out, report->healing.overdue[i]);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= report->last_group; id++)
		if (report->groups[id] & REPORT_LOADED)
			nd_buf_u16(out, (uint16_t) id);
}

void node__send_report(Node *n)
{
	bool changed = update_own_report(n);
	bool repeats = n->tick % n->config.heartbeat_ticks == 0;
	uint64_t turn = n->tick / n->config.heartbeat_ticks;
	/* In a small cluster, a peer gets a repetition at most once per election timeout. */
	uint64_t turns = n->n_peers + n->config.election_ticks / n->config.heartbeat_ticks;
	NdBuf buf;

	update_partial(n);
	nd_buf_init(&buf);
	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		ReplicaReport *slot = claim_slot(n, n->peers[i].node);

		if (slot == NULL || (slot->has_ours && !changed && !(repeats && turn % turns == i)))
			continue;
		if (buf.len == 0)
			encode_report(&n->replicas->own, &buf);
		slot->has_ours = !buf.failed &&
						 node_message_send(n, slot->node, WIRE_SERVICE_REPLICAS, buf.data, buf.len);
	}
	nd_buf_free(&buf);
}
