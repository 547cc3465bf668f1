/*
 * subsets_links.c: puts src/transport/detour.c on the loopback transport, and breaks single links
 * for a long time (subsets.h).
 *
 * Invariant: while one link is broken and nothing else is, every node reads and commits in every
 * group within BOUND_TICKS, snapshots have all groups, and a move finishes.
 */
#include "subsets.h"

#include <stdio.h>

#include "../../src/node/change.h"
#include "../../src/transport/detour.h"

#define STALL_TICKS (SUBSETS_ELECTION / 2)
#define SILENCE_TICKS (10 * SUBSETS_ELECTION / 3)
#define BOUND_TICKS (10 * SUBSETS_ELECTION)
#define EPISODES 2
#define ROUNDS 3 /* of requests; the transport closes a silent link after the first */

/* ---- the transport ---- */

/* create_links() finds its server behind the configuration. */
typedef struct ServerConfig
{
	TransportConfig base;
	Server *server;
} ServerConfig;

static bool is_swallowed(const BrokenLink *link, NdNodeId from, NdNodeId to)
{
	return (link->from == from && link->to == to) ||
		   (!link->is_one_way && link->from == to && link->to == from);
}

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	const Server *s = ctx;

	if (!is_swallowed(&s->world->broken, from, s->id))
		s->link_callbacks.frame(s->link_callbacks.ctx, from, data, len);
}

static void on_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	const TransportCallbacks *detour = &((Server *) ctx)->link_callbacks;

	detour->peer_up(detour->ctx, peer, incarnation);
}

static void on_down(void *ctx, NdNodeId peer)
{
	const TransportCallbacks *detour = &((Server *) ctx)->link_callbacks;

	detour->peer_down(detour->ctx, peer);
}

static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	const TransportCallbacks *detour = &((Server *) ctx)->link_callbacks;

	detour->request(detour->ctx, id, data, len);
}

static NdStatus create_links(const TransportConfig *config, const TransportCallbacks *callbacks,
							 Transport **out, char *error, size_t error_len)
{
	Server *s = ((const ServerConfig *) config)->server;
	TransportCallbacks filter = {
		.frame = on_frame, .peer_up = on_up, .peer_down = on_down, .request = on_request, .ctx = s};

	(void) error, (void) error_len;
	s->link_callbacks = *callbacks;
	return loopback_create(s->world->hub, config, &filter, out);
}

NdStatus server_create_transport(Server *s, const TransportConfig *config,
								 const TransportCallbacks *callbacks)
{
	DetourConfig detour = {.stall_ticks = STALL_TICKS,
						   .silence_ticks = SILENCE_TICKS,
						   .create_links = create_links,
						   .instance = s->incarnation};
	ServerConfig own = {*config, s};
	char error[64];

	if (!s->world->has_detours)
		return loopback_create(s->world->hub, config, callbacks, &s->transport);
	return detour_create(&detour, &own.base, callbacks, &s->transport, error, sizeof(error));
}

void server_tick_transport(Server *s)
{
	World *w = s->world;

	if (!w->has_detours)
		return;
	if (w->broken.from != 0 && w->tick >= w->broken.closes_at)
		(void) loopback_cut(w->hub, w->broken.from, w->broken.to, true);
	s->transport->ops->poll(s->transport);
	detour_tick(s->transport);
}

/* ---- faults ---- */

void world_repair_link(World *w)
{
	if (w->broken.from != 0)
		(void) loopback_cut(w->hub, w->broken.from, w->broken.to, false);
	w->broken = (BrokenLink){0};
}

void world_break_link(World *w, NdNodeId from, NdNodeId to)
{
	uint32_t kind = world_pick(w, 0, 2);

	world_repair_link(w);
	w->broken = (BrokenLink){from, to, kind == 1, w->tick + (kind == 2 ? 0 : SILENCE_TICKS)};
	if (w->print)
		printf("%llu break %u %u %u\n", (unsigned long long) w->tick, from, to, kind);
}

/* ---- episodes ---- */

static Server *pick_member(World *w, NdNodeId except)
{
	for (;;)
	{
		Server *s = &w->servers[world_pick(w, 1, w->last_id)];

		if (!s->gone && s->id != except)
			return s;
	}
}

static bool has_detour(const World *w)
{
	for (NdNodeId a = 1; a <= w->last_id; a++)
		for (NdNodeId b = 1; b <= w->last_id; b++)
		{
			Transport *t = w->servers[a].transport;

			if (a != b && !w->servers[a].gone && !w->servers[b].gone &&
				(!t->ops->connected(t, b) || t->ops->via(t, b) != 0))
				return true;
		}
	return false;
}

static void await_links(World *w)
{
	uint64_t deadline = w->tick + SUBSETS_PATIENCE;

	while (!w->failed && has_detour(w))
	{
		world_tick(w);
		if (w->tick >= deadline)
			world_fail(w, "return", "a stream has not returned to its link");
	}
}

/* An aborted transaction has also been answered. */
static bool are_answered(const World *w, uint64_t first_txn, uint64_t first_read)
{
	for (uint64_t txn = first_txn; txn <= w->txn_count; txn++)
		if (!w->txns[txn].acknowledged && !w->txns[txn].refused)
			return false;
	for (uint64_t i = first_read; i < w->read_count; i++)
		if (w->reads[i].index == 0)
			return false;
	return true;
}

static void begin_requests(Server *s)
{
	World *w = s->world;

	for (NdGroupId g = 1; g <= w->groups; g++)
	{
		server_propose(s, g, 0);
		server_read(s, g);
	}
	server_propose(s, world_pick(w, 1, w->groups - 1), w->groups);
}

static void run_requests(World *w)
{
	uint64_t first_txn = w->txn_count + 1;
	uint64_t first_read = w->read_count;
	uint64_t began = w->tick;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		if (!w->servers[id].gone)
			begin_requests(&w->servers[id]);
	while (!w->failed && (!are_answered(w, first_txn, first_read) || w->tick < w->broken.closes_at))
	{
		world_tick(w);
		if (w->tick > began + BOUND_TICKS)
			world_fail(w, "bounded time", "the broken link from node %u to %u blocks a request",
					   w->broken.from, w->broken.to);
	}
}

static void run_episode(World *w)
{
	static NodeGroupReplicas view;
	NdGroupId group = world_pick(w, 2, w->groups);
	Server *other;
	NdNodeId leader;

	node_group_replicas(pick_member(w, 0)->node, group, &view);
	leader = view.leader != 0 ? view.leader : pick_member(w, 0)->id;
	other = pick_member(w, leader);
	if (world_chance(w, 500))
		world_break_link(w, leader, other->id);
	else
		world_break_link(w, other->id, leader);
	for (int i = 0; i < ROUNDS; i++)
		run_requests(w);
	world_probe_snapshot(w);
	/* The driver refuses this if the other node has the group, or there is no factor. */
	(void) node_change(other->node, &(NodeChange){.kind = NODE_CHANGE_MOVE,
												  .number = group,
												  .node = leader,
												  .target = other->id});
	world_settle(w);
	world_repair_link(w);
}

void world_run_link_episodes(World *w)
{
	uint32_t members = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		members += !w->servers[id].gone;
	for (int i = 0; i < EPISODES && members >= 3; i++)
	{
		await_links(w);
		if (!w->failed)
			run_episode(w);
	}
	await_links(w);
}
