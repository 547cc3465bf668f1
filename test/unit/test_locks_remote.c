/*
 * test_locks_remote.c: locks of nodes that have neither the rows nor the log of a group.
 *
 * Node 2 is such a node: it delivers no entry, and is told of no election.
 */
#include "locks_kit.h"

#include <string.h>

#define REMOTE_TEST(test) cmocka_unit_test_setup_teardown(test, setup_partial, kit_teardown)

static int setup_partial(void **state)
{
	int result = kit_setup(state);

	kit.partial = true;
	return result;
}

static void note_remote(LockOwnerId owner, uint64_t key, uint8_t mode)
{
	LockRequest request = {.group = 1,
						   .owner = owner,
						   .number = ++kit.nodes[owner / 10].last_number[owner % 10],
						   .spec = {KIT_TABLE, key, .mode = mode, .flags = LOCKS_REMOTE}};

	assert_int_equal(locks_note(locks_of(owner), &request), ND_OK);
}

static void commit_remotely(LockOwnerId owner)
{
	deliver_commit(1, owner, append_commit(owner));
	locks_committed(locks_of(owner), 1, owner, false);
}

static void elect_without_node_2(NdNodeId leader)
{
	kit.term++;
	locks_set_leader(kit.nodes[1].locks, 1, leader, kit.term, 0);
	locks_set_leader(kit.nodes[3].locks, 1, leader, kit.term, 0);
}

static void owners_of_one_node_exclude_each_other(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	ask(22, 5, UPDATE, LOCKS_REMOTE);
	ask(23, 5, UPDATE, LOCKS_REMOTE);
	ask(24, 5, UPDATE, LOCKS_REMOTE | LOCKS_NOWAIT);
	expect("granted 21.1; queued 22.1 behind 21; queued 23.1 behind 21; refused 24.1");
	release_all(24);
	commit_remotely(21);
	expect("granted 22.1 @1; queued 23.1 behind 22");
	commit_remotely(22);
	expect("granted 23.1 @2");
	commit_remotely(23);
	kit_ticks(1);
	assert_true(kit_is_empty());
}

static void an_upgrade_waits_for_its_own_node(void **state)
{
	(void) state;
	ask(21, 5, SHARE, LOCKS_REMOTE);
	ask(22, 5, SHARE, LOCKS_REMOTE);
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	expect("granted 21.1; granted 22.1; queued 21.2 behind 22");
}

static void a_commit_that_overtook_its_announcement_has_an_index(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; queued 31.1");
	kit.commit[1] = kit.last[1] = 4;
	deliver_commit(1, 21, 4);
	locks_committing(locks_of(21), 1, 21, 21);
	expect("");
	locks_committed(locks_of(21), 1, 21, true);
	expect("granted 31.1 @4");
}

static void small_transactions_get_no_exclusive_grant(void **state)
{
	(void) state;
	for (LockOwnerId owner = 21; owner <= 29; owner++)
	{
		ask(owner, owner, UPDATE, LOCKS_REMOTE);
		assert_null(strstr(kit_events(), "n2 grant"));
	}
}

static void another_owner_of_the_node_recalls_a_grant(void **state)
{
	(void) state;
	ask(22, 4, UPDATE, LOCKS_REMOTE);
	ask(21, 5, UPDATE, LOCKS_REMOTE | LOCKS_BATCH);
	expect("granted 22.1; granted 21.1; n2 grant 3 for 21");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 4));
	assert_false(locks_filter_has(&kit.nodes[2].filter, 5));
	note_remote(21, 6, UPDATE);
	ask(22, 6, UPDATE, LOCKS_REMOTE);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	expect("queued 22.2 behind 21");
}

static void a_commit_under_a_grant_has_an_index(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_REMOTE | LOCKS_BATCH);
	expect("granted 21.1; n2 grant 3 for 21");
	note_remote(21, 6, UPDATE);
	commit_remotely(21);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	ask(22, 6, UPDATE, LOCKS_REMOTE);
	expect("granted 22.1 @1");
}

static void a_shared_grant_is_for_all_owners_and_any_writer_recalls_it(void **state)
{
	(void) state;
	ask(21, 4, UPDATE, LOCKS_REMOTE);
	ask(21, 5, KEY_SHARE, LOCKS_REMOTE | LOCKS_BATCH);
	expect("granted 21.1; granted 21.2; n2 grant 0 for any");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 4));
	note_remote(22, 6, KEY_SHARE);
	ask(21, 6, UPDATE, LOCKS_REMOTE);
	expect("n2 revoke 0");
	locks_revoked(locks_of(21), 1, KIT_TABLE, KEY_SHARE);
	expect("queued 21.3 behind 22");
}

static void a_grant_from_when_the_rows_were_local_is_recalled(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_BATCH);
	expect("granted 21.1; n2 grant 3");
	note(21, 6, UPDATE);
	commit(21);
	kit.nodes[2].delivered[1] = 0;
	ask(22, 6, UPDATE, LOCKS_REMOTE);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	expect("granted 22.1 @1");
}

static void a_lock_on_all_rows_excludes_its_own_node(void **state)
{
	(void) state;
	ask(22, 4, UPDATE, LOCKS_REMOTE);
	ask(21, 0, UPDATE, LOCKS_REMOTE | LOCKS_ALL_ROWS);
	expect("granted 22.1; granted 21.1");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 4));
	ask(23, 6, UPDATE, LOCKS_REMOTE);
	expect("queued 23.1");
}

static void a_new_leader_invites_the_node_and_keeps_its_locks(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	expect("granted 21.1");
	elect_without_node_2(3);
	ask(31, 5, UPDATE, 0);
	expect("");
	kit_ticks(1);
	expect("queued 31.1");
	/* The node's own Raft group is empty, and knows no leader. */
	locks_set_leader(kit.nodes[2].locks, 1, 0, 0, 0);
	release_all(21);
	expect("granted 31.1");
}

static void a_restarted_node_finds_a_leader_that_has_its_old_session(void **state)
{
	(void) state;
	kit_crash(2);
	assert_true(kit_start(2));
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	kit_ticks(3);
	expect("granted 21.1");
}

static void an_idle_node_costs_no_messages(void **state)
{
	uint64_t sent;

	(void) state;
	elect_without_node_2(3);
	kit_ticks(KIT_SILENCE_TICKS);
	sent = kit.sent_count;
	ask(31, 5, UPDATE, 0);
	expect("granted 31.1");
	commit(31);
	kit_ticks(KIT_SILENCE_TICKS);
	assert_int_equal(kit.sent_count, sent);
}

/* The branch has process ID node * 10 + 9. */
static void wait_in_branch(NdNodeId id, uint32_t waiter, uint32_t blocker, uint32_t age_ms)
{
	KitNode *node = &kit.nodes[id];
	uint32_t branch = id * 10 + 9;

	node->waits[node->wait_count++] =
		(LockWait){.pid = branch, .id = branch, .age_ms = age_ms, .timeout_ms = 1000};
	node->edges[node->edge_count++] =
		(LockEdge){waiter / 10, waiter, 0, id, branch, .flags = LOCKS_EDGE_BRANCH};
	node->edges[node->edge_count++] =
		(LockEdge){waiter / 10, waiter, 0, blocker / 10, blocker, .flags = LOCKS_EDGE_LOCAL};
}

static void a_cycle_through_two_branches_fails_one_branch_at_once(void **state)
{
	(void) state;
	wait_in_branch(1, 21, 22, 900);
	wait_in_branch(3, 22, 21, 1100);
	locks_check_deadlocks(locks_of(21));
	expect("victim 39");
}

static void a_branch_behind_an_incomplete_table_lock_is_no_victim(void **state)
{
	KitNode *origin = &kit.nodes[3];

	(void) state;
	wait_in_branch(1, 21, 31, 1100);
	kit.nodes[1].edges[1].flags = 0;
	kit.nodes[1].edges[1].blocker_number = 1;
	origin->waits[origin->wait_count++] =
		(LockWait){.pid = 31, .id = 31, .age_ms = 1100, .timeout_ms = 1000, .number = 1};
	kit.nodes[2].edges[kit.nodes[2].edge_count++] = (LockEdge){3, 31, 0, 2, 21, .flags = 0};
	locks_check_deadlocks(locks_of(21));
	expect("restart 31");
}

static void a_commit_without_locks_releases_nothing(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; queued 31.1");
	locks_committed(locks_of(22), 1, 22, true);
	expect("");
	assert_int_equal(locks_count(locks_of(21)), 1);
}

static void an_invitation_names_the_leader_of_a_known_term(void **state)
{
	(void) state;
	locks_set_leader(locks_of(21), 1, 0, kit.term + 1, 0);
	elect_without_node_2(3);
	ask(21, 5, UPDATE, LOCKS_REMOTE);
	kit_ticks(2);
	expect("granted 21.1");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		REMOTE_TEST(owners_of_one_node_exclude_each_other),
		REMOTE_TEST(an_upgrade_waits_for_its_own_node),
		REMOTE_TEST(a_commit_that_overtook_its_announcement_has_an_index),
		REMOTE_TEST(small_transactions_get_no_exclusive_grant),
		REMOTE_TEST(another_owner_of_the_node_recalls_a_grant),
		REMOTE_TEST(a_commit_under_a_grant_has_an_index),
		REMOTE_TEST(a_shared_grant_is_for_all_owners_and_any_writer_recalls_it),
		REMOTE_TEST(a_grant_from_when_the_rows_were_local_is_recalled),
		REMOTE_TEST(a_lock_on_all_rows_excludes_its_own_node),
		REMOTE_TEST(a_new_leader_invites_the_node_and_keeps_its_locks),
		REMOTE_TEST(a_restarted_node_finds_a_leader_that_has_its_old_session),
		REMOTE_TEST(an_idle_node_costs_no_messages),
		REMOTE_TEST(a_cycle_through_two_branches_fails_one_branch_at_once),
		REMOTE_TEST(a_branch_behind_an_incomplete_table_lock_is_no_victim),
		REMOTE_TEST(a_commit_without_locks_releases_nothing),
		REMOTE_TEST(an_invitation_names_the_leader_of_a_known_term),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
