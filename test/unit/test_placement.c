/*
 * test_placement.c: the planner spreads each group over the zones, makes few moves and evens out the
 * load; the record has fixed bytes and refuses malformed ones.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "../../src/core/placement/leaders.h"

static Placement plan;
static Placement before;
static PlannerCluster cluster;

/* Node i + 1 is in zone i % zones + 1, or in none. */
static void add_nodes(uint32_t count, uint32_t zones)
{
	for (uint32_t i = cluster.count; i < count; i++)
		cluster.nodes[i] =
			(PlannerNode){.node = i + 1, .zone = zones > 0 ? i % zones + 1 : 0, .connected = true};
	cluster.count = count;
}

/* Do what the driver does, and return the number of replicas that had to be loaded. */
static uint32_t finish_moves(void)
{
	uint32_t loads = 0;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
	{
		GroupPlacement *g = &plan.groups[id];
		uint32_t kept = 0;

		for (uint32_t i = 0; i < g->count; i++)
		{
			if (!placed_is_wanted(&g->replicas[i]))
				continue;
			loads += placement_find(&before.groups[id], g->replicas[i].node) == NULL;
			g->replicas[i].stage = PLACED_HELD;
			g->replicas[kept++] = g->replicas[i];
		}
		g->count = kept;
	}
	before = plan;
	return loads;
}

static void start_cluster(uint32_t nodes, uint32_t zones, uint32_t groups, uint32_t factor)
{
	memset(&plan, 0, sizeof(plan));
	cluster = (PlannerCluster){.last_group = groups};
	plan.active = true;
	plan.factor = factor;
	add_nodes(nodes, zones);
	placement_repair(&plan, &cluster);
	(void) finish_moves();
}

static uint32_t load_of(NdNodeId node)
{
	uint32_t load = 0;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		load += placed_is_wanted(placement_find(&plan.groups[id], node));
	return load;
}

/* Only nodes of the same zone are compared, because zones can differ in size. */
static void assert_even(void)
{
	for (uint32_t a = 0; a < cluster.count; a++)
		for (uint32_t b = 0; b < cluster.count; b++)
			if (cluster.nodes[a].zone == cluster.nodes[b].zone)
				assert_true(load_of(a + 1) <= load_of(b + 1) + 1);
}

static void assert_spread(uint32_t replicas)
{
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
	{
		const GroupPlacement *g = &plan.groups[id];
		uint32_t zones = 0;

		assert_int_equal(g->count, replicas);
		for (uint32_t i = 0; i < g->count; i++)
		{
			uint32_t zone = cluster.nodes[g->replicas[i].node - 1].zone;

			assert_true(zone == 0 || !(zones & 1u << zone));
			zones |= 1u << zone;
		}
	}
}

static void assert_stable(void)
{
	placement_repair(&plan, &cluster);
	placement_rebalance(&plan, &cluster);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		assert_true(placement_group_equal(&plan.groups[id], &before.groups[id]));
}

static void fifty_nodes_share_256_groups(void **state)
{
	(void) state;
	for (uint32_t zones = 0; zones <= 5; zones += zones == 0 ? 3 : 2)
	{
		start_cluster(50, zones, 256, 3);
		assert_spread(3);
		assert_even();
		assert_stable();
	}
}

static void a_rebalance_moves_replicas_only_to_the_new_nodes(void **state)
{
	uint32_t gained = 0;

	(void) state;
	start_cluster(9, 3, 256, 3);
	add_nodes(50, 3);
	placement_repair(&plan, &cluster);
	assert_int_equal(finish_moves(), 0);
	placement_rebalance(&plan, &cluster);
	for (NdNodeId node = 10; node <= 50; node++)
		gained += load_of(node);
	assert_int_equal(finish_moves(), gained);
	assert_spread(3);
	assert_even();
	assert_stable();
}

static void a_lower_factor_loads_nothing(void **state)
{
	(void) state;
	start_cluster(9, 3, 19, 0);
	assert_int_equal(plan.groups[2].count, 9);
	plan.factor = 3;
	placement_repair(&plan, &cluster);
	placement_rebalance(&plan, &cluster);
	assert_int_equal(finish_moves(), 0);
	assert_spread(3);
	for (NdNodeId node = 1; node <= 9; node++)
		assert_int_equal(load_of(node), 6);
}

static void only_the_replicas_of_a_leaving_node_move(void **state)
{
	uint32_t load;

	(void) state;
	start_cluster(12, 3, 64, 3);
	load = load_of(5);
	cluster.nodes[4].leaving = true;
	placement_repair(&plan, &cluster);
	assert_int_equal(load_of(5), 0);
	assert_int_equal(finish_moves(), load);
	assert_spread(3);
}

static void a_rebalance_follows_changed_zones(void **state)
{
	(void) state;
	start_cluster(6, 0, 13, 3);
	for (uint32_t i = 0; i < 6; i++)
		cluster.nodes[i].zone = i / 2 + 1;
	placement_rebalance(&plan, &cluster);
	(void) finish_moves();
	assert_spread(3);
	assert_even();
	assert_stable();
	plan.groups[2] = (GroupPlacement){2, {{1, PLACED_HELD, true, 0}, {3, PLACED_HELD, true, 0}}};
	assert_true(placement_move_keeps_zones(&plan.groups[2], &cluster, 1, 2));
	assert_false(placement_move_keeps_zones(&plan.groups[2], &cluster, 1, 4));
}

static void a_node_that_keeps_all_data_votes_only_where_nodes_are_lacking(void **state)
{
	(void) state;
	start_cluster(3, 0, 2, 3);
	cluster.nodes[2].keep_all_data = true;
	placement_repair(&plan, &cluster);
	assert_true(placement_find(&plan.groups[2], 3)->votes);
	add_nodes(4, 0);
	placement_repair(&plan, &cluster);
	assert_int_equal(finish_moves(), 1);
	assert_int_equal(plan.groups[2].count, 4);
	assert_false(placement_find(&plan.groups[2], 3)->votes);
}

static void released_and_disconnected_nodes_get_no_replica(void **state)
{
	(void) state;
	start_cluster(4, 0, 2, 1);
	plan.groups[2] =
		(GroupPlacement){2, {{1, PLACED_HELD, true, 0}, {2, PLACED_RELEASED, true, 0}}};
	cluster.nodes[2].connected = false;
	plan.factor = 2;
	placement_repair(&plan, &cluster);
	assert_int_equal(placement_find(&plan.groups[2], 2)->stage, PLACED_RELEASED);
	assert_null(placement_find(&plan.groups[2], 3));
	assert_int_equal(placement_find(&plan.groups[2], 4)->stage, PLACED_ADDING);
}

static void a_record_lists_the_changed_groups(void **state)
{
	static const uint8_t golden[] = {1, 4, 1, 1, 0, 0, 0, 3, 0, 2, 1,
									 0, 0, 0, 1, 1, 2, 0, 0, 0, 3, 1};
	NdBuf buf;

	(void) state;
	start_cluster(2, 0, 3, 1);
	placement_move(&plan.groups[3], 2, 1);
	nd_buf_init(&buf);
	assert_int_equal(placement_encode(&before, &plan, &buf), ND_OK);
	assert_int_equal(buf.len, sizeof(golden));
	assert_memory_equal(buf.data, golden, sizeof(golden));
	assert_true(placement_is_record(buf.data, buf.len));

	for (size_t len = 8; len < buf.len; len++)
		assert_int_equal(placement_apply(&before, buf.data, len), ND_INVALID);
	buf.data[20] = PLACED_RELEASED + 1;
	assert_int_equal(placement_apply(&before, buf.data, buf.len), ND_INVALID);
	buf.data[0] = PLACEMENT_RECORD_FORMAT + 1;
	assert_int_equal(placement_apply(&before, buf.data, buf.len), ND_VERSION);
	assert_int_equal(before.groups[3].count, 1);

	assert_int_equal(placement_apply(&before, golden, sizeof(golden)), ND_OK);
	assert_true(placement_group_equal(&before.groups[3], &plan.groups[3]));
	nd_buf_free(&buf);
}

static void a_record_with_a_pin_has_format_2(void **state)
{
	static const uint8_t golden[] = {2, 4, 1, 1, 0, 0, 0, 3, 0, 2, 1, 0, 0, 0, 1,
									 1, 2, 0, 0, 0, 2, 0, 0, 0, 3, 1, 0, 0, 0, 0};
	NdBuf buf;

	(void) state;
	start_cluster(2, 0, 3, 1);
	placement_move_and_pin(&plan.groups[3], 2, 1);
	nd_buf_init(&buf);
	assert_int_equal(placement_encode(&before, &plan, &buf), ND_OK);
	assert_int_equal(buf.len, sizeof(golden));
	assert_memory_equal(buf.data, golden, sizeof(golden));
	assert_int_equal(placement_apply(&before, golden, sizeof(golden)), ND_OK);
	assert_int_equal(placement_find(&before.groups[3], 1)->moved_from, 2);
	nd_buf_free(&buf);
}

/* ---- automatic moves ---- */

static void make_all_healthy(void)
{
	for (uint32_t i = 0; i < cluster.count; i++)
		cluster.nodes[i].usable = cluster.nodes[i].steady = true;
	memset(cluster.conditions, GROUP_COMPLETE, sizeof(cluster.conditions));
}

static void lose_node(NdNodeId node)
{
	cluster.nodes[node - 1] =
		(PlannerNode){.node = node, .zone = cluster.nodes[node - 1].zone, .lost = true};
}

/* Plan as the driver does until nothing moves, and return the number of replicas loaded. */
static uint32_t run_automatic_moves(void)
{
	uint32_t total = 0;

	for (uint32_t loads = 1; loads > 0; total += loads)
	{
		if (!placement_replace_lost(&plan, &cluster))
			placement_rebalance_gradually(&plan, &cluster);
		for (NdNodeId node = 1; node <= cluster.count; node++)
		{
			uint32_t loading = 0;

			for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
			{
				const PlacedReplica *r = placement_find(&plan.groups[id], node);

				loading += r != NULL && r->stage == PLACED_ADDING;
			}
			assert_true(loading <= 1);
		}
		loads = finish_moves();
		assert_true(total <= plan.factor * cluster.last_group);
	}
	return total;
}

static void new_nodes_fill_and_no_replica_moves_twice(void **state)
{
	(void) state;
	for (uint32_t zones = 0; zones <= 3; zones += 3)
	{
		uint32_t loads;

		start_cluster(6, zones, 61, 3);
		add_nodes(15, zones);
		make_all_healthy();
		loads = run_automatic_moves();
		assert_spread(3);
		assert_even();
		assert_int_equal(loads, 9 * 12);
	}
}

static void a_lost_node_is_replaced_within_its_zone(void **state)
{
	uint32_t load;

	(void) state;
	start_cluster(9, 3, 19, 3);
	make_all_healthy();
	load = load_of(5);
	lose_node(5);
	assert_int_equal(run_automatic_moves(), load);
	assert_int_equal(load_of(5), 0);
	assert_spread(3);
}

static void a_replacement_needs_a_majority_and_room(void **state)
{
	(void) state;
	start_cluster(3, 0, 3, 3);
	add_nodes(4, 0);
	make_all_healthy();
	lose_node(1);
	cluster.nodes[3].usable = false;
	assert_int_equal(run_automatic_moves(), 0);
	cluster.nodes[3].usable = true;
	cluster.conditions[2] = GROUP_STOPPED;
	assert_int_equal(run_automatic_moves(), 1);
	assert_non_null(placement_find(&plan.groups[2], 1));
	assert_null(placement_find(&plan.groups[3], 1));
}

/* Transactions can delay a planned move for ever. */
static void a_replacement_does_not_wait_for_a_planned_move(void **state)
{
	(void) state;
	start_cluster(3, 0, 4, 3);
	add_nodes(5, 0);
	placement_move(&plan.groups[2], 1, 5);
	(void) finish_moves();
	make_all_healthy();
	cluster.nodes[4].usable = false;
	placement_move_and_pin(&plan.groups[2], 2, 4);
	lose_node(1);
	for (int round = 0; round < 2; round++)
	{
		assert_true(placement_replace_lost(&plan, &cluster));
		assert_non_null(placement_find(&plan.groups[3], 4));
		assert_null(placement_find(&plan.groups[4], 4));
	}
}

static void a_move_to_a_full_disk_is_called_off(void **state)
{
	(void) state;
	start_cluster(3, 0, 2, 3);
	add_nodes(4, 0);
	make_all_healthy();
	placement_move(&plan.groups[2], 1, 4);
	cluster.nodes[3].usable = false;
	cluster.nodes[3].overfilled = true;
	assert_int_equal(run_automatic_moves(), 0);
	assert_int_equal(load_of(1), 1);
	assert_int_equal(load_of(4), 0);
}

static void manual_moves_cause_no_automatic_ones(void **state)
{
	(void) state;
	start_cluster(3, 0, 7, 1);
	make_all_healthy();
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		if (plan.groups[id].replicas[0].node == 1)
			placement_move_and_pin(&plan.groups[id], 1, 2);
	assert_int_equal(finish_moves(), 2);
	assert_int_equal(run_automatic_moves(), 0);
	assert_int_equal(load_of(1), 0);
	placement_rebalance(&plan, &cluster);
	assert_int_equal(finish_moves(), 2);
	assert_even();
}

static void check_even_leaders(uint32_t busy_node)
{
	LeaderPlan leaders = {.last_group = cluster.last_group};
	uint32_t counts[RAFT_MEMBERS_MAX + 1] = {0};
	uint32_t share = (cluster.last_group - 1) / cluster.count;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		for (uint32_t i = 0; i < plan.groups[id].count; i++)
			leaders.candidates[id] |= leaders_bit(plan.groups[id].replicas[i].node - 1);
	leaders_choose_by_id(&leaders);
	(void) leaders_even_out(&leaders, busy_node);
	assert_false(leaders_even_out(&leaders, busy_node));
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
	{
		assert_true(leaders.candidates[id] & leaders_bit(leaders.leaders[id]));
		counts[leaders.leaders[id]]++;
	}
	for (uint32_t node = 0; node < cluster.count; node++)
		assert_in_range(counts[node], share, share + 1);
}

static void the_leaders_are_even_for_every_shape(void **state)
{
	(void) state;
	for (uint32_t nodes = 1; nodes <= 50; nodes += nodes < 14 ? 1 : 12)
		for (uint32_t zones = 0; zones <= 4; zones++)
			for (uint32_t factor = 1; factor <= 5; factor++)
				for (uint32_t groups = 2; groups <= PLACEMENT_LAST_GROUP; groups += 1 + groups / 2)
				{
					start_cluster(nodes, zones, groups, factor);
					check_even_leaders(groups % nodes);
				}
}

static void the_groups_of_a_failed_leader_have_different_successors(void **state)
{
	LeaderPlan leaders = {.last_group = 4, .candidates = {0, 0, 7, 7, 0}};

	(void) state;
	leaders_choose_by_id(&leaders);
	leaders.leaders[2] = leaders.leaders[3] = 0;
	assert_int_equal(leaders_first_available(&leaders, 3, 7), 0);
	assert_int_equal(leaders_first_available(&leaders, 2, 6), 1);
	assert_int_equal(leaders_first_available(&leaders, 3, 6), 2);
	assert_int_equal(leaders_first_available(&leaders, 3, 2), 1);
	assert_int_equal(leaders_first_available(&leaders, 3, 8), LEADER_NONE);
	assert_int_equal(leaders_first_available(&leaders, 4, 7), LEADER_NONE);
}

/* ---- sizes ---- */

static void a_record_with_a_size_has_format_3(void **state)
{
	static const uint8_t golden[] = {3, 4, 1, 1, 0, 0, 0, 3, 0,	 1, 2, 0,
									 0, 0, 2, 1, 0, 0, 0, 0, 17, 0, 0, 0};
	NdBuf buf;

	(void) state;
	start_cluster(2, 0, 3, 1);
	assert_false(placement_update_sizes(&plan, (uint32_t[]){0, 0, PLACEMENT_SIZE_UNKNOWN, 16}, 3));
	assert_true(placement_update_sizes(&plan, (uint32_t[]){0, 0, PLACEMENT_SIZE_UNKNOWN, 17}, 3));
	nd_buf_init(&buf);
	assert_int_equal(placement_encode(&before, &plan, &buf), ND_OK);
	assert_int_equal(buf.len, sizeof(golden));
	assert_memory_equal(buf.data, golden, sizeof(golden));
	assert_int_equal(placement_apply(&before, golden, sizeof(golden) - 1), ND_INVALID);
	assert_int_equal(placement_apply(&before, golden, sizeof(golden)), ND_OK);
	assert_memory_equal(before.sizes_mb, plan.sizes_mb, sizeof(plan.sizes_mb));
	nd_buf_free(&buf);
}

static uint32_t count_large_groups(NdNodeId node)
{
	uint32_t count = 0;

	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= cluster.last_group; id++)
		count += plan.sizes_mb[id] > 1000 && placement_find(&plan.groups[id], node) != NULL;
	return count;
}

static void large_groups_are_spread_although_the_numbers_are_even(void **state)
{
	(void) state;
	for (int is_automatic = 0; is_automatic <= 1; is_automatic++)
	{
		uint32_t sizes_mb[PLACEMENT_LAST_GROUP + 1] = {0};

		start_cluster(9, 3, 19, 3);
		make_all_healthy();
		for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= 19; id++)
			sizes_mb[id] = placement_find(&plan.groups[id], 1) != NULL ? UINT32_MAX - id : id;
		assert_true(placement_update_sizes(&plan, sizes_mb, 19));
		assert_int_equal(count_large_groups(1), 6);
		if (!is_automatic)
			placement_rebalance(&plan, &cluster);
		assert_true((is_automatic ? run_automatic_moves() : finish_moves()) <= 24);
		for (NdNodeId node = 1; node <= 9; node++)
			assert_int_equal(count_large_groups(node), 2);
		assert_spread(3);
		assert_stable();
	}
}

static void groups_of_similar_sizes_stay(void **state)
{
	uint32_t sizes_mb[PLACEMENT_LAST_GROUP + 1] = {0};

	(void) state;
	start_cluster(5, 0, 11, 3);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= 11; id++)
		sizes_mb[id] = 100000 + 2000 * id;
	assert_true(placement_update_sizes(&plan, sizes_mb, 11));
	assert_stable();
}

static void a_full_group_gets_no_further_replica(void **state)
{
	GroupPlacement g = {.count = RAFT_MEMBERS_MAX};

	(void) state;
	for (uint32_t i = 0; i < g.count; i++)
		g.replicas[i] = (PlacedReplica){.node = i + 1, .stage = PLACED_HELD};
	placement_move(&g, 1, RAFT_MEMBERS_MAX + 1);
	assert_int_equal(g.count, RAFT_MEMBERS_MAX);
	assert_null(placement_find(&g, RAFT_MEMBERS_MAX + 1));
}

static void a_record_with_an_impossible_field_changes_nothing(void **state)
{
	static const uint8_t records[][10] = {
		{0, 4, 1, 2, 0, 0, 0, 3, 0, 0}, /* format 0 */
		{1, 5, 1, 2, 0, 0, 0, 3, 0, 0}, /* another type */
		{1, 4, 0, 2, 0, 0, 0, 3, 0, 0}, /* a factor, but not active */
		{1, 4, 1, 2, 0, 0, 0, 3, 0, RAFT_MEMBERS_MAX + 1},
	};

	(void) state;
	start_cluster(2, 0, 3, 1);
	for (size_t i = 0; i < sizeof(records) / sizeof(records[0]); i++)
	{
		assert_int_equal(placement_apply(&plan, records[i], sizeof(records[i])), ND_INVALID);
		assert_int_equal(plan.factor, 1);
		assert_int_equal(plan.groups[3].count, 1);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(fifty_nodes_share_256_groups),
		cmocka_unit_test(a_rebalance_moves_replicas_only_to_the_new_nodes),
		cmocka_unit_test(a_lower_factor_loads_nothing),
		cmocka_unit_test(only_the_replicas_of_a_leaving_node_move),
		cmocka_unit_test(the_leaders_are_even_for_every_shape),
		cmocka_unit_test(the_groups_of_a_failed_leader_have_different_successors),
		cmocka_unit_test(a_rebalance_follows_changed_zones),
		cmocka_unit_test(a_node_that_keeps_all_data_votes_only_where_nodes_are_lacking),
		cmocka_unit_test(released_and_disconnected_nodes_get_no_replica),
		cmocka_unit_test(a_record_lists_the_changed_groups),
		cmocka_unit_test(a_record_with_a_pin_has_format_2),
		cmocka_unit_test(new_nodes_fill_and_no_replica_moves_twice),
		cmocka_unit_test(a_lost_node_is_replaced_within_its_zone),
		cmocka_unit_test(a_replacement_needs_a_majority_and_room),
		cmocka_unit_test(a_replacement_does_not_wait_for_a_planned_move),
		cmocka_unit_test(a_move_to_a_full_disk_is_called_off),
		cmocka_unit_test(manual_moves_cause_no_automatic_ones),
		cmocka_unit_test(a_record_with_a_size_has_format_3),
		cmocka_unit_test(large_groups_are_spread_although_the_numbers_are_even),
		cmocka_unit_test(groups_of_similar_sizes_stay),
		cmocka_unit_test(a_full_group_gets_no_further_replica),
		cmocka_unit_test(a_record_with_an_impossible_field_changes_nothing),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
