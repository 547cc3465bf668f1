/*
 * test_dependencies.c: conflicting transactions are replayed in commit order, and others do not
 * wait for each other.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../../src/core/certifier/dependencies.h"
#include "nomem_kit.h"

#define TRANSACTIONS 1500
#define KEYS_MAX 12
#define OPEN_MAX 60

typedef struct Transaction
{
	EntryKey keys[KEYS_MAX];
	uint32_t n_keys;
	bool ordered;
	uint64_t run_first;
	uint64_t dependency;
} Transaction;

static Transaction history[TRANSACTIONS + 1];

static uint64_t add_one(Dependencies *d, uint64_t number, uint64_t hash, uint8_t mode)
{
	EntryKey key = {hash, mode};
	uint64_t dependency;

	assert_int_equal(dependencies_add(d, number, &key, 1, false, &dependency), ND_OK);
	return dependency;
}

static void only_conflicting_modes_depend(void **state)
{
	Dependencies d = {0};

	(void) state;
	dependencies_begin_run(&d, 1, 1);
	assert_int_equal(add_one(&d, 1, 7, KEY_ROW_NO_KEY_UPDATE), 0);
	assert_int_equal(add_one(&d, 2, 8, KEY_REL_ROW_EXCLUSIVE), 0);
	assert_int_equal(add_one(&d, 3, 7, KEY_ROW_NO_KEY_UPDATE), 0);
	dependencies_begin_run(&d, 4, 1);
	assert_int_equal(add_one(&d, 4, 7, KEY_ROW_SHARE_KEY), 0);
	assert_int_equal(add_one(&d, 5, 8, KEY_REL_ROW_EXCLUSIVE), 0);
	assert_int_equal(add_one(&d, 6, 8, KEY_REL_EXCLUSIVE), 2);
	assert_int_equal(add_one(&d, 7, 7, KEY_ROW_UPDATE), 3);
	dependencies_begin_run(&d, 8, 8);
	assert_int_equal(add_one(&d, 8, 7, KEY_ROW_UPDATE), 0);
	dependencies_reset(&d);
}

static bool have_conflict(const Transaction *a, const Transaction *b)
{
	for (uint32_t i = 0; i < a->n_keys; i++)
		for (uint32_t j = 0; j < b->n_keys; j++)
			if (a->keys[i].hash == b->keys[j].hash &&
				key_modes_conflict(a->keys[i].mode, b->keys[j].mode))
				return true;
	return false;
}

/* The lowest dependency that the two rules of dependencies.h allow. */
static uint64_t expected_dependency(uint64_t number, uint64_t open_first)
{
	const Transaction *b = &history[number];
	uint64_t expected = 0;

	for (uint64_t i = open_first; i < number; i++)
	{
		const Transaction *a = &history[i];
		bool same_run = a->run_first == b->run_first;
		uint64_t needed = same_run ? a->dependency : i;

		if (needed > expected && (have_conflict(a, b) || (same_run && a->ordered && b->ordered)))
			expected = needed;
	}
	return expected;
}

static void make_transaction(NdRandom *random, Transaction *t, uint64_t hashes)
{
	t->n_keys = (uint32_t) nd_random_below(random, KEYS_MAX + 1);
	t->ordered = nd_random_below(random, 10) == 0;
	for (uint32_t i = 0; i < t->n_keys; i++)
	{
		bool is_row = nd_random_below(random, 4) != 0;

		t->keys[i].hash = nd_random_below(random, hashes);
		t->keys[i].mode = (uint8_t) (is_row ? nd_random_below(random, 4)
											: KEY_REL_ACCESS_SHARE + nd_random_below(random, 8));
	}
}

static void check_random_history(uint64_t seed)
{
	Dependencies d = {0};
	NdRandom random;
	uint64_t open_first = 1;
	uint64_t run_first = 1;

	nd_random_seed(&random, seed);
	dependencies_begin_run(&d, run_first, open_first);
	for (uint64_t number = 1; number <= TRANSACTIONS; number++)
	{
		Transaction *t = &history[number];

		if (nd_random_below(&random, 10) == 0)
		{
			uint64_t open = nd_random_below(&random, OPEN_MAX);

			run_first = number;
			if (number - open_first > open)
				open_first = number - open;
			dependencies_begin_run(&d, run_first, open_first);
		}
		make_transaction(&random, t, UINT64_C(32) << seed % 8);
		t->run_first = run_first;
		assert_int_equal(
			dependencies_add(&d, number, t->keys, t->n_keys, t->ordered, &t->dependency), ND_OK);
		assert_int_equal(t->dependency, expected_dependency(number, open_first));
	}
	dependencies_reset(&d);
}

static void random_histories_match_the_model(void **state)
{
	(void) state;
	for (uint64_t seed = 0; seed < 16; seed++)
		check_random_history(seed);
}

static void memory_is_bounded_and_open_keys_stay(void **state)
{
	Dependencies d = {0};

	(void) state;
	for (uint64_t number = 2; number < 20000; number++)
	{
		EntryKey keys[] = {{number - 1, KEY_ROW_UPDATE}, {number, KEY_ROW_UPDATE}};
		uint64_t dependency;

		dependencies_begin_run(&d, number, number - 1);
		assert_int_equal(dependencies_add(&d, number, keys, 2, false, &dependency), ND_OK);
		assert_int_equal(dependency, number > 2 ? number - 1 : 0);
	}
	assert_in_range(d.capacity, 1, 1024);
	dependencies_reset(&d);
}

static void a_failed_allocation_changes_nothing(void **state)
{
	static EntryKey many[2000];
	Dependencies d = {0};
	uint64_t dependency;

	(void) state;
	dependencies_begin_run(&d, 1, 1);
	assert_int_equal(add_one(&d, 1, 0, KEY_ROW_UPDATE), 0);
	dependencies_begin_run(&d, 2, 1);
	nomem_fail(1, NOMEM_ALL);
	assert_int_equal(dependencies_add(&d, 2, many, 2000, false, &dependency), ND_NOMEM);
	nomem_fail(0, 0);
	assert_int_equal(dependencies_add(&d, 2, many, 2000, false, &dependency), ND_OK);
	assert_int_equal(dependency, 1);
	dependencies_reset(&d);
	assert_int_equal(nomem_live(), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_conflicting_modes_depend),
		cmocka_unit_test(random_histories_match_the_model),
		cmocka_unit_test(memory_is_bounded_and_open_keys_stay),
		cmocka_unit_test(a_failed_allocation_changes_nothing),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
