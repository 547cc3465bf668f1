/*
 * subsets_large.c: the run with 50 nodes and 256 groups (subsets.h). It has no faults. It prints
 * what each kind of work costs, moves replicas under load, and ends with the usual checks.
 */
#include "subsets.h"

#include <stdio.h>
#include <time.h>

#include "../../src/node/change.h"

#define SAMPLES 10
#define IDLE_TIMEOUTS 16 /* the period of the rarest regular messages */

typedef struct Traffic
{
	uint64_t frames;
	uint64_t bytes;
	uint64_t busiest; /* the frames that the busiest node has sent and received */
	uint64_t nodes;	  /* that have sent or received any */
} Traffic;

/* Add the traffic since the last call to `sum`. */
static void collect_traffic(World *w, Traffic *sum)
{
	uint64_t busiest = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		Server *s = &w->servers[id];

		busiest = s->frames > busiest ? s->frames : busiest;
		sum->nodes += s->frames > 0;
		s->frames = 0;
	}
	sum->frames += w->frames;
	sum->bytes += w->frame_bytes;
	sum->busiest += busiest;
	w->frames = w->frame_bytes = 0;
}

static void forget_traffic(World *w)
{
	collect_traffic(w, &(Traffic){0});
}

static void print_traffic(const char *name, const Traffic *sum, double units, double samples)
{
	printf("%-36s %7.0f frames %9.0f bytes %5.0f frames on the busiest of %2.0f nodes\n", name,
		   (double) sum->frames / units, (double) sum->bytes / units, (double) sum->busiest / units,
		   (double) sum->nodes / samples);
}

static void print_phase(const World *w, const char *name)
{
	printf("%-36s at tick %llu, after %.1f s of CPU\n", name, (unsigned long long) w->tick,
		   (double) clock() / CLOCKS_PER_SEC);
}

static void run_ticks(World *w, uint32_t ticks)
{
	for (uint32_t i = 0; i < ticks && !w->failed; i++)
		world_tick(w);
}

/* No time passes, so there are no heartbeats among the frames. */
static void work_until_quiet(World *w)
{
	for (int quiet = 0; quiet < 3 && !w->failed;)
	{
		uint64_t before = w->frames;

		for (NdNodeId id = 1; id <= w->last_id; id++)
			server_work(&w->servers[id]);
		quiet = w->frames == before ? quiet + 1 : 0;
	}
}

static void measure_idle(World *w)
{
	Traffic sum = {0};

	run_ticks(w, 4 * SUBSETS_ELECTION);
	forget_traffic(w);
	run_ticks(w, IDLE_TIMEOUTS * SUBSETS_ELECTION);
	collect_traffic(w, &sum);
	print_traffic("idle, per heartbeat interval", &sum,
				  (double) IDLE_TIMEOUTS * SUBSETS_ELECTION / w->config.heartbeat_ticks, 1);
}

/* These begin a request on `s`, which is then answered without a tick. */
static bool commit_in_one_group(Server *s, NdGroupId first, NdGroupId second)
{
	(void) second;
	server_propose(s, first, 0);
	work_until_quiet(s->world);
	return s->world->txns[s->world->txn_count].acknowledged;
}

static bool commit_in_two_groups(Server *s, NdGroupId first, NdGroupId second)
{
	server_propose(s, first, second);
	work_until_quiet(s->world);
	return s->world->txns[s->world->txn_count].acknowledged;
}

static bool take_snapshot(Server *s, NdGroupId first, NdGroupId second)
{
	SnapshotGroups groups = {0};

	snapshot_groups_add(&groups, 1);
	snapshot_groups_add(&groups, first);
	snapshot_groups_add(&groups, second);
	server_take_snapshot(s, &groups);
	work_until_quiet(s->world);
	return s->world->snapshots[s->world->snapshot_count].succeeded;
}

/* The requests run one at a time, so they share no frames. The client's node holds neither group. */
static void measure_request(World *w, const char *name,
							bool (*request)(Server *s, NdGroupId first, NdGroupId second))
{
	Traffic sum = {0};

	for (int i = 0; i < SAMPLES && !w->failed;)
	{
		Server *s = &w->servers[world_pick(w, 1, w->last_id)];
		NdGroupId first = world_pick(w, 2, w->groups - 1);
		NdGroupId second = world_pick(w, first + 1, w->groups);

		if (s->tables[first].state == REPLICA_READY || s->tables[second].state == REPLICA_READY)
			continue;
		world_tick(w);
		work_until_quiet(w);
		forget_traffic(w);
		if (!request(s, first, second))
			world_fail(w, "liveness", "no answer without a tick: %s", name);
		collect_traffic(w, &sum);
		i++;
	}
	print_traffic(name, &sum, SAMPLES, SAMPLES);
}

static void request_change(World *w, NodeChange c)
{
	for (int i = 0; !w->failed && node_change(w->servers[1].node, &c) != ND_OK; i++)
	{
		world_tick(w);
		if (i == SUBSETS_PATIENCE)
			world_fail(w, "liveness", "change %d is not accepted: %s", (int) c.kind, c.why);
	}
}

/* The cluster starts small, as a real one does, and gets its groups after it has a factor. */
static void create_groups(World *w, uint32_t count)
{
	NodeGrowth growth = {.n_data_groups = count};

	world_settle(w);
	request_change(w, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 3});
	while (!w->failed && node_add_groups(w->servers[1].node, &growth) != ND_OK)
	{
		world_tick(w);
		if (w->tick > SUBSETS_PATIENCE)
			world_fail(w, "liveness", "the groups are not added");
	}
	world_settle(w);
}

static void add_replicas_under_load(World *w)
{
	uint64_t loads = w->loads;
	uint64_t records = store_last_index(w->servers[1].store, ND_GROUP_META);
	Traffic sum = {0};

	forget_traffic(w);
	request_change(w, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 4});
	for (int i = 0; i < 10 * SUBSETS_ELECTION && !w->failed; i++)
	{
		world_run_clients(w);
		world_tick(w);
	}
	world_settle(w);
	collect_traffic(w, &sum);
	printf("%llu new replicas took %llu entries of group 0, and %llu bytes in all\n",
		   (unsigned long long) (w->loads - loads),
		   (unsigned long long) (store_last_index(w->servers[1].store, ND_GROUP_META) - records),
		   (unsigned long long) sum.bytes);
}

void world_run_large(World *w)
{
	w->calm = true;
	create_groups(w, w->measured_nodes > 0 ? 1 + 2 * w->measured_nodes : SUBSETS_GROUPS_MAX);
	world_check_leaders(w);
	if (w->measured_nodes > 0)
	{
		world_measure_capacity(w);
		return;
	}
	print_phase(w, "the groups are ready");
	measure_idle(w);
	measure_request(w, "a transaction in one group", commit_in_one_group);
	measure_request(w, "a transaction in two groups", commit_in_two_groups);
	measure_request(w, "a snapshot of two groups", take_snapshot);
	request_change(w, (NodeChange){.kind = NODE_CHANGE_VOTERS, .number = 5});
	run_ticks(w, 4 * SUBSETS_ELECTION);
	measure_request(w, "... in two groups, with 5 voters", commit_in_two_groups);
	measure_request(w, "... a snapshot, with 5 voters", take_snapshot);
	print_phase(w, "the costs are measured");
	add_replicas_under_load(w);
	print_phase(w, "each group has a fourth replica");
	world_probe_groups(w);
}
