/*
 * test_node_health.c: when a node counts as cut off, and how the reasons for not serving reach the
 * other members and may_stop.
 */
#include "node_kit.h"

#include "../../src/node/member_health.h"

#define REPORT_TICKS 20	  /* 200 ms, as in the raft worker */
#define SILENCE_TICKS 100 /* one second */

static uint32_t serving[KIT_NODES + 1]; /* WireHealth.serving of each node */

static uint32_t catch_up_ms[KIT_NODES + 1];

static void run(Kit *k, uint32_t ticks)
{
	for (uint32_t done = 0; done < ticks; done += REPORT_TICKS)
	{
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			if (k->nodes[id].node != NULL && !k->nodes[id].stopped)
				node_tell_health(k->nodes[id].node, &(WireHealth){.ready = true,
																  .serving = serving[id],
																  .catch_up_ms = catch_up_ms[id]});
		kit_tick(k, REPORT_TICKS);
	}
}

static Kit *start_cluster(uint32_t n_nodes, uint32_t serving_of_all)
{
	Kit *k = kit_cluster(n_nodes, 1);

	for (NdNodeId id = 1; id <= KIT_NODES; id++)
	{
		serving[id] = serving_of_all;
		catch_up_ms[id] = 0;
	}
	assert_int_not_equal(kit_leader(k, 0), 0);
	run(k, 2 * SILENCE_TICKS);
	return k;
}

static uint32_t reason_seen(Kit *k, NdNodeId at, NdNodeId of)
{
	MemberHealth health;

	assert_true(node_member_health(k->nodes[at].node, of, &health));
	return member_health_reason(&health);
}

static void test_silent_majority(void **state)
{
	Kit *k = start_cluster(3, SERVING_READY + 1);

	(void) state;
	k->nodes[2].stopped = k->nodes[3].stopped = true;
	run(k, SILENCE_TICKS - 2 * REPORT_TICKS);
	assert_true(node_hears_majority(k->nodes[1].node));
	run(k, 2 * REPORT_TICKS);
	assert_false(node_hears_majority(k->nodes[1].node));
	/* Their own pause is not a silence of the others. */
	assert_true(node_hears_majority(k->nodes[2].node));
	run(k, 2 * SILENCE_TICKS);
	assert_int_equal(reason_seen(k, 1, 3), SERVING_UNRESPONSIVE);
	k->nodes[2].stopped = false;
	run(k, REPORT_TICKS);
	assert_true(node_hears_majority(k->nodes[1].node));
	assert_int_equal(reason_seen(k, 1, 2), SERVING_READY);
	kit_free(k);
}

static void test_election_cuts_off_no_node(void **state)
{
	Kit *k = start_cluster(5, SERVING_READY + 1);
	NdNodeId leader = kit_leader(k, 1);

	(void) state;
	k->nodes[leader].stopped = true;
	for (int i = 0; i < 15; i++)
	{
		run(k, REPORT_TICKS);
		for (NdNodeId id = 1; id <= 5; id++)
			assert_true(node_hears_majority(k->nodes[id].node));
	}
	kit_free(k);
}

static void test_older_members_count_while_connected(void **state)
{
	Kit *k = start_cluster(3, 0);

	(void) state;
	k->nodes[2].stopped = k->nodes[3].stopped = true;
	run(k, 2 * SILENCE_TICKS);
	assert_true(node_hears_majority(k->nodes[1].node));
	assert_int_equal(reason_seen(k, 1, 2), SERVING_READY);
	kit_stop(k, 2, true);
	kit_stop(k, 3, true);
	run(k, SILENCE_TICKS + REPORT_TICKS);
	assert_false(node_hears_majority(k->nodes[1].node));
	kit_free(k);
}

static void test_a_new_connection_awaits_its_first_report(void **state)
{
	Kit *k = start_cluster(3, SERVING_READY + 1);
	MemberHealth health;

	(void) state;
	node_peer_up(k->nodes[1].node, 3, 1);
	assert_true(node_member_health(k->nodes[1].node, 3, &health));
	assert_true(health.is_awaited);
	run(k, REPORT_TICKS);
	assert_true(node_member_health(k->nodes[1].node, 3, &health));
	assert_false(health.is_awaited);
	kit_free(k);
}

static void test_may_stop_follows_the_reasons(void **state)
{
	Kit *k = start_cluster(3, SERVING_READY + 1);
	char why[NODE_WHY_BYTES];

	(void) state;
	/* The last number is one that only a newer version knows. */
	for (uint32_t reason = SERVING_READY; reason <= SERVING_REASONS; reason++)
	{
		serving[3] = reason + 1;
		run(k, REPORT_TICKS);
		assert_int_equal(reason_seen(k, 1, 3), reason);
		assert_non_null(serving_reason_code(reason));
		for (NdNodeId at = 1; at <= 3; at += 2)
		{
			assert_true(node_may_stop(k->nodes[at].node, 3, why));
			assert_int_equal(node_may_stop(k->nodes[at].node, 2, why),
							 serving_reason_is_healthy(reason));
			if (!serving_reason_is_healthy(reason))
				assert_non_null(strstr(why, serving_reason_predicate(reason)));
		}
	}
	kit_free(k);
}

/* ---- broken links ---- */

static Kit *detoured_kit;
static NdNodeId vias[KIT_NODES + 1][KIT_NODES + 1]; /* by sender and receiver */

static NdNodeId reported_via(Transport *t, NdNodeId peer)
{
	NdNodeId id = 1;

	while (detoured_kit->nodes[id].transport != t)
		id++;
	return vias[id][peer];
}

/* All frames arrive, but the transports claim the detours in `vias`. */
static Kit *start_detoured_cluster(uint32_t n_nodes)
{
	static TransportOps ops;
	Kit *k = detoured_kit = start_cluster(n_nodes, SERVING_READY + 1);

	memset(vias, 0, sizeof(vias));
	ops = *k->nodes[1].transport->ops;
	ops.via = reported_via;
	for (NdNodeId id = 1; id <= n_nodes; id++)
		k->nodes[id].transport->ops = &ops;
	return k;
}

static void assert_may_stop(Kit *k, NdNodeId member, bool may)
{
	char why[NODE_WHY_BYTES];

	run(k, REPORT_TICKS);
	for (NdNodeId at = 1; at <= KIT_NODES && k->nodes[at].node != NULL; at++)
	{
		assert_int_equal(node_may_stop(k->nodes[at].node, member, why), may);
		assert_true(may || strstr(why, "broken link") != NULL);
	}
}

static void test_only_path_may_not_stop(void **state)
{
	Kit *k = start_detoured_cluster(3);

	(void) state;
	vias[1][2] = 3; /* one direction is enough */
	assert_may_stop(k, 3, false);
	assert_may_stop(k, 1, true);
	assert_may_stop(k, 2, true);
	vias[1][2] = 0;
	assert_may_stop(k, 3, true);
	kit_free(k);
}

static void test_another_path_lets_a_member_stop(void **state)
{
	Kit *k = start_detoured_cluster(4);

	(void) state;
	vias[1][2] = 3;
	assert_may_stop(k, 3, true);
	vias[4][2] = 3;
	assert_may_stop(k, 3, false);
	kit_free(k);
}

static void test_only_path_is_not_removed(void **state)
{
	Kit *k = start_detoured_cluster(3);
	Node *leader = k->nodes[kit_leader(k, 0)].node;

	(void) state;
	vias[1][2] = 3;
	run(k, REPORT_TICKS);
	assert_int_equal(node_remove_member(leader, 3), ND_BUSY);
	vias[1][2] = 0;
	run(k, REPORT_TICKS);
	assert_int_equal(node_remove_member(leader, 3), ND_OK);
	vias[1][2] = 3;
	run(k, 2 * SILENCE_TICKS);
	assert_int_equal(kit_role(k, 1, 0, 3), RAFT_VOTER);
	vias[1][2] = 0;
	run(k, 2 * SILENCE_TICKS);
	assert_int_equal((int) kit_role(k, 1, 0, 3), -1);
	kit_free(k);
}

/* ---- elections ---- */

static void test_smallest_backlog_campaigns_first(void **state)
{
	(void) state;
	/* Either survivor wins, so the group's own order cannot be the cause. */
	for (NdNodeId step = 1; step <= 2; step++)
		for (uint32_t best_ms = 0; best_ms <= 5000; best_ms += 5000)
		{
			Kit *k = start_cluster(3, SERVING_READY + 1);
			NdNodeId leader = kit_leader(k, 1);
			NdNodeId best = (leader - 1 + step) % 3 + 1;

			for (NdNodeId id = 1; id <= 3; id++)
				catch_up_ms[id] = id == best ? best_ms : 9000;
			run(k, REPORT_TICKS);
			kit_stop(k, leader, true);
			assert_int_equal(kit_leader(k, 1), best);
			kit_free(k);
		}
}

static void test_leader_that_is_far_behind_hands_over(void **state)
{
	Kit *k = start_cluster(3, SERVING_READY + 1);
	NdNodeId leader = kit_leader(k, 1);

	(void) state;
	serving[leader] = SERVING_BEHIND + 1;
	run(k, 2 * REPORT_TICKS);
	assert_int_not_equal(kit_leader(k, 1), leader);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_silent_majority),
		cmocka_unit_test(test_election_cuts_off_no_node),
		cmocka_unit_test(test_older_members_count_while_connected),
		cmocka_unit_test(test_a_new_connection_awaits_its_first_report),
		cmocka_unit_test(test_may_stop_follows_the_reasons),
		cmocka_unit_test(test_only_path_may_not_stop),
		cmocka_unit_test(test_another_path_lets_a_member_stop),
		cmocka_unit_test(test_only_path_is_not_removed),
		cmocka_unit_test(test_smallest_backlog_campaigns_first),
		cmocka_unit_test(test_leader_that_is_far_behind_hands_over),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
