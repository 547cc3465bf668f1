/*
 * test_node_abandon.c: the last node of a lost cluster delivers its whole log (node_abandon()).
 */
#include "../../src/node/recovery/recovery.h"
#include "node_kit.h"

#define DEADLINE_TICKS 1000
#define PATIENCE (20 * KIT_ELECTION)

static NdNodeId survivor;

static uint64_t last_index(Kit *k, NdNodeId id, NdGroupId group)
{
	return store_last_index(k->nodes[id].store, group);
}

static void stop_others(Kit *k)
{
	for (NdNodeId id = 1; id <= 3; id++)
		if (id != survivor && k->nodes[id].node != NULL)
			kit_stop(k, id, true);
}

static uint64_t abandon(Kit *k)
{
	Node *n = k->nodes[survivor].node;

	node_abandon(n);
	for (int waited = 0; !node_abandonment(n).is_done; waited++, kit_tick(k, 1))
		assert_true(waited < PATIENCE);
	return node_abandonment(n).left_count;
}

/* The survivor stores the entry at this index of group 1, and hears nothing afterward. */
static uint64_t deaf_at;

static bool deafen(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) from;
	(void) data;
	(void) len;
	return to->id != survivor || last_index(k, survivor, 1) < deaf_at;
}

/* Returns the leader, which has acknowledged a commit that the survivor has only stored. */
static NdNodeId commit_unbeknown(Kit *k)
{
	NdNodeId leader = kit_leader(k, 1);

	survivor = leader % 3 + 1;
	kit_stop(k, survivor % 3 + 1, true);
	kit_tick(k, 2 * KIT_ELECTION);
	deaf_at = last_index(k, survivor, 1) + 1;
	k->filter = deafen;
	assert_int_equal(kit_propose(k, leader, 1, 1, 0, 1, DEADLINE_TICKS), ND_OK);
	kit_tick(k, 2);
	assert_int_equal(kit_count(k, leader, leader, 1, VERDICT_COMMIT), 1);
	stop_others(k);
	k->filter = NULL;
	return leader;
}

static void test_delivers_a_commit_that_it_has_not_heard_of(void **state)
{
	(void) state;
	for (int restarts = 0; restarts <= 1; restarts++)
	{
		Kit *k = kit_cluster(3, 1);
		NdNodeId leader = commit_unbeknown(k);

		kit_tick(k, PATIENCE);
		assert_int_equal(kit_count(k, survivor, leader, 1, VERDICT_COMMIT), 0);
		if (restarts)
		{
			kit_stop(k, survivor, true);
			kit_start(k, survivor);
		}
		assert_int_equal(abandon(k), 0);
		assert_int_equal(kit_count(k, survivor, leader, 1, VERDICT_COMMIT), 1);
		kit_free(k);
	}
}

static void test_waits_for_a_busy_host(void **state)
{
	Kit *k = kit_cluster(3, 1);

	(void) state;
	commit_unbeknown(k);
	k->nodes[survivor].busy = true;
	node_abandon(k->nodes[survivor].node);
	kit_tick(k, PATIENCE);
	assert_false(node_abandonment(k->nodes[survivor].node).is_done);
	k->nodes[survivor].busy = false;
	assert_int_equal(abandon(k), 0);
	kit_free(k);
}

static void test_gives_no_majority_to_a_node_that_returns(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = commit_unbeknown(k);
	uint64_t end = last_index(k, survivor, 1);

	(void) state;
	assert_int_equal(abandon(k), 0);
	kit_start(k, leader);
	kit_tick(k, PATIENCE);
	assert_int_equal(kit_status(k, leader, 1)->raft.leader, 0);
	assert_int_equal(last_index(k, survivor, 1), end);
	kit_free(k);
}

/* The survivor hears nothing after some number of frames of a transaction over two groups. */
static int frames_left;

static bool count_frames(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) from;
	(void) data;
	(void) len;
	return to->id != survivor || frames_left-- > 0;
}

static Kit *two_groups(void)
{
	Kit *k = kit_sequencer_cluster(3, 2, NULL);

	survivor = 3;
	for (NdGroupId group = 1; group <= 2; group++) /* so that the parts arrive separately */
	{
		(void) node_transfer(k->nodes[kit_leader(k, group)].node, group, group);
		kit_tick(k, 3 * KIT_ELECTION);
		assert_int_equal(kit_leader(k, group), group);
	}
	return k;
}

static void test_completes_a_transaction_whose_markers_have_arrived(void **state)
{
	uint32_t commits = 0;

	(void) state;
	for (int frames = 0; frames < 30; frames++)
	{
		Kit *k = two_groups();
		uint64_t before[] = {0, last_index(k, survivor, 1), last_index(k, survivor, 2)};
		uint64_t first;
		uint64_t second;
		uint32_t outcomes;
		uint32_t parts = 0;

		frames_left = frames;
		k->filter = count_frames;
		assert_int_equal(kit_propose_several(k, 1, 1, 0, 1, DEADLINE_TICKS, 1, 2), ND_OK);
		kit_tick(k, KIT_ELECTION);
		stop_others(k);
		first = last_index(k, survivor, 1) - before[1];
		second = last_index(k, survivor, 2) - before[2];
		assert_int_equal(abandon(k), 0);
		outcomes = kit_outcomes(k, survivor, 1, 1, VERDICT_COMMIT, &parts);
		assert_true(outcomes == 1 || first + second < 3);
		assert_int_equal(parts, 2 * outcomes);
		commits += first + second == 3;
		kit_free(k);
	}
	assert_true(commits > 0);
}

static bool lose_group_2(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) data;
	(void) len;
	return to->id != survivor || from != 2;
}

static void test_delivers_no_part_of_a_transaction_that_lacks_a_marker(void **state)
{
	Kit *k = two_groups();
	uint32_t parts = 0;

	(void) state;
	k->filter = lose_group_2;
	assert_int_equal(kit_propose_several(k, 1, 1, 0, 1, DEADLINE_TICKS, 1, 2), ND_OK);
	kit_tick(k, KIT_ELECTION / 2);
	assert_int_equal(kit_outcomes(k, 1, 1, 1, VERDICT_COMMIT, &parts), 1);
	stop_others(k);
	assert_int_equal(abandon(k), 1);
	assert_int_equal(kit_outcomes(k, survivor, 1, 1, VERDICT_COMMIT, &parts), 0);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_delivers_a_commit_that_it_has_not_heard_of),
		cmocka_unit_test(test_waits_for_a_busy_host),
		cmocka_unit_test(test_gives_no_majority_to_a_node_that_returns),
		cmocka_unit_test(test_completes_a_transaction_whose_markers_have_arrived),
		cmocka_unit_test(test_delivers_no_part_of_a_transaction_that_lacks_a_marker),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
