/*
 * test_link_quality.c: when a link is poor, and when it is flawless (src/node/link_quality.h).
 */
#include "../../src/node/link_quality.h"
#include "../../src/node/progress.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define STEP_MS 200
#define TEST(test) cmocka_unit_test_setup(test, begin)

static LinkQuality quality;
static TransportTraffic traffic;
static uint64_t now_ms;

/* Each step sends 20 packets. */
static void run(uint32_t ms, uint32_t lost_count, uint32_t acknowledged_bytes)
{
	for (uint64_t end_ms = now_ms + ms; now_ms < end_ms;)
	{
		now_ms += STEP_MS;
		traffic.sent_count += 20;
		traffic.lost_count += lost_count;
		traffic.acknowledged_bytes += acknowledged_bytes;
		link_quality_step(&quality, &traffic, now_ms);
	}
}

static void expect(bool is_poor, bool is_flawless)
{
	assert_int_equal(quality.is_poor, is_poor);
	assert_int_equal(link_quality_is_flawless(&quality, now_ms), is_flawless);
}

static int begin(void **state)
{
	(void) state;
	quality = (LinkQuality){0};
	traffic = (TransportTraffic){.sent_count = UINT32_MAX - 250, .round_trip_us = 40000};
	run(2000, 0, 1000);
	expect(false, true);
	return 0;
}

static void loss_makes_a_link_poor_until_it_ends(void **state)
{
	(void) state;
	run(400, 4, 1000);
	expect(true, false);
	run(PROGRESS_OUTPACED_MS - 2 * STEP_MS, 0, 1000);
	expect(false, false);
	run(5000, 0, 1000);
	expect(false, true);
}

static void slight_loss_is_only_a_flaw(void **state)
{
	(void) state;
	for (int i = 0; i < 10; i++)
	{
		run(STEP_MS, 2, 1000);
		expect(false, false);
		run(STEP_MS * 3, 0, 1000);
	}
}

static void a_queue_is_poor_but_distance_is_not(void **state)
{
	(void) state;
	traffic.round_trip_us = 400000;
	traffic.round_trip_us_min = 300000;
	run(2000, 0, 1000);
	expect(false, true);
	traffic.round_trip_us_min = 1000;
	run(STEP_MS, 0, 1000);
	expect(true, false);
}

static void a_saturated_link_is_not_poor(void **state)
{
	(void) state;
	traffic.round_trip_us = 400000;
	run(2000, 4, 1 << 20);
	expect(false, false);
}

static void silence_and_reconnecting_are_not_poor(void **state)
{
	(void) state;
	run(STEP_MS, 2, 1000);
	run(10000, 20, 0);
	expect(false, false);
	traffic = (TransportTraffic){.lost_count = 20};
	run(1000, 0, 100);
	expect(false, true);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(loss_makes_a_link_poor_until_it_ends),	 TEST(slight_loss_is_only_a_flaw),
		TEST(a_queue_is_poor_but_distance_is_not),	 TEST(a_saturated_link_is_not_poor),
		TEST(silence_and_reconnecting_are_not_poor),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
