/*
 * test_node_recall.c: a disk that was rolled back is detected before its node takes part in Raft. A
 * disk that keeps all synced data is never reported.
 */
#include "node_kit.h"

#define NO NODE_NO_DEADLINE

static uint64_t counter;

static void commit(Kit *k, NdNodeId at, uint32_t n)
{
	for (uint32_t i = 0; i < n; i++)
	{
		counter++;
		assert_int_equal(kit_propose(k, at, 1, counter, 0, 1000 + counter, NO), ND_OK);
		kit_settle(k);
	}
	for (int t = 0; kit_count(k, at, at, counter, VERDICT_COMMIT) == 0; t++)
	{
		assert_true(t < 10 * KIT_ELECTION);
		kit_tick(k, 1);
	}
}

static Kit *ready(uint32_t n_nodes)
{
	Kit *k = kit_cluster(n_nodes, 1);

	assert_int_not_equal(kit_leader(k, ND_GROUP_META), 0);
	assert_int_not_equal(kit_leader(k, 1), 0);
	commit(k, 1, 3);
	kit_tick(k, 3 * KIT_ELECTION);
	return k;
}

/* The disk as it is now, to be put back later. */
static MemVfs *snapshot(Kit *k, NdNodeId id)
{
	MemVfs *disk;

	kit_stop(k, id, false);
	disk = memvfs_clone_durable(k->nodes[id].disk);
	kit_start(k, id);
	kit_tick(k, 3 * KIT_ELECTION);
	return disk;
}

static void put_back(Kit *k, NdNodeId id, MemVfs *disk)
{
	if (k->nodes[id].node != NULL)
		kit_stop(k, id, true);
	memvfs_destroy(k->nodes[id].disk);
	k->nodes[id].disk = disk;
	kit_start(k, id);
}

static bool failed(Kit *k, NdNodeId id)
{
	return node_failed(k->nodes[id].node, NULL);
}

static void assert_refused(Kit *k, NdNodeId id)
{
	assert_true(failed(k, id));
	assert_non_null(strstr(node_failure(k->nodes[id].node), "rolled back to an earlier state"));
}

static void the_others_live_on(void **state)
{
	Kit *k = ready(3);
	MemVfs *disk = snapshot(k, 3);

	(void) state;
	commit(k, 1, 5);
	kit_tick(k, 2 * KIT_ELECTION);
	put_back(k, 3, disk);
	kit_settle(k);
	assert_refused(k, 3);
	commit(k, 1, 2);
	assert_false(failed(k, 1) || failed(k, 2));
	/* and again at every start */
	kit_stop(k, 3, true);
	kit_start(k, 3);
	kit_settle(k);
	assert_refused(k, 3);
	kit_free(k);
}

/*
 * Node 2 was off while nodes 1 and 3 acknowledged; then 1 is gone, and 3 has forgotten. What node 2
 * knows is that node 3 was started once more than its disk says.
 */
static void only_one_is_left_that_remembers_little(void **state)
{
	Kit *k = ready(3);
	MemVfs *disk = snapshot(k, 3);
	uint64_t committed;

	(void) state;
	kit_stop(k, 2, true);
	assert_int_not_equal(kit_leader(k, 1), 0);
	commit(k, 3, 5);
	kit_tick(k, 1);
	committed = kit_status(k, 1, 1)->raft.commit;
	kit_stop(k, 1, true);
	put_back(k, 3, disk);
	kit_start(k, 2);
	kit_settle(k);
	assert_refused(k, 3);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_int_equal(kit_status(k, 2, 1)->raft.leader, 0);
	/* nothing is lost: node 1 has it */
	kit_stop(k, 3, true);
	kit_start(k, 1);
	assert_int_not_equal(kit_leader(k, 1), 0);
	kit_tick(k, 3 * KIT_ELECTION);
	assert_true(kit_status(k, 2, 1)->raft.commit > committed);
	kit_assert_same(k);
	kit_free(k);
}

/* The leader knows what it was acknowledged, before any gossip. */
static void the_leader_remembers_at_once(void **state)
{
	Kit *k = ready(3);
	NdNodeId leader = kit_leader(k, 1);
	NdNodeId id = leader % 3 + 1;
	MemVfs *disk = snapshot(k, id);

	(void) state;
	assert_int_equal(kit_leader(k, 1), leader);
	memvfs_destroy(disk);
	disk = memvfs_clone_durable(k->nodes[id].disk);
	counter++;
	assert_int_equal(kit_propose(k, leader, 1, counter, 0, 77, NO), ND_OK);
	kit_settle(k);
	put_back(k, id, disk);
	kit_settle(k);
	assert_refused(k, id);
	kit_free(k);
}

static void crashes_are_none(void **state)
{
	Kit *k = ready(3);

	(void) state;
	for (uint32_t round = 0; round < 12; round++)
	{
		NdNodeId away = round % 4; /* 0: nobody */

		counter++;
		(void) kit_propose(k, 1 + round % 3, 1, counter, 0, 1000 + counter, NO);
		if (round % 2 == 0)
			kit_settle(k);
		for (NdNodeId id = 1; id <= 3; id++)
			kit_stop(k, id, true);
		for (NdNodeId id = 1; id <= 3; id++)
			if (id != away)
				kit_start(k, id);
		assert_int_not_equal(kit_leader(k, 1), 0);
		if (away != 0)
			kit_start(k, away);
		kit_tick(k, 3 * KIT_ELECTION);
		for (NdNodeId id = 1; id <= 3; id++)
			assert_false(failed(k, id));
		commit(k, 1 + round % 3, 2);
	}
	kit_assert_same(k);
	kit_free(k);
}

/* A node takes part after a round trip when all are there, else after an election timeout. */
static void nobody_is_waited_for_without_end(void **state)
{
	Kit *k = ready(3);

	(void) state;
	kit_stop(k, 3, true);
	kit_start(k, 3);
	kit_settle(k);
	commit(k, 3, 1);
	kit_stop(k, 1, true);
	kit_stop(k, 3, true);
	kit_start(k, 3);
	kit_tick(k, 1);
	assert_int_equal(kit_status(k, 3, 1)->raft.leader, 0);
	assert_int_not_equal(kit_leader(k, 1), 0);
	commit(k, 3, 1);
	kit_free(k);
}

/* The disk of a node that runs is put back, found, and exchanged for the right one again. */
static void try_earlier(Kit *k, NdNodeId id, MemVfs *earlier)
{
	MemVfs *right;

	/* Another node learns what this node has stored since then. */
	commit(k, id, 1);
	kit_tick(k, 3 * KIT_ELECTION);
	kit_stop(k, id, true);
	right = k->nodes[id].disk;
	k->nodes[id].disk = earlier;
	kit_start(k, id);
	kit_settle(k);
	assert_refused(k, id);
	put_back(k, id, right);
}

static void crash_all(Kit *k, NdRandom *random)
{
	NdNodeId late = 1 + (NdNodeId) nd_random_below(random, 4);

	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(k, id, true);
	for (NdNodeId id = 1; id <= 3; id++)
		if (id != late)
			kit_start(k, id);
	kit_tick(k, (uint32_t) nd_random_below(random, 4 * KIT_ELECTION));
	if (late <= 3)
		kit_start(k, late);
}

/* Random restarts: a node with an intact disk takes part, and a rolled-back disk is detected. */
static void lives_at_random(void **state)
{
	(void) state;
	for (uint64_t seed = 1; seed <= 8; seed++)
	{
		Kit *k = ready(3);
		MemVfs *earlier = NULL;
		NdNodeId of = 0;
		NdRandom random;

		nd_random_seed(&random, seed);
		for (int step = 0; step < 25; step++)
		{
			NdNodeId id = 1 + (NdNodeId) nd_random_below(&random, 3);
			uint64_t what = nd_random_below(&random, 6);

			if (what == 0)
				crash_all(k, &random);
			else if (what == 1)
			{
				kit_stop(k, id, true);
				kit_tick(k, (uint32_t) nd_random_below(&random, 3 * KIT_ELECTION));
				kit_start(k, id);
			}
			else if (what == 2 && earlier == NULL)
			{
				earlier = memvfs_clone_durable(k->nodes[id].disk);
				of = id;
			}
			else if (what == 3 && earlier != NULL)
			{
				try_earlier(k, of, earlier);
				earlier = NULL;
			}
			else
				commit(k, id, 1 + (uint32_t) nd_random_below(&random, 5));
			for (id = 1; id <= 3; id++)
				if (failed(k, id))
					fail_msg("seed %d step %d: node %u: %s", (int) seed, step, id,
							 node_failure(k->nodes[id].node));
		}
		assert_int_not_equal(kit_leader(k, 1), 0);
		commit(k, 1, 1);
		kit_tick(k, 3 * KIT_ELECTION);
		kit_assert_same(k);
		if (earlier != NULL)
			memvfs_destroy(earlier);
		kit_free(k);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_others_live_on),
		cmocka_unit_test(only_one_is_left_that_remembers_little),
		cmocka_unit_test(the_leader_remembers_at_once),
		cmocka_unit_test(crashes_are_none),
		cmocka_unit_test(nobody_is_waited_for_without_end),
		cmocka_unit_test(lives_at_random),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
