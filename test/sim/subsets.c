/*
 * subsets.c: a run with data groups on changing subsets of the nodes (subsets.h).
 *
 * An operator changes the factor, moves replicas, rebalances, and adds nodes, groups and nodes that
 * keep all data, while clients write and read through any node. Nodes crash, pause and lose their
 * connections. Then the faults end, and all moves must finish and all replicas must agree.
 */
#include "subsets.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../../src/node/change.h"
#include "../../src/node/copy_checkpoint.h"
#include "../../src/node/operate.h"

#define CHAOS_TICKS 1500
#define DEADLINE_TICKS (20 * SUBSETS_ELECTION)
#define SMALL_NODES_MAX 9
#define ROUNDS 3 /* of frames in one tick */

bool world_chance(World *w, uint32_t per_mille)
{
	return nd_random_below(&w->random, 1000) < per_mille;
}

uint32_t world_pick(World *w, uint32_t lowest, uint32_t highest)
{
	return lowest + (uint32_t) nd_random_below(&w->random, highest - lowest + 1);
}

void world_fail(World *w, const char *checker, const char *format, ...)
{
	va_list args;

	if (w->failed)
		return;
	w->failed = true;
	snprintf(w->checker, sizeof(w->checker), "%s", checker);
	printf("seed %llu failed at tick %llu (%s): ", (unsigned long long) w->seed,
		   (unsigned long long) w->tick, checker);
	va_start(args, format);
	vprintf(format, args);
	va_end(args);
	printf("\n");
}

static bool is_running(const Server *s)
{
	return s->node != NULL && s->paused_until <= s->world->tick;
}

static Server *pick_running(World *w)
{
	Server *s = &w->servers[world_pick(w, 1, w->last_id)];

	return is_running(s) ? s : NULL;
}

static void note_event(const World *w, const char *what, uint32_t a, uint32_t b, uint32_t c)
{
	if (w->print)
		printf("%llu %s %u %u %u\n", (unsigned long long) w->tick, what, a, b, c);
}

/* ---- clients ---- */

static void encode_part(World *w, TxnId txn, NdGroupId group, NdBuf *out)
{
	EntryKey key = {txn.counter, KEY_ROW_UPDATE};

	nd_buf_init(out);
	(void) entry_encode_txn(out, 0, txn, w->histories[group].count, &key, 1, 0, NULL, 0, NULL, 0);
}

void server_propose(Server *s, NdGroupId first, NdGroupId second)
{
	World *w = s->world;
	TxnId txn = {s->id, s->incarnation, w->txn_count + 1};
	NdBuf parts[2];
	NdBuf request;
	NdBlob *blob;

	if (w->txn_count == (w->large ? SUBSETS_TXNS_MAX : SUBSETS_SMALL_TXNS_MAX))
		return;
	w->txns[++w->txn_count] = (WorldTxn){.groups = {first, second}};
	encode_part(w, txn, first, &parts[0]);
	encode_part(w, txn, second, &parts[1]);
	nd_buf_init(&request);
	if (second != 0)
		(void) seq_encode_request(&request, txn, 0,
								  (SeqPart[]){{first, parts[0].data, (uint32_t) parts[0].len},
											  {second, parts[1].data, (uint32_t) parts[1].len}},
								  2);
	else
		nd_buf_bytes(&request, parts[0].data, parts[0].len);
	blob = nd_blob_new(request.data, (uint32_t) request.len);
	if (second != 0)
		(void) node_propose_several(s->node, blob, DEADLINE_TICKS);
	else
		(void) node_propose(s->node, first, blob, DEADLINE_TICKS);
	nd_blob_unref(blob);
	nd_buf_free(&request);
	nd_buf_free(&parts[0]);
	nd_buf_free(&parts[1]);
}

static void take_snapshot(Server *s)
{
	SnapshotGroups groups = {0};
	bool of_all = world_chance(s->world, 700);

	for (NdGroupId g = 1; g <= node_data_groups(s->node); g++)
		if (of_all || world_chance(s->world, 500))
			snapshot_groups_add(&groups, g);
	server_take_snapshot(s, &groups);
}

void server_read(Server *s, NdGroupId group)
{
	World *w = s->world;

	if (w->read_count == SUBSETS_READS_MAX)
		return;
	w->reads[w->read_count] = (WorldRead){group, ++w->clock, 0};
	(void) node_read(s->node, group, w->read_count++, DEADLINE_TICKS);
}

void world_run_clients(World *w)
{
	Server *s = pick_running(w);
	uint32_t groups = s != NULL ? node_data_groups(s->node) : 0;
	NdGroupId first;

	if (s == NULL)
		return;
	first = world_pick(w, 1, groups);
	server_propose(s, first,
				   first < groups && world_chance(w, 400) ? world_pick(w, first + 1, groups) : 0);
	if (!w->large && world_chance(w, 300))
		take_snapshot(s);
	if (w->read_count < SUBSETS_READS_MAX)
		server_read(s, world_pick(w, 1, groups));
}

/* ---- faults and the operator ---- */

static void heal_network(World *w)
{
	for (NdNodeId a = 1; a <= w->last_id; a++)
		for (NdNodeId b = a + 1; b <= w->last_id; b++)
			(void) loopback_cut(w->hub, a, b, false);
}

static void inject_faults(World *w)
{
	Server *s = pick_running(w);
	NdNodeId other = world_pick(w, 1, w->last_id);

	if (world_chance(w, 15))
		heal_network(w);
	if (s == NULL)
		return;
	if (world_chance(w, 10))
	{
		note_event(w, "crash", s->id, 0, 0);
		server_crash(s);
		s->starts_at = w->tick + world_pick(w, 1, world_chance(w, 300) ? 400 : 30);
	}
	else if (world_chance(w, 5))
	{
		note_event(w, "pause", s->id, 0, 0);
		s->paused_until = w->tick + world_pick(w, 1, 150);
	}
	else if (other != s->id && world_chance(w, 20))
	{
		note_event(w, "cut", s->id, other, 0);
		(void) loopback_cut(w->hub, s->id, other, true);
	}
	else if (other != s->id && w->has_detours && world_chance(w, 10))
		world_break_link(w, s->id, other);
}

static uint32_t count_staying(const World *w)
{
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		count += !w->servers[id].leaving;
	return count;
}

/* A joining node cannot take a node copy here, so the cluster must have its factor already. */
static void change_members(World *w, Server *s)
{
	NodeMember joiner = server_member(w, w->last_id + 1);
	Server *leaver = &w->servers[world_pick(w, 1, w->last_id)];

	if (w->last_id < SMALL_NODES_MAX && node_replication_factor(s->node) > 0 &&
		node_data_groups(s->node) == w->groups && node_add_member(s->node, &joiner) == ND_OK)
	{
		note_event(w, "join", joiner.node, 0, 0);
		server_create(w, ++w->last_id, 0);
	}
	else if (count_staying(w) > 3 && !leaver->leaving && world_chance(w, 100))
	{
		note_event(w, "remove", leaver->id, 0, 0);
		leaver->leaving = true;
	}
}

static void run_operator(World *w)
{
	Server *s = pick_running(w);
	NodeChange c = {.kind = NODE_CHANGE_MOVE, .number = world_pick(w, 2, w->groups)};
	NodeGrowth growth = {.n_data_groups = w->groups + 1};

	if (s == NULL)
		return;
	c.node = world_pick(w, 1, w->last_id);
	c.target = world_pick(w, 1, w->last_id);
	if (world_chance(w, node_replication_factor(s->node) == 0 ? 50 : 6))
		c = (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = world_pick(w, 0, 4)};
	else if (world_chance(w, 10))
		c = (NodeChange){.kind = NODE_CHANGE_REBALANCE};
	if ((c.kind != NODE_CHANGE_MOVE || world_chance(w, 150)) && node_change(s->node, &c) == ND_BUSY)
		note_event(w, c.kind == NODE_CHANGE_MOVE ? "move" : "change", c.number, c.node, c.target);
	if (world_chance(w, 10))
		change_members(w, s);
	if (w->groups < SUBSETS_SMALL_GROUPS_MAX && world_chance(w, 2))
		(void) node_add_groups(s->node, &growth);
	if (world_chance(w, s->keep_all_data ? 10 : 1))
	{
		s->keep_all_data = !s->keep_all_data;
		note_event(w, "keep_all_data", s->id, s->keep_all_data, 0);
		node_set_keep_all_data(s->node, s->keep_all_data);
	}
}

static bool is_member(const Server *at, NdNodeId id)
{
	static NodeMember members[RAFT_MEMBERS_MAX];
	uint32_t count = node_members(at->node, members, RAFT_MEMBERS_MAX);

	for (uint32_t i = 0; i < count; i++)
		if (members[i].node == id)
			return true;
	return false;
}

/* A join whose entry was lost is repeated. A server is stopped once its removal has committed. */
static void pursue_members(World *w, Server *at)
{
	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		Server *s = &w->servers[id];
		NodeMember member = server_member(w, id);

		if (s->gone || is_member(at, id))
		{
			if (s->leaving && !s->gone)
				(void) node_want_removal(at->node, id, &(uint64_t){0});
		}
		else if (id > node_newest_member(at->node))
			(void) node_add_member(at->node, &member);
		else if (raft_is_leader(node_raft(at->node, ND_GROUP_META)))
		{
			note_event(w, "gone", id, 0, 0);
			server_crash(s);
			s->gone = s->leaving = true;
			return;
		}
	}
}

/* ---- a run ---- */

void world_tick(World *w)
{
	w->tick++;
	for (NdNodeId id = 1; id <= w->last_id && !w->failed; id++)
	{
		Server *s = &w->servers[id];

		if (s->node == NULL && !s->gone && (w->calm || s->starts_at <= w->tick))
			server_start(s);
		if (!is_running(s))
			continue;
		server_tick_transport(s);
		node_tick(s->node);
	}
	for (int round = 0; round < ROUNDS; round++)
		for (NdNodeId id = 1; id <= w->last_id && !w->failed; id++)
			if (is_running(&w->servers[id]) && (w->calm || world_chance(w, 900)))
				server_work(&w->servers[id]);
	for (NdNodeId id = 1; id <= w->last_id && !w->failed; id++)
	{
		Server *s = &w->servers[id];

		if (!is_running(s))
			continue;
		if (node_data_groups(s->node) > w->groups)
			w->groups = node_data_groups(s->node);
		server_apply(s);
		if (w->large || w->tick % SUBSETS_ELECTION != 0)
			continue;
		oracle_check_running(s);
		pursue_members(w, s);
	}
}

static bool is_group_settled(World *w, NdGroupId group, uint32_t factor)
{
	uint32_t ready = 0;
	uint32_t ordinary = 0;
	uint32_t keepers = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		const Server *s = &w->servers[id];
		const Tables *t = &s->tables[group];

		if (s->gone)
			continue;
		if (t->state == REPLICA_COPYING ||
			(t->state == REPLICA_READY && t->watermark < w->histories[group].count))
			return false;
		ready += t->state == REPLICA_READY;
		ordinary += !s->keep_all_data;
		keepers += s->keep_all_data;
	}
	return ready == keepers + (group > 1 && factor > 0 && factor < ordinary ? factor : ordinary);
}

static bool is_settled(World *w)
{
	uint32_t factor = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		const Server *s = &w->servers[id];

		if (s->gone)
			continue;
		if (s->leaving || s->node == NULL || node_pending_moves(s->node, NULL, 0) > 0 ||
			sequencer_unfinished(node_sequencer(s->node)) > 0)
			return false;
		factor = node_replication_factor(s->node);
		if (factor == 0 && node_is_partial(s->node))
			return false;
	}
	for (NdGroupId g = 1; g <= w->groups; g++)
		if (w->histories[g].count == 0 || !is_group_settled(w, g, factor))
			return false;
	return true;
}

static void print_replicas(const World *w)
{
	static NodeGroupStatus status;
	static NodeGroupReplicas view;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		for (NdGroupId g = 1; w->servers[id].node != NULL && g <= w->groups; g++)
		{
			const Server *s = &w->servers[id];

			if (node_group_status(s->node, g, &status) != ND_OK)
				continue;
			node_group_replicas(s->node, g, &view);
			printf(
				"group %u node %u%s: state %d, log %d, wanted %d, in step %d, leader %u, members "
				"%u, delivered %llu of %u, moves %u\n",
				g, id, s->leaving ? " (leaving)" : "", (int) s->tables[g].state, view.has_log,
				view.rows_wanted, view.in_step, view.leader, status.n_replicas,
				(unsigned long long) status.delivered, w->histories[g].count,
				node_pending_moves(s->node, NULL, 0));
		}
}

/* Several checks in a row must pass, because a request can be under way during one of them. */
void world_settle(World *w)
{
	uint64_t deadline = w->tick + SUBSETS_PATIENCE;

	for (int passed = 0; passed < 3 && !w->failed;)
	{
		for (int i = 0; i < SUBSETS_ELECTION; i++)
			world_tick(w);
		passed = is_settled(w) ? passed + 1 : 0;
		if (w->tick < deadline)
			continue;
		if (w->print)
			print_replicas(w);
		world_fail(w, "liveness", "the replicas do not settle");
	}
}

void world_probe_groups(World *w)
{
	uint64_t first = w->txn_count + 1;

	for (NdGroupId g = 1; g <= w->groups;)
	{
		Server *s = pick_running(w);

		if (s != NULL)
			server_propose(s, g++, 0);
	}
	for (uint64_t txn = first, waited = 0; txn <= w->txn_count && !w->failed;)
	{
		if (w->txns[txn].acknowledged)
			txn++;
		else if (waited++ > (uint64_t) DEADLINE_TICKS)
			world_fail(w, "liveness", "group %u accepts no write", w->txns[txn].groups[0]);
		else
			world_tick(w);
	}
}

/* Without this, the checks of snapshots could pass because none is ever taken. */
void world_probe_snapshot(World *w)
{
	SnapshotGroups groups = {0};
	const WorldSnapshot *last = NULL;

	for (NdGroupId g = 1; g <= w->groups; g++)
		snapshot_groups_add(&groups, g);
	for (int waited = 0; !w->failed; waited++)
	{
		Server *s = pick_running(w);
		bool complete = last != NULL;

		for (NdGroupId g = 1; complete && g <= w->groups; g++)
			complete = last->cuts[g].index != 0 && last->cuts[g].holders != 0;
		if (complete)
			return;
		if (waited == DEADLINE_TICKS)
			world_fail(w, "liveness", "no snapshot has all groups");
		if (s != NULL && (last == NULL || last->ended))
		{
			server_take_snapshot(s, &groups);
			last = &w->snapshots[w->snapshot_count];
		}
		world_tick(w);
	}
}

static void run_small(World *w)
{
	while (w->tick < CHAOS_TICKS && !w->failed)
	{
		world_tick(w);
		inject_faults(w);
		run_operator(w);
		world_run_clients(w);
	}
	note_event(w, "calm", 0, 0, 0);
	w->calm = true;
	world_repair_link(w);
	heal_network(w);
	world_settle(w);
	if (!w->failed)
		world_probe_groups(w);
	world_probe_snapshot(w);
	if (w->has_detours)
		world_run_link_episodes(w);
}

static bool is_healing_run(const World *w)
{
	return !w->large && w->seed >= SUBSETS_HEALING_SEED_FIRST;
}

static void create_world(World *w)
{
	uint32_t founders;

	nd_random_seed(&w->random, w->seed);
	founders = w->large ? SUBSETS_NODES_MAX : world_pick(w, 3, 6);
	w->groups = w->large ? 2 : world_pick(w, 2, 6);
	w->zones = w->large ? 3 : world_pick(w, 0, 3);
	if (is_healing_run(w))
	{
		founders = world_pick(w, 5, 7);
		w->groups = SUBSETS_SMALL_GROUPS_MAX;
		w->zones = world_chance(w, 600) ? 3 : 0;
	}
	if (w->seed >= SUBSETS_CAPACITY_SEED + 3)
		founders = w->measured_nodes = (uint32_t) (w->seed - SUBSETS_CAPACITY_SEED);
	/* The nodes of a smaller zone would hold more replicas than the others. */
	if (w->measured_nodes % 3 != 0)
		w->zones = 0;
	w->hub = loopback_hub_create();
	w->config = (NodeConfig){.tick_ms = 10,
							 .election_ticks = SUBSETS_ELECTION,
							 .heartbeat_ticks = 2,
							 .append_bytes_max = w->large ? 1 << 20 : 1 << world_pick(w, 9, 16),
							 .inflight_max = 16,
							 .inflight_bytes_max = 4 << 20,
							 .uncommitted_bytes_max = 16 << 20,
							 .certifier = {.keys_max = 1000, .ids_max = 1000},
							 .checkpoint_every = w->large ? 0 : 16,
							 .sleep_after_ticks = w->large || world_chance(w, 500) ? 20 : 0,
							 .hold_ticks = 5 * SUBSETS_ELECTION,
							 .seed = w->seed};
	w->config.formats.newest[WIRE_FORMAT_COPY] = NODE_COPY_CHECKPOINT_FORMAT;
	w->config.formats.newest[WIRE_FORMAT_ROWS] = WIRE_ROWS_FORMAT;
	w->last_id = founders;
	for (NdNodeId id = 1; id <= founders; id++)
		server_create(w, id, founders);
}

bool subsets_run(uint64_t seed, bool print, uint64_t *hash, char *checker, size_t checker_len)
{
	World *w = calloc(1, sizeof(*w));
	bool passed;

	if (w == NULL)
		abort();
	w->seed = seed;
	w->print = print;
	w->large = seed >= SUBSETS_LARGE_SEED_FIRST;
	w->has_detours = seed / SUBSETS_DETOUR_BLOCK % 2 == 1;
	create_world(w);
	if (w->large)
		world_run_large(w);
	else if (is_healing_run(w))
		world_run_healing(w);
	else
		run_small(w);
	if (!w->failed)
		world_settle(w);
	world_check_leaders(w);
	if (!w->failed)
		oracle_check_history(w);
	passed = !w->failed;
	*hash = w->hash;
	snprintf(checker, checker_len, "%s", w->checker);
	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		server_crash(&w->servers[id]);
		memvfs_destroy(w->servers[id].disk);
	}
	for (NdGroupId g = 0; g <= SUBSETS_GROUPS_MAX; g++)
		free(w->histories[g].entries);
	loopback_hub_destroy(w->hub);
	free(w);
	return passed;
}
