/*
 * subsets_host.c: a simulated server that follows the contract of src/node/placement/replicas.h (subsets.h).
 *
 * Its applier lags, and a crash loses what it has applied since the last flush of the tables. A
 * change of a replica's state flushes the tables. Rows are loaded in one step from a ready replica.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../../src/node/attributes.h"
#include "subsets.h"

#define CLUSTER_ID 42
#define KEEP_EVERYTHING (UINT64_MAX >> 2)
#define BUSY_TICKS_MAX 600

/* ---- callbacks ---- */

static NdStatus on_deliver(void *ctx, const NodeDelivery *d)
{
	Server *s = ctx;
	World *w = s->world;
	bool commits = d->has_header && d->verdict.kind == VERDICT_COMMIT &&
				   (d->header.kind == ENTRY_TXN || d->header.kind == ENTRY_OUTCOME);
	ServerTicket ticket = {.applies = commits && !d->replayed,
						   .txn = commits ? d->header.txn.counter : 0,
						   .count = 1,
						   .parts = {{.group = d->group, .index = d->index}}};
	bool decides =
		d->has_header && d->header.kind == ENTRY_OUTCOME && d->verdict.kind != VERDICT_REPEATED;
	uint64_t event[] = {s->id, d->group, d->index, w->tick};

	if (d->group == ND_GROUP_META || d->group == ND_GROUP_SEQUENCER)
		return ND_OK;
	if (s->tickets_issued - s->tickets_applied == SUBSETS_TICKETS_MAX)
		return ND_BUSY;
	s->has_followed[d->group] = true;
	if (d->n_parts > 0)
	{
		ticket.count = d->n_parts;
		memcpy(ticket.parts, d->parts, d->n_parts * sizeof(*d->parts));
	}
	for (uint32_t i = 0; i < ticket.count; i++)
		oracle_entry(w, ticket.parts[i].group, ticket.parts[i].index, ticket.txn,
					 decides ? d->header.decision : 0);
	if (commits && d->local)
		oracle_acknowledge(w, ticket.txn);
	s->tickets[s->tickets_issued++ % SUBSETS_TICKETS_MAX] = ticket;
	w->hash = nd_checksum(event, sizeof(event), w->hash);
	return ND_OK;
}

static void on_notice(void *ctx, const NodeNotice *notice)
{
	if ((notice->kind == NOTICE_DECISION ||
		 (notice->kind == NOTICE_VERDICT && notice->entry_kind == ENTRY_TXN)) &&
		notice->verdict.kind == VERDICT_COMMIT)
		oracle_acknowledge(((Server *) ctx)->world, notice->txn.counter);
	else if (notice->kind == NOTICE_DECISION)
		((Server *) ctx)->world->txns[notice->txn.counter].refused = true;
}

static void on_failed(void *ctx, NdGroupId group, TxnId txn, EntryKind kind, NodeOutcome outcome,
					  NdStatus reason)
{
	const Server *s = ctx;

	if (s->world->print)
		printf("%llu node %u: proposal %llu of kind %d to group %d failed (%d): %s\n",
			   (unsigned long long) s->world->tick, s->id, (unsigned long long) txn.counter,
			   (int) kind, (int) group, (int) outcome, nd_status_text(reason));
}

static void on_read(void *ctx, NdGroupId group, uint64_t token, NdStatus status, uint64_t index)
{
	WorldRead *read = &((Server *) ctx)->world->reads[token];

	if (status == ND_OK && read->group == group)
		read->index = index;
}

/* A node that was away while the factor was removed may need entries that were truncated before. */
static void on_copy_wanted(void *ctx, NdGroupId group)
{
	Server *s = ctx;

	if (group == 1 || node_replication_factor(s->node) > 0 ||
		node_pending_moves(s->node, NULL, 0) > 0)
		world_fail(s->world, "copy", "node %u wants a node copy for group %u", s->id, group);
	s->wants_copy[group] = true;
}

static void on_log(void *ctx, int level, const char *text)
{
	const Server *s = ctx;

	if (s->world->print && level > 0)
		printf("%llu node %u: %s\n", (unsigned long long) s->world->tick, s->id, text);
}

static uint64_t on_applied(void *ctx, NdGroupId group)
{
	return ((Server *) ctx)->tables[group].ledger;
}

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Server *s = ctx;

	s->frames++;
	s->world->servers[from].frames++;
	s->world->frames++;
	s->world->frame_bytes += len;
	node_frame(s->node, from, data, len);
}

static void on_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	node_peer_up(((Server *) ctx)->node, peer, incarnation);
}

static void on_down(void *ctx, NdNodeId peer)
{
	node_peer_down(((Server *) ctx)->node, peer);
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	(void) address;
	on_log(ctx, 1, text);
}

/* Addresses never change here, so requests to look for a member get an empty answer. */
static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	Transport *t = ((Server *) ctx)->transport;

	(void) len;
	(void) t->ops->answer(t, id, data, 0);
}

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	(void) ctx;
	(void) id;
	(void) ok;
	(void) data;
	(void) len;
}

/* ---- starting and stopping ---- */

static void require(NdStatus status, const char *what)
{
	if (status == ND_OK)
		return;
	fprintf(stderr, "%s: %s\n", what, nd_status_text(status));
	abort();
}

NodeMember server_member(const World *w, NdNodeId id)
{
	NodeMember m = {.node = id, .role = RAFT_VOTER, .host_id = 1000 + id};

	snprintf(m.name, sizeof(m.name), "node%u", id);
	snprintf(m.address, sizeof(m.address), "host%u:1", id);
	if (w->zones > 0)
		snprintf(m.zone, sizeof(m.zone), "zone%u", id % w->zones);
	return m;
}

static void open_store(Server *s)
{
	StoreConfig config = {.dir = "log",
						  .cluster_id = CLUSTER_ID,
						  .node = s->id,
						  .segment_bytes = s->world->large ? 1 << 20 : 64 << 10,
						  .cache_bytes = 1 << 20,
						  .record_bytes_max = 9 << 20};
	char error[256] = "";

	memvfs_set_manual(s->disk, false);
	require(store_open(memvfs_vfs(s->disk), &config, &s->store, error, sizeof(error)), error);
}

void server_create(World *w, NdNodeId id, uint32_t founders)
{
	static RaftConfiguration c;
	Server *s = &w->servers[id];
	uint64_t flush;

	*s = (Server){.world = w, .id = id, .disk = memvfs_create()};
	c.n = id <= founders ? founders : 0;
	for (uint32_t i = 0; i < c.n; i++)
	{
		NodeMember member = server_member(w, i + 1);

		require(wire_member_to_raft(&member, &c.members[i]), "member");
	}
	open_store(s);
	require(store_create_group(s->store, ND_GROUP_META, &c), "group 0");
	for (uint32_t i = 0; i < c.n; i++)
		c.members[i].context_len = 0;
	for (NdGroupId g = 1; g <= w->groups; g++)
		require(store_create_group(s->store, g, &c), "data group");
	require(store_create_group(s->store, ND_GROUP_SEQUENCER, &c), "sequencer");
	require(store_flush_start(s->store, &flush), "flush");
	require(store_flush_poll(s->store, &flush), "flush");
	store_close(s->store);
	s->store = NULL;
}

void server_start(Server *s)
{
	static NodeMember seeds[SUBSETS_NODES_MAX];
	World *w = s->world;
	NodeCallbacks callbacks = {.deliver = on_deliver,
							   .proposal_failed = on_failed,
							   .read_done = on_read,
							   .log = on_log,
							   .ctx = s,
							   .copy_wanted = on_copy_wanted};
	TransportCallbacks calls = {.frame = on_frame,
								.peer_up = on_up,
								.peer_down = on_down,
								.refused = on_refused,
								.request = on_request,
								.answer = on_answer,
								.log = on_log,
								.ctx = s};
	NodeMember self = server_member(w, s->id);
	TransportConfig transport = {.cluster_id = CLUSTER_ID,
								 .self = s->id,
								 .incarnation = ++s->incarnation,
								 .listen = self.address};
	char error[256] = "";

	open_store(s);
	w->config.self = s->id;
	w->config.cluster_id = CLUSTER_ID;
	w->config.incarnation = s->incarnation;
	if (node_create(&w->config, s->store, &callbacks, on_applied, &s->node, error, sizeof(error)) !=
		ND_OK)
	{
		world_fail(w, "recovery", "node %u does not start: %s", s->id, error);
		return;
	}
	for (NdGroupId g = 1; g <= w->groups; g++)
		node_set_replica_state(s->node, g, s->tables[g].state);
	node_set_notice_handler(s->node, on_notice);
	s->snapshots = server_create_snapshots(s);
	require(s->snapshots != NULL ? ND_OK : ND_NOMEM, "snapshots");
	node_set_keep_all_data(s->node, s->keep_all_data);
	node_set_healing(s->node, &w->healing);
	(void) node_set_zone(s->node, self.zone);
	require(server_create_transport(s, &transport, &calls), "transport");
	node_set_transport(s->node, s->transport);
	for (NdNodeId id = 1; id <= w->last_id; id++)
		seeds[id - 1] = server_member(w, id);
	require(node_set_seed_peers(s->node, seeds, w->last_id), "seeds");
	memvfs_set_manual(s->disk, true);
}

void server_crash(Server *s)
{
	if (s->node != NULL)
	{
		node_snapshots_destroy(s->snapshots);
		node_destroy(s->node);
		s->transport->ops->destroy(s->transport);
	}
	if (s->store != NULL)
	{
		memvfs_crash(s->disk, nd_random_below(&s->world->random, UINT32_MAX));
		store_close(s->store);
	}
	s->node = NULL;
	s->store = NULL;
	s->tickets_applied = s->tickets_issued;
	memcpy(s->tables, s->durable, sizeof(s->tables));
	memset(s->open_snapshots, 0, sizeof(s->open_snapshots));
	memset(s->wants_copy, 0, sizeof(s->wants_copy));
	memset(s->ready_after, 0, sizeof(s->ready_after));
	for (NdGroupId g = 1; g <= s->world->groups; g++)
		s->tables[g].watermark = s->tables[g].ledger;
}

void server_work(Server *s)
{
	uint64_t bytes;

	if (memvfs_job(s->disk, &bytes) && (s->world->calm || world_chance(s->world, 700)))
		memvfs_complete(s->disk);
	s->transport->ops->poll(s->transport);
	(void) node_work(s->node);
	if (node_snapshots_work(s->snapshots))
		(void) node_work(s->node);
}

/* ---- tables ---- */

/* Group 1 keeps its log, because these servers cannot take node copies. */
static void flush_tables(Server *s)
{
	bool truncates = node_replication_factor(s->node) > 0;

	memcpy(s->durable, s->tables, (s->world->groups + 1) * sizeof(Tables));
	for (NdGroupId g = 1; g <= s->world->groups; g++)
		node_applied_durable(s->node, g, s->tables[g].watermark,
							 g > 1 && truncates ? 0 : KEEP_EVERYTHING);
}

static void apply_ticket(Server *s, const ServerTicket *ticket)
{
	for (uint32_t i = 0; i < ticket->count; i++)
	{
		NdGroupId group = ticket->parts[i].group;
		uint64_t index = ticket->parts[i].index;
		Tables *t = &s->tables[group];
		bool has_rows = t->state == REPLICA_READY || (t->loaded && index > t->load_index);

		if (ticket->applies && has_rows)
			t->rows = rows_after(t->rows, ticket->txn);
		if (ticket->applies && index > t->ledger)
			t->ledger = index;
		if (index > t->watermark)
			t->watermark = index;
		if (t->state == REPLICA_READY)
			oracle_check_rows(s, group);
		if (t->state == REPLICA_READY && ticket->applies)
			oracle_show(s->world, ticket->txn);
	}
	if (ticket->applies)
		oracle_check_whole(s, ticket->txn);
}

static void set_state(Server *s, NdGroupId group, ReplicaState state)
{
	if (s->world->print)
		printf("%llu node %u: group %u is now in state %d\n", (unsigned long long) s->world->tick,
			   s->id, group, (int) state);
	s->tables[group].state = state;
	s->ready_after[group] = 0;
	flush_tables(s);
	node_set_replica_state(s->node, group, state);
}

/* The source must have applied all that was delivered here without being applied. */
static void load_rows(Server *s, NdGroupId group, const NodeGroupReplicas *view)
{
	static NodeGroupStatus status;
	Tables *t = &s->tables[group];
	const NodeReplica *choice = &view->replicas[nd_random_below(&s->world->random, view->count)];
	const Server *source = &s->world->servers[choice->node];
	const Tables *from = &source->tables[group];

	require(node_group_status(s->node, group, &status), "status");
	if (!choice->connected || source->node == NULL || from->state != REPLICA_READY ||
		from->watermark < t->watermark || from->watermark < status.applied_start)
		return;
	t->loaded = true;
	t->rows = from->rows;
	t->load_index = from->watermark;
	s->world->loads++;
	if (!s->world->calm && !s->world->large && world_chance(s->world, 200))
		t->busy_until = s->world->tick + world_pick(s->world, 1, BUSY_TICKS_MAX);
}

static void finish_load(Server *s, NdGroupId group)
{
	Tables *t = &s->tables[group];

	if (s->ready_after[group] == 0 && t->watermark >= t->load_index)
		s->ready_after[group] = s->tickets_issued + 1;
	if (s->ready_after[group] == 0 || s->tickets_applied + 1 < s->ready_after[group])
		return;
	node_set_rows_complete(s->node, group, true);
	if (s->world->tick < t->busy_until)
		return;
	t->ledger = t->watermark;
	set_state(s, group, REPLICA_READY);
	oracle_check_rows(s, group);
	for (uint64_t txn = 1; txn <= s->world->txn_count; txn++)
		oracle_check_whole(s, txn);
}

static void follow_driver(Server *s, NdGroupId group)
{
	static NodeGroupReplicas view;
	Tables *t = &s->tables[group];

	node_group_replicas(s->node, group, &view);
	if (t->state != REPLICA_ABSENT && (!view.rows_wanted || view.rows_stale))
	{
		if (t->state == REPLICA_READY)
			oracle_check_drop(s, group);
		t->loaded = false;
		set_state(s, group, REPLICA_ABSENT);
	}
	else if (t->state != REPLICA_ABSENT && view.rows_blocking)
	{
		t->loaded |= t->state == REPLICA_READY;
		set_state(s, group, REPLICA_COPYING);
		node_detach_replica(s->node, group);
	}
	else if (t->state == REPLICA_ABSENT && view.rows_wanted && view.has_log)
		set_state(s, group, REPLICA_COPYING);
	else if (t->state == REPLICA_COPYING && !t->loaded && view.count > 0)
		load_rows(s, group, &view);
	else if (t->state == REPLICA_COPYING && t->loaded && view.in_step)
		finish_load(s, group);
}

/* This stands for a node copy, as if from a donor that lacks the group. */
static void replace_rows(Server *s, NdGroupId group)
{
	s->wants_copy[group] = false;
	if (s->tables[group].state != REPLICA_READY)
		return;
	oracle_check_drop(s, group);
	s->tables[group].loaded = false;
	set_state(s, group, REPLICA_ABSENT);
}

void server_apply(Server *s)
{
	World *w = s->world;

	while (s->tickets_applied < s->tickets_issued && (w->calm || world_chance(w, 850)))
		apply_ticket(s, &s->tickets[s->tickets_applied++ % SUBSETS_TICKETS_MAX]);
	if (world_chance(w, 100))
		flush_tables(s);
	for (NdGroupId g = 2; g <= w->groups; g++)
		if (s->wants_copy[g])
			replace_rows(s, g);
	/* In the large run, looking at all groups in every tick would take longer than the driver does. */
	for (NdGroupId g = 2; node_is_partial(s->node) && g <= node_data_groups(s->node); g++)
		if (w->large ? (w->tick + g) % 4 == 0 : w->calm || world_chance(w, 300))
			follow_driver(s, g);
}
