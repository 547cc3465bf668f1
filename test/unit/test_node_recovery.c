/*
 * test_node_recovery.c: recovering a placed group that has lost its majority, with the real driver.
 *
 * Group 2 starts on the first nodes of a larger cluster, so that the cluster keeps its own majority.
 * A small host drops and loads rows as the driver asks.
 */
#include "../../src/node/change.h"
#include "../../src/node/operate.h"
#include "../../src/node/recovery/recovery.h"
#include "../../src/node/placement/replica_goal.h"
#include "../../src/node/placement/replicas_internal.h"
#include "../../src/node/routes.h"
#include "../../src/node/placement/sequencer_members.h"
#include "node_kit.h"

#define GROUP 2
#define PATIENCE (150 * KIT_ELECTION)
#define OLD_INDEX_MAX 100000

typedef struct Host
{
	ReplicaState state;
	uint32_t drops;
	bool is_paused;
} Host;

static Kit *kit;
static Host hosts[KIT_NODES + 1];
static uint32_t node_count;
static uint64_t counter;
static uint64_t call_count;

static Node *node_of(NdNodeId id)
{
	return kit->nodes[id].node;
}

static NodeGroupReplicas *view_of(NdNodeId id)
{
	static NodeGroupReplicas view;

	node_group_replicas(node_of(id), GROUP, &view);
	return &view;
}

static void set_state(NdNodeId id, ReplicaState state)
{
	hosts[id].drops += state == REPLICA_ABSENT;
	hosts[id].state = state;
	node_set_replica_state(node_of(id), GROUP, state);
}

static void run_host(NdNodeId id)
{
	ReplicaState state = hosts[id].state;
	NodeGroupReplicas view = *view_of(id);

	for (NdGroupId g = 1; g <= GROUP; g++)
	{
		uint64_t delivered = kit_status(kit, id, g)->delivered;

		if ((g == 1 || state != REPLICA_ABSENT) && delivered > kit->nodes[id].applied[g])
			kit->nodes[id].applied[g] = delivered;
		node_applied_durable(node_of(id), g, kit->nodes[id].applied[g], 0);
	}
	if (state != REPLICA_ABSENT && (!view.rows_wanted || view.rows_stale))
		set_state(id, REPLICA_ABSENT);
	else if (state == REPLICA_ABSENT && view.rows_wanted && view.has_log)
		set_state(id, REPLICA_COPYING);
	else if (state == REPLICA_COPYING && view.in_step)
		set_state(id, REPLICA_READY);
}

static void run_ticks(uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks; t++)
	{
		kit_tick(kit, 1);
		for (NdNodeId id = 1; id <= node_count; id++)
			if (node_of(id) != NULL && !hosts[id].is_paused)
				run_host(id);
	}
}

#define WAIT_FOR(condition)                                                                        \
	for (int waited = 0; !(condition); waited++, run_ticks(1))                                     \
	assert_true(waited < PATIENCE)

static void start_node(NdNodeId id)
{
	kit_start(kit, id);
	node_set_replica_state(node_of(id), GROUP, hosts[id].state);
}

static void request(NodeChange c)
{
	NdStatus status;

	WAIT_FOR((status = node_change(node_of(node_count), &c)) != ND_BUSY);
	assert_int_equal(status, ND_OK);
}

static void finish_moves(void)
{
	run_ticks(KIT_ELECTION);
	WAIT_FOR(node_pending_moves(node_of(node_count), NULL, 0) == 0);
	run_ticks(KIT_ELECTION);
}

static void lead(NdGroupId group, NdNodeId id)
{
	request((NodeChange){.kind = NODE_CHANGE_LEADER, .number = group, .node = id});
}

/* Nodes 1 to `factor` hold the group, node 1 leads it, and the last node leads the other groups. */
static void start_cluster(uint32_t nodes, uint32_t factor)
{
	memset(hosts, 0, sizeof(hosts));
	node_count = nodes;
	kit = kit_sequencer_cluster(nodes, GROUP, NULL);
	kit_settle(kit);
	kit_with_copies(kit);
	for (NdNodeId id = 1; id <= nodes; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	WAIT_FOR(node_format(node_of(1), WIRE_FORMAT_META) >= WIRE_META_FORMAT_PLACEMENT);
	lead(ND_GROUP_SEQUENCER, nodes); /* its leader stays one of its members */
	request((NodeChange){.kind = NODE_CHANGE_FACTOR, .number = factor});
	finish_moves();
	for (NdNodeId id = 1; id <= nodes; id++)
	{
		assert_int_equal(hosts[id].state, id <= factor ? REPLICA_READY : REPLICA_ABSENT);
		hosts[id].drops = 0;
	}
	lead(GROUP, 1);
	lead(ND_GROUP_META, nodes);
	lead(ND_GROUP_SEQUENCER, nodes);
	lead(1, nodes);
}

static void cut_link(NdNodeId a, NdNodeId b, bool cut)
{
	assert_int_equal(loopback_cut(kit->hub, a, b, cut), ND_OK);
}

/* Separate nodes 1 and 2 from all others. */
static void split_off_two(bool cut)
{
	for (NdNodeId id = 3; id <= node_count; id++)
	{
		cut_link(1, id, cut);
		cut_link(2, id, cut);
	}
}

static void commit_at(NdNodeId at)
{
	uint64_t base = kit_status(kit, at, GROUP)->delivered;

	counter++;
	assert_int_equal(kit_propose(kit, at, GROUP, counter, base, counter, PATIENCE), ND_OK);
	WAIT_FOR(kit_count(kit, at, at, counter, VERDICT_COMMIT) == 1);
}

static NdStatus call_recovery(NodeRecovery *recovery)
{
	NdStatus status;

	*recovery = (NodeRecovery){.group = GROUP, .requested_at = ++call_count};
	WAIT_FOR((status = node_recover_group(node_of(node_count), recovery)) != ND_BUSY);
	return status;
}

static void await_loss(void)
{
	NodeRoute route;

	WAIT_FOR((node_route(node_of(node_count), GROUP, &route), route.unavailable));
}

static NodeRecovery recover_on(NdNodeId survivor)
{
	NodeRecovery recovery;

	await_loss();
	assert_int_equal(call_recovery(&recovery), ND_OK);
	assert_false(recovery.was_finished);
	assert_int_equal(recovery.survivor, survivor);
	assert_int_equal(hosts[survivor].drops, 0);
	assert_int_equal(hosts[survivor].state, REPLICA_READY);
	return recovery;
}

/* The call is given up as soon as the record exists. */
static void begin_recovery(void)
{
	NodeRecovery recovery = {.group = GROUP, .requested_at = ++call_count};

	await_loss();
	WAIT_FOR(node_recover_group(node_of(node_count), &recovery) == ND_BUSY &&
			 recovery.stage == RECOVERY_RECORDED);
}

static void remove_node(NdNodeId id)
{
	uint64_t again_tick = 0;

	WAIT_FOR(node_want_removal(node_of(node_count), id, &again_tick) == ND_OK);
}

static uint32_t count_ready(void)
{
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= node_count; id++)
		if (node_of(id) != NULL && hosts[id].state == REPLICA_READY)
		{
			assert_null(kit_status(kit, id, GROUP)->frozen);
			assert_true(kit_status(kit, id, GROUP)->delivered > OLD_INDEX_MAX);
			count++;
		}
	return count;
}

static int free_cluster(void **state)
{
	(void) state;
	kit_free(kit);
	return 0;
}

static void a_majority_or_a_group_without_rows_is_refused(void **state)
{
	NodeRecovery recovery;

	(void) state;
	start_cluster(7, 3);
	assert_int_equal(call_recovery(&recovery), ND_INVALID);
	kit_stop(kit, 1, true);
	assert_int_equal(call_recovery(&recovery), ND_INVALID);
	kit_stop(kit, 2, true);
	kit_stop(kit, 3, true);
	await_loss();
	assert_int_equal(call_recovery(&recovery), ND_NOTFOUND);
	start_node(1);
	start_node(2);
	commit_at(1);
	assert_true(kit_status(kit, 1, GROUP)->delivered < OLD_INDEX_MAX);
}

static void a_minority_does_not_declare_the_rows_lost(void **state)
{
	NodeRecovery recovery = {.group = GROUP, .requested_at = ++call_count};

	(void) state;
	start_cluster(5, 3);
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(kit, id, true);
	await_loss();
	run_ticks(3 * KIT_ELECTION);
	for (int tick = 0; tick < 10 * KIT_ELECTION; tick++, run_ticks(1))
		assert_int_equal(node_recover_group(node_of(node_count), &recovery), ND_BUSY);
	start_node(3);
	recover_on(3);
}

static void a_group_is_not_unavailable_just_after_a_replica_has_connected(void **state)
{
	NodeRoute route;

	(void) state;
	start_cluster(7, 3);
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(kit, id, true);
	await_loss();
	start_node(1);
	WAIT_FOR(node__connected(node_of(node_count), 1));
	node_route(node_of(node_count), GROUP, &route);
	assert_false(route.unavailable);
	await_loss(); /* one replica is no majority */
}

static void no_recovery_begins_without_the_sequencer(void **state)
{
	NodeRecovery recovery = {.group = GROUP, .requested_at = ++call_count};

	(void) state;
	start_cluster(7, 3);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	kit_stop(kit, 4, true);
	await_loss();
	for (int tick = 0; tick < 10 * KIT_ELECTION; tick++, run_ticks(1))
		assert_int_equal(node_recover_group(node_of(node_count), &recovery), ND_BUSY);
	assert_int_equal(node__group_leader(node_of(node_count)->sequencer_group), 0);
	assert_int_equal(recovery.stage, RECOVERY_ASKING);
	start_node(4);
	recover_on(3);
}

static void the_most_advanced_replica_survives(void **state)
{
	(void) state;
	for (NdNodeId behind = 3; behind <= 4; behind++)
	{
		NdNodeId ahead = 7 - behind;

		start_cluster(5, 4);
		kit_stop(kit, behind, true);
		commit_at(1);
		kit_stop(kit, 1, true);
		kit_stop(kit, 2, true);
		start_node(behind);
		assert_int_equal(recover_on(ahead).report.lost_count, 0);
		assert_int_equal(kit_count(kit, ahead, 1, counter, VERDICT_COMMIT), 1);
		remove_node(1);
		remove_node(2);
		WAIT_FOR(kit_status(kit, node_count, ND_GROUP_META)->n_replicas == 3);
		finish_moves();
		assert_int_equal(hosts[behind].drops, 1);
		assert_int_equal(count_ready(), 3);
		commit_at(behind);
		if (behind == 3)
			kit_free(kit);
	}
}

/* Nodes 1 to 3 vote in the group, and nodes 4 and 5 keep all data. */
static void start_cluster_with_keepers(void)
{
	start_cluster(5, 3);
	for (NdNodeId id = 4; id <= 5; id++)
		node_set_keep_all_data(node_of(id), true);
	WAIT_FOR(hosts[4].state == REPLICA_READY && hosts[5].state == REPLICA_READY);
	finish_moves();
	commit_at(1);
	run_ticks(KIT_ELECTION);
}

/* The caller's node keeps all data too, but every caller must choose the same node. */
static void a_node_that_keeps_all_data_wins_a_tie(void **state)
{
	(void) state;
	start_cluster_with_keepers();
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	recover_on(4);
	commit_at(4);
}

static void a_node_that_keeps_all_data_loses_to_a_longer_log(void **state)
{
	(void) state;
	start_cluster_with_keepers();
	for (NdNodeId id = 4; id <= 5; id++)
		cut_link(1, id, true);
	commit_at(3);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	recover_on(3);
}

static void an_evicted_node_gets_no_replica_until_it_returns(void **state)
{
	NodeRecovery recovery;

	(void) state;
	start_cluster_with_keepers();
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	await_loss();
	assert_int_equal(call_recovery(&recovery), ND_OK);
	finish_moves();
	assert_int_equal(count_ready(), 3);
	assert_true(node__is_group_voter(node__group(node_of(5), GROUP), 5));
	remove_node(1);
	WAIT_FOR(kit_status(kit, node_count, ND_GROUP_META)->n_replicas == 4);
	start_node(2);
	WAIT_FOR(hosts[2].drops == 1 && hosts[2].state == REPLICA_READY);
}

/* Node 4 is the only node that could replace a replica, and the group keeps its majority. */
static void only_a_running_node_waits_for_a_replacement_that_is_down(void **state)
{
	(void) state;
	start_cluster(5, 3);
	node_set_keep_all_data(node_of(5), true);
	WAIT_FOR(hosts[5].state == REPLICA_READY);
	finish_moves();
	kit_stop(kit, 4, true);
	remove_node(3);
	run_ticks(20 * KIT_ELECTION);
	assert_int_equal(hosts[3].drops, 0);
	assert_int_equal(kit_status(kit, node_count, ND_GROUP_META)->n_replicas, 5);
	kit_stop(kit, 3, true);
	WAIT_FOR(kit_status(kit, node_count, ND_GROUP_META)->n_replicas == 4);
	commit_at(1);
	start_node(4);
	WAIT_FOR(hosts[4].state == REPLICA_READY);
}

/* The lost nodes are only cut off, and continue to commit among themselves. */
static void the_other_history_is_discarded(void **state)
{
	uint64_t old_base;
	uint64_t abandoned;

	(void) state;
	start_cluster(5, 3);
	commit_at(3);
	split_off_two(true);
	recover_on(3);
	for (int i = 0; i < 20; i++)
		commit_at(1);
	old_base = kit_status(kit, 1, GROUP)->delivered;
	commit_at(3);

	/* They reconnect, but do not learn of the recovery yet. */
	kit->nodes[1].busy_meta = kit->nodes[2].busy_meta = true;
	lead(GROUP, 3);
	request((NodeChange){.kind = NODE_CHANGE_NAME, .node = 3, .name = "later"});
	split_off_two(false);
	run_ticks(3 * KIT_ELECTION);
	abandoned = ++counter;
	assert_int_equal(kit_propose(kit, 1, GROUP, abandoned, old_base, abandoned, PATIENCE), ND_OK);
	kit->nodes[1].busy_meta = kit->nodes[2].busy_meta = false;
	WAIT_FOR(hosts[1].drops == 1 && hosts[2].drops == 1);
	finish_moves();
	assert_int_equal(count_ready(), 3);
	assert_int_equal(kit_count(kit, 3, 1, abandoned, VERDICT_COMMIT), 0);

	/* No index of the old log is a valid base. */
	counter++;
	assert_int_equal(kit_propose(kit, 3, GROUP, counter, old_base, counter, PATIENCE), ND_OK);
	WAIT_FOR(kit_count(kit, 3, 3, counter, VERDICT_ABORT_OLD) == 1);
	for (NdNodeId id = 1; id <= node_count; id++)
	{
		kit_stop(kit, id, true);
		start_node(id);
	}
	run_ticks(5 * KIT_ELECTION);
	for (NdNodeId id = 1; id <= node_count; id++)
		assert_false(node_failed(node_of(id), NULL));
	commit_at(3);
	assert_int_equal(hosts[3].drops, 0);
}

/* Node 1 cannot receive group 0's log, so it still leads the old group when it reconnects. */
static void an_evicted_node_can_neither_read_nor_commit(void **state)
{
	(void) state;
	start_cluster(5, 3);
	split_off_two(true);
	lead(1, 4);
	lead(ND_GROUP_SEQUENCER, 4);
	recover_on(3);
	cut_link(1, 4, false);
	run_ticks(2 * KIT_ELECTION);
	assert_int_equal(node_read(node_of(1), 1, 1, 5 * KIT_ELECTION), ND_OK);
	WAIT_FOR(kit->nodes[1].reads == 1);
	assert_int_not_equal(kit->nodes[1].read_status, ND_OK);
	counter++;
	assert_int_equal(kit_propose(kit, 1, 1, counter, 0, counter, PATIENCE), ND_OK);
	run_ticks(5 * KIT_ELECTION);
	assert_int_equal(kit_count(kit, 4, 1, counter, VERDICT_COMMIT), 0);
	split_off_two(false);
	assert_int_equal(node_read(node_of(1), 1, 2, PATIENCE), ND_OK);
	WAIT_FOR(kit->nodes[1].reads == 2);
	assert_int_equal(kit->nodes[1].read_status, ND_OK);
	WAIT_FOR(kit_count(kit, 4, 1, counter, VERDICT_COMMIT) == 1);
}

/* Node 1 is placed again and restarts before it drops its rows. It cannot reach the new leader. */
static void old_rows_are_stale_even_if_the_node_is_placed_again(void **state)
{
	(void) state;
	start_cluster(5, 3);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	recover_on(3);
	finish_moves();
	hosts[1].is_paused = true;
	start_node(1);
	cut_link(1, 3, true);
	run_ticks(2 * KIT_ELECTION);
	request((NodeChange){.kind = NODE_CHANGE_MOVE, .number = GROUP, .node = 4, .target = 1});
	run_ticks(KIT_ELECTION);
	kit_stop(kit, 1, false);
	start_node(1);
	run_ticks(2 * KIT_ELECTION);
	assert_true(view_of(1)->rows_stale);
	hosts[1].is_paused = false;
	cut_link(1, 3, false);
	finish_moves();
	assert_int_equal(hosts[1].drops, 1);
	assert_int_equal(count_ready(), 3);
	commit_at(1);
}

static void propose_in_both_groups(NdNodeId at)
{
	uint64_t base = kit_status(kit, at, GROUP)->delivered;
	TxnId txn = {at, kit->nodes[at].incarnation, ++counter};
	EntryKey key = {counter, KEY_REL_EXCLUSIVE}; /* as in a schema change */
	NdBuf parts[2];
	NdBuf buf;
	NdBlob *blob;

	nd_buf_init(&buf);
	for (int i = 0; i < 2; i++)
	{
		nd_buf_init(&parts[i]);
		assert_int_equal(
			entry_encode_txn(&parts[i], 0, txn, i == 0 ? 0 : base, &key, 1, 0, NULL, 0, NULL, 0),
			ND_OK);
	}
	assert_int_equal(seq_encode_request(&buf, txn, 0,
										(SeqPart[]){{1, parts[0].data, (uint32_t) parts[0].len},
													{2, parts[1].data, (uint32_t) parts[1].len}},
										2),
					 ND_OK);
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose_several(node_of(at), blob, 10 * PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	nd_buf_free(&parts[0]);
	nd_buf_free(&parts[1]);
}

static uint32_t count_applied_parts(NdNodeId at, NdNodeId origin, uint64_t number)
{
	uint32_t parts = 0;

	(void) kit_outcomes(kit, at, origin, number, VERDICT_COMMIT, &parts);
	return parts;
}

static void commit_in_both_groups(NdNodeId at)
{
	propose_in_both_groups(at);
	WAIT_FOR(count_applied_parts(at, at, counter) == 2);
}

/* Group 1 votes only after group 2 has voted and lost its majority. Returns the transaction. */
static uint64_t lose_group_after_vote(void)
{
	kit->nodes[node_count].busy_group = 1;
	counter++;
	assert_int_equal(kit_propose(kit, 4, 1, counter, 0, counter, PATIENCE), ND_OK);
	run_ticks(2);
	propose_in_both_groups(2);
	run_ticks(KIT_ELECTION);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	kit->nodes[node_count].busy_group = 0;
	WAIT_FOR(count_applied_parts(4, 2, counter) == 1);
	return counter;
}

static void a_commit_whose_marker_survives_is_finished(void **state)
{
	uint64_t number;

	(void) state;
	start_cluster(5, 3);
	number = lose_group_after_vote();
	WAIT_FOR(view_of(3)->rows_blocking);
	set_state(3, REPLICA_COPYING);
	node_detach_replica(node_of(3), GROUP);
	node_set_rows_complete(node_of(3), GROUP, true);
	assert_int_equal(recover_on(3).report.finished_count, 1);
	assert_int_equal(count_applied_parts(3, 2, number), 2);
	commit_in_both_groups(3);
}

/* The sequencer's leader holds the lost group's vote in memory, where the survivor cannot see it. */
static void a_recovery_waits_for_a_vote_that_still_counts(void **state)
{
	uint64_t number;

	(void) state;
	start_cluster(5, 3);
	kit->nodes[5].busy_group = 1;
	counter++;
	assert_int_equal(kit_propose(kit, 4, 1, counter, 0, counter, PATIENCE), ND_OK);
	run_ticks(2);
	propose_in_both_groups(2);
	number = counter;
	run_ticks(KIT_ELECTION);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	(void) recover_on(3);
	kit->nodes[5].busy_group = 0;
	commit_in_both_groups(3);
	assert_int_equal(count_applied_parts(4, 2, number), 0);
}

static void a_commit_whose_marker_is_lost_is_named(void **state)
{
	NodeRecovery recovery;
	uint64_t number;

	(void) state;
	start_cluster(5, 3);
	cut_link(1, 3, true);
	number = lose_group_after_vote();
	assert_int_equal(count_applied_parts(3, 2, number), 0);
	recovery = recover_on(3);
	assert_int_equal(recovery.report.lost_count, 1);
	assert_int_equal(recovery.report.lost[0].counter, number);
	assert_false(recovery.report.has_unnamed);
	WAIT_FOR(count_applied_parts(3, 2, number) == 1);
	commit_in_both_groups(3);
}

static void refuse_applied_message(void *ctx, int level, const char *text)
{
	(void) ctx;
	(void) level;
	assert_null(strstr(text, "has applied its part of transaction"));
}

static void a_lost_part_is_not_logged_as_applied(void **state)
{
	NodeStalledCommit stalled;

	(void) state;
	start_cluster(5, 3);
	cut_link(1, 3, true);
	(void) lose_group_after_vote();
	WAIT_FOR(node_stalled_commit(node_of(4), GROUP, &stalled));
	node_of(4)->callbacks.log = refuse_applied_message;
	assert_int_equal(recover_on(3).report.lost_count, 1);
	WAIT_FOR(!node_stalled_commit(node_of(4), GROUP, &stalled));
}

static void a_survivor_needs_no_log_of_the_sequencer(void **state)
{
	NodeRecovery recovery;
	uint64_t number;

	(void) state;
	start_cluster(7, 3);
	request((NodeChange){.kind = NODE_CHANGE_MOVE, .number = GROUP, .node = 3, .target = 6});
	finish_moves();
	lead(GROUP, 1);
	cut_link(1, 6, true);
	number = lose_group_after_vote();
	recovery = recover_on(6);
	assert_true(node__is_mirrored(node_of(6)->sequencer_group));
	assert_int_equal(recovery.report.lost_count, 1);
	assert_int_equal(recovery.report.lost[0].counter, number);
	WAIT_FOR(count_applied_parts(6, 2, number) == 1);
	commit_in_both_groups(6);
}

static void a_commit_that_the_sequencer_has_forgotten_is_reported(void **state)
{
	NodeRecovery recovery;
	uint64_t number;

	(void) state;
	start_cluster(5, 3);
	cut_link(1, 3, true);
	commit_in_both_groups(2);
	number = counter;
	run_ticks(3 * KIT_ELECTION);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	recovery = recover_on(3);
	assert_true(recovery.report.has_unnamed);
	assert_true(recovery.known_commit > recovery.report.kept_index);
	WAIT_FOR(count_applied_parts(3, 2, number) == 1);
	commit_in_both_groups(3);
}

static void a_crash_at_any_tick_only_delays_the_recovery(void **state)
{
	NodeRecovery recovery;

	(void) state;
	for (uint32_t ticks = 0; ticks < 8; ticks++)
	{
		if (ticks > 0)
			kit_free(kit);
		start_cluster(5, 3);
		(void) lose_group_after_vote();
		begin_recovery();
		run_ticks(ticks);
		kit_stop(kit, 3, true);
		start_node(3);
		WAIT_FOR(kit_status(kit, 3, GROUP)->delivered > OLD_INDEX_MAX);
		commit_in_both_groups(3);
		assert_int_equal(hosts[3].drops, 0);
		assert_int_equal(call_recovery(&recovery), ND_OK);
		assert_int_equal(recovery.report.finished_count, 1);
		assert_false(recovery.report.has_unnamed);
	}
}

static void the_result_outlasts_its_call_and_a_restart(void **state)
{
	NodeRecovery recovery;
	RecoveryStatus status;
	uint64_t number;
	uint64_t first_call;

	(void) state;
	start_cluster(5, 3);
	cut_link(1, 3, true);
	number = lose_group_after_vote();
	begin_recovery();
	first_call = call_count;
	assert_true(node_recovery_status(node_of(5), GROUP, &status) && status.is_running);
	WAIT_FOR(kit_status(kit, 3, GROUP)->delivered > OLD_INDEX_MAX);
	finish_moves();
	for (NdNodeId id = 3; id <= 5; id++)
	{
		kit_stop(kit, id, true);
		start_node(id);
	}
	commit_in_both_groups(3);
	assert_int_equal(call_recovery(&recovery), ND_OK);
	assert_true(recovery.was_finished);
	assert_int_equal(recovery.requested_at, first_call);
	assert_int_equal(recovery.report.lost[0].counter, number);
	for (NdNodeId id = 3; id <= 5; id++)
	{
		assert_true(node_recovery_status(node_of(id), GROUP, &status) && !status.is_running);
		assert_int_equal(status.report.lost_count, 1);
		assert_true(status.lost_entries > 0);
	}
}

/* The old result would make the caller believe that the new loss has been repaired. */
static void the_result_is_not_repeated_for_a_group_that_is_lost_again(void **state)
{
	NodeRecovery recovery;

	(void) state;
	start_cluster(5, 2);
	kit_stop(kit, 1, true);
	recover_on(2);
	finish_moves();
	lead(GROUP, 2);
	kit_stop(kit, 3, true);
	assert_int_equal(call_recovery(&recovery), ND_INVALID);
}

static void a_record_of_format_1_is_read(void **state)
{
	const uint8_t head[] = {1, 9, GROUP, 0, 3, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0};
	NodeReplicas *r;
	RecoveryStatus status;
	NdBuf buf;

	(void) state;
	start_cluster(5, 3);
	kit_stop(kit, 1, true);
	kit_stop(kit, 2, true);
	await_loss();
	WAIT_FOR(node__meta_settled(node_of(5)));
	r = node_of(5)->replicas;
	*r->scratch = *r->placement;
	r->scratch->groups[GROUP].replicas[0] = r->scratch->groups[GROUP].replicas[2];
	r->scratch->groups[GROUP].count = 1;
	nd_buf_init(&buf);
	nd_buf_bytes(&buf, head, sizeof(head));
	assert_int_equal(placement_encode(r->placement, r->scratch, &buf), ND_OK);
	assert_int_equal(node__propose_record(node_of(5), &buf), ND_OK);
	nd_buf_free(&buf);
	WAIT_FOR(kit_status(kit, 3, GROUP)->delivered > OLD_INDEX_MAX);
	commit_at(3);
	assert_false(node_recovery_status(node_of(5), GROUP, &status));
}

static void a_group_can_be_recovered_twice(void **state)
{
	(void) state;
	start_cluster(5, 2);
	kit_stop(kit, 1, true);
	recover_on(2);
	finish_moves();
	commit_in_both_groups(2);
	assert_int_equal(count_ready(), 2);
	kit_stop(kit, 2, true);
	recover_on(3);
	start_node(1);
	start_node(2);
	WAIT_FOR(hosts[1].drops == 1 && hosts[2].drops == 1);
	finish_moves();
	commit_in_both_groups(3);
	assert_int_equal(count_ready(), 2);
}

#define TEST(name) cmocka_unit_test_teardown(name, free_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_majority_or_a_group_without_rows_is_refused),
		TEST(a_minority_does_not_declare_the_rows_lost),
		TEST(a_group_is_not_unavailable_just_after_a_replica_has_connected),
		TEST(no_recovery_begins_without_the_sequencer),
		TEST(the_most_advanced_replica_survives),
		TEST(a_node_that_keeps_all_data_wins_a_tie),
		TEST(a_node_that_keeps_all_data_loses_to_a_longer_log),
		TEST(an_evicted_node_gets_no_replica_until_it_returns),
		TEST(only_a_running_node_waits_for_a_replacement_that_is_down),
		TEST(the_other_history_is_discarded),
		TEST(an_evicted_node_can_neither_read_nor_commit),
		TEST(old_rows_are_stale_even_if_the_node_is_placed_again),
		TEST(a_commit_whose_marker_survives_is_finished),
		TEST(a_recovery_waits_for_a_vote_that_still_counts),
		TEST(a_commit_whose_marker_is_lost_is_named),
		TEST(a_lost_part_is_not_logged_as_applied),
		TEST(a_survivor_needs_no_log_of_the_sequencer),
		TEST(a_commit_that_the_sequencer_has_forgotten_is_reported),
		TEST(a_crash_at_any_tick_only_delays_the_recovery),
		TEST(the_result_outlasts_its_call_and_a_restart),
		TEST(the_result_is_not_repeated_for_a_group_that_is_lost_again),
		TEST(a_record_of_format_1_is_read),
		TEST(a_group_can_be_recovered_twice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
