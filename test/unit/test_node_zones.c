/*
 * test_node_zones.c: voters are spread over zones, and leaders move to the preferred zone.
 *
 * Groups sleep when they are idle, as they do in a server, so every move must wake its group.
 */
#include "node_kit.h"

#include "../../src/node/attributes.h"
#include "../../src/node/change.h"
#include "../../src/node/node_internal.h"
#include "../../src/node/serving_reason.h"

#define NODE(id) (1U << (id))
#define SETTLE_TIMEOUTS 40

static uint32_t unready; /* the nodes whose hosts report that they are not ready */
static uint32_t voters_min;

static uint32_t voters_of(Kit *k, NdNodeId at, NdGroupId group)
{
	uint32_t set = 0;

	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		if (kit_role(k, at, group, id) == RAFT_VOTER)
			set |= NODE(id);
	return set;
}

/* Run the cluster, and check at every tick that no group has fewer than voters_min voters. */
static void run(Kit *k, uint32_t timeouts)
{
	for (uint32_t tick = 0; tick < timeouts * KIT_ELECTION; tick++)
	{
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
		{
			bool ready = !(unready & NODE(id));
			WireHealth health = {.ready = ready, .serving = ready ? SERVING_READY + 1 : 0};

			if (k->nodes[id].node == NULL)
				continue;
			if (tick % KIT_ELECTION == 0)
				node_tell_health(k->nodes[id].node, &health);
			for (NdGroupId g = 0; voters_min > 0 && g <= k->n_groups; g++)
				assert_true((uint32_t) __builtin_popcount(voters_of(k, id, g)) >= voters_min);
		}
		kit_tick(k, 1);
	}
}

static void change(Kit *k, NdNodeId at, NodeChange c)
{
	NdStatus status;

	for (int i = 0; (status = node_change(k->nodes[at].node, &c)) == ND_BUSY && i < 400; i++)
		kit_tick(k, 1);
	assert_int_equal(status, ND_OK);
	run(k, SETTLE_TIMEOUTS);
}

static void set_voters(Kit *k, uint32_t count)
{
	change(k, 1, (NodeChange){.kind = NODE_CHANGE_VOTERS, .number = count});
}

static void prefer(Kit *k, const char *zone)
{
	NodeChange c = {.kind = NODE_CHANGE_PREFERRED_ZONE};

	snprintf(c.name, sizeof(c.name), "%s", zone);
	change(k, 1, c);
}

/* Each letter is the zone of one node. */
static void set_zones(Kit *k, const char *zones)
{
	for (NdNodeId id = 1; id <= strlen(zones); id++)
		if (k->nodes[id].node != NULL)
			assert_true(node_set_zone(k->nodes[id].node, (char[]){zones[id - 1], '\0'}));
	run(k, SETTLE_TIMEOUTS);
}

static Kit *cluster(const char *zones, uint32_t data_groups)
{
	Kit *k = kit_cluster((uint32_t) strlen(zones), data_groups);

	unready = voters_min = 0;
	kit_tick(k, 1); /* makes the new groups durable */
	k->config.sleep_after_ticks = 2 * KIT_ELECTION;
	for (NdNodeId id = 1; id <= strlen(zones); id++)
	{
		kit_stop(k, id, false);
		kit_start(k, id);
	}
	set_zones(k, zones);
	return k;
}

/* Neither a configuration nor a leader may change any more. */
static void assert_stable(Kit *k, NdNodeId at)
{
	uint64_t commits[8] = {0};

	for (NdGroupId g = 0; g <= k->n_groups; g++)
		commits[g] = kit_status(k, at, g)->raft.commit;
	run(k, SETTLE_TIMEOUTS / 2);
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		assert_int_equal(kit_status(k, at, g)->raft.commit, commits[g]);
}

static void assert_voters(Kit *k, NdNodeId at, uint32_t set)
{
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		assert_int_equal(voters_of(k, at, g), set);
	assert_stable(k, at);
}

static uint32_t leaders(Kit *k)
{
	uint32_t set = 0;

	for (NdGroupId g = 0; g <= k->n_groups; g++)
		set |= NODE(kit_leader(k, g));
	return set;
}

static void test_voters_are_spread(void **state)
{
	Kit *k = cluster("aaabbc", 1);

	(void) state;
	voters_min = 3;
	set_voters(k, 3);
	assert_voters(k, 1, NODE(1) | NODE(4) | NODE(6));
	set_voters(k, 5);
	assert_voters(k, 1, NODE(1) | NODE(2) | NODE(4) | NODE(5) | NODE(6));
	kit_free(k);
}

static void test_vote_moves_only_to_a_ready_node(void **state)
{
	Kit *k = cluster("aabb", 1);

	(void) state;
	voters_min = 3;
	set_voters(k, 3);
	unready = NODE(4);
	set_zones(k, "aabc");
	assert_voters(k, 1, NODE(1) | NODE(2) | NODE(3));

	/* The node reports that it is ready and then hangs, so it is chosen but never promoted. */
	unready = 0;
	node_tell_health(k->nodes[4].node, &(WireHealth){.ready = true});
	kit_settle(k);
	k->nodes[4].stopped = true;
	run(k, SETTLE_TIMEOUTS);
	assert_true(voters_of(k, 1, 1) & NODE(2));
	k->nodes[4].stopped = false;
	run(k, SETTLE_TIMEOUTS);
	assert_voters(k, 1, NODE(1) | NODE(3) | NODE(4));
	kit_free(k);
}

static void test_absent_voter_is_demoted_before_a_connected_one(void **state)
{
	Kit *k = cluster("aabb", 1);

	(void) state;
	voters_min = 3;
	set_voters(k, 3);
	kit_stop(k, 3, true);
	run(k, SETTLE_TIMEOUTS);
	assert_voters(k, 1, NODE(1) | NODE(2) | NODE(3));
	set_zones(k, "aabc");
	assert_voters(k, 1, NODE(1) | NODE(2) | NODE(4));
	kit_start(k, 3);
	run(k, SETTLE_TIMEOUTS);
	assert_voters(k, 1, NODE(1) | NODE(3) | NODE(4));
	kit_free(k);
}

static void test_preferred_zone_gets_a_voter(void **state)
{
	Kit *k = cluster("abcd", 1);

	(void) state;
	voters_min = 3;
	set_voters(k, 3);
	prefer(k, "d");
	assert_voters(k, 4, NODE(1) | NODE(2) | NODE(4));
	assert_int_equal(leaders(k), NODE(4));
	kit_free(k);
}

static void test_leaders_follow_the_preferred_zone(void **state)
{
	Kit *k = cluster("abc", 1);

	(void) state;
	prefer(k, "b");
	assert_int_equal(leaders(k), NODE(2));
	prefer(k, "c");
	assert_int_equal(leaders(k), NODE(3));

	kit_stop(k, 3, true);
	run(k, SETTLE_TIMEOUTS);
	assert_int_equal(leaders(k) & NODE(3), 0);
	unready = NODE(3);
	kit_start(k, 3);
	run(k, SETTLE_TIMEOUTS);
	assert_int_equal(leaders(k) & NODE(3), 0);
	unready = 0;
	run(k, SETTLE_TIMEOUTS);
	assert_int_equal(leaders(k), NODE(3));

	change(k, 1, (NodeChange){.kind = NODE_CHANGE_DRAIN, .node = 3});
	assert_int_equal(leaders(k) & NODE(3), 0);
	assert_stable(k, 1);
	change(k, 1, (NodeChange){.kind = NODE_CHANGE_RESUME, .node = 3});
	assert_int_equal(leaders(k), NODE(3));
	assert_stable(k, 1);
	kit_free(k);
}

static void test_leaders_stay_within_the_zone(void **state)
{
	Kit *k = cluster("aabbc", 5);

	(void) state;
	prefer(k, "b");
	assert_int_equal(leaders(k), NODE(3) | NODE(4));
	assert_stable(k, 1);
	change(k, 1, (NodeChange){.kind = NODE_CHANGE_BALANCE});
	assert_int_equal(leaders(k), NODE(3) | NODE(4));
	kit_stop(k, 3, true);
	run(k, SETTLE_TIMEOUTS);
	assert_int_equal(leaders(k), NODE(4));
	assert_stable(k, 1);
	kit_free(k);
}

static void test_chosen_leader_stays_until_the_preference_changes(void **state)
{
	Kit *k = cluster("abc", 1);

	(void) state;
	prefer(k, "b");
	change(k, 1, (NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1, .number = 1});
	assert_int_equal(kit_leader(k, 1), 1);
	prefer(k, "c");
	assert_int_equal(leaders(k), NODE(3));
	kit_free(k);
}

static void test_witness_attracts_no_leaders(void **state)
{
	Kit *k = cluster("abb", 5);
	NodeMember members[3];
	Node *leader = k->nodes[kit_leader(k, 0)].node;

	(void) state;
	assert_int_equal(node_members(leader, members, 3), 3);
	members[2].witness = true;
	assert_int_equal(node__put_member(leader, &members[2]), ND_OK);
	/* Otherwise the node stops when its host disagrees with the new record. */
	k->nodes[3].node->config.witness = true;
	prefer(k, "b");
	assert_int_equal(leaders(k), NODE(2));
	prefer(k, "");
	change(k, 1, (NodeChange){.kind = NODE_CHANGE_BALANCE});
	assert_int_equal(leaders(k), NODE(1) | NODE(2));
	kit_free(k);
}

static uint32_t count_zones(const char *zones, uint32_t set)
{
	uint32_t seen = 0;

	for (NdNodeId id = 1; id <= strlen(zones); id++)
		if (set & NODE(id))
			seen |= 1U << (zones[id - 1] - 'a');
	return (uint32_t) __builtin_popcount(seen);
}

/* Zones change and nodes crash in the middle of the moves. The voters must still end up spread. */
static void test_random_changes_and_crashes(void **state)
{
	char zones[] = "aaaaaa";
	Kit *k = cluster(zones, 1);
	NdRandom random;

	(void) state;
	nd_random_seed(&random, 1);
	voters_min = 3;
	set_voters(k, 3);
	for (int round = 0; round < 10; round++)
	{
		uint32_t in_use;
		uint32_t voters;

		for (int step = 0; step < 6; step++)
		{
			NdNodeId moved = 1 + (NdNodeId) nd_random_below(&random, 6);
			NdNodeId crashed = 1 + (NdNodeId) nd_random_below(&random, 6);

			zones[moved - 1] = (char) ('a' + nd_random_below(&random, 4));
			node_set_zone(k->nodes[moved].node, (char[]){zones[moved - 1], '\0'});
			kit_tick(k, (uint32_t) nd_random_below(&random, 6));
			kit_stop(k, crashed, true);
			run(k, (uint32_t) nd_random_below(&random, 4));
			kit_start(k, crashed);
		}
		set_zones(k, zones);
		in_use = count_zones(zones, ~0U);
		voters = voters_of(k, 1, 0);
		assert_int_equal(__builtin_popcount(voters), 3);
		assert_int_equal(count_zones(zones, voters), in_use < 3 ? in_use : 3);
		assert_voters(k, 1, voters);
	}
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_voters_are_spread),
		cmocka_unit_test(test_vote_moves_only_to_a_ready_node),
		cmocka_unit_test(test_absent_voter_is_demoted_before_a_connected_one),
		cmocka_unit_test(test_preferred_zone_gets_a_voter),
		cmocka_unit_test(test_leaders_follow_the_preferred_zone),
		cmocka_unit_test(test_leaders_stay_within_the_zone),
		cmocka_unit_test(test_chosen_leader_stays_until_the_preference_changes),
		cmocka_unit_test(test_witness_attracts_no_leaders),
		cmocka_unit_test(test_random_changes_and_crashes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
