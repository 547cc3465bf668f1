/*
 * test_locks_deadlock.c: which cycles of waits get a victim, and which process it is.
 */
#include "locks_kit.h"

#include "core/locks/locks_internal.h"

static LockWait *add_wait(uint32_t pid, uint32_t age_ms, uint32_t timeout_ms)
{
	KitNode *node = &kit.nodes[pid / 10];

	node->waits[node->wait_count] =
		(LockWait){.pid = pid, .id = pid, .age_ms = age_ms, .timeout_ms = timeout_ms};
	return &node->waits[node->wait_count++];
}

static LockEdge *add_edge(uint32_t waiter, uint32_t blocker, uint8_t flags)
{
	KitNode *node = &kit.nodes[blocker / 10];

	node->edges[node->edge_count] = (LockEdge){.waiter_node = waiter / 10,
											   .waiter_pid = waiter,
											   .blocker_node = blocker / 10,
											   .blocker_pid = blocker,
											   .flags = flags};
	return &node->edges[node->edge_count++];
}

static const char *check(void)
{
	(void) kit_events();
	locks_check_deadlocks(locks_of(21));
	return kit_events();
}

#define expect_verdicts(text) assert_string_equal(check(), text)

/* 21 and 31 wait for each other, in two groups that have different leaders. */
static void cross_locks(uint8_t flags)
{
	kit_elect(2, 3);
	ask(21, 5, UPDATE, flags);
	ask_in(2, 31, (LockSpec){KIT_TABLE, 6, .mode = UPDATE});
	kit_run();
	ask(31, 5, UPDATE, 0);
	ask_in(2, 21, (LockSpec){KIT_TABLE, 6, .mode = UPDATE});
	kit_run();
}

static void the_first_check_that_sees_the_cycle_fails(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 500, 1000);
	expect_verdicts("victim 21");
}

static void a_check_that_came_before_the_cycle_does_not_count(void **state)
{
	LockWait *newer = add_wait(31, 500, 1000);

	(void) state;
	cross_locks(0);
	add_wait(21, 5000, 1000);
	expect_verdicts("");
	newer->age_ms = 1000;
	expect_verdicts("victim 31");
}

/* 21 and 31 each hold one table, and queue behind a request for the other one. */
static void the_oldest_waiter_passes_a_queue(void **state)
{
	LockWait *first = add_wait(21, 100, 1000);

	(void) state;
	add_wait(31, 200, 1000);
	add_wait(22, 400, 1000)->number = 1;
	add_wait(32, 400, 1000)->number = 1;
	add_edge(22, 21, 0);
	add_edge(32, 31, 0);
	add_edge(21, 32, 0)->blocker_number = 1;
	add_edge(31, 22, 0)->blocker_number = 1;
	expect_verdicts("restart 22");
	first->age_ms = 300;
	expect_verdicts("restart 32");
}

static void a_preferred_wait_fails_last(void **state)
{
	LockWait *other = add_wait(21, 5000, 3600000);
	LockWait *preferred = add_wait(31, 2000, LOCKS_PREFERRED);

	(void) state;
	cross_locks(0);
	expect_verdicts("");
	other->timeout_ms = 1000;
	expect_verdicts("victim 21");

	*other = (LockWait){.pid = 21, .id = 121, .age_ms = 5000, .timeout_ms = 3600000};
	preferred->age_ms = LOCKS_PREFERRED_TIMEOUT_MS;
	expect_verdicts("victim 31");
}

static void a_yielding_wait_fails_at_once_and_alone(void **state)
{
	LockWait *other;

	(void) state;
	cross_locks(0);
	add_wait(31, 5000, LOCKS_YIELDING);
	expect_verdicts("");
	other = add_wait(21, 10, 1000);
	expect_verdicts("victim 31");
	other->age_ms = 1000;
	expect_verdicts("victim 31");
}

static void a_wait_that_can_start_again_yields_first(void **state)
{
	LockWait *first = add_wait(21, 10, LOCKS_YIELDING);
	LockWait *second = add_wait(31, 10, LOCKS_YIELDING);

	(void) state;
	cross_locks(0);
	first->kind = LOCKS_KIND_OTHER;
	expect_verdicts("victim 31");
	second->timeout_ms = 1000;
	expect_verdicts("victim 21");
}

static void a_waiter_on_any_node_can_be_named_by_its_alias(void **state)
{
	LockEdge *edge = add_edge(21, 31, 0);
	LockWait *wait = add_wait(21, 1100, 1000);

	(void) state;
	add_wait(31, 1050, 1000);
	add_edge(31, 21, 0);
	edge->waiter_pid = 0;
	edge->waiter_alias = wait->alias = 77;
	edge->waiter_node = 1;
	expect_verdicts("");
	edge->waiter_node = 0;
	expect_verdicts("victim 21");
}

static void a_shorter_timeout_fails_first_and_alone(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 900, 10);
	expect_verdicts("victim 31");

	/* The verdict may have been lost. It is repeated, although the ages now favor the other. */
	kit.nodes[2].waits[0].age_ms = 1900;
	kit.nodes[3].waits[0].age_ms = 901;
	expect_verdicts("victim 31");
}

static void each_cycle_has_one_victim_and_bystanders_have_none(void **state)
{
	(void) state;
	add_wait(11, 1300, 1000);
	add_wait(21, 1200, 1000);
	add_wait(31, 1100, 1000);
	add_edge(11, 21, 0);
	add_edge(21, 31, 0);
	add_edge(31, 11, 0);
	add_wait(12, 1000, 1000);
	add_wait(22, 1050, 1000);
	add_edge(12, 22, 0);
	add_edge(22, 12, 0);
	add_wait(33, 1900, 1000);
	add_edge(33, 11, 0);
	expect_verdicts("victim 22; victim 11");
}

static void begin_another_wait(KitMessage message)
{
	kit.nodes[3].waits[0].id += message.from == 3 && message.data[0] == MESSAGE_REPORT;
	kit_post(message);
}

static void both_rounds_must_show_the_same_waits(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 1100, 1000);
	kit.route = begin_another_wait;
	expect_verdicts("");
}

static void delay_session_of_node_2(KitMessage message)
{
	message.due_ms += message.from == 2 && message.to == 3;
	kit_post(message);
}

static void a_release_that_is_late_makes_no_cycle(void **state)
{
	(void) state;
	cross_locks(0);
	kit.route = delay_session_of_node_2;
	locks_release(locks_of(21), 2, 21, 2, 2, 0);
	add_wait(21, 1100, 1000); /* for something else */
	add_wait(31, 1100, 1000);
	expect_verdicts("");
}

static void a_committing_holder_is_in_no_cycle(void **state)
{
	(void) state;
	cross_locks(0);
	locks_committing(locks_of(21), 1, 21, 21);
	add_wait(21, 1100, 1000);
	add_wait(31, 1100, 1000);
	expect_verdicts("");
}

static void a_local_cycle_is_left_to_postgresql_for_a_while(void **state)
{
	LockWait *first = add_wait(21, 1100, 1000);

	(void) state;
	add_wait(22, 1050, 1000);
	add_edge(21, 22, LOCKS_EDGE_LOCAL);
	add_edge(22, 21, LOCKS_EDGE_LOCAL);
	expect_verdicts("");
	first->age_ms += LOCKS_LOCAL_DETECTOR_MS;
	expect_verdicts("victim 21");
}

static void a_coarse_lock_is_passed(void **state)
{
	(void) state;
	cross_locks(LOCKS_COARSE);
	add_wait(21, 1100, 1000);
	add_wait(31, 1100, 1000);
	expect_verdicts("pass 31");
	locks_pass(locks_of(31), 1, 31);
	expect("granted 31.2");

	/* A new leader learns that the owner passes. */
	ask(21, 7, UPDATE, LOCKS_COARSE);
	kit_elect(1, 2);
	(void) kit_events();
	ask(31, 7, UPDATE, 0);
	expect("granted 31.3");
}

/* 22 waits for 21 in heap. 21 could share the value with it, but queues because 31 waits. */
static void a_value_is_shared_out_of_turn_to_end_a_cycle(void **state)
{
	(void) state;
	ask(22, 5, LOCKS_VALUE, 0);
	kit_run();
	ask(31, 5, LOCKS_VALUE, 0);
	kit_run();
	ask(21, 5, LOCKS_VALUE, 0);
	kit_run();
	add_wait(31, 1200, 1000);
	add_wait(21, 1100, 1000);
	add_wait(22, 1100, 1000);
	expect_verdicts("");
	add_edge(22, 21, LOCKS_EDGE_LOCAL);
	expect_verdicts("pass 21");
	locks_pass(locks_of(21), 1, 21);
	expect("granted 21.1");
}

static void an_incomplete_table_lock_is_restarted(void **state)
{
	LockWait *origin = add_wait(21, 1100, 1000);
	LockEdge *visit = add_edge(21, 31, 0);

	(void) state;
	add_wait(31, 1050, 1000);
	add_edge(31, 21, 0)->blocker_number = origin->number = 3;
	visit->waiter_pid = 0;
	visit->waiter_alias = origin->alias = 77;
	expect_verdicts("restart 21");

	/* An alias that no wait has is stale. */
	origin->alias = 78;
	expect_verdicts("");

	/* The table lock is complete, and its owner waits for another lock. */
	origin->alias = 77;
	origin->number = 4;
	expect_verdicts("victim 21");
}

/* 21 waits for a bulk change, both in the lock table and in heap. 31 queues behind 11's request. */
static void a_waiter_that_a_pass_would_not_free_gets_none(void **state)
{
	(void) state;
	add_wait(21, 1100, 1000);
	add_wait(31, 1050, 1000);
	add_edge(21, 31, LOCKS_EDGE_COARSE);
	add_edge(21, 31, LOCKS_EDGE_LOCAL);
	add_edge(31, 11, 0)->blocker_number = add_wait(11, 1200, 1000)->number = 3;
	add_edge(11, 21, 0);
	expect_verdicts("restart 11");
}

/* A pass of the bulk change 31 could end in a conflict. That of a table's queue cannot. */
static void a_row_lock_is_passed_last(void **state)
{
	LockWait *bulk = add_wait(31, 1050, 1000);
	LockEdge *to_request = add_edge(31, 11, 0);

	(void) state;
	add_wait(21, 1100, 1000);
	add_edge(21, 31, LOCKS_EDGE_COARSE);
	add_edge(11, 21, 0);
	to_request->blocker_number = add_wait(11, 1200, 1000)->number = 3;
	bulk->mode = KEY_REL_ROW_EXCLUSIVE;
	expect_verdicts("restart 11");

	to_request->flags = LOCKS_EDGE_COARSE;
	expect_verdicts("pass 31");
}

/* The node that sees a reservation knows only the transaction ID of its owner. */
static void a_blocker_can_be_named_by_its_transaction(void **state)
{
	LockEdge *to_owner = add_edge(21, 31, 0);
	LockEdge *name = add_edge(31, 31, LOCKS_EDGE_NAME);

	(void) state;
	add_wait(21, 1100, 1000);
	add_wait(31, 1050, 1000);
	add_edge(31, 21, 0);
	to_owner->blocker_pid = 0;
	to_owner->blocker_number = name->blocker_number = 77;
	expect_verdicts("victim 21");

	name->blocker_number = 78;
	expect_verdicts("");
}

/* The edge to its former request must not count as one to a lock that it holds. */
static void a_request_that_restarts_between_the_rounds_makes_no_victim(void **state)
{
	LockWait first[] = {
		{.node = 2, .pid = 21, .id = 21, .age_ms = 20, .timeout_ms = 10},
		{.node = 3, .pid = 31, .id = 31, .age_ms = 90, .timeout_ms = 1000, .number = 1}};
	LockWait second[] = {first[0], first[1]};
	LockEdge edges[] = {*add_edge(21, 31, 0), *add_edge(31, 21, 0)};

	(void) state;
	edges[0].blocker_number = 1;
	second[1].number = 2;
	(void) kit_events();
	locks__deadlocks_resolve(locks_of(11), &(LockGraph){first, edges, 2, 2},
							 &(LockGraph){second, edges, 2, 2});
	assert_string_equal(kit_events(), "");
}

static void a_request_whose_number_is_not_published_yet_makes_no_victim(void **state)
{
	LockWait *request = add_wait(31, 90, 1000);

	(void) state;
	add_wait(21, 20, 10);
	request->number = 1;
	request->mode = KEY_REL_EXCLUSIVE;
	add_edge(21, 31, 0)->blocker_number = 2;
	add_edge(31, 21, 0);
	expect_verdicts("restart 31");

	/* A row lock is never restarted, so the later table lock is held. */
	request->mode = UPDATE;
	expect_verdicts("victim 21");
}

static void an_upgrade_passes_the_request_that_waits_for_it(void **state)
{
	(void) state;
	ask(21, 0, KEY_REL_ACCESS_EXCLUSIVE, 0);
	kit_run();
	ask(31, 0, KEY_REL_SHARE, 0);
	add_wait(21, 100, 1000)->number = 1;
	add_wait(31, 50, 1000)->number = 1;
	add_edge(21, 31, 0);
	expect_verdicts("n1 visit 31; n2 visit 31; n3 visit 31");

	/* A node of an older release still makes the upgrade wait. */
	add_edge(31, 21, 0)->blocker_number = 1;
	expect_verdicts("restart 21");
}

static void a_silent_node_is_left_out(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 500, 1000);
	kit.lose[1][3] = 1;
	expect_verdicts("");
	kit_ticks(KIT_RECOVERY_TICKS);
	expect("");
	expect_verdicts("victim 21");
}

static void a_report_is_bounded(void **state)
{
	static LockEdge edges[2 * LOCKS_REPORT_ITEMS_MAX];

	(void) state;
	locks_show_waits(locks_of(11));
	locks_receive(locks_of(21), 1, kit.queue[0].data, kit.queue[0].len);
	kit.sent_bytes = 0;
	locks_collected(locks_of(21),
					&(LockGraph){.edges = edges, .edge_count = 2 * LOCKS_REPORT_ITEMS_MAX});
	assert_in_range(kit.sent_bytes, 29 * LOCKS_REPORT_ITEMS_MAX, 30 * LOCKS_REPORT_ITEMS_MAX);
	expect("0 waits");
}

static void any_node_can_show_the_waits(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 1100, 1000);
	add_edge(12, 21, 0); /* 12 does not wait */
	(void) kit_events();
	locks_show_waits(locks_of(21));
	expect("2 waits 21>31 31>21");
}

static void a_cycle_with_a_reservation_is_reported(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 500, 1000)->kind = LOCKS_KIND_RESERVATION;
	expect_verdicts("reservation 21; victim 21");
}

static void a_reservation_outside_the_cycle_is_not_reported(void **state)
{
	(void) state;
	cross_locks(0);
	add_wait(21, 1100, 1000);
	add_wait(31, 500, 1000);
	add_wait(11, 500, 1000)->kind = LOCKS_KIND_RESERVATION;
	add_edge(11, 21, 0);
	expect_verdicts("victim 21");
}

static void the_same_branch_stands_for_its_coordinator_in_any_order(void **state)
{
	(void) state;
	for (int first = 0; first <= 1; first++)
	{
		LockWait waits[2];
		LockEdge edges[] = {*add_edge(11, 21, LOCKS_EDGE_BRANCH),
							*add_edge(11, 31, LOCKS_EDGE_BRANCH)};
		LockGraph graph = {waits, edges, 2, 2};

		waits[first] = (LockWait){.node = 2, .pid = 21};
		waits[1 - first] = (LockWait){.node = 3, .pid = 31};
		locks__graph_normalize(&graph);
		assert_int_equal(graph.wait_count, 1);
		assert_int_equal(waits[0].pid, 11);
		assert_int_equal(waits[0].branch_pid, 21);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		KIT_TEST(the_first_check_that_sees_the_cycle_fails),
		KIT_TEST(a_check_that_came_before_the_cycle_does_not_count),
		KIT_TEST(the_oldest_waiter_passes_a_queue),
		KIT_TEST(a_preferred_wait_fails_last),
		KIT_TEST(a_yielding_wait_fails_at_once_and_alone),
		KIT_TEST(a_wait_that_can_start_again_yields_first),
		KIT_TEST(a_waiter_on_any_node_can_be_named_by_its_alias),
		KIT_TEST(a_shorter_timeout_fails_first_and_alone),
		KIT_TEST(each_cycle_has_one_victim_and_bystanders_have_none),
		KIT_TEST(both_rounds_must_show_the_same_waits),
		KIT_TEST(a_release_that_is_late_makes_no_cycle),
		KIT_TEST(a_committing_holder_is_in_no_cycle),
		KIT_TEST(a_local_cycle_is_left_to_postgresql_for_a_while),
		KIT_TEST(a_coarse_lock_is_passed),
		KIT_TEST(a_value_is_shared_out_of_turn_to_end_a_cycle),
		KIT_TEST(an_incomplete_table_lock_is_restarted),
		KIT_TEST(a_blocker_can_be_named_by_its_transaction),
		KIT_TEST(a_waiter_that_a_pass_would_not_free_gets_none),
		KIT_TEST(a_row_lock_is_passed_last),
		KIT_TEST(a_request_that_restarts_between_the_rounds_makes_no_victim),
		KIT_TEST(a_request_whose_number_is_not_published_yet_makes_no_victim),
		KIT_TEST(an_upgrade_passes_the_request_that_waits_for_it),
		KIT_TEST(a_silent_node_is_left_out),
		KIT_TEST(a_report_is_bounded),
		KIT_TEST(any_node_can_show_the_waits),
		KIT_TEST(a_cycle_with_a_reservation_is_reported),
		KIT_TEST(a_reservation_outside_the_cycle_is_not_reported),
		KIT_TEST(the_same_branch_stands_for_its_coordinator_in_any_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
