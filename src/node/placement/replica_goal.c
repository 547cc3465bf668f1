/*
 * replica_goal.c: the placement in group 0 (replica_goal.h), and the steps of that group's leader.
 *
 * Only a committed record lets a node drop its rows or empty its log. A single leader writes the
 * records one at a time, so two nodes never give up a group because each relies on the other.
 *
 * Invariants:
 * 1. A record is proposed only when all earlier records and configurations have been delivered.
 * 2. A replica is released only when every wanted voter has been ready, none reports otherwise, and a
 *    majority of them reports that it is ready now. For a replica whose node is down and is being
 *    removed, the wanted voters that are down need not have been ready. The majority is the same.
 * 3. A released replica is forgotten only when the group's leader reports a committed configuration
 *    without it. A member leaves group 0 only when no group names it (member.c).
 * 4. The placement ends only when every member holds every group.
 *
 * No step is remembered. After a crash or a change of leader, the reports are sent again and the next
 * leader continues from the last record.
 */
#include <stdio.h>
#include <string.h>

#include "node/recovery/recovery_internal.h"
#include "split_internal.h"
#include "node/witness.h"

static bool is_active(const Node *n)
{
	return n->replicas->placement != NULL && n->replicas->placement->active;
}

uint32_t node_replication_factor(const Node *n)
{
	return is_active(n) ? n->replicas->placement->factor : 0;
}

/* ---- reading records ---- */

static NdStatus allocate_placements(NodeReplicas *r)
{
	if (r->scratch == NULL)
		r->scratch = nd_zalloc(sizeof(*r->scratch));
	if (r->scratch != NULL && r->placement == NULL)
		r->placement = nd_zalloc(sizeof(*r->placement));
	return r->placement != NULL ? ND_OK : ND_NOMEM;
}

static void note_releases(Node *n, const Placement *p, uint64_t index)
{
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
	{
		LocalReplica *local = &n->replicas->local[id];
		const PlacedReplica *own = placement_find(&p->groups[id], n->config.self);

		if (own != NULL && own->stage == PLACED_RELEASED && index > local->released_index)
			local->released_index = index;
	}
}

static NdStatus scan_entry(Node *n, const RaftEntry *e)
{
	NodeReplicas *r = n->replicas;

	if (node__is_recovery_record(e))
		node__scan_recovery(n, e);
	if (e->kind != RAFT_ENTRY_DATA || e->payload == NULL ||
		!placement_is_record(e->payload->data, e->payload->len))
		return ND_OK;
	if (allocate_placements(r) != ND_OK)
		return ND_NOMEM;
	r->start_index = e->index;
	r->partial = true;
	if (placement_apply(r->scratch, e->payload->data, e->payload->len) == ND_OK)
		note_releases(n, r->scratch, e->index);
	return ND_OK;
}

/* An entry that cannot be read is left to delivery, which reports it. */
NdStatus node__scan_placements(Node *n)
{
	uint64_t last = store_last_index(n->store, ND_GROUP_META);
	NdStatus status = ND_OK;

	for (uint64_t i = store_first_index(n->store, ND_GROUP_META); status == ND_OK && i <= last; i++)
	{
		RaftEntry e;
		uint32_t got = 0;

		status = store_entries(n->store, ND_GROUP_META, i, i + 1, UINT32_MAX, &e, 1, &got);
		if (status != ND_OK || got == 0)
			break;
		status = scan_entry(n, &e);
		nd_blob_unref(e.payload);
	}
	return status == ND_NOMEM ? status : ND_OK;
}

static void note_group_change(Node *n, NdGroupId id, const GroupPlacement *before, uint64_t index)
{
	LocalReplica *local = &n->replicas->local[id];
	NodeGroup *g = node__group(n, id);

	local->changed_index = index;
	if (g != NULL && before->count > 0 && placement_find(before, n->config.self) == NULL &&
		placement_find(&n->replicas->placement->groups[id], n->config.self) != NULL)
		local->added_index = index;
	if (g == NULL)
		return;
	node__wake(g);
	/* A new replica learns from the gossip how far it must catch up. */
	if (g->leads)
		node__put_gossip(g);
	g->gossip_due = true;
}

NdStatus node__take_placement(Node *n, const RaftEntry *e)
{
	NodeReplicas *r = n->replicas;
	NdStatus status = allocate_placements(r);

	if (status != ND_OK)
		return status;
	*r->scratch = *r->placement;
	status = placement_apply(r->placement, e->payload->data, e->payload->len);
	/* Every node sees the same malformed entry, so all can ignore it. */
	if (status != ND_OK)
		return status == ND_INVALID ? ND_OK : status;
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
		if (!placement_group_equal(&r->scratch->groups[id], &r->placement->groups[id]))
			note_group_change(n, id, &r->scratch->groups[id], e->index);
	note_releases(n, r->placement, e->index);
	r->version = e->index;
	node__disputes_members(n);
	r->partial = r->review_due = r->plan_due = n->changed = true;
	return ND_OK;
}

/* ---- writing records ---- */

static void describe_cluster(const Node *n, PlannerCluster *cluster)
{
	char zones[RAFT_MEMBERS_MAX][ND_ZONE_MAX];
	WireMember m;

	cluster->last_group = n->meta.n_data_groups;
	cluster->count = 0;
	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		uint32_t first = 0;
		bool connected;

		if (wire_member_from_raft(&n->goal.members[i], &m) != ND_OK || m.witness)
			continue;
		memcpy(zones[cluster->count], m.zone, ND_ZONE_MAX);
		while (strcmp(zones[first], m.zone) != 0)
			first++;
		connected = m.node == n->config.self || node__connected(n, m.node);
		cluster->nodes[cluster->count++] =
			(PlannerNode){.node = m.node,
						  .zone = m.zone[0] != '\0' ? first + 1 : 0,
						  .keep_all_data = m.keep_all_data,
						  .leaving = m.leaving,
						  .connected = connected,
						  .evicted = !connected && node__is_fenced(n, m.node)};
	}
}

/* Invariant 1. Returns a copy of the placement to change, or NULL if no record can be written now. */
static Placement *begin_record(Node *n, PlannerCluster *cluster)
{
	NodeReplicas *r = n->replicas;
	const NodeGroup *meta = n->groups[0];
	const RaftConfiguration *c = raft_configuration(meta->raft);

	if (!meta->leads || !r->current || !node__meta_settled(n) || !n->has_meta || c->joint ||
		c->index > meta->delivered || node__data_groups(n) < n->meta.n_data_groups ||
		allocate_placements(r) != ND_OK)
		return NULL;
	describe_cluster(n, cluster);
	*r->scratch = *r->placement;
	return r->scratch;
}

static bool differs(const Placement *a, const Placement *b)
{
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
		if (!placement_group_equal(&a->groups[id], &b->groups[id]) ||
			a->sizes_mb[id] != b->sizes_mb[id])
			return true;
	return a->active != b->active || a->factor != b->factor;
}

static NdStatus propose_record(Node *n, const Placement *next)
{
	NdBuf buf;
	NdStatus status;

	if (!differs(n->replicas->placement, next))
		return ND_OK;
	nd_buf_init(&buf);
	status = placement_encode(n->replicas->placement, next, &buf);
	if (status == ND_OK)
		status = node__propose_record(n, &buf);
	nd_buf_free(&buf);
	return status;
}

CallStatus node_serve_group_sizes(Node *n, CallRequest *request, NdBuf *reply)
{
	uint32_t sizes_mb[PLACEMENT_LAST_GROUP + 1] = {0};
	NdReader body = request->body;
	PlannerCluster cluster;
	Placement *next;

	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
		sizes_mb[id] = nd_reader_left(&body) > 0 ? nd_read_u32(&body) : PLACEMENT_SIZE_UNKNOWN;
	if (body.failed)
		return CALL_UNSUPPORTED;
	if (!n->groups[0]->leads)
		return CALL_ELSEWHERE;
	next = begin_record(n, &cluster);
	if (next == NULL)
		return CALL_LATER;
	if (next->active && placement_update_sizes(next, sizes_mb, cluster.last_group))
	{
		(void) propose_record(n, next);
		return CALL_LATER;
	}
	nd_buf_u64(reply, n->replicas->version);
	return CALL_OK;
}

/* ---- the steps of a move ---- */

static bool reports_ready(const NodeGroup *g, const PlacedReplica *r)
{
	uint16_t flags = node__fresh_report(g, r->node);
	uint16_t needed = REPORT_HAS_LOG | REPORT_CAUGHT_UP | (r->votes ? REPORT_VOTES : 0);

	return (flags & (REPORT_STATE | REPORT_REPLACING)) == REPLICA_READY &&
		   (flags & needed) == needed;
}

static bool reports_stale(const NodeGroup *g, const PlacedReplica *r)
{
	uint16_t flags = node__fresh_report(g, r->node);

	return flags != 0 && (flags & (REPORT_STATE | REPORT_HAS_LOG)) == REPLICA_READY;
}

static bool is_removed_while_down(const PlannerCluster *cluster, NdNodeId node)
{
	for (uint32_t i = 0; i < cluster->count; i++)
		if (cluster->nodes[i].node == node)
			return cluster->nodes[i].leaving && !cluster->nodes[i].connected;
	return false;
}

/* Invariant 2. */
static bool wanted_replicas_suffice(const NodeGroup *g, const GroupPlacement *placed,
									bool is_source_gone)
{
	const Node *n = g->node;
	uint32_t voters = 0;
	uint32_t ready = 0;

	for (uint32_t i = 0; i < placed->count; i++)
	{
		const PlacedReplica *r = &placed->replicas[i];

		if (!placed_is_wanted(r) || !r->votes)
			continue;
		voters++;
		if (reports_ready(g, r))
			ready++;
		else if ((r->stage != PLACED_HELD && !is_source_gone) || r->node == n->config.self ||
				 node__connected(n, r->node))
			return false;
	}
	return 2 * ready > voters;
}

static bool has_let_go(const NodeGroup *g, const GroupPlacement *placed)
{
	for (uint32_t i = 0; i < placed->count; i++)
		if (node__fresh_report(g, placed->replicas[i].node) & REPORT_CONFIGURED)
			return true;
	return false;
}

/* `placed` equals the delivered placement, to which the reports refer. */
static void advance_group(const NodeGroup *g, GroupPlacement *placed, const PlannerCluster *cluster)
{
	bool forgets = has_let_go(g, placed);
	bool releases = wanted_replicas_suffice(g, placed, false) && !node__is_being_split(g);
	bool releases_gone = wanted_replicas_suffice(g, placed, true) && !node__is_being_split(g);
	uint32_t kept = 0;

	for (uint32_t i = 0; i < placed->count; i++)
	{
		PlacedReplica r = placed->replicas[i];

		if (r.stage == PLACED_RELEASED && forgets)
			continue;
		if (r.stage == PLACED_ADDING && reports_ready(g, &r))
			r.stage = PLACED_HELD;
		else if (r.stage == PLACED_HELD && reports_stale(g, &r))
			r.stage = PLACED_ADDING;
		else if (r.stage == PLACED_LEAVING &&
				 (is_removed_while_down(cluster, r.node) ? releases_gone : releases))
			r.stage = PLACED_RELEASED;
		placed->replicas[kept++] = r;
	}
	placed->count = kept;
}

/* Invariant 4. */
static bool is_everywhere(const Node *n, const Placement *p, const PlannerCluster *cluster)
{
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
	{
		const GroupPlacement *placed = &p->groups[id];

		for (uint32_t i = 0; i < cluster->count; i++)
			if (!cluster->nodes[i].leaving &&
				placement_find(placed, cluster->nodes[i].node) == NULL)
				return false;
		for (uint32_t i = 0; i < placed->count; i++)
			if (placed->replicas[i].stage != PLACED_HELD ||
				(node__connected(n, placed->replicas[i].node) &&
				 !reports_ready(node__group(n, id), &placed->replicas[i])))
				return false;
	}
	return true;
}

void node__lead_placement(Node *n)
{
	PlannerCluster cluster;
	Placement *next = is_active(n) ? begin_record(n, &cluster) : NULL;

	if (next == NULL)
		return;
	n->replicas->plan_due = false;
	/* A repair may change what a group waits for, so it gets a record of its own. */
	placement_repair(next, &cluster);
	node__plan_automatic_moves(n, next, &cluster);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		if (placement_group_equal(&next->groups[id], &n->replicas->placement->groups[id]))
			advance_group(node__group(n, id), &next->groups[id], &cluster);
	if (next->factor == 0 && !differs(next, n->replicas->placement) &&
		is_everywhere(n, next, &cluster))
		memset(next, 0, sizeof(*next));
	(void) propose_record(n, next);
}

/* A new group is empty, so its first replicas are ready. Nodes that are still joining get none. */
NdStatus node__place_new_groups(Node *n, uint32_t last_group)
{
	PlannerCluster cluster;
	Placement *next;
	uint32_t kept = 0;

	if (!is_active(n))
		return ND_OK;
	next = begin_record(n, &cluster);
	if (next == NULL)
		return ND_BUSY;
	for (uint32_t i = 0; i < cluster.count; i++)
	{
		const RaftMember *m = raft_configuration_find(&n->goal, cluster.nodes[i].node);

		if (m->role == RAFT_VOTER || node__learns(m))
			cluster.nodes[kept++] = cluster.nodes[i];
	}
	cluster.count = kept;
	cluster.last_group = last_group;
	for (NdGroupId id = n->meta.n_data_groups + 1; id <= PLACEMENT_LAST_GROUP; id++)
		next->groups[id].count = 0;
	placement_repair(next, &cluster);
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= last_group; id++)
	{
		if (id <= n->meta.n_data_groups)
			next->groups[id] = n->replicas->placement->groups[id];
		for (uint32_t i = 0; id > n->meta.n_data_groups && i < next->groups[id].count; i++)
			next->groups[id].replicas[i].stage = PLACED_HELD;
	}
	return propose_record(n, next);
}

/* ---- administrative changes ---- */

static NdStatus refuse_change(NodeChange *c, const char *before, uint32_t number, const char *after)
{
	snprintf(c->why, sizeof(c->why), "%s %u %s", before, number, after);
	return ND_INVALID;
}

static NdStatus factor_status(const Node *n, NodeChange *c)
{
	if (node_replication_factor(n) == c->number)
		return ND_OK;
	if (node_format(n, WIRE_FORMAT_META) < WIRE_META_FORMAT_PLACEMENT)
		return ND_VERSION;
	if (n->meta.n_data_groups > PLACEMENT_LAST_GROUP)
		return refuse_change(c, "the cluster has more than", PLACEMENT_LAST_GROUP, "data groups");
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (node__member_is_witness(&n->goal.members[i]))
			return refuse_change(c, "node", n->goal.members[i].node,
								 "is a witness, which a cluster with a replication factor "
								 "cannot have");
	return ND_BUSY;
}

static NdStatus check_move_node(const PlannerCluster *cluster, NodeChange *c, NdNodeId node)
{
	for (uint32_t i = 0; i < cluster->count; i++)
	{
		const PlannerNode *m = &cluster->nodes[i];

		if (m->node != node)
			continue;
		if (m->keep_all_data)
			return refuse_change(c, "node", node, "keeps all data");
		if (node == c->target && m->leaving)
			return refuse_change(c, "node", node, "is being removed");
		if (node == c->target && !m->connected)
			return refuse_change(c, "node", node, "is not connected");
		return ND_OK;
	}
	return ND_NOTFOUND;
}

static NdStatus move_status(const Node *n, NodeChange *c, const PlannerCluster *cluster)
{
	const NodeGroup *g = node__group(n, c->number);
	const GroupPlacement *placed = g != NULL ? node__placement(g) : NULL;
	const PlacedReplica *from;
	const PlacedReplica *to;
	NdStatus status;

	if (g == NULL)
		return ND_NOTFOUND;
	if (placed == NULL || node_replication_factor(n) == 0)
		return refuse_change(c, "group", c->number, "is on every node");
	from = placement_find(placed, c->node);
	to = placement_find(placed, c->target);
	/* On the first call this means that the caller named the wrong source. */
	if (!placed_is_wanted(from) && placed_is_wanted(to) && c->again_tick != 0)
		return ND_OK;
	status = check_move_node(cluster, c, c->node);
	if (status == ND_OK)
		status = check_move_node(cluster, c, c->target);
	if (status != ND_OK)
		return status;
	if (!placed_is_wanted(from))
		return refuse_change(c, "node", c->node, "has no replica of the group");
	if (placed_is_wanted(to))
		return refuse_change(c, "node", c->target, "already has a replica of the group");
	if (!placement_move_keeps_zones(placed, cluster, c->node, c->target))
		return refuse_change(c, "the zone of node", c->target,
							 "already has a replica of the group");
	return ND_BUSY;
}

/* The caller and the leader must reach the same plan, so both must see the same nodes. */
static NdStatus rebalance_status(const Node *n, NodeChange *c, const PlannerCluster *cluster)
{
	NodeReplicas *r = n->replicas;

	if (node_replication_factor(n) == 0)
		return ND_OK;
	for (uint32_t i = 0; i < cluster->count; i++)
		if (!cluster->nodes[i].connected && !cluster->nodes[i].leaving)
			return refuse_change(c, "node", cluster->nodes[i].node, "is not connected");
	*r->scratch = *r->placement;
	placement_repair(r->scratch, cluster);
	placement_rebalance(r->scratch, cluster);
	return differs(r->scratch, r->placement) ? ND_BUSY : ND_OK;
}

NdStatus node__placement_change_status(const Node *n, NodeChange *c)
{
	PlannerCluster cluster;

	if (!n->has_meta || !n->replicas->current)
		return ND_BUSY;
	if (c->kind == NODE_CHANGE_FACTOR)
		return factor_status(n, c);
	describe_cluster(n, &cluster);
	return c->kind == NODE_CHANGE_MOVE ? move_status(n, c, &cluster)
									   : rebalance_status(n, c, &cluster);
}

/*
 * Every member may have every group so far. All begin as ADDING, so that nothing is released before
 * the remaining replicas have reported.
 */
static void place_everywhere(Placement *p, const PlannerCluster *cluster)
{
	p->active = true;
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= cluster->last_group; id++)
	{
		p->groups[id].count = cluster->count;
		for (uint32_t i = 0; i < cluster->count; i++)
			p->groups[id].replicas[i] = (PlacedReplica){
				.node = cluster->nodes[i].node, .stage = PLACED_ADDING, .votes = true};
	}
}

void node__write_placement_change(Node *n, const NodeChange *c)
{
	PlannerCluster cluster;
	Placement *next = begin_record(n, &cluster);
	bool activates = next != NULL && !next->active;
	const PlacedReplica *target;

	if (next == NULL || (activates && c->kind != NODE_CHANGE_FACTOR))
		return;
	if (c->kind == NODE_CHANGE_MOVE)
	{
		target = placement_find(&next->groups[c->number], c->target);
		if ((target != NULL && target->stage == PLACED_RELEASED) ||
			!placed_is_wanted(placement_find(&next->groups[c->number], c->node)))
			return;
		placement_move_and_pin(&next->groups[c->number], c->node, c->target);
	}
	if (activates)
		place_everywhere(next, &cluster);
	if (c->kind == NODE_CHANGE_FACTOR)
		next->factor = c->number;
	placement_repair(next, &cluster);
	if (activates || c->kind == NODE_CHANGE_REBALANCE)
		placement_rebalance(next, &cluster);
	(void) propose_record(n, next);
}

/* ---- progress ---- */

/* A replica that has been ready counts as a move again while it reloads its rows. */
static bool is_unfinished_target(const NodeGroup *g, const PlacedReplica *r)
{
	return r->stage == PLACED_ADDING ||
		   (r->stage == PLACED_HELD && node__reported_state(g, r->node) != REPLICA_READY &&
			(r->node == g->node->config.self || node__connected(g->node, r->node)));
}

/* The placement does not pair sources with targets, so they are paired in the order of their IDs. */
static uint32_t list_moves(const NodeGroup *g, const GroupPlacement *placed, NodeMove *out,
						   uint32_t capacity, uint32_t count)
{
	uint32_t from = 0;
	uint32_t to = 0;

	for (;; count++)
	{
		NodeMove move = {.group = g->id, .state = REPLICA_READY};

		while (from < placed->count && placed_is_wanted(&placed->replicas[from]))
			from++;
		while (to < placed->count && !is_unfinished_target(g, &placed->replicas[to]))
			to++;
		if (from < placed->count)
			move.from = placed->replicas[from++].node;
		if (to < placed->count)
			move.to = placed->replicas[to++].node;
		if (move.from == 0 && move.to == 0)
			return count;
		if (move.to != 0)
			move.state = node__reported_state(g, move.to);
		if (count < capacity)
			out[count] = move;
	}
}

uint32_t node_pending_moves(const Node *n, NodeMove *out, uint32_t capacity)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__placement(n->groups[i]) != NULL)
			count = list_moves(n->groups[i], node__placement(n->groups[i]), out, capacity, count);
	return count;
}
