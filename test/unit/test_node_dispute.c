/*
 * test_node_dispute.c: how the driver handles entries that some hosts cannot apply.
 *
 * The tests check which nodes are asked and what is decided. A node that was down, restarts or
 * joins must learn the decision before it receives the entry. The nodes follow the rule of
 * release 0.6 until upgrade() is called.
 */
#include "node_kit.h"

#include "../../src/node/dispute_part.h"

#define NO NODE_NO_DEADLINE
#define LONG (20 * KIT_ELECTION)

/* A transaction of node 1 in group 1 that commits; returns its index. */
static uint64_t commit(Kit *k, uint64_t counter)
{
	assert_int_equal(kit_propose(k, 1, 1, counter, 0, 100 + counter, NO), ND_OK);
	for (int t = 0; t < LONG && kit_count(k, 1, 1, counter, VERDICT_COMMIT) == 0; t++)
		kit_tick(k, 1);
	for (uint32_t i = 0; i < k->nodes[1].n_seen; i++)
		if (k->nodes[1].seen[i].has_header && k->nodes[1].seen[i].txn.counter == counter)
			return k->nodes[1].seen[i].index;
	fail_msg("transaction %d does not commit", (int) counter);
	return 0;
}

static Kit *ready(uint32_t n_nodes)
{
	Kit *k = kit_cluster(n_nodes, 1);

	assert_int_not_equal(kit_leader(k, 0), 0);
	assert_int_not_equal(kit_leader(k, 1), 0);
	kit_tick(k, 4 * KIT_ELECTION);
	return k;
}

static void cut_off(Kit *k, NdNodeId id, bool cut)
{
	for (NdNodeId other = 1; other <= 5; other++)
		if (other != id)
			assert_int_equal(loopback_cut(k->hub, id, other, cut), ND_OK);
}

static TxnId txn_of(uint64_t counter)
{
	return (TxnId){1, 1, counter};
}

static NodeDisputed cannot(Kit *k, NdNodeId id, uint64_t counter, uint64_t index)
{
	const DisputePart part = {1, index};

	return node_cannot_apply(k->nodes[id].node, txn_of(counter), &part, 1, "test");
}

/* Until the driver tells something else than `not`. */
static NodeDisputed wait_not(Kit *k, NdNodeId id, uint64_t counter, uint64_t index,
							 NodeDisputed not )
{
	NodeDisputed answer = not ;

	for (int t = 0; t < LONG && answer == not ; t++)
	{
		kit_tick(k, 1);
		answer = cannot(k, id, counter, index);
	}
	return answer;
}

/* Nodes from `first` on say that they cannot, until they are told what is. */
static void nobody_waits(Kit *k, NdNodeId first, NdNodeId last, uint64_t counter, uint64_t index,
						 NodeDisputed outcome)
{
	bool open = true;

	for (int t = 0; t < LONG && open; t++)
	{
		open = false;
		kit_tick(k, 1);
		for (NdNodeId id = first; id <= last; id++)
			open |= cannot(k, id, counter, index) < NODE_DISPUTED_STANDS;
	}
	for (NdNodeId id = first; id <= last; id++)
		assert_int_equal(cannot(k, id, counter, index), outcome);
}

/* When a node got the entry, how many outcomes had its host heard? */
static uint32_t knew(Kit *k, NdNodeId id, uint64_t index)
{
	for (uint32_t i = 0; i < k->nodes[id].n_seen; i++)
		if (k->nodes[id].seen[i].group == 1 && k->nodes[id].seen[i].index == index)
			return k->nodes[id].seen[i].outcomes;
	return UINT32_MAX;
}

static void most_cannot(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);

	(void) state;
	k->nodes[1].holds[1] = index;
	nobody_waits(k, 2, 3, 1, index, NODE_DISPUTED_VOIDED);
	kit_tick(k, 2 * KIT_ELECTION);
	for (NdNodeId id = 1; id <= 3; id++)
	{
		assert_int_equal(k->nodes[id].outcomes, 1);
		assert_int_equal(k->nodes[id].outcome_was, DISPUTE_VOIDED);
		assert_int_equal(txnid_compare(k->nodes[id].outcome_txn, txn_of(1)), 0);
	}

	/* A restarted node knows the decision before it receives the entry again. */
	kit_stop(k, 2, true);
	kit_start(k, 2);
	kit_tick(k, LONG);
	assert_int_equal(knew(k, 2, index), 1);
	kit_assert_same(k);
	kit_free(k);
}

static void one_cannot(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);

	(void) state;
	k->nodes[1].holds[1] = k->nodes[3].holds[1] = index;
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_WAIT);
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_WAIT), NODE_DISPUTED_STANDS);
	kit_free(k);

	/* of two one: what was committed stands */
	k = ready(2);
	index = commit(k, 1);
	k->nodes[1].holds[1] = index;
	nobody_waits(k, 2, 2, 1, index, NODE_DISPUTED_STANDS);
	kit_free(k);
}

/* Before the others are asked, a while is for trying. */
static void not_at_once(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);

	(void) state;
	for (int t = 0; t < 4 * KIT_ELECTION; t++)
	{
		assert_int_equal(cannot(k, 2, 1, index), NODE_DISPUTED_TRY);
		kit_tick(k, 1);
	}
	assert_int_equal(cannot(k, 2, 1, index), NODE_DISPUTED_WAIT);
	kit_free(k);
}

static void taken_back(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);
	NodeDisputed answer = NODE_DISPUTED_WAIT;

	(void) state;
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_WAIT);
	for (int t = 0; t < LONG && answer == NODE_DISPUTED_WAIT; t++)
	{
		answer = node_try_again(k->nodes[2].node, txn_of(1));
		kit_tick(k, 1);
	}
	assert_int_equal(answer, NODE_DISPUTED_TRY);
	/* now one more that cannot is not a majority */
	assert_int_equal(wait_not(k, 3, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_WAIT);
	kit_tick(k, LONG);
	assert_int_equal(cannot(k, 3, 1, index), NODE_DISPUTED_WAIT);
	/* it can, after all */
	k->nodes[1].holds[1] = k->nodes[2].holds[1] = index;
	assert_int_equal(wait_not(k, 3, 1, index, NODE_DISPUTED_WAIT), NODE_DISPUTED_STANDS);
	kit_free(k);
}

/* A node that said CANNOT and restarts gets the entry when it has taken that back, or never. */
static void a_restart_forgets_nothing(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);
	const Dispute *d;

	(void) state;
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_WAIT);
	kit_tick(k, 2 * KIT_ELECTION);
	assert_int_equal(disputes_count(node_disputes(k->nodes[1].node)), 1);
	kit_stop(k, 2, true);
	kit_start(k, 2);
	for (int t = 0; t < LONG && knew(k, 2, index) == UINT32_MAX; t++)
	{
		d = disputes_find(node_disputes(k->nodes[1].node), txn_of(1));
		if (dispute_opinion(d, 2)->says == DISPUTE_CANNOT)
			assert_int_equal(knew(k, 2, index), UINT32_MAX);
		kit_tick(k, 1);
	}
	assert_int_equal(knew(k, 2, index), 0);
	d = disputes_find(node_disputes(k->nodes[2].node), txn_of(1));
	assert_int_equal(dispute_opinion(d, 2)->says, DISPUTE_TRIES);
	kit_free(k);
}

/* A node that was cut off, and one that was only slow to read, hear of it first. */
static void who_was_away(void **state)
{
	Kit *k = ready(5);
	uint64_t index;

	(void) state;
	if (kit_leader(k, 0) == 5 || kit_leader(k, 1) == 5)
	{
		(void) node_transfer(k->nodes[5].node, 0, 2);
		(void) node_transfer(k->nodes[5].node, 1, 2);
		kit_tick(k, 2 * KIT_ELECTION);
	}
	cut_off(k, 5, true);
	kit_tick(k, KIT_ELECTION);
	index = commit(k, 1);
	k->nodes[1].holds[1] = index;
	nobody_waits(k, 2, 4, 1, index, NODE_DISPUTED_VOIDED);
	for (uint64_t c = 2; c < 40; c++)
		(void) commit(k, c);
	assert_int_equal(knew(k, 5, index), UINT32_MAX);
	cut_off(k, 5, false);
	kit_tick(k, LONG);
	assert_int_equal(knew(k, 5, index), 1);
	kit_assert_same(k);
	kit_free(k);
}

/* Who applies nothing more in this life says what most others say, and is in nobody's way. */
static void who_has_ended(void **state)
{
	Kit *k = ready(4);
	uint64_t index = commit(k, 1);
	const Dispute *d;

	(void) state;
	node_set_ended(k->nodes[4].node);
	k->nodes[1].holds[1] = index;
	/* of the three others one cannot, then two */
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_WAIT);
	kit_tick(k, LONG);
	d = disputes_find(node_disputes(k->nodes[1].node), txn_of(1));
	assert_null(dispute_opinion(d, 4));
	nobody_waits(k, 2, 3, 1, index, NODE_DISPUTED_VOIDED);
	kit_free(k);
}

/* A member of the first release: nothing is written that it cannot read. */
static void an_older_member(void **state)
{
	Kit *k = kit_cluster(3, 1);
	uint64_t index;

	(void) state;
	kit_settle(k);
	kit_stop(k, 3, false);
	k->config.formats.newest[WIRE_FORMAT_ENTRY] = 3;
	kit_start(k, 3);
	k->config.formats.newest[WIRE_FORMAT_ENTRY] = 0;
	kit_tick(k, LONG);
	index = commit(k, 1);
	assert_int_equal(wait_not(k, 2, 1, index, NODE_DISPUTED_TRY), NODE_DISPUTED_STANDS);
	assert_int_equal(disputes_count(node_disputes(k->nodes[2].node)), 0);
	kit_free(k);
}

static void upgrade(Kit *k, NdNodeId first, NdNodeId last)
{
	k->config.formats.newest[WIRE_FORMAT_ROWS] = WIRE_ROWS_FORMAT;
	for (NdNodeId id = first; id <= last; id++)
	{
		kit_stop(k, id, false);
		kit_start(k, id);
		kit_tick(k, LONG);
	}
}

static NodeDiscard discard(Kit *k, NdNodeId id, uint64_t counter, uint64_t index, bool propose)
{
	const DisputePart part = {1, index};

	return node_discard(k->nodes[id].node, txn_of(counter), false, &part, 1, propose);
}

static void keep_failing(Kit *k, uint64_t counter, uint64_t index)
{
	for (int t = 0; t < 2 * LONG; t++)
	{
		kit_tick(k, 1);
		for (NdNodeId id = 2; id <= 3; id++)
			assert_int_equal(cannot(k, id, counter, index), NODE_DISPUTED_TRY);
	}
}

static void after_an_upgrade_only_a_discard_voids(void **state)
{
	Kit *k = ready(3);
	uint64_t voted = commit(k, 1);
	uint64_t index = commit(k, 2);

	(void) state;
	upgrade(k, 2, 3);
	assert_int_equal(discard(k, 2, 1, voted, true), NODE_DISCARD_OLD_RULE);
	nobody_waits(k, 2, 3, 1, voted, NODE_DISPUTED_VOIDED);
	upgrade(k, 1, 1);
	assert_int_equal(discard(k, 2, 2, index, true), NODE_DISCARD_UNCONFIRMED);
	keep_failing(k, 2, index);
	assert_int_equal(discard(k, 2, 2, index, false), NODE_DISCARD_POSSIBLE);

	/* A replay of the log applies each rule to its own part. */
	upgrade(k, 3, 3);
	keep_failing(k, 2, index);
	for (NdNodeId id = 1; id <= 3; id++)
		assert_int_equal(k->nodes[id].outcomes, 1);

	/* The first request is lost. */
	cut_off(k, 2, true);
	assert_int_equal(discard(k, 2, 2, index, true), NODE_DISCARD_POSSIBLE);
	kit_tick(k, LONG);
	cut_off(k, 2, false);
	for (int t = 0; t < LONG && discard(k, 2, 2, index, true) != NODE_DISCARD_DONE; t++)
		kit_tick(k, 1);
	kit_stop(k, 3, true);
	kit_start(k, 3);
	kit_tick(k, LONG);
	for (NdNodeId id = 1; id <= 3; id++)
	{
		assert_int_equal(k->nodes[id].outcomes, 2);
		assert_int_equal(k->nodes[id].outcome_was, DISPUTE_VOIDED);
	}
	kit_free(k);
}

static void a_repaired_node_makes_the_entry_stand(void **state)
{
	Kit *k = ready(3);
	uint64_t index = commit(k, 1);

	(void) state;
	upgrade(k, 1, 3);
	k->nodes[1].holds[1] = index;
	keep_failing(k, 1, index);
	k->nodes[3].holds[1] = index;
	nobody_waits(k, 2, 2, 1, index, NODE_DISPUTED_STANDS);
	assert_int_equal(discard(k, 2, 1, index, true), NODE_DISCARD_APPLIED);
	kit_free(k);
}

/* The origin is lost, so neither entry would have a majority without the other node's report. */
static void nodes_that_are_stuck_at_different_entries_can_discard(void **state)
{
	Kit *k = ready(3);
	uint64_t index[] = {0, commit(k, 1), 0};

	(void) state;
	index[2] = commit(k, 2);
	upgrade(k, 1, 3);
	kit_stop(k, 1, true);
	for (int t = 0; t < 2 * LONG; t++)
	{
		kit_tick(k, 1);
		assert_int_equal(cannot(k, 2, 1, index[1]), NODE_DISPUTED_TRY);
		assert_int_equal(cannot(k, 3, 2, index[2]), NODE_DISPUTED_TRY);
	}
	assert_int_equal(k->nodes[2].outcomes, 0);
	assert_int_equal(discard(k, 3, 2, index[2], false), NODE_DISCARD_POSSIBLE);
	assert_int_equal(discard(k, 2, 1, index[1], true), NODE_DISCARD_POSSIBLE);

	/* Node 2 can now try the other entry, so it no longer counts against it. */
	kit_tick(k, LONG);
	assert_int_equal(discard(k, 2, 1, index[1], false), NODE_DISCARD_DONE);
	assert_int_equal(discard(k, 3, 2, index[2], false), NODE_DISCARD_UNCONFIRMED);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(most_cannot),
		cmocka_unit_test(one_cannot),
		cmocka_unit_test(not_at_once),
		cmocka_unit_test(taken_back),
		cmocka_unit_test(a_restart_forgets_nothing),
		cmocka_unit_test(who_was_away),
		cmocka_unit_test(who_has_ended),
		cmocka_unit_test(an_older_member),
		cmocka_unit_test(after_an_upgrade_only_a_discard_voids),
		cmocka_unit_test(a_repaired_node_makes_the_entry_stand),
		cmocka_unit_test(nodes_that_are_stuck_at_different_entries_can_discard),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
