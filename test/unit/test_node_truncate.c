/*
 * test_node_truncate.c: the log stays within keep_bytes, even for small values. Entries that a
 * member lacks are retained regardless, or up to a limit if the member can get a node copy.
 */
#include "node_kit.h"

#define KEEP (256 << 10)

static uint64_t counter;

/* Entries through the cluster, whose tables hold them durably at once. */
static void run(Kit *k, uint32_t n)
{
	for (uint32_t i = 0; i < n; i++)
	{
		counter++;
		while (kit_propose(k, 1, 1, counter, 0, counter, NODE_NO_DEADLINE) != ND_OK)
			kit_tick(k, 1);
		if (i % 20 != 0)
			continue;
		kit_tick(k, 1);
		for (NdNodeId id = 1; id <= 3; id++)
			if (k->nodes[id].node != NULL)
				node_applied_durable(k->nodes[id].node, 1, kit_status(k, id, 1)->delivered, KEEP);
	}
	kit_tick(k, 3 * KIT_ELECTION);
}

/* Of the files, from the group's first entry on: in steps of a kilobyte. */
static uint64_t log_bytes(Kit *k, NdNodeId id, NdGroupId group)
{
	Store *store = k->nodes[id].store;
	uint64_t bytes = 0;
	StorePosition at;

	if (store_position(store, group, store_first_index(store, group), &at) != ND_OK)
		return 0;
	while (store_is_before(at, store_horizon(store, bytes)))
		bytes += 1024;
	return bytes;
}

static void the_log_is_bounded_by_bytes(void **state)
{
	Kit *k = kit_cluster(3, 1);

	(void) state;
	assert_int_not_equal(kit_leader(k, 1), 0);
	run(k, 600);
	for (int round = 0; round < 3; round++)
	{
		run(k, 300);
		for (NdNodeId id = 1; id <= 3; id++)
			assert_in_range(log_bytes(k, id, 1), KEEP / 2, 2 * KEEP);
	}
	/* what is left is enough to start from */
	for (NdNodeId id = 1; id <= 3; id++)
	{
		k->nodes[id].applied[1] = kit_status(k, id, 1)->delivered;
		kit_stop(k, id, true);
		kit_start(k, id);
	}
	assert_int_not_equal(kit_leader(k, 1), 0);
	run(k, 50);
	kit_free(k);
}

static void a_member_that_is_away_holds_it(void **state)
{
	Kit *k = kit_cluster(3, 1);
	uint64_t first;

	(void) state;
	assert_int_not_equal(kit_leader(k, 1), 0);
	run(k, 600);
	kit_stop(k, 3, false);
	k->nodes[3].applied[1] = 600;
	run(k, 900);
	assert_true(log_bytes(k, 1, 1) > 3 * KEEP);
	first = store_first_index(k->nodes[1].store, 1);
	kit_start(k, 3);
	run(k, 60);
	run(k, 60);
	assert_true(store_first_index(k->nodes[1].store, 1) > first);
	assert_in_range(log_bytes(k, 1, 1), KEEP / 2, 2 * KEEP);
	kit_free(k);
}

/* Nor by members that change now and then, whose log is never cut. */
static void old_files_are_not_kept_by_groups_that_rest(void **state)
{
	Kit *k = kit_cluster(3, 3);
	StoreStatus status;

	(void) state;
	for (NdGroupId g = 1; g <= 3; g++)
	{
		assert_int_not_equal(kit_leader(k, g), 0);
		assert_int_equal(kit_propose(k, 1, g, 1000000 + g, 0, 1, NODE_NO_DEADLINE), ND_OK);
	}
	kit_tick(k, KIT_ELECTION);
	for (int round = 0; round < 10; round++)
	{
		run(k, 300);
		for (NdNodeId id = 1; id <= 3; id++)
			for (NdGroupId g = 2; g <= 3; g++)
				node_applied_durable(k->nodes[id].node, g, kit_status(k, id, g)->delivered, KEEP);
	}
	for (NdNodeId id = 1; id <= 3; id++)
	{
		store_status(k->nodes[id].store, &status);
		assert_in_range(status.bytes_live, 1, 2 * kit_segment_bytes);
		for (NdGroupId g = 0; g <= 3; g++)
			assert_in_range(log_bytes(k, id, g), 0, 2 * KEEP);
	}
	/* The next start reads the rewritten records. */
	for (NdNodeId id = 1; id <= 3; id++)
	{
		for (NdGroupId g = 1; g <= 3; g++)
			k->nodes[id].applied[g] = kit_status(k, id, g)->delivered;
		kit_stop(k, id, true);
		kit_start(k, id);
	}
	assert_int_not_equal(kit_leader(k, 0), 0);
	assert_int_equal(node_members(k->nodes[1].node, NULL, 0), 3);
	run(k, 50);
	kit_free(k);
}

static void with_copies_it_holds_a_part(void **state)
{
	Kit *k = kit_cluster(3, 1);
	uint64_t held;

	(void) state;
	assert_int_not_equal(kit_leader(k, 1), 0);
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(k, id, false);
	kit_with_copies(k);
	k->config.hold_bytes = 2 * KEEP;
	k->config.hold_ticks = 100 * KIT_ELECTION;
	for (NdNodeId id = 1; id <= 3; id++)
		kit_start(k, id);
	assert_int_not_equal(kit_leader(k, 1), 0);
	run(k, 600);
	k->nodes[3].applied[1] = kit_status(k, 3, 1)->delivered;
	kit_stop(k, 3, false);
	run(k, 400);
	held = log_bytes(k, 1, 1);
	assert_true(held > KEEP + KEEP / 2);
	run(k, 1500);
	assert_in_range(log_bytes(k, 1, 1), KEEP / 2, 4 * KEEP);
	/* of late it was here, so that it may hold; now it has been away for long */
	kit_tick(k, 100 * KIT_ELECTION);
	run(k, 300);
	assert_in_range(log_bytes(k, 1, 1), KEEP / 2, 2 * KEEP);
	kit_start(k, 3);
	run(k, 20);
	assert_int_not_equal(k->nodes[3].copies_wanted, 0);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_log_is_bounded_by_bytes),
		cmocka_unit_test(a_member_that_is_away_holds_it),
		cmocka_unit_test(old_files_are_not_kept_by_groups_that_rest),
		cmocka_unit_test(with_copies_it_holds_a_part),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
