/*
 * test_node_witness.c: two data nodes and a witness (src/node/witness.h).
 *
 * Nodes 1 and 2 are data nodes, and node 3 is the witness. The simulator covers crashes and
 * partitions. These tests cover the rules that it cannot reach or cannot observe.
 */
#include "node_kit.h"

#include "../../src/node/change.h"
#include "../../src/node/operate.h"

#define WITNESS 3
#define NEW_WITNESS 4
#define GROUPS 2
#define HOLD_TICKS (5 * KIT_ELECTION)

static uint64_t counter;

static void start(Kit *k, NdNodeId id)
{
	k->config.witness = id >= WITNESS;
	kit_start(k, id);
}

/* The data nodes' tables hold everything that was delivered, and no node wants to keep any log. */
static void apply(Kit *k)
{
	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		for (NdGroupId g = 1; k->nodes[id].node != NULL && g <= GROUPS; g++)
		{
			if (id < WITNESS)
				k->nodes[id].applied[g] = kit_status(k, id, g)->delivered;
			node_applied_durable(k->nodes[id].node, g, k->nodes[id].applied[g], 0);
		}
}

static void idle(Kit *k, uint32_t election_timeouts)
{
	while (election_timeouts-- > 0)
	{
		kit_tick(k, KIT_ELECTION);
		apply(k);
	}
}

static void work(Kit *k, NdNodeId at, uint32_t transactions)
{
	for (uint32_t i = 0; i < transactions; i++)
	{
		counter++;
		assert_int_equal(kit_propose(k, at, 1 + i % GROUPS, counter, 0, counter, 1000), ND_OK);
		kit_tick(k, 1);
	}
	for (int i = 0; i < 20 && kit_count(k, at, at, counter, VERDICT_COMMIT) == 0; i++)
		kit_tick(k, KIT_ELECTION);
	assert_int_equal(kit_count(k, at, at, counter, VERDICT_COMMIT), 1);
}

static void join(Kit *k, NdNodeId id)
{
	NodeMember m = kit_member(id);
	NodeMember members[KIT_NODES];
	uint32_t n = node_members(k->nodes[1].node, members, KIT_NODES);

	m.witness = id >= WITNESS;
	kit_open(k, id);
	assert_int_equal(node_bootstrap_joining(k->nodes[id].store, GROUPS), ND_OK);
	start(k, id);
	assert_int_equal(node_set_seed_peers(k->nodes[id].node, members, n), ND_OK);
	assert_int_equal(node_add_member(k->nodes[kit_leader(k, 0)].node, &m), ND_OK);
	kit_tick(k, 20 * KIT_ELECTION);
	for (NdGroupId g = 0; g <= GROUPS; g++)
		assert_int_equal(kit_role(k, id, g, id), RAFT_VOTER);
}

static Kit *two_data_nodes(uint64_t hold_bytes)
{
	Kit *k = kit_new(GROUPS);
	NodeMember m = kit_member(1);

	kit_with_copies(k);
	k->config.hold_bytes = hold_bytes;
	k->config.hold_ticks = HOLD_TICKS;
	kit_open(k, 1);
	assert_int_equal(node_bootstrap(k->nodes[1].store, &m, GROUPS), ND_OK);
	start(k, 1);
	assert_int_equal(kit_leader(k, 0), 1);
	join(k, 2);
	counter = 0;
	return k;
}

static Kit *cluster(uint64_t hold_bytes)
{
	Kit *k = two_data_nodes(hold_bytes);

	join(k, WITNESS);
	return k;
}

static uint64_t first_index(Kit *k, NdNodeId id)
{
	return store_first_index(k->nodes[id].store, 1);
}

static void assert_caught_up(Kit *k, NdNodeId id, NdNodeId with)
{
	assert_int_equal(k->nodes[id].copies_wanted, 0);
	for (NdGroupId g = 1; g <= GROUPS; g++)
	{
		uint64_t delivered = kit_status(k, with, g)->delivered;

		assert_int_equal(kit_status(k, id, g)->delivered, delivered);
		assert_int_equal(node_certifier_checksum(k->nodes[id].node, g),
						 node_certifier_checksum(k->nodes[with].node, g));
	}
}

static void joins_and_restarts_after_truncation(void **state)
{
	Kit *k = two_data_nodes(1);

	(void) state;
	work(k, 1, 100);
	idle(k, 4);
	assert_true(first_index(k, 1) > 1);
	join(k, WITNESS);
	assert_caught_up(k, WITNESS, 1);
	work(k, 2, 100);
	idle(k, 4);
	assert_true(first_index(k, WITNESS) > 60);
	kit_stop(k, WITNESS, true);
	work(k, 2, 100);
	idle(k, 4);
	start(k, WITNESS);
	idle(k, 10);
	assert_caught_up(k, WITNESS, 1);
	for (uint32_t i = 0; i < k->nodes[WITNESS].n_seen; i++)
		assert_true(k->nodes[WITNESS].seen[i].replayed || k->nodes[WITNESS].seen[i].group == 0);
	kit_free(k);
}

/* Node 2 is absent for longer than the data nodes retain their logs, and then node 1 is lost. */
static void brings_a_data_node_up_to_date(void **state)
{
	Kit *k = cluster(1 << 20);
	uint64_t stored = kit_status(k, 2, 1)->delivered;

	(void) state;
	kit_stop(k, 2, true);
	work(k, 1, 100);
	idle(k, 3 * HOLD_TICKS / KIT_ELECTION);
	assert_true(first_index(k, 1) > stored + 1);
	kit_stop(k, 1, true);
	start(k, 2);
	idle(k, 10);
	assert_caught_up(k, 2, WITNESS);
	assert_int_equal(kit_count(k, 2, 1, counter, VERDICT_COMMIT), 1);
	for (NdGroupId g = 0; g <= GROUPS; g++)
		assert_int_equal(kit_leader(k, g), 2);
	work(k, 2, 2);
	kit_free(k);
}

/* Node 2 returns and waits for a copy of node 1, which is lost before it has sent one. */
static void keeps_the_log_while_a_copy_is_pending(void **state)
{
	Kit *k = cluster(1 << 20);

	(void) state;
	work(k, 1, 40);
	idle(k, 4);
	kit_stop(k, 2, true);
	work(k, 1, 100);
	idle(k, 3 * HOLD_TICKS / KIT_ELECTION);
	start(k, 2);
	idle(k, 10);
	assert_true(k->nodes[2].copies_wanted > 0);
	k->nodes[2].copies_wanted = 0;
	kit_stop(k, 1, true);
	idle(k, 10);
	assert_caught_up(k, 2, WITNESS);
	kit_free(k);
}

/* The new witness joins from a snapshot while node 2 is absent. It even leads when node 1 is lost. */
static void replaced_witness_stays_while_its_log_is_needed(void **state)
{
	Kit *k = cluster(1 << 20);

	(void) state;
	kit_stop(k, 2, true);
	work(k, 1, 100);
	idle(k, 3 * HOLD_TICKS / KIT_ELECTION);
	join(k, NEW_WITNESS);
	assert_int_equal(node_remove_member(k->nodes[kit_leader(k, 0)].node, WITNESS), ND_OK);
	idle(k, 10);
	assert_int_equal(kit_role(k, 1, 1, WITNESS), RAFT_VOTER);
	assert_int_equal(node_transfer(k->nodes[1].node, 1, NEW_WITNESS), ND_OK);
	kit_settle(k);
	assert_true(raft_is_leader(node_raft(k->nodes[NEW_WITNESS].node, 1)));
	kit_stop(k, 1, true);
	start(k, 2);
	idle(k, 30);
	assert_int_equal(kit_count(k, 2, 1, counter - 1, VERDICT_COMMIT), 1);
	assert_int_equal(kit_count(k, 2, 1, counter, VERDICT_COMMIT), 1);
	assert_int_equal(node_remove_member(k->nodes[kit_leader(k, 0)].node, 1), ND_OK);
	idle(k, 20);
	assert_int_equal(node_members(k->nodes[2].node, NULL, 0), 2);
	work(k, 2, 2);
	kit_free(k);
}

static void log_is_bounded_while_a_data_node_is_absent(void **state)
{
	Kit *k = cluster(1);

	(void) state;
	kit_stop(k, 2, true);
	work(k, 1, 100);
	idle(k, 6);
	assert_true(first_index(k, WITNESS) > 30);
	start(k, 2);
	idle(k, 6);
	assert_true(k->nodes[2].copies_wanted > 0);
	kit_copy(k, 1, 2);
	idle(k, 10);
	assert_caught_up(k, 2, 1);
	kit_free(k);
}

/* The entries are released, but the data node that has them fails before the witness truncates. */
static void keeps_the_last_reachable_copy(void **state)
{
	Kit *k = cluster(1);
	uint64_t first = first_index(k, WITNESS);

	(void) state;
	kit_stop(k, 2, true);
	work(k, 1, 100);
	for (int i = 0; i < 6; i++)
	{
		for (NdGroupId g = 1; g <= GROUPS; g++)
			node_applied_durable(k->nodes[1].node, g, kit_status(k, 1, g)->delivered, 0);
		kit_tick(k, KIT_ELECTION);
	}
	assert_true(first_index(k, 1) > kit_status(k, 1, 1)->delivered / 4);
	kit_stop(k, 1, true);
	idle(k, 6);
	assert_int_equal(first_index(k, WITNESS), first);
	start(k, 2);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_caught_up(k, 2, WITNESS);
	kit_free(k);
}

/* Node 1 has applied the entry and node 2 cannot. The witness must not leave that vote open. */
static void has_no_vote_on_entries_that_cannot_be_applied(void **state)
{
	Kit *k = cluster(1 << 20);
	NodeDisputed answer = NODE_DISPUTED_TRY;
	DisputePart part = {.group = 1};

	(void) state;
	work(k, 1, 1);
	part.index = k->nodes[1].holds[1] = kit_status(k, 1, 1)->delivered;
	for (int i = 0; i < 20 * KIT_ELECTION && answer < NODE_DISPUTED_STANDS; i++)
	{
		kit_tick(k, 1);
		answer = node_cannot_apply(k->nodes[2].node, (TxnId){1, 1, counter}, &part, 1, "test");
	}
	assert_int_equal(answer, NODE_DISPUTED_STANDS);
	assert_int_equal(k->nodes[WITNESS].outcomes, 0);
	kit_free(k);
}

static void nothing_waits_for_its_tables(void **state)
{
	Kit *k = cluster(1 << 20);

	(void) state;
	kit_stop(k, 2, false);
	kit_tick(k, 1);
	assert_true(node_shown_by_all(k->nodes[1].node, 1) == UINT64_MAX);
	assert_true(node_prepared_by_all(k->nodes[1].node, 1) == UINT64_MAX);
	kit_free(k);
}

static void last_data_node_stays(void **state)
{
	Kit *k = cluster(1 << 20);
	NodeChange drain = {.kind = NODE_CHANGE_DRAIN, .node = 1};
	NodeChange lead = {.kind = NODE_CHANGE_LEADER, .node = WITNESS, .number = 1};
	uint64_t again_tick = 0;

	(void) state;
	assert_int_equal(node_change(k->nodes[1].node, &lead), ND_INVALID);
	assert_int_equal(node_remove_member(k->nodes[kit_leader(k, 0)].node, 2), ND_OK);
	idle(k, 10);
	kit_stop(k, 2, false);
	assert_int_equal(kit_leader(k, 0), 1);
	assert_int_equal(node_remove_member(k->nodes[1].node, 1), ND_INVALID);
	assert_int_equal(node_want_removal(k->nodes[WITNESS].node, 1, &again_tick), ND_INVALID);
	assert_int_equal(node_change(k->nodes[1].node, &drain), ND_INVALID);
	assert_int_equal(node_remove_member(k->nodes[1].node, WITNESS), ND_OK);
	idle(k, 10);
	assert_int_equal(node_members(k->nodes[1].node, NULL, 0), 1);
	kit_free(k);
}

/* The witness reports only some traits. That must not keep the others' new values from the record. */
static void traits_follow_the_data_nodes(void **state)
{
	Kit *k = cluster(1 << 20);
	const char *const values[] = {"encoding\tA\ntimeout\t1\n", "encoding\tB\ntimeout\t1\n"};

	(void) state;
	node_set_traits(k->nodes[WITNESS].node, "timeout\t1\n");
	for (int i = 0; i < 2; i++)
	{
		node_set_traits(k->nodes[1].node, values[i]);
		node_set_traits(k->nodes[2].node, values[i]);
		idle(k, 4);
		assert_string_equal(node_cluster_traits(k->nodes[WITNESS].node), values[i]);
	}
	kit_free(k);
}

static void stops_if_its_host_has_tables(void **state)
{
	Kit *k = cluster(1 << 20);

	(void) state;
	kit_stop(k, WITNESS, false);
	k->config.witness = false;
	kit_start(k, WITNESS);
	kit_tick(k, 4 * KIT_ELECTION);
	assert_true(node_failed(k->nodes[WITNESS].node, NULL));
	assert_non_null(strstr(node_failure(k->nodes[WITNESS].node), "knows this node as a witness"));
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(joins_and_restarts_after_truncation),
		cmocka_unit_test(brings_a_data_node_up_to_date),
		cmocka_unit_test(keeps_the_log_while_a_copy_is_pending),
		cmocka_unit_test(replaced_witness_stays_while_its_log_is_needed),
		cmocka_unit_test(log_is_bounded_while_a_data_node_is_absent),
		cmocka_unit_test(keeps_the_last_reachable_copy),
		cmocka_unit_test(has_no_vote_on_entries_that_cannot_be_applied),
		cmocka_unit_test(nothing_waits_for_its_tables),
		cmocka_unit_test(last_data_node_stays),
		cmocka_unit_test(traits_follow_the_data_nodes),
		cmocka_unit_test(stops_if_its_host_has_tables),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
