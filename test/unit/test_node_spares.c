/*
 * test_node_spares.c: a leader dies while a follower that receives batched appends (a "spare")
 * lacks entries (src/core/raft/spare.c).
 */
#include "node_kit.h"

#define ELECTION 40 /* survivors ask for votes ten ticks apart */

static uint64_t last_index(Kit *k, NdNodeId at)
{
	return kit_status(k, at, 1)->raft.last_index;
}

/* Three nodes; *spare lacks the last entry, and the third one has it. Returns the leader. */
static NdNodeId with_a_spare(Kit *k, uint32_t which, NdNodeId *spare)
{
	NdNodeId leader;

	(void) kit_leader(k, 1); /* the founding is durable */
	k->config.spares = true;
	k->config.election_ticks = ELECTION;
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(k, id, false);
	for (NdNodeId id = 1; id <= 3; id++)
		kit_start(k, id);
	leader = kit_leader(k, 1);
	*spare = (leader + which) % 3 + 1;
	kit_tick(k, ELECTION);
	k->nodes[*spare].stopped = true;
	assert_int_equal(kit_propose(k, leader, 1, 1, 0, 1, 100), ND_OK);
	assert_int_equal(kit_propose(k, leader, 1, 3, 0, 3, 100), ND_OK); /* they overlap */
	kit_settle(k);
	k->nodes[*spare].stopped = false;
	kit_settle(k);
	assert_int_equal(kit_propose(k, leader, 1, 2, 0, 2, 100), ND_OK);
	kit_settle(k);
	assert_int_equal(kit_count(k, leader, leader, 2, VERDICT_COMMIT), 1);
	assert_int_equal(last_index(k, *spare) + 1, last_index(k, leader));
	return leader;
}

static void test_spare_is_fed(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId spare;
	NdNodeId leader = with_a_spare(k, 0, &spare);

	(void) state;
	assert_true(node_spares_wait(k->nodes[leader].node));
	node_feed_spares(k->nodes[leader].node);
	kit_settle(k);
	assert_false(node_spares_wait(k->nodes[leader].node));
	assert_int_equal(kit_count(k, spare, leader, 2, VERDICT_COMMIT), 1);
	kit_free(k);
}

/* Whichever of the two survivors asks first. */
static void test_fail_over_does_not_wait_for_the_spare(void **state)
{
	(void) state;
	for (uint32_t which = 0; which < 2; which++)
	{
		Kit *k = kit_cluster(3, 1);
		NdNodeId spare;
		NdNodeId leader = with_a_spare(k, which, &spare);

		kit_stop(k, leader, true);
		kit_tick(k, 3);
		assert_true(raft_is_leader(node_raft(k->nodes[6 - leader - spare].node, 1)));
		assert_int_equal(kit_count(k, spare, leader, 2, VERDICT_COMMIT), 1);
		kit_free(k);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_spare_is_fed),
		cmocka_unit_test(test_fail_over_does_not_wait_for_the_spare),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
