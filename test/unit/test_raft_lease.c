/*
 * test_raft_lease.c: leader leases in the Raft core: which nodes grant and receive them, and how a
 * new leader respects its predecessor's lease.
 */
#include "raft_one.h"

#include "../../src/core/base/mutant.h"

#define LEASE 200000 /* what is promised */
#define HELD 180000	 /* how long a leader counts on it */

static uint64_t now;

static uint64_t clock_us(void *ctx)
{
	(void) ctx;
	return now;
}

static int setup_clock(void **state)
{
	now = 5000000;
	setup(state);
	h->config.lease_us = LEASE;
	h->config.clock_us = clock_us;
	return 0;
}

static uint64_t lease(NdNodeId id)
{
	return raft_lease(h->nodes[id].raft);
}

/* Of three nodes number 1 leads, with a lease that `voter` and it have promised. */
static void lead_by_lease(NdNodeId voter)
{
	h_cluster(h, 3);
	now += LEASE; /* nobody knows what the nodes did before their start */
	lead(1);
	h_run(h, 2);
	assert_int_equal(lease(1), 0);
	h_cut(h, 1, 5 - voter, true);
	raft_want_lease(h->nodes[1].raft, true);
	h_run(h, 1);
	assert_int_equal(lease(1), now + HELD);
	h_cut(h, 1, 5 - voter, false);
	raft_want_lease(h->nodes[1].raft, false);
}

/* An entry that this new leader proposes: committed when that much time has passed, and not before. */
static void commits_after(NdNodeId id, uint64_t us)
{
	uint64_t before = status_of(id).commit;

	assert_int_equal(status_of(id).state, RAFT_LEADER);
	h_propose(h, id, "new");
	h_run(h, 2);
	if (us > 0)
	{
		now += us - 1;
		h_run(h, 2);
		assert_int_equal(status_of(id).commit, before);
		now++;
		h_run(h, 2);
	}
	assert_int_equal(status_of(id).commit, status_of(id).last_index);
	assert_true(status_of(id).commit > before);
}

static void test_a_lease_counts_from_its_question(void **state)
{
	(void) state;
	h_cluster(h, 3);
	lead(1);
	h_run(h, 2);
	raft_want_lease(h->nodes[1].raft, true);
	h_tick(h, 1, 1);
	h_settle(h); /* the question is on its way */
	now += 50000;
	assert_int_equal(lease(1), 0);
	h_pump(h);
	assert_int_equal(lease(1), now - 50000 + HELD);
	assert_int_equal(lease(2), 0);
}

static void test_no_majority_no_lease(void **state)
{
	(void) state;
	h_cluster(h, 5);
	lead(1);
	h_run(h, 2);
	h_cut(h, 1, 3, true);
	h_cut(h, 1, 4, true);
	h_cut(h, 1, 5, true);
	raft_want_lease(h->nodes[1].raft, true);
	h_run(h, 3);
	assert_int_equal(lease(1), 0);
	h_cut(h, 1, 3, false);
	h_run(h, 3);
	assert_int_equal(lease(1), now + HELD);
}

static void test_a_new_leader_waits_for_what_its_voter_promised(void **state)
{
	(void) state;
	lead_by_lease(3);
	h_isolate(h, 1, true);
	now += 30000;
	h_stand(h, 2);
	h_pump(h);
	commits_after(2, LEASE - 30000);
}

static void test_a_new_leader_waits_for_what_it_promised(void **state)
{
	(void) state;
	lead_by_lease(2);
	h_isolate(h, 1, true);
	h_stand(h, 2);
	h_pump(h);
	commits_after(2, LEASE);
}

static void test_an_old_leader_tells_of_its_own_lease(void **state)
{
	(void) state;
	lead_by_lease(3);
	h_isolate(h, 3, true);
	h_stand(h, 2);
	h_pump(h);
	assert_int_equal(lease(1), 0);
	commits_after(2, LEASE);
}

static void test_a_start_counts_as_a_promise(void **state)
{
	(void) state;
	lead_by_lease(3);
	h_isolate(h, 1, true);
	h_crash(h, 3);
	h_start(h, 3);
	h_stand(h, 2);
	h_pump(h);
	commits_after(2, LEASE);
}

static void test_without_promises_nobody_waits(void **state)
{
	(void) state;
	lead_by_lease(3);
	h_isolate(h, 1, true);
	now += LEASE;
	h_stand(h, 2);
	h_pump(h);
	commits_after(2, 0);
}

static void test_a_lone_voter_does_not_wait(void **state)
{
	(void) state;
	h_cluster(h, 1);
	h_run(h, 2);
	h_propose(h, 1, "x");
	h_pump(h);
	h_crash(h, 1);
	h_start(h, 1);
	h_run(h, 2);
	commits_after(1, 0);
}

static void test_a_lease_ends_with_its_members(void **state)
{
	RaftConfiguration *c = h_alloc(sizeof(RaftConfiguration));
	uint64_t index;

	(void) state;
	lead_by_lease(3);
	h_member(c, 1, RAFT_VOTER);
	h_member(c, 2, RAFT_VOTER);
	h_member(c, 3, RAFT_VOTER);
	h_member(c, 4, RAFT_VOTER);
	assert_int_equal(raft_propose_configuration(h->nodes[1].raft, c, &index), ND_OK);
	assert_int_equal(lease(1), 0); /* before anybody hears of them */
	h_pump(h);
	assert_int_equal(status_of(1).commit, index);
	assert_int_equal(lease(1), 0);
	raft_want_lease(h->nodes[1].raft, true);
	h_run(h, 2);
	assert_int_equal(lease(1), now + HELD);
	free(c);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup_clock, teardown)

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		T(test_a_lease_counts_from_its_question),
		T(test_no_majority_no_lease),
		T(test_a_new_leader_waits_for_what_its_voter_promised),
		T(test_a_new_leader_waits_for_what_it_promised),
		T(test_an_old_leader_tells_of_its_own_lease),
		T(test_a_start_counts_as_a_promise),
		T(test_without_promises_nobody_waits),
		T(test_a_lone_voter_does_not_wait),
		T(test_a_lease_ends_with_its_members),
	};

	if (argc > 1)
		nd_mutant = nd_mutant_by_name(argv[1]);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
