/*
 * test_locks.c: row locks, table grants and table locks, and what failures do to them.
 *
 * An event such as "granted 21.1 @3" names the owner, the number of its lock and the index to apply.
 */
#include "locks_kit.h"
#include "nomem_kit.h"

#include "../../src/core/locks/attach.h"

/* The node of the owner gets a grant for the mode, and the owner ends. */
static void obtain_grant(LockOwnerId owner, uint8_t mode)
{
	ask(owner, 999, mode, LOCKS_BATCH);
	kit_run();
	release_all(owner);
	(void) kit_events();
}

static void report_visit(NdNodeId node, bool locked, uint64_t index)
{
	locks_visited(kit.nodes[node].locks, kit.nodes[node].visit.id, locked, index);
}

/* Node 2 owns the table, and nodes 1 and 3 have locked it. */
static void lock_table(LockOwnerId owner)
{
	ask(owner, 0, EXCLUSIVE_TABLE, 0);
	kit_run();
	report_visit(1, true, 0);
	report_visit(3, true, 0);
	(void) kit_events();
}

/* ---- row locks ---- */

static void modes_conflict_as_in_heap(void **state)
{
	(void) state;
	static const char *const conflicts[] = {"...x..", "..xx..", ".xxx..",
											"xxxx..", "....x.", ".....x"};

	kit.nodes[2].refuses_grants = kit.nodes[3].refuses_grants = true;
	for (uint8_t held = 0; held < LOCKS_ROW_MODES; held++)
		for (uint8_t wanted = 0; wanted < LOCKS_ROW_MODES; wanted++)
		{
			ask(21, 5, held, 0);
			(void) kit_events();
			ask(31, 5, wanted, LOCKS_NOWAIT);
			assert_memory_equal(kit_events(),
								conflicts[held][wanted] == 'x' ? "refused" : "granted", 7);
			release_all(21);
			release_all(31);
			expect("");
		}
	assert_true(kit_is_empty());
}

static void a_commit_passes_the_lock_on_with_its_index(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; queued 31.1");
	ask(11, 5, UPDATE, 0);
	expect("queued 11.1");
	commit(21);
	expect("granted 31.1 @1");
	assert_int_equal(kit.expedited_index, 1);
	release_all(31);
	expect("granted 11.1 @1");
	commit(11);
	kit_ticks(1);
	assert_true(kit_is_empty());
}

static void share_lockers_pass_a_waiting_writer(void **state)
{
	(void) state;
	ask(21, 5, SHARE, 0);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; queued 31.1");
	ask(11, 5, SHARE, 0);
	expect("granted 11.1");
	release_all(21);
	expect("");
	release_all(11);
	expect("granted 31.1");
}

static void at_most_eight_of_one_node_pass_another_node(void **state)
{
	(void) state;
	kit.nodes[2].refuses_grants = true;
	ask(11, 5, UPDATE, 0);
	kit_run();
	ask(20, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	kit_run();
	for (LockOwnerId owner = 21; owner <= 29; owner++)
		ask(owner, 5, UPDATE, 0);
	(void) kit_events();
	release_all(11);
	expect("granted 20.1; granted 21.1; granted 22.1; granted 23.1; granted 24.1; granted 25.1; "
		   "granted 26.1; granted 27.1");
	for (LockOwnerId owner = 20; owner <= 27; owner++)
		release_all(owner);
	expect("granted 31.1");
}

/* 22 waits for 21 in heap. If 21 waited for 22, there would be a deadlock. */
static void a_holder_does_not_wait_for_its_own_batch(void **state)
{
	(void) state;
	ask(21, 5, NO_KEY_UPDATE, 0);
	ask(22, 5, NO_KEY_UPDATE, 0);
	ask(31, 5, NO_KEY_UPDATE, 0);
	expect("granted 21.1; granted 22.1; queued 31.1");
	ask(21, 5, UPDATE, 0);
	expect("granted 21.2");
}

static void nor_if_it_holds_the_key_under_a_grant(void **state)
{
	(void) state;
	obtain_grant(29, KEY_SHARE);
	note(21, 5, KEY_SHARE);
	ask(22, 5, UPDATE, 0);
	expect("granted 22.1");
	ask(21, 5, NO_KEY_UPDATE, 0);
	expect("queued 21.2; granted 21.2");
}

static void nor_if_it_holds_all_rows(void **state)
{
	(void) state;
	ask(21, 0, NO_KEY_UPDATE, LOCKS_ALL_ROWS);
	ask(22, 5, NO_KEY_UPDATE, 0);
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1; granted 22.1; granted 21.2");
}

static void a_skipping_request_learns_the_busy_keys(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	ask(21, 6, UPDATE, 0);
	ask(22, 7, KEY_SHARE, 0);
	ask(32, 8, UPDATE, 0);
	(void) kit_events();
	ask(31, 5, NO_KEY_UPDATE, LOCKS_NOWAIT | LOCKS_SKIP);
	expect("refused 31.1 busy 5 busy 6 busy 8");
	ask(31, 6, NO_KEY_UPDATE, LOCKS_NOWAIT);
	expect("refused 31.2");
	/* The list begins at the requested key, so a scan advances through any number of locks. */
	ask(31, 6, NO_KEY_UPDATE, LOCKS_NOWAIT | LOCKS_SKIP);
	expect("refused 31.3 busy 6 busy 5 busy 8");
	assert_int_equal(locks_count(locks_of(31)), 1);
}

static void the_list_of_busy_keys_is_bounded(void **state)
{
	(void) state;
	kit.quiet = kit.nodes[2].refuses_grants = true;
	for (uint64_t key = 1; key <= 2 * LOCKS_BUSY_KEYS_MAX; key++)
		ask(21, key, UPDATE, 0);
	kit_run();
	kit.sent_bytes = 0;
	ask(31, 5, UPDATE, LOCKS_NOWAIT | LOCKS_SKIP);
	kit_run();
	assert_in_range(kit.sent_bytes, 8 * LOCKS_BUSY_KEYS_MAX, 8 * LOCKS_BUSY_KEYS_MAX + 100);
}

static void nowait_waits_for_a_commit_that_the_leader_has_yet_to_deliver(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1");
	append_commit(21);
	ask(31, 5, UPDATE, LOCKS_NOWAIT);
	expect("");
	deliver_commit(1, 21, 1);
	expect("granted 31.1 @1");

	/* The entry that was pending is not the holder's commit. */
	append_commit(31);
	ask(22, 5, UPDATE, LOCKS_NOWAIT);
	expect("");
	kit.nodes[1].delivered[1] = 2;
	locks_delivered(locks_of(11), 1, 2, NULL);
	expect("refused 22.1");
}

static void nowait_waits_for_a_commit_that_only_a_follower_knows(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1");
	append_commit(21);
	kit.commit_bound[1] = kit.commit[1]--;
	ask(31, 5, UPDATE, LOCKS_NOWAIT);
	expect("");
	kit.commit[1]++;
	deliver_commit(1, 21, 1);
	expect("granted 31.1 @1");
}

static void ranges_conflict_if_they_overlap(void **state)
{
	(void) state;
	ask_in(1, 21, (LockSpec){KIT_TABLE, 5, -10, 10, LOCKS_RANGE, 0});
	ask_in(1, 31, (LockSpec){KIT_TABLE, 5, 11, 20, LOCKS_RANGE, 0});
	ask_in(1, 32, (LockSpec){KIT_TABLE, 5, INT64_MIN, -10, LOCKS_RANGE, 0});
	expect("granted 21.1; granted 31.1; queued 32.1");
	commit(21);
	expect("granted 32.1 @1");
}

static void a_lock_on_all_rows_covers_the_keys_that_are_free(void **state)
{
	(void) state;
	ask(31, 5, UPDATE, 0);
	kit_run();
	ask(21, 0, UPDATE, LOCKS_ALL_ROWS);
	expect("granted 31.1; granted 21.1");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 5));
	assert_false(locks_filter_has(&kit.nodes[2].filter, 6));
	ask(22, 6, UPDATE, 0);
	ask(32, 7, UPDATE, 0);
	ask(33, 8, UPDATE, 0);
	ask(34, 9, LOCKS_VALUE, 0);
	expect("granted 22.1; queued 32.1; queued 33.1; granted 34.1");
	locks_pass(locks_of(33), 1, 33);
	expect("granted 33.1");
	commit(21);
	expect("granted 32.1 @1");
}

static void key_zero_is_an_ordinary_key(void **state)
{
	(void) state;
	ask(21, 0, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; granted 31.1");
}

static void a_range_of_locks_is_released_and_acknowledged(void **state)
{
	(void) state;
	for (uint64_t key = 1; key <= 3; key++)
	{
		ask(21, key, UPDATE, 0);
		ask(30 + key, key, UPDATE, 0);
	}
	(void) kit_events();
	locks_release(locks_of(21), 1, 21, 2, 2, 77);
	expect("released 77; granted 32.1");
	locks_release(locks_of(21), 1, 21, 2, UINT32_MAX, 0);
	expect("granted 33.1");
	locks_release(locks_of(22), 1, 22, 1, UINT32_MAX, 78);
	expect("released 78");

	/* The answer to a request that is released meanwhile is dropped. */
	ask(22, 9, UPDATE, 0);
	locks_release(locks_of(22), 1, 22, 1, 1, 0);
	expect("");
}

static void an_aborted_proposal_keeps_its_locks(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	locks_committing(locks_of(21), 1, 21, 21);
	locks_committing(locks_of(21), 1, 21, 0);
	expect("granted 21.1; queued 31.1");
	deliver_commit(1, 21, 0);
	expect("");
}

static void an_abandoned_owner_keeps_its_locks_for_a_while(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	locks_committing(locks_of(21), 1, 21, 21);
	locks_abandon(locks_of(21), 1, 21);
	kit_ticks(KIT_SILENCE_TICKS - 1);
	expect("granted 21.1; queued 31.1");
	kit_ticks(1);
	expect("granted 31.1");
}

static void a_sick_node_surrenders_only_what_cannot_commit_later(void **state)
{
	(void) state;
	uint64_t index;

	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	expect("granted 21.1; queued 31.1");
	assert_false(locks_surrender(locks_of(21), 21, false));
	assert_false(locks_surrender(locks_of(21), 22, true));
	assert_true(locks_surrender(locks_of(21), 21, true));
	expect("granted 31.1");
	release_all(21);

	/* Node 3 never delivers its commit, and the leader has missed the release. */
	ask(11, 5, UPDATE, 0);
	expect("queued 11.1");
	index = append_commit(31);
	kit_ticks(KIT_RECOVERY_TICKS - 1);
	assert_false(locks_surrender(locks_of(31), 31, true));
	kit_ticks(1);
	kit.commit[1] = index;
	assert_true(locks_surrender(locks_of(31), 31, false));
	expect("granted 11.1 @1");
}

static void invalid_requests_are_rejected(void **state)
{
	static const LockRequest requests[] = {
		{.group = 1, .spec = {.mode = LOCKS_ROW_MODES}},
		{.group = 1, .spec = {.mode = KEY_REL_ROW_EXCLUSIVE}},
		{.group = 1, .spec = {.mode = KEY_REL_ACCESS_SHARE - 1, .flags = LOCKS_NOWAIT}},
		{.group = 2, .spec = {.mode = EXCLUSIVE_TABLE}},
		{.group = 1, .spec = {.key = 1, .flags = LOCKS_ALL_ROWS}},
		{.group = 1, .spec = {.flags = LOCKS_FLAGS + 1}},
		{.group = 1, .note_len = LOCKS_NOTE_BYTES_MAX + 1}};

	(void) state;
	for (size_t i = 0; i < sizeof(requests) / sizeof(requests[0]); i++)
		assert_int_equal(locks_ask(locks_of(21), &requests[i]), ND_INVALID);
	assert_int_not_equal(locks_ask(locks_of(21), &(LockRequest){.group = 0}), ND_OK);
	assert_true(kit_is_empty());
}

/* ---- table grants ---- */

static void a_grant_needs_four_requests_and_quiet(void **state)
{
	(void) state;
	ask(31, 9, UPDATE, 0);
	expect("granted 31.1");
	for (uint64_t key = 1; key <= 4; key++)
		ask(21, key, UPDATE, 0);
	expect("granted 21.1; granted 21.2; granted 21.3; granted 21.4");
	kit_ticks(KIT_QUIET_TICKS);
	ask(21, 5, UPDATE, 0);
	expect("granted 21.5; n2 grant 3");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 9));

	/* The filter shrinks when the other node has released its key. */
	commit(31);
	for (int i = 0; i < 4; i++)
		ask(22, 9, UPDATE, 0);
	expect("granted 22.1 @1; granted 22.2 @1; granted 22.3 @1; granted 22.4 @1; n2 grant 3 @1");
	assert_false(locks_filter_has(&kit.nodes[2].filter, 9));
	kit_ticks(KIT_UNUSED_TICKS);
	expect("n2 revoke 3");
}

static void a_recall_reveals_the_locks_and_commits_under_a_grant(void **state)
{
	(void) state;
	obtain_grant(29, UPDATE);
	note(21, 5, UPDATE);
	note(22, 6, UPDATE);
	commit(22);
	ask(31, 5, UPDATE, 0);
	ask(32, 6, UPDATE, 0);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	expect("queued 31.1; granted 32.1 @1");
	commit(21);
	expect("granted 31.1 @2");
}

static void all_nodes_share_a_key_share_grant(void **state)
{
	(void) state;
	obtain_grant(29, KEY_SHARE);
	ask(31, 5, KEY_SHARE, LOCKS_BATCH);
	expect("granted 31.1; n3 grant 0");
	ask(11, 6, NO_KEY_UPDATE, 0);
	expect("granted 11.1");
	ask(11, 6, UPDATE, 0);
	expect("n2 revoke 0; n3 revoke 0");

	/* Node 2 gets a new grant before node 3 answers. That must not starve the request. */
	locks_revoked(locks_of(21), 1, KIT_TABLE, KEY_SHARE);
	ask(21, 5, KEY_SHARE, LOCKS_BATCH);
	expect("granted 21.1; n2 grant 0");
	assert_true(locks_filter_has(&kit.nodes[2].filter, 6));
	locks_revoked(locks_of(31), 1, KIT_TABLE, KEY_SHARE);
	expect("granted 11.2");
}

/* Otherwise its other blockers stay unknown, and the next filter would not be a subset. */
static void a_request_that_is_queued_recalls_the_grant(void **state)
{
	(void) state;
	ask(21, 5, SHARE, LOCKS_BATCH);
	expect("granted 21.1; n2 grant 1");
	ask(31, 5, UPDATE, 0);
	expect("n2 revoke 1; queued 31.1");
}

static void a_host_can_refuse_a_grant(void **state)
{
	(void) state;
	kit.nodes[2].refuses_grants = true;
	ask(21, 5, UPDATE, LOCKS_BATCH);
	expect("granted 21.1");
	ask(31, 6, UPDATE, 0);
	expect("granted 31.1");
}

static void a_lock_that_is_reported_after_its_commit_is_released(void **state)
{
	(void) state;
	ask(21, 4, UPDATE, LOCKS_BATCH);
	(void) kit_events();
	note(21, 5, UPDATE);
	deliver_commit(1, 21, append_commit(21));
	ask(31, 5, UPDATE, 0);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	expect("queued 31.1");
	deliver_commit(2, 21, 1);
	expect("granted 31.1 @1");
}

static void a_lock_can_be_noted_after_a_later_request(void **state)
{
	LockRequest early = {
		.group = 1, .owner = 21, .number = 1, .spec = {KIT_TABLE, 5, .mode = UPDATE}};

	(void) state;
	obtain_grant(29, UPDATE);
	kit.nodes[2].last_number[1] = 1;
	ask(21, 6, LOCKS_VALUE, 0);
	expect("granted 21.2");
	locks__client_report(&locks_of(21)->groups[1]->client);
	assert_int_equal(locks_note(locks_of(21), &early), ND_OK);
	locks_release(locks_of(21), 1, 21, 2, UINT32_MAX, 0);
	assert_int_equal(locks_count(locks_of(21)), 1);
	ask(31, 5, UPDATE, 0);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	expect("queued 31.1");
}

/* ---- attached locks ---- */

static const LockAnchor anchor = {.group = 1, .node = 2, .owner = 21, .number = 1};
static uint64_t attached_index;

static bool attach(uint64_t key)
{
	return locks_attach(kit.nodes[1].locks, &anchor, &key, 1, &attached_index);
}

static void a_value_is_attached_only_if_it_is_free(void **state)
{
	(void) state;
	ask(21, 100, LOCKS_VALUE, 0);
	ask(31, 5, LOCKS_VALUE, 0);
	expect("granted 21.1; granted 31.1");
	assert_false(attach(5));
	commit(31);
	assert_true(attach(5));
	assert_int_equal(attached_index, 1);
	assert_int_equal(kit.expedited_index, 1);
}

static void an_attached_lock_ends_with_its_anchor(void **state)
{
	(void) state;
	ask(21, 100, LOCKS_VALUE, 0);
	assert_false(attach(5));
	expect("granted 21.1");
	assert_true(attach(5));
	ask(31, 5, LOCKS_VALUE, 0);
	expect("queued 31.1");
	locks_release(locks_of(21), 1, 21, 1, 1, 0);
	expect("granted 31.1");
	assert_false(attach(6));
}

static void nothing_is_attached_during_another_nodes_grant(void **state)
{
	(void) state;
	obtain_grant(31, LOCKS_VALUE);
	ask(21, 100, LOCKS_VALUE, 0);
	kit_run();
	assert_true(locks_anchor_waits(kit.nodes[1].locks, &anchor));
	assert_false(attach(5));
	locks_revoked(locks_of(31), 1, KIT_TABLE, LOCKS_VALUE);
	kit_run();
	assert_true(attach(5));
	obtain_grant(32, LOCKS_VALUE);
	assert_true(locks_filter_has(&kit.nodes[3].filter, 5));
	assert_false(attach(6));
}

static void a_listed_attachment_survives_a_leader_change(void **state)
{
	LockRequest request = {.group = 1,
						   .owner = 21,
						   .number = 2,
						   .spec = {.table = KIT_TABLE, .key = 5, .mode = LOCKS_VALUE}};

	(void) state;
	ask(21, 100, LOCKS_VALUE, 0);
	expect("granted 21.1");
	assert_true(attach(5));
	kit_elect(1, 3);
	kit_run();
	assert_false(attach(6));
	assert_int_equal(locks_note_attached(locks_of(21), &request), ND_OK);
	kit_run();
	ask(11, 5, LOCKS_VALUE, 0);
	expect("queued 11.1");
}

/* ---- table locks ---- */

static void a_table_lock_visits_every_node(void **state)
{
	(void) state;
	ask(21, 0, EXCLUSIVE_TABLE, 0);
	expect("n1 visit 21; n2 visit 21; n3 visit 21");
	assert_memory_equal(kit.nodes[3].visit.note, "note", 4);
	ask(31, 0, KEY_REL_SHARE, 0);
	report_visit(1, true, 9);
	report_visit(3, true, 4);
	expect("n1 pending 31; n2 pending 31; granted 21.1 @9; queued 31.1; n3 pending 31");
	commit(21);
	expect("n1 leave 21 @1; n1 visit 31; n2 leave 21 @1; n2 visit 31; n3 leave 21 @1; n3 visit 31");
	report_visit(1, true, 0);
	expect("");
	report_visit(2, true, 0);
	expect("granted 31.1");
	release_all(31);
	kit_ticks(1);
	expect("n1 leave 31; n2 leave 31; n3 leave 31");
	assert_true(kit_is_empty());
}

static void one_busy_node_refuses_a_nowait_table_lock(void **state)
{
	(void) state;
	ask(21, 0, EXCLUSIVE_TABLE, LOCKS_NOWAIT);
	(void) kit_events();
	report_visit(1, true, 0);
	report_visit(3, false, 0);
	expect("n1 leave 21; refused 21.1; n2 leave 21; n3 leave 21");
}

static void table_locks_survive_a_leader_change(void **state)
{
	(void) state;
	ask(21, 0, EXCLUSIVE_TABLE, 0);
	(void) kit_events();
	report_visit(1, true, 0);
	kit_elect(1, 3);
	expect("");
	report_visit(3, true, 0);
	expect("granted 21.1");
	kit_elect(1, 1);
	expect("");

	/* The owner commits before its node has listed its locks. */
	kit.lose[2][3] = 2;
	kit_elect(1, 3);
	commit(21);
	kit_ticks(2);
	expect("n3 leave 21 @1; n1 leave 21 @1; n2 leave 21 @1");
}

static void a_node_that_restarts_must_lock_the_table_again(void **state)
{
	(void) state;
	ask(21, 0, EXCLUSIVE_TABLE, 0);
	kit_run();
	report_visit(3, true, 0);
	(void) kit_events();
	kit_crash(3);
	kit_start(3);
	locks_set_leader(locks_of(31), 1, 1, 1, 0);
	kit_run();
	report_visit(1, true, 0);
	expect("n3 visit 21");
	report_visit(3, true, 0);
	expect("granted 21.1");
}

static void a_node_that_is_cut_off_unlocks_its_tables_and_is_invited_back(void **state)
{
	(void) state;
	lock_table(21);
	kit.nodes[3].silent = true;
	kit_ticks(2 * KIT_SILENCE_TICKS - KIT_PING_TICKS);
	expect("");
	kit_ticks(KIT_PING_TICKS);
	expect("n3 leave 21");
	kit.nodes[3].silent = false;
	kit_ticks(KIT_PING_TICKS);
	expect("n3 visit 21");
}

static void an_owner_that_returns_has_its_table_locked_again(void **state)
{
	(void) state;
	lock_table(21);
	kit.nodes[2].silent = true;
	kit_ticks(KIT_SILENCE_TICKS);
	expect("n1 leave 21; n3 leave 21");
	kit.nodes[2].silent = false;
	kit_ticks(KIT_PING_TICKS);
	expect("n1 visit 21; n3 visit 21");
}

/* ---- failures ---- */

static void locks_and_the_order_of_waiters_survive_a_leader_change(void **state)
{
	(void) state;
	obtain_grant(29, LOCKS_VALUE);
	note(21, 6, LOCKS_VALUE);
	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	kit_ticks(2);
	ask(11, 5, UPDATE, 0);
	(void) kit_events();
	kit_elect(1, 3);
	ask(12, 6, LOCKS_VALUE, 0);
	expect("asking 11.1; n2 revoke 4; asking 31.1");
	locks_revoked(locks_of(21), 1, KIT_TABLE, LOCKS_VALUE);
	expect("queued 31.1; queued 11.1; queued 12.1");
	commit(21);
	expect("granted 31.1 @1; granted 12.1 @1");
}

static void a_commit_during_recovery_is_covered(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1");
	kit.lose[2][3] = 2;
	kit_elect(1, 3);
	ask(11, 5, UPDATE, 0);
	commit(21);
	kit_ticks(2);
	expect("granted 11.1 @1");
}

static void also_if_its_node_never_lists_its_locks(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1");
	kit.lose[2][3] = 2;
	kit_elect(1, 3);
	ask(11, 5, UPDATE, 0);
	commit(21);
	kit_crash(2);
	kit_ticks(1);
	expect("granted 11.1 @1");
}

/* The next leader could discard entry 1, and the owner would wait for it forever. */
static void an_index_is_sent_only_when_it_is_committed(void **state)
{
	(void) state;
	kit.last[1] = 1;
	kit_elect(1, 3);
	ask(21, 5, UPDATE, 0);
	kit_ticks(2 * KIT_SILENCE_TICKS);
	expect("");
	kit.commit[1] = 1;
	locks_delivered(locks_of(31), 1, 1, NULL);
	expect("granted 21.1 @1");
}

static void a_new_leader_waits_for_a_limited_time(void **state)
{
	(void) state;
	kit.nodes[1].silent = true;
	kit_elect(1, 3);
	ask(21, 5, UPDATE, 0);
	kit_ticks(KIT_RECOVERY_TICKS - 1);
	expect("");
	kit_ticks(1);
	expect("granted 21.1");

	/* It does not wait for a former leader that is known to be silent. */
	for (NdNodeId id = 2; id <= 3; id++)
		locks_set_leader(kit.nodes[id].locks, 1, 2, 9, 1);
	ask(21, 6, UPDATE, 0);
	expect("granted 21.2");
}

static void the_locks_of_a_crashed_node_pass_on(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	ask(31, 5, UPDATE, 0);
	(void) kit_events();
	kit.commit[1] = kit.last[1] = 4;
	kit_crash(2);
	kit_ticks(2);
	expect("");
	kit_ticks(1);
	expect("granted 31.1 @4");
}

static void the_locks_of_a_silent_node_pass_on(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, LOCKS_BATCH);
	(void) kit_events();
	kit.nodes[2].silent = true;
	ask(31, 5, UPDATE, 0);
	kit_ticks(KIT_SILENCE_TICKS - 1);
	expect("queued 31.1");
	kit_ticks(1);
	expect("granted 31.1");

	/* It returns, and both hold the lock. */
	kit.nodes[2].silent = false;
	kit_ticks(KIT_PING_TICKS);
	expect("n2 revoke 3");
	locks_revoked(locks_of(21), 1, KIT_TABLE, UPDATE);
	ask(11, 5, UPDATE, 0);
	release_all(31);
	expect("queued 11.1");
	release_all(21);
	expect("granted 11.1");
}

static void lost_messages_are_repaired(void **state)
{
	(void) state;
	kit.lose[2][1] = 1;
	ask(21, 5, UPDATE, 0);
	kit_ticks(KIT_PING_TICKS);
	expect("granted 21.1");
	ask(31, 5, UPDATE, 0);
	expect("queued 31.1");
	kit.lose[2][1] = kit.lose[1][3] = 1;
	release_all(21);
	kit_ticks(3 * KIT_PING_TICKS);
	expect("asking 31.1; queued 31.1; granted 31.1");
}

static void an_idle_cluster_sends_nothing(void **state)
{
	(void) state;
	ask(21, 5, UPDATE, 0);
	commit(21);
	kit_ticks(KIT_PING_TICKS);
	kit.sent_count = 0;
	kit_ticks(2 * KIT_SILENCE_TICKS);
	assert_int_equal(kit.sent_count, 0);
	assert_int_equal(locks_of(11)->groups[1]->server->tables.count, 0);
}

/* ---- size ---- */

static void a_node_gets_one_large_filter_per_tick(void **state)
{
	const uint64_t lock_count = 2000;

	(void) state;
	kit.quiet = true;
	kit.nodes[2].refuses_grants = true;
	for (uint64_t key = 1; key <= lock_count; key++)
		ask(21, key, SHARE, 0);
	kit_ticks(1);
	ask(31, lock_count + 1, UPDATE, LOCKS_BATCH);
	ask(31, lock_count + 2, NO_KEY_UPDATE, LOCKS_BATCH);
	kit_run();
	assert_int_equal(kit.nodes[3].granted_mode, UPDATE);
	kit_ticks(1);
	ask(31, lock_count + 3, NO_KEY_UPDATE, LOCKS_BATCH);
	kit_run();
	assert_int_equal(kit.nodes[3].granted_mode, NO_KEY_UPDATE);
}

static void many_locks_and_recalls_take_linear_time(void **state)
{
	const uint64_t lock_count = 100000;

	(void) state;
	kit.quiet = true;
	kit.nodes[3].refuses_grants = true;
	for (uint64_t key = 1; key <= lock_count; key++)
	{
		/* Half are taken under a grant and half by request, so they reach the leader out of order. */
		if (key % 400 == 1)
			ask(21, key, SHARE, LOCKS_BATCH);
		else if (key % 2 == 0)
			note(21, key, SHARE);
		else
			ask_in(1, 21, (LockSpec){KIT_TABLE + 1, key, .mode = LOCKS_VALUE});
		if (key % 400 == 1)
			kit_run();
		if (key % 400 != 0 || key > lock_count / 2)
			continue;
		ask(31, lock_count + key, UPDATE, 0);
		ask(32, lock_count + 1, KEY_SHARE, LOCKS_BATCH);
		kit_run();
		locks_revoked(locks_of(21), 1, KIT_TABLE, SHARE);
		kit_run();
		release_all(31);
		release_all(32);
		kit_ticks(1);
	}
	ask(31, 2, UPDATE, 0);
	kit_run();
	locks_revoked(locks_of(21), 1, KIT_TABLE, SHARE);
	kit_run();
	assert_int_equal(locks_count(locks_of(21)), lock_count);
	assert_true(locks_of(11)->groups[1]->server->entries.count >= lock_count);
	locks_release(locks_of(21), 1, 21, 3, lock_count / 2, 0);
	commit(21);
	release_all(31);
	kit_ticks(1);
	assert_true(kit_is_empty());
	assert_in_range(locks_of(11)->step_count + locks_of(21)->step_count, lock_count,
					5 * lock_count);
	assert_in_range(kit.sent_bytes, lock_count, 80 * lock_count);
}

static void only_the_newest_lock_is_an_anchor(void **state)
{
	(void) state;
	ask(21, 100, LOCKS_VALUE, 0);
	ask(21, 101, LOCKS_VALUE, 0);
	expect("granted 21.1; granted 21.2");
	assert_false(attach(5));
}

static void nothing_is_attached_without_memory(void **state)
{
	bool attached;

	(void) state;
	ask(21, 100, LOCKS_VALUE, 0);
	expect("granted 21.1");
	nomem_fail(1, NOMEM_ALL);
	attached = attach(5);
	nomem_fail(0, 0);
	assert_false(attached);
	assert_true(attach(5));
}

static void the_next_message_reveals_a_lost_grant(void **state)
{
	(void) state;
	kit.lose[1][2] = 1;
	ask(21, 5, UPDATE, 0);
	expect("");
	ask(22, 6, UPDATE, 0);
	kit_ticks(2);
	expect("granted 21.1; granted 22.1");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		KIT_TEST(modes_conflict_as_in_heap),
		KIT_TEST(a_commit_passes_the_lock_on_with_its_index),
		KIT_TEST(share_lockers_pass_a_waiting_writer),
		KIT_TEST(at_most_eight_of_one_node_pass_another_node),
		KIT_TEST(a_holder_does_not_wait_for_its_own_batch),
		KIT_TEST(nor_if_it_holds_the_key_under_a_grant),
		KIT_TEST(nor_if_it_holds_all_rows),
		KIT_TEST(a_skipping_request_learns_the_busy_keys),
		KIT_TEST(the_list_of_busy_keys_is_bounded),
		KIT_TEST(nowait_waits_for_a_commit_that_the_leader_has_yet_to_deliver),
		KIT_TEST(nowait_waits_for_a_commit_that_only_a_follower_knows),
		KIT_TEST(ranges_conflict_if_they_overlap),
		KIT_TEST(a_lock_on_all_rows_covers_the_keys_that_are_free),
		KIT_TEST(key_zero_is_an_ordinary_key),
		KIT_TEST(a_range_of_locks_is_released_and_acknowledged),
		KIT_TEST(an_aborted_proposal_keeps_its_locks),
		KIT_TEST(an_abandoned_owner_keeps_its_locks_for_a_while),
		KIT_TEST(a_sick_node_surrenders_only_what_cannot_commit_later),
		KIT_TEST(invalid_requests_are_rejected),
		KIT_TEST(a_grant_needs_four_requests_and_quiet),
		KIT_TEST(a_recall_reveals_the_locks_and_commits_under_a_grant),
		KIT_TEST(all_nodes_share_a_key_share_grant),
		KIT_TEST(a_request_that_is_queued_recalls_the_grant),
		KIT_TEST(a_host_can_refuse_a_grant),
		KIT_TEST(a_lock_that_is_reported_after_its_commit_is_released),
		KIT_TEST(a_lock_can_be_noted_after_a_later_request),
		KIT_TEST(a_value_is_attached_only_if_it_is_free),
		KIT_TEST(an_attached_lock_ends_with_its_anchor),
		KIT_TEST(nothing_is_attached_during_another_nodes_grant),
		KIT_TEST(a_listed_attachment_survives_a_leader_change),
		KIT_TEST(a_table_lock_visits_every_node),
		KIT_TEST(one_busy_node_refuses_a_nowait_table_lock),
		KIT_TEST(table_locks_survive_a_leader_change),
		KIT_TEST(a_node_that_restarts_must_lock_the_table_again),
		KIT_TEST(a_node_that_is_cut_off_unlocks_its_tables_and_is_invited_back),
		KIT_TEST(an_owner_that_returns_has_its_table_locked_again),
		KIT_TEST(locks_and_the_order_of_waiters_survive_a_leader_change),
		KIT_TEST(a_commit_during_recovery_is_covered),
		KIT_TEST(also_if_its_node_never_lists_its_locks),
		KIT_TEST(an_index_is_sent_only_when_it_is_committed),
		KIT_TEST(a_new_leader_waits_for_a_limited_time),
		KIT_TEST(the_locks_of_a_crashed_node_pass_on),
		KIT_TEST(the_locks_of_a_silent_node_pass_on),
		KIT_TEST(lost_messages_are_repaired),
		KIT_TEST(an_idle_cluster_sends_nothing),
		KIT_TEST(a_node_gets_one_large_filter_per_tick),
		KIT_TEST(many_locks_and_recalls_take_linear_time),
		KIT_TEST(only_the_newest_lock_is_an_anchor),
		KIT_TEST(nothing_is_attached_without_memory),
		KIT_TEST(the_next_message_reveals_a_lost_grant),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
