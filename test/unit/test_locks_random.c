/*
 * test_locks_random.c: the toy database of test/sim/lock_model.h on a fake network and log.
 *
 * Messages are lost, repeated and reordered, leaders change, and nodes crash, fall silent or vanish.
 * A run is much cheaper than in the simulator. LOCKS_SEEDS=a..b chooses seeds; a single one is traced.
 */
#include "locks_kit.h"

#include "../sim/lock_model.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SEED_COUNT 60
#define TICK_MS 10
#define CHAOS_MS 3000
#define DRAIN_MS 20000
#define REPAIR_MS 400 /* after a silence ends, the node has listed its locks by then */
#define LOG_ENTRIES_MAX 8192

typedef struct Group
{
	NdNodeId leader;
	uint64_t term;
	uint64_t learn_ms[KIT_NODES + 1]; /* when the node learns of this leader */
	TxnId entries[LOG_ENTRIES_MAX];
} Group;

typedef struct World
{
	uint64_t seed;
	NdRandom random;
	LockModel *model;
	Group groups[KIT_GROUPS + 1];
	uint64_t return_ms[KIT_NODES + 1]; /* when its crash or silence ends; 0: it has none */
	NdNodeId vanished;
	/* Per mille of messages, and of milliseconds: */
	uint32_t loss, repeat, reorder;
	uint32_t transfer, crash, silence;
} World;

static World world;

static uint32_t below(uint32_t n)
{
	return (uint32_t) nd_random_below(&world.random, n);
}

static bool chance(uint32_t per_mille)
{
	return kit.now_ms < CHAOS_MS && below(1000) < per_mille;
}

static bool is_well(NdNodeId id)
{
	return kit.nodes[id].locks != NULL && !kit.nodes[id].silent;
}

static void route_message(KitMessage message)
{
	if (chance(world.loss))
		return;
	message.due_ms += 1 + (chance(world.reorder) ? below(8) : 0);
	kit_post(message);
	message.due_ms += below(500);
	if (chance(world.repeat))
		kit_post(message);
}

/* ---- the model's driver ---- */

static uint64_t now_us(void *ctx)
{
	(void) ctx;
	return kit.now_ms * 1000;
}

static uint64_t applied(void *ctx, NdNodeId node, NdGroupId group)
{
	(void) ctx;
	return kit.nodes[node].delivered[group];
}

static bool propose(void *ctx, NdNodeId node, uint64_t counter, ModelPart *parts, uint32_t count)
{
	(void) ctx;
	for (uint32_t i = 0; i < count && is_well(node); i++)
	{
		NdGroupId group = parts[i].group;

		assert_true(kit.last[group] + 1 < LOG_ENTRIES_MAX);
		world.groups[group].entries[++kit.last[group]] =
			(TxnId){node, kit.nodes[node].incarnation, counter};
	}
	if (is_well(node) && chance(5))
		lock_model_unknown(world.model, counter);
	return is_well(node);
}

static void fail_run(void *ctx, const char *checker, const char *message)
{
	(void) ctx;
	fail_msg("seed %" PRIu64 " at %" PRIu64 " ms: %s: %s", world.seed, kit.now_ms, checker,
			 message);
}

static LockHost host_of(NdNodeId node)
{
	return lock_model_host(world.model, node);
}

/* ---- one millisecond ---- */

static void elect(Group *group)
{
	NdNodeId leader = 1 + below(kit.node_count);

	if (!is_well(leader))
		return;
	group->leader = leader;
	group->term = ++kit.term;
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		group->learn_ms[id] = kit.now_ms + (id == leader ? 0 : 1 + below(20));
}

static void step_group(NdGroupId id)
{
	Group *group = &world.groups[id];

	if (!is_well(group->leader) || chance(world.transfer))
		elect(group);
	while (kit.commit[id] < kit.last[id] && below(2) == 0)
	{
		kit.commit[id]++;
		lock_model_committed(world.model, group->entries[kit.commit[id]].counter, id,
							 kit.commit[id]);
	}
	for (NdNodeId n = 1; n <= kit.node_count; n++)
	{
		KitNode *node = &kit.nodes[n];

		if (!is_well(n) || kit.now_ms < group->learn_ms[n])
			continue;
		locks_set_leader(node->locks, id, group->leader, group->term, 0);
		while (node->delivered[id] < kit.commit[id] && below(3) > 0)
		{
			node->delivered[id]++;
			locks_delivered(node->locks, id, node->delivered[id],
							&group->entries[node->delivered[id]]);
		}
	}
}

static void step_faults(NdNodeId id)
{
	KitNode *node = &kit.nodes[id];

	if (node->silent)
		lock_model_suspect(world.model, id, (kit.now_ms + REPAIR_MS) * 1000);
	if (world.return_ms[id] != 0 && kit.now_ms >= world.return_ms[id])
	{
		world.return_ms[id] = 0;
		node->silent = false;
		if (node->locks != NULL)
			return;
		kit_start(id);
		lock_model_attach(world.model, id, node->locks);
		lock_model_suspect(world.model, id, (kit.now_ms + REPAIR_MS) * 1000);
	}
	else if (is_well(id) && chance(world.crash) && below(3) == 0)
	{
		kit_crash(id);
		lock_model_attach(world.model, id, NULL);
		world.return_ms[id] = kit.now_ms + 1 + below(100);
	}
	else if (is_well(id) && chance(world.silence) && below(3) == 0)
	{
		node->silent = true;
		world.return_ms[id] = kit.now_ms + 1 + below(1500);
		/* It keeps its connections, but never answers again. */
		if (world.vanished == 0 && below(3) == 0)
		{
			world.vanished = id;
			lock_model_attach(world.model, id, NULL);
			locks_destroy(node->locks);
			kit_start(id);
		}
	}
}

static void step_world(void)
{
	kit.now_ms++;
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		if (id != world.vanished)
			step_faults(id);
	for (NdGroupId id = 1; id <= KIT_GROUPS; id++)
		step_group(id);
	for (NdNodeId id = 1; id <= kit.node_count; id++)
	{
		if (kit.nodes[id].locks == NULL || id == world.vanished)
			continue;
		if ((kit.now_ms + id) % TICK_MS == 0)
			locks_tick(kit.nodes[id].locks);
		lock_model_step(world.model, id, KIT_GROUPS);
	}
	kit_run();
}

static void run_seed(uint64_t seed, bool print, ModelTotals *totals)
{
	ModelDriver driver = {now_us, applied, propose, fail_run, NULL, true, print};
	char why[256];

	memset(&world, 0, sizeof(world));
	world.seed = seed;
	nd_random_seed(&world.random, seed);
	world.model = lock_model_create(&driver, seed);
	world.loss = below(2) * below(50);
	world.repeat = below(2) * below(100);
	world.reorder = below(2) * below(50);
	world.transfer = below(2) * below(8);
	world.crash = below(3) == 0;
	world.silence = below(3) == 0;
	kit.host = host_of;
	kit.route = route_message;
	kit.node_count = 2 + below(KIT_NODES - 1);
	for (NdNodeId id = 1; id <= kit.node_count; id++)
	{
		kit_start(id);
		lock_model_attach(world.model, id, kit.nodes[id].locks);
	}
	while (kit.now_ms < CHAOS_MS)
		step_world();
	lock_model_drain(world.model);
	while (!lock_model_settled(world.model, why, sizeof(why)))
	{
		if (kit.now_ms > CHAOS_MS + DRAIN_MS)
			fail_run(NULL, "liveness", why);
		step_world();
	}
	kit_end();
	lock_model_destroy(world.model, totals);
}

static void random_worlds_pass_all_checkers(void **state)
{
	const char *seeds = getenv("LOCKS_SEEDS");
	char *end = NULL;
	uint64_t first = seeds != NULL ? strtoull(seeds, &end, 10) : 1;
	uint64_t last = seeds == NULL				 ? SEED_COUNT
					: strncmp(end, "..", 2) == 0 ? strtoull(end + 2, NULL, 10)
												 : first;
	ModelTotals totals = {0};

	(void) state;
	for (uint64_t seed = first; seed <= last; seed++)
		run_seed(seed, first == last, &totals);
	printf("%" PRIu64 " locks on request, %" PRIu64 " under grants, %" PRIu64 " checked, %" PRIu64
		   " table locks, %" PRIu64 " commits, %" PRIu64 " victims, %" PRIu64 " soft cycles\n",
		   totals.locks, totals.noted, totals.checked, totals.table_locks, totals.commits,
		   totals.victims, totals.soft_cycles);
	if (seeds == NULL)
		assert_true(totals.noted > 0 && totals.table_locks > 0 && totals.victims > 0 &&
					totals.soft_cycles > 0 && totals.checked > totals.locks / 2);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(random_worlds_pass_all_checkers)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
