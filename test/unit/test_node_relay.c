/*
 * test_node_relay.c: relayed multi-group transactions (node/relay/relay.h) with the real driver, when
 * single messages are lost or come late, and while a cluster switches from epochs.
 *
 * Node 1 leads the sequencer, node 2 leads group 1 and node 3 leads group 2, so that every message
 * of the protocol crosses the network.
 */
#include "../../src/node/relay/relay.h"
#include "node_kit.h"

#define PATIENCE (40 * KIT_ELECTION)
#define RECORDS_MAX 256

typedef struct Record
{
	NdNodeId from;
	NdNodeId to;
	uint8_t data[200];
	size_t len;
} Record;

static Kit *kit;
static NodeMessageHandler real_handler;
static Record records[RECORDS_MAX];
static uint32_t record_count;
static bool loses[KIT_NODES + 1][UINT8_MAX + 1]; /* by receiver and kind */

#define WAIT_FOR(condition)                                                                        \
	for (int waited = 0; !(condition); waited++, kit_tick(kit, 1))                                 \
	assert_true(waited < PATIENCE)

static Node *node_of(NdNodeId id)
{
	return kit->nodes[id].node;
}

static void intercept_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Node *n = ctx;

	if (record_count < RECORDS_MAX && len <= sizeof(records[0].data))
	{
		records[record_count] = (Record){.from = from, .to = n->config.self, .len = len};
		memcpy(records[record_count++].data, data, len);
	}
	if (!loses[n->config.self][data[1]])
		real_handler(n, from, data, len);
}

/* Deliver the first `count` recorded messages of one kind again. */
static void replay_messages(RelayMessageKind kind, uint32_t count)
{
	for (const Record *r = records; r < records + count; r++)
		if (r->data[1] == kind)
			real_handler(node_of(r->to), r->from, r->data, r->len);
	kit_settle(kit);
}

static void move_leader(NdGroupId group, NdNodeId id)
{
	for (int i = 0; kit_leader(kit, group) != id; i++, kit_tick(kit, 1))
	{
		assert_true(i < PATIENCE);
		(void) node_transfer(node_of(kit_leader(kit, group)), group, id);
	}
}

static void start_cluster(void)
{
	kit = kit_sequencer_cluster(3, 2, NULL);
	move_leader(ND_GROUP_SEQUENCER, 1);
	move_leader(1, 2);
	move_leader(2, 3);
	WAIT_FOR(kit_epochs || sequencer_relays(node_sequencer(node_of(1))));
	kit_tick(kit, KIT_ELECTION);
	record_count = 0;
	memset(loses, 0, sizeof(loses));
	real_handler = node_of(1)->services[WIRE_SERVICE_RELAY].handler;
	for (NdNodeId id = 1; id <= 3; id++)
		node_message_set_handler(node_of(id), WIRE_SERVICE_RELAY, intercept_message, node_of(id));
}

static int free_cluster(void **state)
{
	(void) state;
	kit_free(kit);
	kit_epochs = false;
	return 0;
}

static void propose(NdNodeId at, uint64_t counter, uint64_t key)
{
	assert_int_equal(kit_propose_several(kit, at, counter, 0, key, NODE_NO_DEADLINE, 1, 2), ND_OK);
}

static uint32_t count_outcomes(NdNodeId at, NdNodeId origin, uint64_t counter, VerdictKind verdict)
{
	uint32_t parts;

	return kit_outcomes(kit, at, origin, counter, verdict, &parts);
}

static uint64_t last_index(NdGroupId group)
{
	return store_last_index(kit->nodes[2].store, group);
}

static uint64_t open_markers(NdGroupId group)
{
	return kit_status(kit, 2, group)->certifier.markers;
}

static void await_forgotten(void)
{
	WAIT_FOR(sequencer_unfinished(node_sequencer(node_of(2))) == 0 && open_markers(1) == 0 &&
			 open_markers(2) == 0);
}

/* MARKER, decision and OUTCOME. The decision is as small as an ID and a list of groups. */
static void a_commit_takes_three_rounds(void **state)
{
	uint64_t before[3];
	RaftEntry decision;
	uint32_t got;

	(void) state;
	start_cluster();
	for (NdGroupId g = 0; g <= 2; g++)
		before[g] = last_index(g > 0 ? g : ND_GROUP_SEQUENCER);
	propose(2, 1, 7);
	for (int i = 0; i < 5; i++)
		kit_settle(kit);
	assert_int_equal(count_outcomes(2, 2, 1, VERDICT_COMMIT), 1);
	assert_int_equal(last_index(1), before[1] + 2);
	assert_int_equal(last_index(2), before[2] + 2);
	assert_int_equal(last_index(ND_GROUP_SEQUENCER), before[0] + 1);
	assert_int_equal(store_entries(kit->nodes[2].store, ND_GROUP_SEQUENCER, before[0] + 1,
								   before[0] + 2, UINT32_MAX, &decision, 1, &got),
					 ND_OK);
	assert_in_range(decision.payload->len, 1, 32);
	nd_blob_unref(decision.payload);
}

static void the_earlier_of_two_conflicting_transactions_wins(void **state)
{
	(void) state;
	start_cluster();
	for (uint64_t counter = 1; counter <= 5; counter++)
	{
		propose(2, counter, counter);
		propose(3, counter, counter);
		WAIT_FOR(sequencer_decision(node_sequencer(node_of(1))) == 2 * counter);
		await_forgotten();
		assert_int_equal(count_outcomes(1, 2, counter, VERDICT_COMMIT) +
							 count_outcomes(1, 3, counter, VERDICT_COMMIT),
						 1);
	}
}

static void lost_messages_are_repeated(void **state)
{
	(void) state;
	start_cluster();
	loses[3][RELAY_APPEND] = loses[1][RELAY_VOTE] = true;
	propose(1, 1, 7);
	kit_tick(kit, 2);
	loses[3][RELAY_APPEND] = false;
	WAIT_FOR(open_markers(2) == 1);
	loses[3][RELAY_APPEND] = true;
	loses[1][RELAY_VOTE] = false;
	WAIT_FOR(open_markers(1) == 0 || sequencer_decision(node_sequencer(node_of(1))) == 1);
	kit_tick(kit, 2);
	assert_int_equal(count_outcomes(1, 1, 1, VERDICT_COMMIT), 0);
	loses[3][RELAY_APPEND] = false;
	WAIT_FOR(count_outcomes(1, 1, 1, VERDICT_COMMIT) == 1);
	await_forgotten();
}

/* Group 1 has its MARKER, and the only copy of group 2's part is lost with node 1. */
static void abandon_transaction(void)
{
	start_cluster();
	loses[3][RELAY_APPEND] = true;
	propose(1, 1, 7);
	WAIT_FOR(open_markers(1) == 1);
	kit_stop(kit, 1, true);
	loses[3][RELAY_APPEND] = false;
	WAIT_FOR(count_outcomes(2, 1, 1, VERDICT_ABORT_ELSEWHERE) == 2);
	await_forgotten();
}

static void an_abandoned_marker_releases_its_keys(void **state)
{
	(void) state;
	abandon_transaction();
	propose(2, 1, 7);
	WAIT_FOR(count_outcomes(2, 2, 1, VERDICT_COMMIT) == 1);
}

static void a_marker_after_its_outcome_is_refused(void **state)
{
	(void) state;
	abandon_transaction();
	replay_messages(RELAY_APPEND, record_count);
	kit_tick(kit, 2);
	assert_int_equal(kit_count(kit, 2, 1, 1, VERDICT_ABORT_CANCELLED), 1);
	assert_int_equal(kit_count(kit, 2, 1, 1, VERDICT_PREPARED), 1);
}

/* A second commit would have no MARKER, and the groups could never pass it. */
static void late_messages_decide_nothing(void **state)
{
	uint32_t count;

	(void) state;
	start_cluster();
	propose(1, 1, 7);
	WAIT_FOR(count_outcomes(1, 1, 1, VERDICT_COMMIT) == 1);
	await_forgotten();
	count = record_count;
	replay_messages(RELAY_VOTE, count);
	replay_messages(RELAY_APPEND, count);
	propose(1, 1, 7);
	kit_tick(kit, 6 * KIT_ELECTION);
	assert_int_equal(sequencer_decision(node_sequencer(node_of(1))), 1);
	assert_int_equal(count_outcomes(1, 1, 1, VERDICT_COMMIT), 1);
}

static void run_steps(uint32_t steps)
{
	for (uint32_t step = 0; step < 3 * steps; step++)
	{
		KitNode *n = &kit->nodes[1 + step % 3];

		n->transport->ops->poll(n->transport);
		node_work(n->node);
	}
}

static void upgrade_node(NdNodeId id)
{
	kit->config.formats.newest[WIRE_FORMAT_SEQUENCER_ENTRY] = 0;
	kit_stop(kit, id, false);
	kit_start(kit, id);
}

/* Node 2 proposes at every step, so that the switch finds transactions in all stages. */
static void a_cluster_switches_under_load(void **state)
{
	(void) state;
	for (uint32_t steps = 1; steps <= 4; steps++)
	{
		uint64_t counter = 0;
		bool had_both = false;

		if (steps > 1)
			kit_free(kit);
		kit_epochs = true;
		start_cluster();
		upgrade_node(2);
		upgrade_node(1);
		kit_tick(kit, 6 * KIT_ELECTION);
		assert_false(sequencer_relays(node_sequencer(node_of(2))));
		upgrade_node(3);
		for (int after = 0; after < 10; after += sequencer_relays(node_sequencer(node_of(2))))
		{
			assert_true(++counter < PATIENCE);
			propose(2, counter, counter);
			for (NdNodeId id = 1; id <= 3; id++)
				node_tick(node_of(id));
			run_steps(steps);
			had_both |= sequencer_relays(node_sequencer(node_of(2))) &&
						sequencer_floor(node_sequencer(node_of(2))) > 0;
		}
		assert_true(had_both);
		for (uint64_t c = 1; c <= counter; c++)
			WAIT_FOR(count_outcomes(2, 2, c, VERDICT_COMMIT) == 1);
		await_forgotten();
		kit_assert_same(kit);
	}
}

#define TEST(name) cmocka_unit_test_teardown(name, free_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_commit_takes_three_rounds),
		TEST(the_earlier_of_two_conflicting_transactions_wins),
		TEST(lost_messages_are_repeated),
		TEST(an_abandoned_marker_releases_its_keys),
		TEST(a_marker_after_its_outcome_is_refused),
		TEST(late_messages_decide_nothing),
		TEST(a_cluster_switches_under_load),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
