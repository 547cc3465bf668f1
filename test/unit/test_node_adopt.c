/*
 * test_node_adopt.c: a new cluster starts from the tables of another cluster (src/node/adopt.c).
 */
#include "../../src/node/adopt.h"
#include "node_kit.h"

#define SHOWN 4711

static const CertifierLimits limits = {.keys_max = 1000, .ids_max = 1000};

/* Group 1 has had SHOWN entries in the old cluster, group 2 none. */
static Kit *adopted(void)
{
	Kit *k = kit_new(2);
	NodeMember self = kit_member(1);
	uint64_t shown[] = {0, SHOWN, 0};

	kit_with_copies(k);
	kit_open(k, 1);
	assert_int_equal(node_bootstrap_adopted(k->nodes[1].store, &self, 2, shown, limits), ND_OK);
	k->nodes[1].applied[1] = SHOWN;
	kit_start(k, 1);
	for (NdGroupId g = 0; g <= 2; g++)
		assert_int_equal(kit_leader(k, g), 1);
	return k;
}

static void the_log_goes_on_behind_the_tables(void **state)
{
	Kit *k = adopted();
	uint32_t restarts = 2;

	(void) state;
	for (uint64_t counter = 1; counter <= restarts; counter++)
	{
		uint64_t base = kit_status(k, 1, 1)->delivered;

		assert_true(base >= SHOWN);
		assert_int_equal(kit_propose(k, 1, 1, counter, base, 7, 1000), ND_OK);
		kit_tick(k, KIT_ELECTION);
		assert_int_equal(kit_count(k, 1, 1, counter, VERDICT_COMMIT), 1);
		for (uint32_t i = 0; i < k->nodes[1].n_seen; i++)
			assert_true(k->nodes[1].seen[i].group != 1 || k->nodes[1].seen[i].index > SHOWN);
		/* the tables may lose what no checkpoint covers */
		kit_stop(k, 1, true);
		kit_start(k, 1);
		assert_int_equal(kit_leader(k, 1), 1);
	}
	kit_free(k);
}

/* What the old cluster judged is not known: a base from there is too old. */
static void an_old_base_aborts(void **state)
{
	Kit *k = adopted();

	(void) state;
	assert_int_equal(kit_propose(k, 1, 1, 1, SHOWN - 1, 7, 1000), ND_OK);
	assert_int_equal(kit_propose(k, 1, 1, 2, SHOWN, 7, 1000), ND_OK);
	kit_tick(k, KIT_ELECTION);
	assert_int_equal(kit_count(k, 1, 1, 1, VERDICT_ABORT_OLD), 1);
	assert_int_equal(kit_count(k, 1, 1, 2, VERDICT_COMMIT), 1);
	kit_free(k);
}

static bool votes_everywhere(Kit *k, NdNodeId id)
{
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		if (kit_role(k, 1, g, id) != RAFT_VOTER)
			return false;
	return true;
}

/* Nothing was written behind the tables: still the newcomer must not do with the log. */
static void who_joins_gets_the_tables(void **state)
{
	Kit *k = adopted();
	NodeMember m = kit_member(2);
	NodeMember members[KIT_NODES];
	uint32_t n = node_members(k->nodes[1].node, members, KIT_NODES);

	(void) state;
	kit_tick(k, 20 * KIT_ELECTION);
	kit_open(k, 2);
	assert_int_equal(node_bootstrap_joining(k->nodes[2].store, 2), ND_OK);
	kit_start(k, 2);
	assert_int_equal(node_set_seed_peers(k->nodes[2].node, members, n), ND_OK);
	assert_int_equal(node_add_member(k->nodes[1].node, &m), ND_OK);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[2].copies_wanted > 0);
	assert_false(votes_everywhere(k, 2));
	kit_copy(k, 1, 2);
	assert_true(k->nodes[2].applied[1] >= SHOWN);
	for (int t = 0; t < 100 && !votes_everywhere(k, 2); t++)
		kit_tick(k, KIT_ELECTION);
	assert_true(votes_everywhere(k, 2));
	assert_int_equal(node_certifier_checksum(k->nodes[2].node, 1),
					 node_certifier_checksum(k->nodes[1].node, 1));
	kit_free(k);
}

/* Before the first flush there is no cluster: the next try finds an empty store. */
static void a_crash_before_the_first_flush_leaves_nothing(void **state)
{
	Kit *k = kit_new(1);
	NodeMember self = kit_member(1);
	uint64_t shown[] = {0, SHOWN};

	(void) state;
	kit_open(k, 1);
	assert_int_equal(node_bootstrap_adopted(k->nodes[1].store, &self, 1, shown, limits), ND_OK);
	kit_stop(k, 1, true);
	kit_open(k, 1);
	assert_int_equal(store_groups(k->nodes[1].store, NULL, 0), 0);
	shown[1] = UINT64_MAX;
	assert_int_equal(node_bootstrap_adopted(k->nodes[1].store, &self, 1, shown, limits),
					 ND_INVALID);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_log_goes_on_behind_the_tables),
		cmocka_unit_test(an_old_base_aborts),
		cmocka_unit_test(who_joins_gets_the_tables),
		cmocka_unit_test(a_crash_before_the_first_flush_leaves_nothing),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
