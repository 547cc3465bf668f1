/*
 * test_raft_rounds.c: the round trips that reads and commits take, and the safety of the shortcuts:
 * overlapping rounds (readindex.c), offers (offer.c) and the last round of a transfer (handover.c).
 *
 * Node 1 leads. hop() delivers the messages that are in flight, so two hops are one round trip.
 */
#include "../../src/core/raft/raft_internal.h"
#include "nomem_kit.h"
#include "raft_one.h"

#define LEASE_US 200000

static uint64_t now_us;

static uint64_t clock_us(void *ctx)
{
	(void) ctx;
	return now_us;
}

static Raft *raft(NdNodeId id)
{
	return h->nodes[id].raft;
}

static uint64_t commit_of(NdNodeId id)
{
	return status_of(id).commit;
}

static void hop(uint32_t count)
{
	while (count-- > 0)
	{
		h_settle(h);
		for (uint32_t n = h->n_net; n > 0; n--)
		{
			RaftMessage m = h_take(h, 0);

			h_step(h, &m);
		}
		h_settle(h);
	}
}

static void start_cluster(uint32_t voters)
{
	h->config.frugal = h->config.confirm_handover = true;
	h->config.lease_us = LEASE_US;
	h->config.clock_us = clock_us;
	now_us = 1;
	h_cluster(h, voters);
	h->majority = voters / 2 + 1;
	now_us += LEASE_US;
	lead(1);
	h_run(h, 2);
	for (NdNodeId id = 1; id <= voters; id++)
		raft_allow_offers(raft(id), true);
}

/* A proposal of this follower reaches its leader. Returns its index. */
static uint64_t forward(NdNodeId follower, NdNodeId leader)
{
	assert_int_equal(h_propose(h, leader, "entry"), ND_OK);
	raft_commit_wanted(raft(leader), follower);
	h_settle(h);
	return status_of(leader).last_index;
}

/* Node 2 commits an entry, and its acknowledgment is still in flight. */
static uint64_t commit_on_follower(void)
{
	uint64_t index = forward(2, 1);

	h_deliver(h, 1, 2);
	assert_int_equal(commit_of(2), index);
	assert_int_equal(commit_of(1), index - 1);
	return index;
}

static void begin_read(NdNodeId id, uint64_t context)
{
	assert_int_equal(raft_read_index(raft(id), context), ND_OK);
	h_settle(h);
}

static void expect_read(NdNodeId id, uint64_t index)
{
	assert_int_equal(h->nodes[id].n_reads, 1);
	assert_false(h->nodes[id].reads[0].lost);
	assert_int_equal(h->nodes[id].reads[0].index, index);
	h->nodes[id].n_reads = 0;
}

static void flush(NdNodeId id)
{
	h->nodes[id].autoflush = true;
	h_settle(h);
}

static void test_read_does_not_wait_for_an_open_round(void **state)
{
	(void) state;
	start_cluster(3);
	begin_read(1, 1);
	hop(1);
	begin_read(1, 2);
	hop(1);
	expect_read(1, commit_of(1));
	hop(1);
	expect_read(1, commit_of(1));
}

static void test_only_a_timed_heartbeat_checks_for_lost_appends(void **state)
{
	(void) state;
	start_cluster(3);
	assert_int_equal(h_propose(h, 1, "entry"), ND_OK);
	h_settle(h);
	assert_int_equal(h_drop(h, 1, 2) + h_drop(h, 1, 3), 2);
	begin_read(1, 1);
	hop(2);
	expect_read(1, commit_of(1));
	assert_int_equal(h->n_net, 0);
	h_run(h, h->config.heartbeat_ticks + 1);
	assert_int_equal(commit_of(1), status_of(1).last_index);
}

static void test_commit_message_gets_no_reply(void **state)
{
	(void) state;
	start_cluster(3);
	assert_int_equal(h_propose(h, 1, "entry"), ND_OK);
	hop(2);
	raft_tell_commit(raft(1));
	hop(1);
	assert_int_equal(commit_of(2), status_of(1).last_index);
	assert_int_equal(commit_of(3), status_of(1).last_index);
	assert_int_equal(h->n_net, 0);
}

static void test_offer_replaces_the_commit_message(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	index = forward(2, 1);
	assert_int_equal(h->n_net, 3); /* two APPENDs and the offer */
	hop(1);
	assert_int_equal(commit_of(2), index);
	assert_int_equal(h->n_net, 2); /* two acknowledgments */
	hop(1);
	assert_int_equal(commit_of(1), index);
	assert_int_equal(h->n_net, 0);
}

static void test_no_offer_for_the_leaders_own_entry(void **state)
{
	(void) state;
	start_cluster(3);
	h_propose(h, 1, "own");
	h_settle(h);
	assert_int_equal(h->n_net, 2);
	assert_true(raft_commit_covers(raft(1)));
}

static void test_no_offer_unless_allowed(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	raft_allow_offers(raft(1), false);
	index = forward(2, 1);
	hop(2);
	assert_int_equal(commit_of(2), index - 1);
	hop(1);
	assert_int_equal(commit_of(2), index);
}

static void test_offer_needs_both_flushes(void **state)
{
	(void) state;
	start_cluster(3);
	h_isolate(h, 3, true);
	for (NdNodeId slow = 1; slow <= 2; slow++)
	{
		uint64_t index;

		h->nodes[slow].autoflush = false;
		index = forward(2, 1);
		h_deliver(h, 1, 2);
		assert_int_equal(commit_of(2), index - 1);
		h_drop(h, 2, 1);
		flush(slow);
		h_deliver(h, 1, 2);
		assert_int_equal(commit_of(2), index);
		h_run(h, 2);
	}
}

static void test_no_offer_without_a_quorum(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(5);
	index = forward(2, 1);
	h_deliver(h, 1, 2);
	assert_int_equal(commit_of(2), index - 1);
}

static void test_no_offer_during_a_configuration_change(void **state)
{
	RaftConfiguration next;
	uint64_t index;

	(void) state;
	start_cluster(3);
	raft_configuration_copy(&next, raft_configuration(raft(1)));
	h_member(&next, 4, RAFT_LEARNER);
	assert_int_equal(raft_propose_configuration(raft(1), &next, &index), ND_OK);
	forward(2, 1);
	h_deliver(h, 1, 2);
	assert_int_equal(commit_of(2), index - 1);
}

static void test_no_offer_while_an_earlier_lease_runs(void **state)
{
	uint64_t before;

	(void) state;
	start_cluster(3);
	raft_want_lease(raft(1), true);
	h_run(h, 1);
	h_isolate(h, 1, true);
	lead(2);
	before = commit_of(3);
	forward(3, 2);
	h_pump(h);
	assert_true(raft_lease(raft(1)) > now_us);
	assert_int_equal(commit_of(3), before);
}

static void test_offer_ends_with_its_term(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	h->nodes[2].autoflush = false;
	forward(2, 1);
	index = forward(2, 1);
	h_deliver(h, 1, 2);
	h_drop(h, 0, 0);
	h_isolate(h, 1, true);
	h_stand(h, 3);
	hop(3); /* node 2 votes by its durable log, which lacks the entries */
	flush(2);
	assert_int_equal(commit_of(2), index - 2);
	h_run(h, 2);
	assert_int_equal(status_of(3).state, RAFT_LEADER);
}

static void test_lost_offer_is_repaired_by_a_tick(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	h->nodes[1].autoflush = false;
	index = forward(2, 1);
	h_deliver(h, 1, 2);
	flush(1);
	assert_int_equal(h_drop(h, 1, 2), 1);
	h_pump(h);
	h_run(h, 1);
	assert_int_equal(commit_of(2), index);
}

static void test_leader_read_covers_the_offer(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	h->nodes[3].autoflush = false;
	index = commit_on_follower();
	h_cut(h, 1, 2, true);
	h_drop(h, 2, 1);
	begin_read(1, 1);
	h_run(h, 1); /* node 3 confirms the round, but the entry is not committed here */
	assert_int_equal(h->nodes[1].n_reads, 0);
	flush(3);
	h_pump(h);
	expect_read(1, index);
}

static void test_follower_read_covers_the_offer_in_one_round_trip(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	index = commit_on_follower();
	raft_allow_offers(raft(1), false);
	begin_read(3, 1);
	h_deliver(h, 3, 1);
	h_deliver(h, 1, 3);
	assert_int_equal(commit_of(1), index - 1);
	assert_int_equal(commit_of(3), index);
	expect_read(3, index);
}

static void test_lagging_follower_gets_a_committed_index(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(3);
	h->nodes[3].autoflush = false;
	index = commit_on_follower();
	begin_read(3, 1);
	h_deliver(h, 3, 1);
	h_pump(h);
	assert_int_equal(h->nodes[3].n_reads, 0);
	h_tick(h, 3, 2);
	h_pump(h);
	expect_read(3, index);
}

static void test_offer_suspends_reads_without_a_round(void **state)
{
	(void) state;
	start_cluster(3);
	raft_want_lease(raft(1), true);
	h_run(h, 1);
	commit_on_follower();
	assert_int_equal(raft_lease(raft(1)), 0);
	assert_false(raft_commit_covers(raft(1)));
	h_deliver(h, 2, 1);
	assert_true(raft_lease(raft(1)) > now_us);
	assert_true(raft_commit_covers(raft(1)));
}

static void test_transfer_validates_the_term(void **state)
{
	uint64_t term;

	(void) state;
	start_cluster(5);
	term = status_of(1).term;
	assert_int_equal(raft_transfer(raft(1), 2), ND_OK);
	assert_false(raft_commit_covers(raft(1)));
	h_pump(h);
	assert_int_equal(status_of(2).state, RAFT_LEADER);
	assert_int_equal(raft_handed_over(raft(1)), term);
}

static void test_deposed_leader_does_not_hand_over(void **state)
{
	(void) state;
	start_cluster(3);
	h_isolate(h, 1, true);
	lead(2);
	assert_true(raft_commit_covers(raft(1))); /* wrong, and node 1 cannot know it */
	assert_int_equal(raft_transfer(raft(1), 3), ND_OK);
	h_isolate(h, 1, false);
	h_run(h, 2);
	assert_int_equal(status_of(1).state, RAFT_FOLLOWER);
	assert_int_equal(raft_handed_over(raft(1)), 0);
}

static void test_abandoned_transfer_validates_nothing(void **state)
{
	(void) state;
	start_cluster(3);
	h_isolate(h, 2, true);
	assert_int_equal(raft_transfer(raft(1), 2), ND_OK);
	h_run(h, h->config.election_ticks);
	assert_true(raft_commit_covers(raft(1)));
	h_isolate(h, 2, false);
	h_isolate(h, 1, true);
	lead(3);
	h_isolate(h, 1, false);
	h_run(h, 2);
	assert_int_equal(status_of(1).state, RAFT_FOLLOWER);
	assert_int_equal(raft_handed_over(raft(1)), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

/* The leader's next update finds its message queue full, and has no memory to enlarge it. */
static void update_without_memory(void)
{
	RaftMessage filler;

	nomem_fail(1, NOMEM_ALL);
	do
		filler = raft__message(raft(1), RAFT_MSG_HEARTBEAT, 3);
	while (raft__send(raft(1), &filler));
	h_settle(h);
	nomem_fail(0, 0);
	h_drop(h, 1, 3);
	assert_null(h_find(h, RAFT_MSG_APPEND, 1, 2));
}

static void test_offer_without_memory_is_not_recorded(void **state)
{
	(void) state;
	start_cluster(3);
	assert_int_equal(h_propose(h, 1, "entry"), ND_OK);
	hop(1);
	raft_commit_wanted(raft(1), 2);
	update_without_memory();
	assert_int_equal(raft(1)->offered, 0);
	hop(2);
	assert_int_equal(commit_of(2), status_of(1).last_index);
}

static void test_commit_message_without_memory_is_retried(void **state)
{
	(void) state;
	start_cluster(3);
	assert_int_equal(h_propose(h, 1, "entry"), ND_OK);
	hop(2);
	raft_commit_wanted(raft(1), 2);
	update_without_memory();
	assert_true(raft(1)->send_retry);
	assert_int_equal(commit_of(2), commit_of(1) - 1);
	h_run(h, 1);
	assert_int_equal(commit_of(2), commit_of(1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_read_does_not_wait_for_an_open_round),
		TEST(test_only_a_timed_heartbeat_checks_for_lost_appends),
		TEST(test_commit_message_gets_no_reply),
		TEST(test_offer_replaces_the_commit_message),
		TEST(test_no_offer_for_the_leaders_own_entry),
		TEST(test_no_offer_unless_allowed),
		TEST(test_offer_needs_both_flushes),
		TEST(test_no_offer_without_a_quorum),
		TEST(test_no_offer_during_a_configuration_change),
		TEST(test_no_offer_while_an_earlier_lease_runs),
		TEST(test_offer_ends_with_its_term),
		TEST(test_lost_offer_is_repaired_by_a_tick),
		TEST(test_leader_read_covers_the_offer),
		TEST(test_follower_read_covers_the_offer_in_one_round_trip),
		TEST(test_lagging_follower_gets_a_committed_index),
		TEST(test_offer_suspends_reads_without_a_round),
		TEST(test_transfer_validates_the_term),
		TEST(test_deposed_leader_does_not_hand_over),
		TEST(test_abandoned_transfer_validates_nothing),
		TEST(test_offer_without_memory_is_not_recorded),
		TEST(test_commit_message_without_memory_is_retried),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
