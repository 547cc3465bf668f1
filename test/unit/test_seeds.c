/*
 * test_seeds.c: the syntax of addresses, and a joining server's search through its seed list.
 */
#include "../../src/node/seeds.h"

#include "../../src/transport/transport.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

static char why[HOST_PORT_WHY_BYTES];

static void assert_contains(const char *text, const char *part)
{
	if (strstr(text, part) == NULL)
		fail_msg("\"%s\" does not contain \"%s\"", text, part);
}

static void test_valid_addresses(void **state)
{
	static const char *const cases[][2] = {
		{"db1", "db1:6543"},		 {"10.0.0.1:7000", "10.0.0.1:7000"},
		{"[::1]", "[::1]:6543"},	 {"[fe80::1%eth0]:1", "[fe80::1%eth0]:1"},
		{"*", "0.0.0.0:6543"},		 {"*:7", "0.0.0.0:7"},
		{"::", "[::]:6543"},		 {"[::]:65535", "[::]:65535"},
		{"0.0.0.0", "0.0.0.0:6543"}, {" db1:7 \r\n", "db1:7"},
	};
	HostPort address;

	(void) state;
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		assert_true(host_port_parse_bound(cases[i][0], HOST_PORT_DEFAULT, &address, why));
		assert_string_equal(address.text, cases[i][1]);
	}
}

static void test_invalid_seed_lists(void **state)
{
	static const char *const cases[][2] = {
		{"", "empty"},
		{" , ", "empty"},
		{"a, *", "\"*\" is a wildcard"},
		{"[::]:1", "wildcard"},
		{"a,b:0", "\"b:0\" cannot be the address of a node: port 0 is out of range"},
		{"a:99999999999999999999999", "out of range"},
		{"a:", "not a valid port"},
		{"a:+1", "not a valid port"},
		{":1", "host is missing"},
		{"6543", "host is missing"},
		{"fd00::1", "in brackets"},
		{"[::1", "in brackets"},
		{"[::1]1", "in brackets"},
		{"a;b", "single address"},
		{"host=a", "not a valid host name"},
		{"a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q", "at most 16"},
	};
	char long_name[ND_ADDRESS_MAX] = "";
	Seeds s;

	(void) state;
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		assert_false(seeds_init(&s, cases[i][0], why));
		assert_contains(why, cases[i][1]);
	}
	memset(long_name, 'x', ND_ADDRESS_MAX - sizeof(":6543"));
	assert_true(seeds_init(&s, long_name, why));
	long_name[strlen(long_name)] = 'x';
	assert_false(seeds_init(&s, long_name, why));
	assert_contains(why, "shorter than");
}

static Seed *expect_request(Seeds *s, const char *address)
{
	Seed *seed = seeds_next(s);

	assert_non_null(seed);
	assert_string_equal(seed->address, address);
	assert_ptr_equal(seeds_find_request(s, seed->request_id), seed);
	return seed;
}

static bool respond(Seeds *s, Seed *seed, WireJoinKind kind, const char *leader)
{
	static WireJoinAnswer answer;
	NdBuf bytes;
	bool decided;

	answer = (WireJoinAnswer){.kind = kind};
	snprintf(answer.leader_address, sizeof(answer.leader_address), "%s", leader);
	nd_buf_init(&bytes);
	assert_int_equal(wire_encode_join_answer(&answer, &bytes), ND_OK);
	decided = seeds_take_answer(s, seed, true, bytes.data, bytes.len, &answer);
	nd_buf_free(&bytes);
	return decided;
}

/* Fail every request with this cause until the search ends. */
static SeedsState fail_all(Seeds *s, const char *cause)
{
	for (Seed *seed; seeds_state(s) == SEEDS_TRYING; seeds_tick(s, 100))
		while ((seed = seeds_next(s)) != NULL)
			assert_false(
				seeds_take_answer(s, seed, false, (const uint8_t *) cause, strlen(cause), NULL));
	return seeds_state(s);
}

static void test_silent_seed_delays_nothing(void **state)
{
	Seeds s;
	Seed *live;

	(void) state;
	assert_true(seeds_init(&s, "silent, live:1, SILENT:6543", why));
	expect_request(&s, "silent:6543");
	live = expect_request(&s, "live:1");
	assert_null(seeds_next(&s));
	assert_false(respond(&s, live, WIRE_JOIN_ELSEWHERE, "leader:2"));
	assert_true(respond(&s, expect_request(&s, "leader:2"), WIRE_JOIN_REFUSED, ""));
}

static void test_leader_gets_one_request_at_a_time(void **state)
{
	Seeds s;
	Seed *leader;

	(void) state;
	assert_true(seeds_init(&s, "a", why));
	respond(&s, expect_request(&s, "a:6543"), WIRE_JOIN_ELSEWHERE, "b:1");
	leader = expect_request(&s, "b:1");
	seeds_tick(&s, SEEDS_RETRY_MS);
	respond(&s, expect_request(&s, "a:6543"), WIRE_JOIN_ELSEWHERE, "b:1");
	assert_null(seeds_next(&s));
	/* After the leader has failed, the seed names the next one. */
	seeds_failed(&s, leader, "connection refused");
	seeds_tick(&s, SEEDS_RETRY_MS);
	respond(&s, expect_request(&s, "a:6543"), WIRE_JOIN_ELSEWHERE, "c:1");
	expect_request(&s, "c:1");
	assert_null(seeds_next(&s));
}

static void test_dead_seeds_end_the_search_early(void **state)
{
	char text[SEEDS_DESCRIPTION_BYTES];
	Seeds s;

	(void) state;
	assert_true(seeds_init(&s, "a, b:1", why));
	assert_int_equal(fail_all(&s, "no route\n"), SEEDS_UNREACHABLE);
	assert_int_equal(s.now_ms, SEEDS_GRACE_MS);
	seeds_describe(&s, text, sizeof(text));
	assert_string_equal(text, "a:6543: no route?.\nb:1: no route?.");
	seeds_describe(&s, text, 5);
	assert_string_equal(text, "a:65");
}

static void test_cluster_without_a_leader_gets_more_time(void **state)
{
	Seeds s;

	(void) state;
	assert_true(seeds_init(&s, "a", why));
	assert_int_equal(fail_all(&s, TRANSPORT_UNANSWERED), SEEDS_TIMED_OUT);
	assert_int_equal(s.now_ms, SEEDS_TOTAL_MS);
}

static void test_search_lasts_while_the_leader_defers_it(void **state)
{
	static WireJoinAnswer answer = {.kind = WIRE_JOIN_LATER};
	NdBuf later;
	Seeds s;

	(void) state;
	nd_buf_init(&later);
	assert_int_equal(wire_encode_join_answer(&answer, &later), ND_OK);
	assert_true(seeds_init(&s, "a", why));
	while (s.now_ms < 3 * (uint64_t) SEEDS_TOTAL_MS)
	{
		seeds_tick(&s, SEEDS_TOTAL_MS / 2);
		assert_int_equal(seeds_state(&s), SEEDS_TRYING);
		assert_false(seeds_take_answer(&s, seeds_next(&s), true, later.data, later.len, &answer));
	}
	seeds_tick(&s, SEEDS_TOTAL_MS);
	assert_int_equal(seeds_state(&s), SEEDS_TIMED_OUT);
	nd_buf_free(&later);
}

static void test_no_request_outlives_the_search(void **state)
{
	Seeds s;

	(void) state;
	assert_true(seeds_init(&s, "a", why));
	seeds_tick(&s, SEEDS_TOTAL_MS - SEEDS_QUIET_MS + 1);
	assert_int_equal(seeds_state(&s), SEEDS_TRYING);
	assert_null(seeds_next(&s));
}

static void test_refusals(void **state)
{
	Seeds s;

	(void) state;
	assert_true(seeds_init(&s, "a", why));
	seeds_refused(&s, "a:6543", "another cluster");
	assert_int_equal(seeds_state(&s), SEEDS_REFUSED);

	/* A seed of another cluster does not end the search while other seeds may respond. */
	assert_true(seeds_init(&s, "a, b", why));
	seeds_refused(&s, "a:6543", "another cluster");
	assert_int_equal(seeds_state(&s), SEEDS_TRYING);
	assert_int_equal(fail_all(&s, "connection refused"), SEEDS_REFUSED);
	assert_string_equal(seeds_refusal(&s)->cause, "another cluster");

	assert_true(seeds_init(&s, "a, b", why));
	respond(&s, expect_request(&s, "a:6543"), WIRE_JOIN_ELSEWHERE, "c:1");
	seeds_refused(&s, "c:1", "expired certificate");
	assert_int_equal(seeds_state(&s), SEEDS_REFUSED);
	assert_string_equal(seeds_refusal(&s)->address, "c:1");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_valid_addresses),
		cmocka_unit_test(test_invalid_seed_lists),
		cmocka_unit_test(test_silent_seed_delays_nothing),
		cmocka_unit_test(test_leader_gets_one_request_at_a_time),
		cmocka_unit_test(test_dead_seeds_end_the_search_early),
		cmocka_unit_test(test_cluster_without_a_leader_gets_more_time),
		cmocka_unit_test(test_search_lasts_while_the_leader_defers_it),
		cmocka_unit_test(test_no_request_outlives_the_search),
		cmocka_unit_test(test_refusals),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
