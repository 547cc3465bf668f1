/*
 * test_progress.c: when a node counts as sick, and when it returns (src/node/progress.h).
 */
#include "../../src/node/progress.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define STEP_MS 200
#define NEVER 100000
#define TEST(test) cmocka_unit_test_setup(test, begin)

static Progress progress;
static ProgressPeer peers[4];
static ProgressSample sample;

static int begin(void **state)
{
	(void) state;
	progress = (Progress){0};
	for (int i = 0; i < 4; i++)
		peers[i] = (ProgressPeer){.healthy = true, .ready = true, .flush_us = 1000};
	sample = (ProgressSample){.now_ms = 1, .peers = peers, .peer_count = 2};
	progress_step(&progress, &sample);
	return 0;
}

static void step(void)
{
	sample.now_ms += STEP_MS;
	sample.flush_count += !sample.flushing;
	progress_step(&progress, &sample);
}

static uint32_t ms_until(bool sick)
{
	uint32_t ms = 0;

	for (; ms < NEVER && (progress.trouble != TROUBLE_NONE) != sick; ms += STEP_MS)
		step();
	return ms;
}

static void expect_sickness(Trouble trouble)
{
	assert_int_equal(ms_until(true), PROGRESS_OUTPACED_MS + STEP_MS);
	assert_int_equal(progress.trouble, trouble);
	assert_true(progress.outpaced);
}

static void each_trouble_counts_after_two_seconds(void **state)
{
	sample.applying = true;
	expect_sickness(TROUBLE_APPLY);
	begin(state);
	sample.flushing = true;
	expect_sickness(TROUBLE_FLUSH);
	begin(state);
	sample.slow_flush_us = 100000;
	expect_sickness(TROUBLE_SLOW_LOG);
	begin(state);
	peers[0].stored = peers[1].stored = 1;
	expect_sickness(TROUBLE_RECEIVE);
	begin(state);
	sample.unreached_group_count = 1;
	expect_sickness(TROUBLE_UNREACHED);
}

static void a_node_that_advances_is_not_sick(void **state)
{
	(void) state;
	sample.applying = true;
	for (int i = 0; i < 100; i++)
	{
		sample.applied += i % 9 == 0;
		step();
		assert_int_equal(progress.trouble, TROUBLE_NONE);
	}
}

/* Returns the time until the node is sick, if it applies `percent` of the commits that arrive. */
static uint32_t ms_until_sick_at_speed(uint32_t percent, uint32_t limit_ms)
{
	uint32_t ms = 0;

	for (sample.applying = true; ms < limit_ms && progress.trouble == TROUBLE_NONE; ms += STEP_MS)
	{
		sample.applied += percent;
		sample.backlog += 100 - percent;
		step();
	}
	return ms;
}

static void only_a_much_slower_applier_is_sick(void **state)
{
	assert_int_equal(ms_until_sick_at_speed(20, NEVER), PROGRESS_OUTPACED_MS + STEP_MS);
	assert_int_equal(progress.trouble, TROUBLE_SLOW_APPLY);
	begin(state);
	assert_int_equal(ms_until_sick_at_speed(80, 20000), 20000);
	begin(state);
	peers[0].catch_up_ms = 1000;
	assert_int_equal(ms_until_sick_at_speed(1, NEVER), NEVER);
}

static void a_long_step_of_all_nodes_may_end_later_on_one(void **state)
{
	(void) state;
	sample.applying = true;
	for (uint32_t ms = 0; ms < 10000; ms += STEP_MS)
	{
		peers[0].catch_up_ms = peers[1].catch_up_ms = ms > 400 ? ms - 400 : 0;
		step();
		assert_int_equal(progress.trouble, TROUBLE_NONE);
	}
	peers[0].catch_up_ms = peers[1].catch_up_ms = 0;
	assert_in_range(ms_until(true), 6000, 7000);
}

static void a_trouble_of_most_nodes_leaves_them_in_service(void **state)
{
	(void) state;
	sample.slow_flush_us = 100000;
	sample.unreached_group_count = 1;
	peers[0].flush_us = 20000;
	peers[0].unreached_group_count = 1;
	assert_int_equal(ms_until(true), NEVER);
}

static void silent_peers_and_pauses_prove_nothing(void **state)
{
	(void) state;
	sample.applying = true;
	step();
	sample.now_ms += 60000;
	step();
	assert_int_equal(progress.trouble, TROUBLE_NONE);
	peers[0].healthy = peers[1].healthy = false;
	assert_int_equal(ms_until(true), NEVER);
}

static void a_stalled_node_needs_only_one_ready_peer(void **state)
{
	(void) state;
	sample.applying = true;
	peers[0].healthy = false;
	assert_int_equal(ms_until(true), PROGRESS_STALLED_MS + STEP_MS);
	assert_false(progress.outpaced);
	assert_int_equal(ms_until(false), NEVER);
	peers[1].ready = false;
	assert_int_equal(ms_until(false), STEP_MS);
}

static void a_slow_node_returns_when_it_is_needed(void **state)
{
	(void) state;
	sample.peer_count = 4;
	sample.slow_flush_us = 100000;
	peers[0].healthy = false;
	expect_sickness(TROUBLE_SLOW_LOG);
	peers[1].healthy = false;
	assert_int_equal(ms_until(false), STEP_MS);
	assert_int_equal(ms_until(true), NEVER);
}

static void a_peer_that_waits_for_this_node_is_ahead(void **state)
{
	MemberHealth health = {.known = true,
						   .said = {.sent = 1, .serving = SERVING_READY + 1, .catch_up_ms = 9000}};
	ProgressReports reports = {0};

	(void) state;
	sample.applying = true;
	sample.backlog = 1;
	peers[0] = peers[1] = progress_describe_peer(&reports, 2, &health, true, true, 1);
	assert_int_equal(ms_until(true), NEVER);
	assert_false(progress.is_idle);
	begin(state);
	assert_true(progress.is_idle);
	sample.applying = true;
	health.said.is_idle = true;
	peers[0] = peers[1] = progress_describe_peer(&reports, 2, &health, true, true, 1);
	expect_sickness(TROUBLE_APPLY);
}

static void a_backlog_of_the_peers_ends_the_hold_only_if_it_lasts(void **state)
{
	(void) state;
	sample.applying = true;
	expect_sickness(TROUBLE_APPLY);
	peers[0].catch_up_ms = 2000;
	sample.catch_up_ms = 2000;
	sample.applying = false;
	assert_int_equal(ms_until(false), PROGRESS_HOLD_MS);
}

static void a_slow_flush_counts_only_next_to_faster_disks(void **state)
{
	(void) state;
	sample.flushing = true;
	peers[0].flush_us = peers[1].flush_us = 800000;
	assert_in_range(ms_until(true), 8000, 20000);
}

static void each_relapse_doubles_the_time_out_of_service(void **state)
{
	static const uint32_t hold_ms[] = {1000, 2000, 4000, 8000, 16000, 16000, 1000};

	(void) state;
	for (int i = 0; i < 7; i++)
	{
		if (i == 6)
			assert_int_equal(ms_until(true), NEVER);
		sample.applying = true;
		expect_sickness(TROUBLE_APPLY);
		sample.applying = false;
		assert_int_equal(ms_until(false), hold_ms[i]);
	}
}

static void a_node_returns_only_without_a_backlog(void **state)
{
	(void) state;
	sample.flushing = true;
	expect_sickness(TROUBLE_FLUSH);
	sample.flushing = false;
	sample.catch_up_ms = 1500;
	assert_int_equal(ms_until(false), NEVER);
	assert_int_equal(progress.trouble, TROUBLE_RECOVERING);
	sample.catch_up_ms = 0;
	assert_int_equal(ms_until(false), PROGRESS_HOLD_MS);
}

static void set_links(uint32_t poor_count, uint32_t flawed_link_count)
{
	for (uint32_t i = 0; i < 4; i++)
	{
		peers[i].link_is_poor = i < poor_count;
		peers[i].was_healthy = true;
		peers[i].flawed_link_count = flawed_link_count;
	}
}

static void poor_links_count_despite_late_reports_and_lucky_seconds(void **state)
{
	(void) state;
	set_links(2, 0);
	peers[0].healthy = peers[1].healthy = false;
	expect_sickness(TROUBLE_LINKS);
	set_links(1, 0);
	assert_int_equal(ms_until(false), 3000);
	assert_int_equal(ms_until(true), NEVER);
}

static void poor_links_count_only_if_the_peers_have_better_ones(void **state)
{
	set_links(2, 1);
	assert_int_equal(ms_until(true), NEVER);
	begin(state);
	set_links(2, 0);
	peers[0].was_healthy = false;
	assert_int_equal(ms_until(true), NEVER);
	begin(state);
	set_links(1, 0);
	sample.peer_count = 1;
	assert_int_equal(ms_until(true), NEVER);
	begin(state);
	set_links(3, 2);
	sample.peer_count = 4;
	assert_int_equal(ms_until(true), NEVER);
	begin(state);
	set_links(3, 1);
	sample.peer_count = 4;
	peers[3].was_healthy = false;
	expect_sickness(TROUBLE_LINKS);
}

static void a_peer_that_is_briefly_current_makes_no_node_far_behind(void **state)
{
	(void) state;
	sample.catch_up_ms = 5000;
	for (int i = 0; i < 100; i++)
	{
		sample.other_is_current = i % 8 == 0;
		step();
		assert_int_equal(progress_serving_reason(&progress), SERVING_READY);
	}
	sample.other_is_current = true;
	for (int i = 0; i <= 3000 / STEP_MS; i++)
		step();
	assert_int_equal(progress_serving_reason(&progress), SERVING_BEHIND);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_peer_that_is_briefly_current_makes_no_node_far_behind),
		TEST(each_trouble_counts_after_two_seconds),
		TEST(a_node_that_advances_is_not_sick),
		TEST(only_a_much_slower_applier_is_sick),
		TEST(a_long_step_of_all_nodes_may_end_later_on_one),
		TEST(a_trouble_of_most_nodes_leaves_them_in_service),
		TEST(silent_peers_and_pauses_prove_nothing),
		TEST(a_stalled_node_needs_only_one_ready_peer),
		TEST(a_slow_node_returns_when_it_is_needed),
		TEST(a_peer_that_waits_for_this_node_is_ahead),
		TEST(a_slow_flush_counts_only_next_to_faster_disks),
		TEST(a_backlog_of_the_peers_ends_the_hold_only_if_it_lasts),
		TEST(each_relapse_doubles_the_time_out_of_service),
		TEST(a_node_returns_only_without_a_backlog),
		TEST(poor_links_count_despite_late_reports_and_lucky_seconds),
		TEST(poor_links_count_only_if_the_peers_have_better_ones),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
