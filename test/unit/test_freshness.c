/*
 * test_freshness.c: bounded-staleness reads keep their bound, and a replica that lags only a little
 * counts as fresh however often read rounds occur.
 */
#include "../../src/node/freshness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#define STEPS 20000
#define ROUNDS 4

typedef struct Round
{
	uint64_t since; /* 0: free */
	uint64_t index; /* 0: it has not reached the leader */
} Round;

/* Up to where the log was acknowledged at each moment. */
static uint64_t acknowledged[STEPS + 1];

/*
 * A log grows; rounds begin, find the leader's index later, and end later still, in any order; the
 * replica shows what was acknowledged `lag` moments ago. The oldest that it was known to be.
 */
static uint64_t run(unsigned seed, uint64_t lag, int begin_percent)
{
	Freshness f = {{0, 0}, {0, 0}, {0, 0}};
	Round rounds[ROUNDS] = {{0, 0}};
	uint64_t oldest = 0;

	srand(seed);
	for (uint64_t now = 1; now <= STEPS; now++)
	{
		uint64_t shown = now > lag ? acknowledged[now - lag] : 0;
		FreshMark mark;

		acknowledged[now] = acknowledged[now - 1] + (uint64_t) (rand() % 3);
		for (int i = 0; i < ROUNDS; i++)
		{
			Round *r = &rounds[i];

			if (r->since == 0 && rand() % 100 < begin_percent)
				*r = (Round){now, 0};
			else if (r->since != 0 && r->index == 0 && rand() % 2 == 0)
				r->index = acknowledged[now];
			else if (r->since != 0 && r->index != 0 && rand() % 3 == 0)
			{
				freshness_round(&f, r->index, r->since, shown);
				r->since = 0;
			}
		}
		mark = freshness_of(&f, shown);
		assert_true(mark.index <= shown);
		if (mark.since_us == 0)
		{
			assert_true(now < 1000);
			continue;
		}
		/* What was acknowledged before the round began is shown. */
		assert_true(acknowledged[mark.since_us] <= mark.index);
		if (now >= 1000 && now - mark.since_us > oldest)
			oldest = now - mark.since_us;
	}
	return oldest;
}

static void nothing_older_than_it_says(void **state)
{
	(void) state;
	for (unsigned seed = 1; seed <= 50; seed++)
		(void) run(seed, seed % 7 * 40, (int) (1 + seed % 5 * 20));
}

/* Twice the lag, and some time for a round: not for ever. */
static void rounds_that_hurry_leave_it_young(void **state)
{
	(void) state;
	for (unsigned seed = 1; seed <= 50; seed++)
		assert_in_range(run(seed, 100, 90), 100, 260);
}

static void nothing_is_known_at_first(void **state)
{
	Freshness f = {{0, 0}, {0, 0}, {0, 0}};

	(void) state;
	assert_int_equal(freshness_of(&f, 1000).since_us, 0);
	freshness_round(&f, 10, 500, 9);
	assert_int_equal(freshness_of(&f, 9).since_us, 0);
	assert_int_equal(freshness_of(&f, 10).since_us, 500);
	freshness_round(&f, 8, 400, 9); /* an earlier one ends later */
	assert_int_equal(freshness_of(&f, 10).since_us, 500);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(nothing_older_than_it_says),
		cmocka_unit_test(rounds_that_hurry_leave_it_young),
		cmocka_unit_test(nothing_is_known_at_first),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
