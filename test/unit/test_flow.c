/*
 * test_flow.c: flow control in a model with virtual time. Clients of one origin commit in a loop,
 * and two other voters apply at given rates and report as the raft worker does.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "../../src/core/flow/flow.h"

#define TICK_MS 20
#define REPORT_MS 200
#define BATCH 64
#define WORK 256 /* of an ordinary transaction */
#define CLIENTS_MAX 2000
#define ENTRIES_MAX 400000
#define DURATION_MAX_MS 100000
#define FAST 100000 /* transactions per second */
#define SLOW 300

typedef struct Client
{
	uint64_t work;
	uint64_t busy_ms; /* the duration of its transaction */
	uint64_t wake_ms;
	uint64_t waits_since_ms; /* 0 if it is not waiting */
	FlowWaiter waiter;
	uint64_t commits;
} Client;

typedef struct Voter
{
	uint64_t tps;
	uint64_t distance_ms; /* one way */
	bool down;
	bool silent;
	bool old;			   /* its reports have no position */
	uint64_t other_groups; /* its position in the groups that the origin lacks */
	double done_work;
	uint64_t batch_end;
	uint64_t applied;
	uint64_t applied_at[DURATION_MAX_MS];
	uint64_t lag_at[DURATION_MAX_MS];
	FlowReport report;
} Voter;

typedef struct World
{
	FlowControl control;
	FlowGate gate;
	FlowPoint now;
	bool delayed;
	uint64_t foreign_every_ms; /* another origin commits at this interval; 0: never */
	bool partial;
	uint64_t other_groups; /* the origin's position in the groups that the voters lack */
	uint64_t work_at[ENTRIES_MAX];
	uint64_t position_at[DURATION_MAX_MS];
	uint32_t n_clients;
	Client clients[CLIENTS_MAX];
	Voter voters[2];
} World;

/* What happened during one call of run(). */
typedef struct Result
{
	uint64_t tps;
	uint64_t window_min; /* commits in half a second */
	uint64_t window_max;
	uint64_t delay_max_ms;
	uint64_t catch_up_max_ms; /* the true time that the first voter needs */
} Result;

static World w;

/* Without flow control, the clients commit n_clients * 1000 / busy_ms times per second. */
static void start(uint32_t n_clients, uint64_t busy_ms, uint64_t first_tps, uint64_t second_tps)
{
	memset(&w, 0, sizeof(w));
	w.now = (FlowPoint){.ms = 1000, .position = 1};
	w.n_clients = n_clients;
	for (uint32_t i = 0; i < n_clients; i++)
		w.clients[i] = (Client){.work = WORK, .busy_ms = busy_ms, .wake_ms = 1000 + i % busy_ms};
	w.voters[0].tps = first_tps;
	w.voters[1].tps = second_tps;
	for (Voter *v = w.voters; v < w.voters + 2; v++)
		v->applied = v->batch_end = 1;
}

static void append(uint64_t work)
{
	assert_true(w.now.position + 1 < ENTRIES_MAX);
	w.now.work += work;
	w.now.entries++;
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the assertion checks the index */
	w.work_at[++w.now.position] = w.now.work;
}

static void step_client(Client *c, Result *r)
{
	uint64_t now_us = w.now.ms * 1000;

	if (w.now.ms < c->wake_ms)
		return;
	if (c->waits_since_ms == 0)
	{
		append(c->work);
		c->commits++;
		if (flow_gate_enter(&w.gate, now_us, c->work, &c->waiter))
			c->waits_since_ms = w.now.ms;
	}
	if (c->waits_since_ms != 0)
	{
		w.delayed = true;
		c->wake_ms = w.now.ms + (flow_gate_sleep_us(&w.gate, now_us, &c->waiter) + 999) / 1000;
		if (c->wake_ms > w.now.ms)
			return;
		flow_gate_leave(&w.gate, now_us, &c->waiter);
		if (w.now.ms - c->waits_since_ms > r->delay_max_ms)
			r->delay_max_ms = w.now.ms - c->waits_since_ms;
		c->waits_since_ms = 0;
	}
	c->wake_ms = w.now.ms + c->busy_ms;
}

static void step_voter(Voter *v, NdNodeId node)
{
	uint64_t sent_ms = w.now.ms - v->distance_ms;
	uint64_t known = w.position_at[sent_ms];

	v->done_work += (double) v->tps * WORK / 1000;
	while (v->tps > 0 && v->done_work >= (double) w.work_at[v->batch_end])
	{
		v->applied = v->batch_end;
		if (v->applied >= known)
		{
			v->done_work = (double) w.work_at[v->applied];
			break;
		}
		v->batch_end = known < v->applied + BATCH ? known : v->applied + BATCH;
	}
	v->applied_at[w.now.ms] = v->applied + v->other_groups;
	v->lag_at[w.now.ms] = known > v->applied ? known - v->applied : 0;
	if (v->down)
		v->report = (FlowReport){0};
	else if (!v->silent && w.now.ms % REPORT_MS == UINT64_C(37) * node)
		v->report = (FlowReport){.node = node,
								 .id = w.now.ms,
								 .applied = v->old ? 0 : v->applied_at[sent_ms],
								 .round_trip_ms = (uint32_t) (2 * v->distance_ms),
								 .partial = w.partial,
								 .lag = v->lag_at[sent_ms]};
}

static void step(Result *r)
{
	FlowPoint delivered;

	assert_true(++w.now.ms < DURATION_MAX_MS);
	for (uint32_t i = 0; i < w.n_clients; i++)
		step_client(&w.clients[i], r);
	if (w.foreign_every_ms > 0 && w.now.ms % w.foreign_every_ms == 0)
	{
		append(WORK);
		w.now.foreign_work += WORK;
	}
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the assertion checks the index */
	w.position_at[w.now.ms] = w.now.position;
	step_voter(&w.voters[0], 2);
	step_voter(&w.voters[1], 3);
	if (w.now.ms % TICK_MS != 0)
		return;
	delivered = w.now;
	delivered.position += w.other_groups;
	flow_control_step(&w.control, delivered, (FlowReport[]){w.voters[0].report, w.voters[1].report},
					  2, w.delayed || w.gate.n_waiting > 0);
	w.delayed = false;
	flow_gate_set_pace(&w.gate, w.now.ms * 1000, w.control.pace);
}

static Result run(uint64_t seconds)
{
	Result r = {.window_min = UINT64_MAX};
	const Voter *v = &w.voters[0];
	uint64_t first = w.now.position;

	for (uint64_t window = 0; window < 2 * seconds; window++)
	{
		uint64_t commits = w.now.position;

		for (int ms = 0; ms < 500; ms++)
		{
			double backlog;

			step(&r);
			backlog = v->tps == 0 ? 0 : ((double) w.now.work - v->done_work) / WORK / v->tps * 1000;
			if (backlog > (double) r.catch_up_max_ms)
				r.catch_up_max_ms = (uint64_t) backlog;
		}
		commits = w.now.position - commits;
		r.window_min = commits < r.window_min ? commits : r.window_min;
		r.window_max = commits > r.window_max ? commits : r.window_max;
	}
	r.tps = (w.now.position - first) / seconds;
	if (getenv("KIT_LOG") != NULL)
		print_message("%d tps, windows %d to %d, delay %d ms, catch-up %d ms\n", (int) r.tps,
					  (int) r.window_min, (int) r.window_max, (int) r.delay_max_ms,
					  (int) r.catch_up_max_ms);
	return r;
}

static void assert_smooth_and_bounded(uint64_t tps)
{
	Result r = run(20);

	assert_in_range(r.catch_up_max_ms, 100, 600);
	assert_in_range(r.tps, tps * 95 / 100, tps * 105 / 100);
	assert_true(r.window_min >= tps / 2 * 70 / 100 && r.window_max <= tps / 2 * 130 / 100);
	assert_int_equal(w.control.waits_for, 2);
}

static void test_backlog_is_bounded(void **state)
{
	static const uint64_t loads[][3] = {
		{32, 30, SLOW}, {1, 1, SLOW}, {100, 100, SLOW}, {64, 4, 10000}, {32, 30, 900}};

	(void) state;
	for (size_t i = 0; i < sizeof(loads) / sizeof(loads[0]); i++)
	{
		start((uint32_t) loads[i][0], loads[i][1], loads[i][2], loads[i][2] / 2);
		/* The backlog overshoots until the rate has been measured. */
		assert_true(run(8).catch_up_max_ms < 3500);
		assert_smooth_and_bounded(loads[i][2]);
	}
}

static void test_one_slow_voter_delays_no_commit(void **state)
{
	(void) state;
	start(32, 30, SLOW, FAST);
	assert_int_equal(run(20).delay_max_ms, 0);
	/* The slow voter matters once it is the only one, but commits keep half of its rate. */
	w.voters[1].down = true;
	run(1);
	assert_in_range(run(10).tps, SLOW * 45 / 100, SLOW * 65 / 100);
	assert_int_equal(w.control.waits_for, 2);
}

static void test_old_version_delays_no_commit(void **state)
{
	(void) state;
	start(32, 30, SLOW, SLOW);
	w.voters[1].old = true;
	assert_int_equal(run(20).delay_max_ms, 0);
}

static void test_distance_is_no_backlog(void **state)
{
	(void) state;
	start(32, 30, FAST, FAST);
	w.voters[0].distance_ms = w.voters[1].distance_ms = 400;
	assert_int_equal(run(20).delay_max_ms, 0);
}

/* Appliers wait for a lock or build an index, for a second or for a long time. */
static void test_pauses_delay_no_commit(void **state)
{
	(void) state;
	start(32, 30, FAST, FAST);
	for (uint64_t seconds = 1; seconds <= 16; seconds *= 2)
	{
		assert_int_equal(run(2).delay_max_ms, 0);
		w.voters[0].tps = w.voters[1].tps = 0;
		assert_int_equal(run(seconds).delay_max_ms, 0);
		w.voters[0].tps = w.voters[1].tps = FAST;
	}
}

static void test_pace_ends(void **state)
{
	enum
	{
		STUCK,
		SILENT,
		DOWN,
		RECOVERED,
		CAUSES
	};

	(void) state;
	for (int cause = 0; cause < CAUSES; cause++)
	{
		start(32, 30, SLOW, SLOW);
		run(8);
		assert_true(w.control.pace > 0);
		for (Voter *v = w.voters; v < w.voters + 2; v++)
		{
			v->tps = cause == RECOVERED ? FAST : 0;
			v->silent = cause == SILENT;
			v->down = cause == DOWN;
		}
		assert_true(run(3).window_min >= SLOW / 2 * 40 / 100);
		assert_int_equal(run(3).delay_max_ms, 0);
		assert_int_equal(w.control.waits_for, 0);
	}
}

static void test_slow_voter_counts_if_the_other_is_stuck(void **state)
{
	(void) state;
	start(32, 30, SLOW, 0);
	run(20);
	assert_smooth_and_bounded(SLOW);
}

static void test_commits_of_other_nodes_count(void **state)
{
	(void) state;
	start(32, 30, SLOW, SLOW / 2);
	w.foreign_every_ms = 6;
	run(25);
	assert_smooth_and_bounded(SLOW);
}

static void test_bulk_load_does_not_starve_small_transactions(void **state)
{
	Result r;

	(void) state;
	start(9, 20, 2000, 1000);
	w.clients[8].work = UINT64_C(400) * WORK;
	w.clients[8].busy_ms = 50;
	run(15);
	w.clients[0].commits = w.clients[8].commits = 0;
	r = run(20);
	assert_true(r.catch_up_max_ms < 1000);
	assert_in_range(w.clients[0].commits, 850, 1000);
	assert_in_range(w.clients[8].commits, 70, 90);
}

static void test_delay_is_limited(void **state)
{
	Result r;

	(void) state;
	start(1000, 100, 100, 100);
	run(5);
	r = run(5);
	assert_int_equal(r.delay_max_ms, FLOW_DELAY_MAX_MS);
	assert_in_range(r.tps, 900, 1100);
}

/* The origin's position is far above or far below those of the voters. */
static void hold_different_groups(bool origin_is_higher)
{
	w.partial = true;
	w.other_groups += origin_is_higher ? 1000000 : 0;
	for (Voter *v = w.voters; v < w.voters + 2; v++)
		v->other_groups += origin_is_higher ? 0 : 2000000;
}

static void test_different_groups_are_no_backlog(void **state)
{
	(void) state;
	start(32, 30, 1200, 1200);
	assert_int_equal(run(3).delay_max_ms, 0);
	/* A factor is set, and then replicas move to the origin, to the voters and back. */
	for (int move = 0; move < 4; move++)
	{
		hold_different_groups(move % 2 == 0);
		assert_int_equal(run(3).delay_max_ms, 0);
	}
	w.voters[0].other_groups = w.voters[1].other_groups = 0;
	assert_int_equal(run(3).delay_max_ms, 0);
	/* Nor does a pause start a pace, or a long distance. */
	w.voters[0].tps = w.voters[1].tps = 0;
	assert_int_equal(run(3).delay_max_ms, 0);
	w.voters[0].tps = w.voters[1].tps = FAST;
	w.voters[0].distance_ms = w.voters[1].distance_ms = 400;
	assert_int_equal(run(5).delay_max_ms, 0);
}

static void test_backlog_is_bounded_with_different_groups(void **state)
{
	(void) state;
	for (int first = 0; first < 2; first++)
	{
		start(32, 30, SLOW, SLOW / 2);
		for (Client *c = w.clients; c < w.clients + w.n_clients; c++)
			c->work = UINT64_C(4) * WORK;
		w.voters[0].tps *= 4;
		w.voters[1].tps *= 4;
		for (int move = 0; move < 2; move++)
		{
			hold_different_groups(move == first);
			assert_true(run(14).catch_up_max_ms < (move == 0 ? 3500 : 1000));
			assert_smooth_and_bounded(SLOW);
		}
	}
}

static void test_own_backlog(void **state)
{
	FlowBacklog b = {0};

	(void) state;
	/* The node applies two entries per millisecond. */
	for (uint64_t ms = 100; ms <= 1000; ms += 100)
		flow_backlog_note(&b, ms, 2 * ms, 600);
	assert_int_equal(b.catch_up_ms, 300);
	flow_backlog_note(&b, 1001, 2000, 9000); /* too soon for a measurement */
	assert_int_equal(b.catch_up_ms, 300);
	flow_backlog_note(&b, 1500, 2000, 600);
	assert_int_equal(b.catch_up_ms, 500);
	assert_false(b.is_stuck);
	flow_backlog_note(&b, 1000 + FLOW_STUCK_MS, 2000, 600);
	assert_true(b.is_stuck);
	flow_backlog_note(&b, 1100 + FLOW_STUCK_MS, 2600, 0);
	assert_int_equal(b.catch_up_ms, 0);
	assert_false(b.is_stuck);
}

/* This node stays at position 10, while a voter applies one entry per millisecond. */
static double pace_of_idle_node(bool partial, uint64_t lag)
{
	static FlowControl control;

	memset(&control, 0, sizeof(control));
	for (uint64_t ms = REPORT_MS; ms <= 2000; ms += REPORT_MS)
	{
		FlowReport report = {.node = 2, .id = ms, .applied = ms, .partial = partial, .lag = lag};

		flow_control_step(&control, (FlowPoint){.ms = ms, .position = 10}, &report, 1, false);
	}
	return control.pace;
}

static void test_voter_that_is_ahead_delays_no_commit(void **state)
{
	(void) state;
	assert_true(pace_of_idle_node(false, 0) == 0);
}

static void test_idle_node_assumes_ordinary_entries(void **state)
{
	(void) state;
	assert_true(pace_of_idle_node(true, 5000) == WORK * 0.5);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_backlog_is_bounded),
		cmocka_unit_test(test_one_slow_voter_delays_no_commit),
		cmocka_unit_test(test_old_version_delays_no_commit),
		cmocka_unit_test(test_distance_is_no_backlog),
		cmocka_unit_test(test_pauses_delay_no_commit),
		cmocka_unit_test(test_pace_ends),
		cmocka_unit_test(test_slow_voter_counts_if_the_other_is_stuck),
		cmocka_unit_test(test_commits_of_other_nodes_count),
		cmocka_unit_test(test_bulk_load_does_not_starve_small_transactions),
		cmocka_unit_test(test_delay_is_limited),
		cmocka_unit_test(test_different_groups_are_no_backlog),
		cmocka_unit_test(test_backlog_is_bounded_with_different_groups),
		cmocka_unit_test(test_own_backlog),
		cmocka_unit_test(test_voter_that_is_ahead_delays_no_commit),
		cmocka_unit_test(test_idle_node_assumes_ordinary_entries),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
