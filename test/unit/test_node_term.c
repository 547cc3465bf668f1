/*
 * test_node_term.c: proposals that only the leader of one term may append (node_propose_in_term()).
 */
#include "node_kit.h"

#define DEADLINE_TICKS 1000

static uint64_t term_of(Kit *k, NdNodeId id)
{
	return raft_leads(node_raft(k->nodes[id].node, 1));
}

static void propose_in_term(Kit *k, NdNodeId id, uint64_t term)
{
	NdBlob *entry = kit_entry((TxnId){id, k->nodes[id].incarnation, 1}, 0, 1);

	assert_int_not_equal(term, 0);
	assert_int_equal(node_propose_in_term(k->nodes[id].node, 1, entry, DEADLINE_TICKS, term),
					 ND_OK);
	nd_blob_unref(entry);
}

static void cut_off(Kit *k, NdNodeId id, bool cut)
{
	for (NdNodeId other = 1; other <= 3; other++)
		if (other != id)
			assert_int_equal(loopback_cut(k->hub, id, other, cut), ND_OK);
}

/* Check the proposal's only answer, and that all nodes agree with it. Frees the kit. */
static void assert_outcome(Kit *k, NdNodeId origin, bool commits)
{
	kit_tick(k, 5 * KIT_ELECTION);
	for (NdNodeId id = 1; id <= 3; id++)
		assert_int_equal(kit_count(k, id, origin, 1, VERDICT_COMMIT), commits);
	assert_int_equal(k->nodes[origin].failures, !commits);
	if (!commits)
	{
		assert_int_equal(k->nodes[origin].outcome, NODE_NOT_SENT);
		assert_int_equal(k->nodes[origin].reason, ND_NOTLEADER);
	}
	kit_assert_same(k);
	kit_free(k);
}

static void test_commits_in_its_term(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = kit_leader(k, 1);

	(void) state;
	propose_in_term(k, leader, term_of(k, leader));
	assert_outcome(k, leader, true);
}

static void test_is_not_sent_to_the_next_leader(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = kit_leader(k, 1);

	(void) state;
	cut_off(k, leader, true);
	propose_in_term(k, leader, term_of(k, leader));
	kit_tick(k, 5 * KIT_ELECTION);
	cut_off(k, leader, false);
	assert_outcome(k, leader, false);
}

static void test_is_refused_after_its_term(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = kit_leader(k, 1);
	uint64_t term = term_of(k, leader);

	(void) state;
	cut_off(k, leader, true);
	kit_tick(k, 5 * KIT_ELECTION);
	cut_off(k, leader, false);
	assert_int_not_equal(kit_leader(k, 1), 0);
	propose_in_term(k, leader, term);
	assert_outcome(k, leader, false);
}

/* The followers have stored the entry, but their leader never receives the acknowledgments. */
static void test_is_committed_by_the_next_leader(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = kit_leader(k, 1);

	(void) state;
	propose_in_term(k, leader, term_of(k, leader));
	while (node_work(k->nodes[leader].node))
		;
	for (NdNodeId id = 1; id <= 3; id++)
		if (id != leader)
			k->nodes[id].transport->ops->poll(k->nodes[id].transport);
	cut_off(k, leader, true);
	kit_tick(k, 5 * KIT_ELECTION);
	assert_int_equal(kit_count(k, leader, leader, 1, VERDICT_COMMIT), 0);
	cut_off(k, leader, false);
	assert_outcome(k, leader, true);
}

static void test_survives_a_leadership_transfer(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId leader = kit_leader(k, 1);
	uint64_t term = term_of(k, leader);

	(void) state;
	assert_int_equal(node_transfer(k->nodes[leader].node, 1, leader % 3 + 1), ND_OK);
	kit_tick(k, 2);
	assert_int_equal(term_of(k, leader), 0);
	propose_in_term(k, leader, term);
	assert_outcome(k, leader, true);
}

static void transfer(Kit *k, NdNodeId from, NdNodeId to)
{
	assert_int_equal(node_transfer(k->nodes[from].node, 1, to), ND_OK);
	kit_tick(k, 2);
	assert_int_not_equal(term_of(k, to), 0);
}

/* The entry commits under the next leader, but its origin delivers it only after more transfers. */
static void test_survives_later_transfers(void **state)
{
	Kit *k = kit_cluster(3, 1);
	NdNodeId origin = kit_leader(k, 1);
	NdNodeId other = origin % 3 + 1;
	uint64_t term = term_of(k, origin);

	(void) state;
	transfer(k, origin, other);
	k->nodes[origin].busy = true;
	assert_int_equal(kit_propose(k, other, 1, 1, 0, 2, DEADLINE_TICKS), ND_OK);
	kit_tick(k, 1);
	propose_in_term(k, origin, term);
	kit_tick(k, 1);
	transfer(k, other, origin);
	transfer(k, origin, other);
	k->nodes[origin].busy = false;
	assert_outcome(k, origin, true);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_commits_in_its_term),
		cmocka_unit_test(test_is_not_sent_to_the_next_leader),
		cmocka_unit_test(test_is_refused_after_its_term),
		cmocka_unit_test(test_is_committed_by_the_next_leader),
		cmocka_unit_test(test_survives_a_leadership_transfer),
		cmocka_unit_test(test_survives_later_transfers),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
