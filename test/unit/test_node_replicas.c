/*
 * test_node_replicas.c: data groups on some of the nodes, with the real driver. A small host drops
 * and loads rows as the driver asks, and the tests check after every tick that no group has lost
 * its last ready replica.
 */
#include "../../src/node/attributes.h"
#include "../../src/node/change.h"
#include "../../src/node/dispute_part.h"
#include "../../src/node/operate.h"
#include "../../src/node/placement/healing.h"
#include "../../src/node/placement/replica_goal.h"
#include "../../src/node/placement/replicas_internal.h"
#include "../../src/node/placement/split.h"
#include "../../src/node/recovery/recovery.h"
#include "node_kit.h"

#define GROUPS 8
#define PATIENCE (150 * KIT_ELECTION)

typedef struct Host
{
	ReplicaState states[GROUPS];
	bool paused; /* it loads nothing */
	bool busy;	 /* it drops nothing, as when a transaction uses the rows */
	uint32_t loads;
	uint32_t stale_drops;
} Host;

static Kit *kit;
static Host hosts[KIT_NODES + 1];
static uint64_t counter;

static Node *node_of(NdNodeId id)
{
	return kit->nodes[id].node;
}

static NodeGroupReplicas *view_of(NdNodeId id, NdGroupId group)
{
	static NodeGroupReplicas view;

	node_group_replicas(node_of(id), group, &view);
	return &view;
}

static void set_state(NdNodeId id, NdGroupId group, ReplicaState state)
{
	hosts[id].states[group] = state;
	node_set_replica_state(node_of(id), group, state);
}

static void run_host(NdNodeId id, NdGroupId group)
{
	Host *host = &hosts[id];
	ReplicaState state = host->states[group];
	NodeGroupReplicas view = *view_of(id, group);
	uint64_t delivered = kit_status(kit, id, group)->delivered;

	if (state != REPLICA_ABSENT && delivered > kit->nodes[id].applied[group])
		kit->nodes[id].applied[group] = delivered;
	node_applied_durable(node_of(id), group, kit->nodes[id].applied[group], 0);
	if (state != REPLICA_ABSENT && !host->busy && (!view.rows_wanted || view.rows_stale))
	{
		host->stale_drops += view.rows_stale;
		set_state(id, group, REPLICA_ABSENT);
	}
	else if (state == REPLICA_ABSENT && view.rows_wanted && view.has_log)
	{
		host->loads++;
		set_state(id, group, REPLICA_COPYING);
	}
	else if (state == REPLICA_COPYING && view.in_step && !host->paused)
		set_state(id, group, REPLICA_READY);
}

static uint32_t count_ready(NdGroupId group)
{
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		count += kit->nodes[id].disk != NULL && hosts[id].states[group] == REPLICA_READY;
	return count;
}

static void run_ticks(uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks; t++)
	{
		kit_tick(kit, 1);
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			for (NdGroupId g = 1; node_of(id) != NULL && g <= node_data_groups(node_of(id)); g++)
				run_host(id, g);
		for (NdGroupId g = 1; g <= kit->n_groups; g++)
			assert_true(count_ready(g) > 0);
	}
}

#define WAIT_FOR(condition)                                                                        \
	for (int waited = 0; !(condition); waited++, run_ticks(1))                                     \
	assert_true(waited < PATIENCE)

static void start_node(NdNodeId id)
{
	kit_start(kit, id);
	for (NdGroupId g = 1; g < GROUPS; g++)
		node_set_replica_state(node_of(id), g, hosts[id].states[g]);
}

static void start_cluster(uint32_t nodes, uint32_t groups)
{
	memset(hosts, 0, sizeof(hosts));
	kit = kit_sequencer_cluster(nodes, groups, NULL);
	kit_settle(kit);
	kit_with_copies(kit);
	kit->config.sleep_after_ticks = 2 * KIT_ELECTION;
	for (NdNodeId id = 1; id <= nodes; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	WAIT_FOR(node_format(node_of(1), WIRE_FORMAT_META) >= WIRE_META_FORMAT_PLACEMENT);
}

static NdStatus request(NdNodeId at, NodeChange c)
{
	NdStatus status;

	WAIT_FOR((status = node_change(node_of(at), &c)) != ND_BUSY);
	return status;
}

static NdStatus move(NdNodeId at, NdGroupId group, NdNodeId from, NdNodeId to)
{
	return request(
		at, (NodeChange){.kind = NODE_CHANGE_MOVE, .number = group, .node = from, .target = to});
}

static void finish_moves(NdNodeId at)
{
	run_ticks(KIT_ELECTION);
	WAIT_FOR(node_pending_moves(node_of(at), NULL, 0) == 0);
	run_ticks(KIT_ELECTION);
}

static void set_factor(uint32_t factor)
{
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = factor}), ND_OK);
	finish_moves(1);
}

/* The first running node whose rows of the group are in this state. */
static NdNodeId node_in(NdGroupId group, ReplicaState state)
{
	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		if (node_of(id) != NULL && hosts[id].states[group] == state)
			return id;
	fail();
	return 0;
}

static void commit_at(NdNodeId at, NdGroupId group)
{
	uint64_t base = kit_status(kit, at, group)->delivered;

	counter++;
	assert_int_equal(kit_propose(kit, at, group, counter, base, counter, PATIENCE), ND_OK);
	WAIT_FOR(kit_count(kit, at, at, counter, VERDICT_COMMIT) == 1);
}

static int free_cluster(void **state)
{
	(void) state;
	kit_free(kit);
	return 0;
}

static void a_factor_shrinks_the_groups_and_can_be_undone(void **state)
{
	(void) state;
	start_cluster(5, 6);
	assert_false(node_is_partial(node_of(1)));
	set_factor(3);
	for (NdGroupId g = 2; g <= 6; g++)
	{
		NdNodeId holder = node_in(g, REPLICA_READY);
		NdNodeId other = node_in(g, REPLICA_ABSENT);

		assert_int_equal(count_ready(g), 3);
		assert_int_equal(kit_status(kit, holder, g)->n_replicas, 3);
		assert_int_equal(store_last_index(kit->nodes[other].store, g), 0);
		assert_true(kit_status(kit, other, g)->raft.term > 0);
		assert_false(view_of(other, g)->has_log);
		assert_int_equal(view_of(other, g)->count, 3);
		commit_at(holder, g);
		WAIT_FOR(view_of(other, g)->leader == kit_status(kit, holder, g)->raft.leader);
	}
	assert_int_equal(count_ready(1), 5);
	for (NdNodeId id = 1; id <= 5; id++)
	{
		assert_int_equal(hosts[id].loads, 0);
		WAIT_FOR(node_active_groups(node_of(id)) == 0);
	}
	set_factor(0);
	for (NdNodeId id = 1; id <= 5; id++)
	{
		WAIT_FOR(!node_is_partial(node_of(id)));
		commit_at(id, 2);
	}
	for (NdGroupId g = 2; g <= 6; g++)
		assert_int_equal(count_ready(g), 5);
}

static void the_source_stays_until_the_target_is_ready(void **state)
{
	NdNodeId from;
	NdNodeId to;
	NodeMove pending;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	from = node_in(2, REPLICA_READY);
	to = node_in(2, REPLICA_ABSENT);
	for (int i = 0; i < 40; i++)
		commit_at(from, 2);
	assert_int_equal(move(1, 2, to, from), ND_INVALID);
	assert_int_equal(move(1, 1, from, to), ND_INVALID);
	assert_int_equal(move(1, 2, from, 7), ND_NOTFOUND);
	hosts[to].paused = true;
	assert_int_equal(move(to, 2, from, to), ND_OK);
	WAIT_FOR(hosts[to].states[2] == REPLICA_COPYING);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(hosts[from].states[2], REPLICA_READY);
	assert_int_equal(kit_role(kit, from, 2, to), RAFT_LEARNER);
	assert_int_equal(node_pending_moves(node_of(1), &pending, 1), 1);
	assert_true(pending.from == from && pending.to == to && pending.state == REPLICA_COPYING);
	hosts[to].paused = false;
	finish_moves(1);
	assert_int_equal(hosts[from].states[2], REPLICA_ABSENT);
	commit_at(to, 2);

	/* The first node has emptied its log, which its peers must not mistake for a disk rollback. */
	kit_stop(kit, from, true);
	start_node(from);
	run_ticks(3 * KIT_ELECTION);
	assert_false(node_failed(node_of(from), NULL));
	assert_int_equal(move(1, 2, to, from), ND_OK);
	finish_moves(1);
	commit_at(from, 2);
	assert_int_equal(count_ready(2), 1);
}

/* Replaying group 0 passes through placements that do not name the node. */
static bool has_seen_last_entry(NdNodeId id, NdGroupId group)
{
	const KitNode *node = &kit->nodes[id];

	for (uint32_t i = 0; i < node->n_seen; i++)
		if (node->seen[i].group == group &&
			node->seen[i].index == kit_status(kit, id, group)->delivered)
			return true;
	return false;
}

/* A host learns its position only from deliveries, and the snapshot here covers the whole log. */
static void an_entry_follows_the_snapshot_of_an_idle_group(void **state)
{
	NdNodeId from;
	NdNodeId to;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	from = node_in(2, REPLICA_READY);
	to = node_in(2, REPLICA_ABSENT);
	/* The configuration that adds the target is then the entry of the next checkpoint. */
	while (kit_status(kit, from, 2)->delivered < 2 * kit->config.checkpoint_every - 1)
		commit_at(from, 2);
	hosts[to].paused = true;
	assert_int_equal(move(1, 2, from, to), ND_OK);
	WAIT_FOR(hosts[to].states[2] == REPLICA_COPYING);
	WAIT_FOR(has_seen_last_entry(to, 2));
	assert_int_equal(kit_status(kit, to, 2)->delivered, 2 * kit->config.checkpoint_every + 1);
}

static void assert_three_voters_while_moving(uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks && node_pending_moves(node_of(1), NULL, 0) > 0; t++)
	{
		run_ticks(1);
		for (NdNodeId id = 1; id <= KIT_NODES && node_of(id) != NULL; id++)
		{
			const RaftConfiguration *c = raft_configuration(node_raft(node_of(id), 2));
			uint32_t voters = 0;

			for (uint32_t i = 0; i < c->n; i++)
				voters += c->members[i].role == RAFT_VOTER;
			if (raft_is_leader(node_raft(node_of(id), 2)) && !c->joint)
				assert_int_equal(voters, 3);
		}
	}
}

/* With a fourth voter, the group would stop if the zone of the source and the target failed. */
static void a_replaced_leader_waits_for_a_successor(void **state)
{
	NdNodeId leader;
	NdNodeId to;

	(void) state;
	start_cluster(4, 2);
	set_factor(3);
	to = node_in(2, REPLICA_ABSENT);
	leader = view_of(to, 2)->leader;
	for (NdNodeId id = 1; id <= 4; id++)
		if (id != leader && id != to)
		{
			hosts[id].paused = true;
			set_state(id, 2, REPLICA_ABSENT);
		}
	assert_int_equal(move(1, 2, leader, to), ND_OK);
	assert_three_voters_while_moving(20 * KIT_ELECTION);
	assert_int_equal(hosts[to].states[2], REPLICA_READY);
	commit_at(leader, 2);
	for (NdNodeId id = 1; id <= 4; id++)
		hosts[id].paused = false;
	assert_three_voters_while_moving(PATIENCE);
	WAIT_FOR(hosts[leader].states[2] == REPLICA_ABSENT);
	commit_at(to, 2);
}

/* Every voter is replaced, so handing the leadership to another one does not help by itself. */
static void all_replicas_can_move_at_once(void **state)
{
	NdNodeId sources[6];
	NdNodeId targets[6];

	(void) state;
	start_cluster(6, 2);
	set_factor(3);
	for (NdNodeId id = 1, held = 0, absent = 0; id <= 6; id++)
		*(hosts[id].states[2] == REPLICA_READY ? &sources[held++] : &targets[absent++]) = id;
	for (int i = 0; i < 3; i++)
	{
		hosts[targets[i]].paused = true;
		assert_int_equal(move(1, 2, sources[i], targets[i]), ND_OK);
	}
	for (int i = 0; i < 3; i++)
		WAIT_FOR(view_of(targets[i], 2)->in_step);
	for (int i = 0; i < 3; i++)
		hosts[targets[i]].paused = false;
	assert_three_voters_while_moving(PATIENCE);
	assert_int_equal(node_pending_moves(node_of(1), NULL, 0), 0);
	commit_at(targets[0], 2);
}

static void assert_all_know_a_leader(NdGroupId group)
{
	run_ticks(10 * KIT_ELECTION);
	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		if (node_of(id) != NULL)
			assert_int_not_equal(view_of(id, group)->leader, 0);
}

static void a_released_node_finds_the_leader_while_another_keeps_its_rows(void **state)
{
	NdNodeId busy;
	NdNodeId quick;

	(void) state;
	start_cluster(5, 2);
	for (NdNodeId id = 1; id <= 5; id++)
		hosts[id].busy = true;
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 3}), ND_OK);
	run_ticks(10 * KIT_ELECTION);
	for (busy = 1; view_of(busy, 2)->rows_wanted; busy++)
		assert_true(busy < 5);
	for (quick = 5; view_of(quick, 2)->rows_wanted; quick--)
		assert_true(quick > busy);
	hosts[quick].busy = false;
	WAIT_FOR(hosts[quick].states[2] == REPLICA_ABSENT);
	assert_all_know_a_leader(2);
	assert_int_equal(kit_role(kit, busy, 2, quick), RAFT_LEARNER);
	kit_stop(kit, quick, true);
	assert_all_know_a_leader(2);
	start_node(quick);
	assert_all_know_a_leader(2);
	commit_at(quick, 2);
	hosts[busy].busy = false;
	finish_moves(1);
	assert_int_equal(kit_status(kit, node_in(2, REPLICA_READY), 2)->n_replicas, 3);
	assert_all_know_a_leader(2);
}

static void pause_with_all_rows(NdNodeId id, NdGroupId group)
{
	WAIT_FOR(hosts[id].states[group] == REPLICA_COPYING);
	node_set_rows_complete(node_of(id), group, true);
}

/* How many running nodes count this replica toward the group's majority. */
static uint32_t counted_by(NdGroupId group, NdNodeId node)
{
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		for (uint32_t i = 0; node_of(id) != NULL && i < view_of(id, group)->count; i++)
			count += view_of(id, group)->replicas[i].node == node &&
					 node_replica_counts_toward_majority(&view_of(id, group)->replicas[i]);
	return count;
}

static void a_loaded_replica_takes_the_vote_only_of_a_node_that_is_down(void **state)
{
	NdNodeId from;
	NdNodeId second;
	NdNodeId last;
	NdNodeId to;

	(void) state;
	start_cluster(5, 2);
	set_factor(3);
	from = node_in(2, REPLICA_READY);
	to = node_in(2, REPLICA_ABSENT);
	hosts[to].paused = true;
	assert_int_equal(move(1, 2, from, to), ND_OK);
	pause_with_all_rows(to, 2);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(kit_role(kit, to, 2, to), RAFT_LEARNER);
	assert_int_equal(counted_by(2, to), 0);

	node_set_rows_complete(node_of(to), 2, false);
	kit_stop(kit, from, true);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(kit_role(kit, to, 2, to), RAFT_LEARNER);
	assert_int_equal(counted_by(2, to), 0);
	node_set_rows_complete(node_of(to), 2, true);
	WAIT_FOR(counted_by(2, to) == 4);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(counted_by(2, from), 0);
	second = node_in(2, REPLICA_READY);
	assert_int_equal(kit_role(kit, second, 2, from), RAFT_LEARNER);

	/* The replaced replica counts for nobody after its return, even while its successor is down. */
	start_node(from);
	kit_stop(kit, to, true);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(counted_by(2, from), 0);
	kit_stop(kit, from, true);
	start_node(to);
	node_set_rows_complete(node_of(to), 2, true);
	WAIT_FOR(counted_by(2, to) == 4);

	kit_stop(kit, second, true);
	last = node_in(2, REPLICA_READY);
	WAIT_FOR(view_of(last, 2)->leader == last);
	commit_at(last, 2);
	assert_int_equal(hosts[to].states[2], REPLICA_COPYING);
	hosts[to].paused = false;
	finish_moves(last);
}

static void a_replica_that_is_wanted_again_counts_only_once_it_votes(void **state)
{
	NdNodeId from;
	NdNodeId second;
	NdNodeId to;

	(void) state;
	start_cluster(5, 2);
	set_factor(3);
	from = node_in(2, REPLICA_READY);
	to = node_in(2, REPLICA_ABSENT);
	hosts[to].paused = true;
	kit_stop(kit, from, true);
	second = node_in(2, REPLICA_READY);
	assert_int_equal(move(second, 2, from, to), ND_OK);
	pause_with_all_rows(to, 2);
	WAIT_FOR(counted_by(2, to) == 4);
	start_node(from);
	run_ticks(10 * KIT_ELECTION);
	kit_stop(kit, to, true);
	kit_stop(kit, second, true);
	WAIT_FOR(view_of(node_in(2, REPLICA_ABSENT), 2)->leader == 0);
	assert_int_equal(move(from, 2, to, from), ND_OK);
	run_ticks(10 * KIT_ELECTION);
	assert_int_equal(counted_by(2, from), 0);
	start_node(second);
	WAIT_FOR(counted_by(2, from) == 4);
}

static void a_loaded_replica_holds_up_no_other_replacement(void **state)
{
	NdNodeId spare = 0;
	uint32_t missing = 0;

	(void) state;
	start_cluster(4, 7);
	set_factor(3);
	for (NdNodeId id = 1; id <= 3 && missing < 2; id++)
	{
		spare = id;
		missing = 0;
		for (NdGroupId g = 2; g <= 7; g++)
			missing += hosts[id].states[g] == REPLICA_ABSENT;
	}
	assert_true(missing >= 2);
	hosts[spare].paused = true;
	for (NdNodeId id = 1; id <= 4; id++)
		node_set_healing(node_of(id), &(NodeHealingSettings){.replace_after_ms = 1});
	kit_stop(kit, 4, true);
	for (uint32_t begun = 1; begun <= missing; begun++)
	{
		WAIT_FOR(hosts[spare].loads == begun);
		run_ticks(10 * KIT_ELECTION);
		assert_int_equal(hosts[spare].loads, begun);
		for (NdGroupId g = 2; g <= 7; g++)
			node_set_rows_complete(node_of(spare), g, hosts[spare].states[g] == REPLICA_COPYING);
	}
	hosts[spare].paused = false;
	finish_moves(1);
}

static void a_restart_drops_nothing(void **state)
{
	NdNodeId to;

	(void) state;
	start_cluster(3, 2);
	set_factor(2);
	to = node_in(2, REPLICA_ABSENT);
	assert_int_equal(move(1, 2, node_in(2, REPLICA_READY), to), ND_OK);
	finish_moves(1);
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(kit, id, true);
	for (NdNodeId id = 1; id <= 3; id++)
	{
		start_node(id);
		assert_true(node_is_partial(node_of(id)));
	}
	run_ticks(5 * KIT_ELECTION);
	commit_at(to, 2);
	assert_int_equal(hosts[to].loads, 1);
	assert_int_equal(count_ready(2), 2);
}

static void an_outcome_leaves_out_the_remote_parts(void **state)
{
	NdNodeId holder;
	NdNodeId other;
	uint32_t parts;

	(void) state;
	start_cluster(3, 2);
	set_factor(2);
	holder = node_in(2, REPLICA_READY);
	other = node_in(2, REPLICA_ABSENT);
	assert_int_equal(kit_propose_several(kit, holder, ++counter, 0, 1, PATIENCE, 1, 2), ND_OK);
	WAIT_FOR(kit_outcomes(kit, other, holder, counter, VERDICT_COMMIT, &parts) == 1);
	assert_int_equal(parts, 1);
	WAIT_FOR(kit_outcomes(kit, holder, holder, counter, VERDICT_COMMIT, &parts) == 1);
	assert_int_equal(parts, 2);
}

/* The target's group 2 passes an OUTCOME while it has no rows, and group 1 has not applied it. */
static void a_replica_waits_for_the_other_groups(void **state)
{
	NdNodeId from;
	NdNodeId to;
	uint32_t parts;

	(void) state;
	start_cluster(3, 2);
	set_factor(2);
	from = node_in(2, REPLICA_READY);
	to = node_in(2, REPLICA_ABSENT);
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 1, .node = from}), ND_OK);
	kit->nodes[to].busy_group = 1;
	assert_int_equal(kit_propose_several(kit, from, ++counter, 0, 1, PATIENCE, 1, 2), ND_OK);
	WAIT_FOR(kit_outcomes(kit, from, from, counter, VERDICT_COMMIT, &parts) == 1);
	assert_int_equal(move(1, 2, from, to), ND_OK);
	run_ticks(20 * KIT_ELECTION);
	assert_int_equal(hosts[to].states[2], REPLICA_COPYING);
	kit->nodes[to].busy_group = 0;
	finish_moves(1);
	assert_int_equal(hosts[to].states[2], REPLICA_READY);
}

static void a_removed_node_is_replaced(void **state)
{
	(void) state;
	start_cluster(4, 5);
	set_factor(3);
	kit_stop(kit, 4, true);
	WAIT_FOR(node_want_removal(node_of(1), 4, &(uint64_t){0}) == ND_OK);
	WAIT_FOR(node_members(node_of(1), NULL, 0) == 3);
	for (NdGroupId g = 2; g <= 5; g++)
		for (NdNodeId id = 1; id <= 3; id++)
		{
			assert_int_equal(hosts[id].states[g], REPLICA_READY);
			assert_int_equal(kit_status(kit, id, g)->n_replicas, 3);
		}
}

/* Only the group's own log changes after the disk is copied. */
static void check_outdated_only_replica(bool has_returned)
{
	NdNodeId id;
	MemVfs *outdated;
	uint64_t applied;

	start_cluster(3, 2);
	set_factor(1);
	id = node_in(2, REPLICA_READY);
	if (has_returned)
	{
		assert_int_equal(move(1, 2, id, id % 3 + 1), ND_OK);
		finish_moves(1);
		assert_int_equal(move(1, 2, id % 3 + 1, id), ND_OK);
		finish_moves(1);
	}
	commit_at(id, 2);
	run_ticks(3 * KIT_ELECTION);
	kit_stop(kit, id, true);
	start_node(id);
	run_ticks(10 * KIT_ELECTION);
	assert_false(node_failed(node_of(id), NULL));
	outdated = memvfs_clone_durable(kit->nodes[id].disk);
	applied = kit->nodes[id].applied[2];
	commit_at(id, 2);
	run_ticks(2 * KIT_ELECTION);
	kit_stop(kit, id, true);
	memvfs_destroy(kit->nodes[id].disk);
	kit->nodes[id].disk = outdated;
	kit->nodes[id].applied[2] = applied;
	start_node(id);
	kit_settle(kit);
	assert_true(node_failed(node_of(id), NULL));
	assert_non_null(strstr(node_failure(node_of(id)), "its log of group 2"));
}

static void an_outdated_disk_of_the_only_replica_is_refused(void **state)
{
	(void) state;
	check_outdated_only_replica(false);
}

static void an_outdated_disk_of_a_returned_replica_is_refused(void **state)
{
	(void) state;
	check_outdated_only_replica(true);
}

static void the_last_replica_is_never_removed(void **state)
{
	NdNodeId holder;
	NdNodeId other;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	holder = node_in(2, REPLICA_READY);
	other = node_in(2, REPLICA_ABSENT);
	kit_stop(kit, holder, true);
	for (int t = 0; t < 30 * KIT_ELECTION; t++, run_ticks(1))
		(void) node_want_removal(node_of(other), holder, &(uint64_t){0});
	assert_int_equal(node_members(node_of(other), NULL, 0), 3);
	start_node(holder);
	WAIT_FOR(node_members(node_of(other), NULL, 0) == 2);
	kit_stop(kit, holder, false);
	commit_at(node_in(2, REPLICA_READY), 2);
}

static void join_node(NdNodeId id)
{
	NodeMember members[KIT_NODES];
	NodeMember self = kit_member(id);

	kit_open(kit, id);
	assert_int_equal(node_bootstrap_joining(kit->nodes[id].store, kit->n_groups), ND_OK);
	assert_int_equal(node_bootstrap_sequencer(kit->nodes[id].store, NULL), ND_OK);
	start_node(id);
	assert_int_equal(
		node_set_seed_peers(node_of(id), members, node_members(node_of(1), members, KIT_NODES)),
		ND_OK);
	WAIT_FOR(node_add_member(node_of(kit_leader(kit, 0)), &self) == ND_OK);
	WAIT_FOR(kit_role(kit, 1, 1, id) == RAFT_VOTER);
	finish_moves(1);
}

static void joining_nodes_fill_short_groups_and_then_need_a_rebalance(void **state)
{
	uint32_t held = 0;

	(void) state;
	start_cluster(1, 4);
	set_factor(2);
	join_node(2);
	assert_int_equal(hosts[2].loads, 0);
	join_node(3);
	for (NdGroupId g = 2; g <= 4; g++)
	{
		assert_int_equal(kit_role(kit, 1, g, 2), RAFT_VOTER);
		assert_int_equal(hosts[3].states[g], REPLICA_ABSENT);
	}
	assert_int_equal(request(3, (NodeChange){.kind = NODE_CHANGE_REBALANCE}), ND_OK);
	finish_moves(3);
	for (NdGroupId g = 2; g <= 4; g++)
	{
		assert_int_equal(count_ready(g), 2);
		held += hosts[3].states[g] == REPLICA_READY;
	}
	assert_int_equal(held, 2);
}

static void a_new_group_starts_on_its_nodes(void **state)
{
	NodeGrowth growth = {.n_data_groups = 4};

	(void) state;
	start_cluster(4, 2);
	set_factor(2);
	WAIT_FOR(node_add_groups(node_of(4), &growth) == ND_OK);
	kit->n_groups = 4;
	finish_moves(1);
	for (NdGroupId g = 3; g <= 4; g++)
	{
		assert_int_equal(count_ready(g), 2);
		commit_at(node_in(g, REPLICA_READY), g);
	}
	for (NdNodeId id = 1; id <= 4; id++)
		assert_int_equal(hosts[id].loads, 0);
}

static void a_node_that_keeps_all_data_has_additional_replicas(void **state)
{
	(void) state;
	start_cluster(4, 4);
	set_factor(2);
	node_set_keep_all_data(node_of(4), true);
	run_ticks(3 * KIT_ELECTION);
	finish_moves(1);
	for (NdGroupId g = 2; g <= 4; g++)
	{
		assert_int_equal(hosts[4].states[g], REPLICA_READY);
		assert_int_equal(count_ready(g), 3);
		WAIT_FOR(kit_role(kit, 4, g, 4) == RAFT_LEARNER);
	}
	assert_int_equal(move(1, 2, 4, node_in(2, REPLICA_ABSENT)), ND_INVALID);
}

static void a_replica_whose_log_was_cut_is_loaded_again(void **state)
{
	NdNodeId lagging;
	NdNodeId writer;
	char why[NODE_WHY_BYTES];

	(void) state;
	start_cluster(4, 2);
	set_factor(3);
	kit->config.hold_ticks = 1;
	for (NdNodeId id = 1; id <= 4; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	run_ticks(5 * KIT_ELECTION);
	lagging = node_in(2, REPLICA_READY);
	kit_stop(kit, lagging, true);
	writer = node_in(2, REPLICA_READY);
	while (store_first_index(kit->nodes[writer].store, 2) < 100)
		commit_at(writer, 2);
	assert_false(node_may_stop(node_of(node_in(2, REPLICA_ABSENT)), writer, why));
	start_node(lagging);
	WAIT_FOR(hosts[lagging].stale_drops == 1 && hosts[lagging].states[2] == REPLICA_READY);
	assert_int_equal(kit->nodes[lagging].copies_wanted, 0);
	commit_at(lagging, 2);
}

/* The donor lacks group 2, so its tables replace the receiver's rows of it with none. */
static void a_node_copy_may_lack_groups(void **state)
{
	NdNodeId donor;
	NdNodeId receiver;

	(void) state;
	start_cluster(4, 2);
	set_factor(3);
	donor = node_in(2, REPLICA_ABSENT);
	receiver = node_in(2, REPLICA_READY);
	for (int i = 0; i < 40; i++)
		commit_at(receiver, 2);
	kit_copy(kit, donor, receiver);
	set_state(receiver, 2, REPLICA_ABSENT);
	WAIT_FOR(hosts[receiver].states[2] == REPLICA_READY);
	assert_int_equal(hosts[receiver].loads, 1);
	commit_at(receiver, 2);
}

static void take_seeds(NdNodeId donor, NodeCopyCheckpoint seeds[2])
{
	for (NdGroupId g = 1; g <= 2; g++)
	{
		NdBuf seed;

		nd_buf_init(&seed);
		assert_int_equal(kit_seed(kit, donor, g, &seed), ND_OK);
		assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &seeds[g - 1]), ND_OK);
		nd_buf_free(&seed);
	}
}

static void assert_copy_waits(NdNodeId receiver, const NodeCopyCheckpoint seeds[2])
{
	for (int t = 0; t < 5 * KIT_ELECTION; t++, run_ticks(1))
		assert_int_equal(node_hold(node_of(receiver), seeds, 2), ND_BUSY);
	assert_non_null(strstr(kit->nodes[receiver].alarm, "only ready replica"));
}

static void a_node_copy_waits_rather_than_replace_the_last_replica(void **state)
{
	NodeCopyCheckpoint seeds[2];
	NodeGroupStatus status;
	NdNodeId donor;
	NdNodeId receiver;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	donor = node_in(2, REPLICA_ABSENT);
	receiver = node_in(2, REPLICA_READY);
	take_seeds(donor, seeds);
	assert_copy_waits(receiver, seeds);

	/* The waiting node must still supply the replica that it waits for. */
	set_factor(2);
	WAIT_FOR(node_hold(node_of(receiver), seeds, 2) == ND_OK);
	assert_int_equal(node_group_status(node_of(receiver), 2, &status), ND_OK);
	assert_null(status.alarm);
}

/* Such a donor has the group's log, so its seed looks like that of a ready replica. */
static void a_node_copy_waits_if_its_donor_was_still_loading(void **state)
{
	NodeCopyCheckpoint seeds[2];
	NdNodeId donor;
	NdNodeId receiver;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	donor = node_in(2, REPLICA_ABSENT);
	receiver = node_in(2, REPLICA_READY);
	hosts[donor].paused = true;
	assert_int_equal(move(1, 2, receiver, donor), ND_OK);
	WAIT_FOR(hosts[donor].states[2] == REPLICA_COPYING && view_of(donor, 2)->in_step);
	for (int i = 0; i < 40; i++)
		commit_at(receiver, 2);
	take_seeds(donor, seeds);
	assert_true(seeds[1].index > 0);
	seeds[1].lacks_rows = true;
	assert_copy_waits(receiver, seeds);
	hosts[donor].paused = false;
	WAIT_FOR(node_hold(node_of(receiver), seeds, 2) == ND_OK);
}

/* A replica is COPYING while it is detached from a group without a majority. */
static void a_node_copy_waits_rather_than_replace_detached_rows(void **state)
{
	NodeCopyCheckpoint seeds[2];
	NdNodeId receiver;

	(void) state;
	start_cluster(3, 2);
	set_factor(2);
	kit_stop(kit, node_in(2, REPLICA_READY), true);
	receiver = node_in(2, REPLICA_READY);
	run_ticks(5 * KIT_ELECTION);
	hosts[receiver].paused = true;
	set_state(receiver, 2, REPLICA_COPYING);
	take_seeds(node_in(2, REPLICA_ABSENT), seeds);
	assert_copy_waits(receiver, seeds);
}

/* Stop one of group 2's two replicas, and return it. */
static NdNodeId stop_replica_of_a_pair(uint64_t hold_bytes)
{
	NdNodeId absent;

	start_cluster(5, 2);
	set_factor(2);
	kit->config.hold_ticks = 1;
	kit->config.hold_bytes = hold_bytes;
	for (NdNodeId id = 1; id <= 5; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	run_ticks(5 * KIT_ELECTION);
	absent = node_in(2, REPLICA_READY);
	while (store_first_index(kit->nodes[absent].store, 1) < 10)
		commit_at(absent, 1);
	kit_stop(kit, absent, true);
	run_ticks(5 * KIT_ELECTION);
	return absent;
}

/* Group 1 grows while the absent replica is down, and then only that replica is left. */
static NdStatus recover_from(NdNodeId absent)
{
	NodeRecovery recovery = {.group = 2, .requested_at = 1};
	NdNodeId caller = node_in(2, REPLICA_ABSENT);
	NdStatus status;

	for (int i = 0; i < 400; i++)
		commit_at(caller, 1);
	assert_int_equal(node_log_held_by(node_of(caller)), absent);
	kit_stop(kit, node_in(2, REPLICA_READY), true);
	start_node(absent);
	run_ticks(10 * KIT_ELECTION);
	WAIT_FOR((status = node_recover_group(node_of(caller), &recovery)) != ND_BUSY);
	assert_int_equal(recovery.survivor, absent);
	return status;
}

static void group_1_is_retained_for_most_replicas_of_a_group(void **state)
{
	NdNodeId absent = stop_replica_of_a_pair(1 << 30);

	(void) state;
	assert_int_equal(recover_from(absent), ND_OK);
	assert_int_equal(kit->nodes[absent].copies_wanted, 0);
	WAIT_FOR(store_first_index(kit->nodes[node_in(2, REPLICA_ABSENT)].store, 1) > 100);
}

static void a_leader_with_a_short_log_gives_way_for_a_needed_replica(void **state)
{
	NdNodeId absent = stop_replica_of_a_pair(1 << 30);
	NdNodeId small_disk = node_in(2, REPLICA_ABSENT);

	(void) state;
	kit_stop(kit, small_disk, false);
	kit->config.hold_bytes = 1;
	start_node(small_disk);
	run_ticks(5 * KIT_ELECTION);
	for (int i = 0; i < 400; i++)
		commit_at(small_disk, 1);
	assert_true(store_first_index(kit->nodes[small_disk].store, 1) > 100);
	(void) node_transfer(node_of(kit_leader(kit, 1)), 1, small_disk);
	WAIT_FOR(kit_leader(kit, 1) == small_disk);
	start_node(absent);
	WAIT_FOR(kit_status(kit, absent, 1)->delivered > 400);
	assert_int_equal(kit->nodes[absent].copies_wanted, 0);
}

static void a_node_that_needs_a_copy_is_refused_as_a_survivor(void **state)
{
	NdNodeId absent = stop_replica_of_a_pair(1);

	(void) state;
	assert_int_equal(recover_from(absent), ND_COMPACTED);
	assert_true(kit->nodes[absent].copies_wanted > 0);
	assert_int_equal(view_of(absent, 2)->count, 2);
}

static bool is_voided(NdNodeId id, TxnId txn, DisputePart part)
{
	return node_cannot_apply_part(node_of(id), txn, part, "") == NODE_DISPUTED_VOIDED;
}

/* Two of five nodes are no majority of the cluster, but they are one of the group. */
static void the_replicas_of_a_group_decide_its_disputes(void **state)
{
	NdNodeId holders[5];
	uint32_t count = 0;
	DisputePart part = {.group = 2};
	TxnId txn;

	(void) state;
	start_cluster(5, 2);
	set_factor(3);
	for (NdNodeId id = 1; id <= 5; id++)
		if (hosts[id].states[2] == REPLICA_READY)
			holders[count++] = id;
	commit_at(holders[0], 2);
	txn = (TxnId){holders[0], kit->nodes[holders[0]].incarnation, counter};
	part.index = kit_status(kit, holders[0], 2)->delivered;
	for (NdNodeId id = 1; id <= 5; id++)
		kit->nodes[id].holds[2] = id == holders[1] || id == holders[2] ? 0 : part.index;
	WAIT_FOR(is_voided(holders[1], txn, part) + is_voided(holders[2], txn, part) == 2);
}

/* All nodes have applied the part in group 1, which must not decide the part in group 2. */
static void each_part_of_a_transaction_is_decided_alone(void **state)
{
	NdNodeId holder;
	NdNodeId other;
	DisputePart parts[2];
	TxnId txn;
	uint32_t count;

	(void) state;
	start_cluster(3, 2);
	set_factor(1);
	holder = node_in(2, REPLICA_READY);
	other = node_in(2, REPLICA_ABSENT);
	txn = (TxnId){other, kit->nodes[other].incarnation, ++counter};
	assert_int_equal(kit_propose_several(kit, other, counter, 0, 1, PATIENCE, 1, 2), ND_OK);
	WAIT_FOR(kit_outcomes(kit, holder, other, counter, VERDICT_COMMIT, &count) == 1);
	for (NdGroupId g = 1; g <= 2; g++)
		parts[g - 1] = (DisputePart){g, kit_status(kit, holder, g)->delivered};
	for (NdNodeId id = 1; id <= 3; id++)
		kit->nodes[id].holds[1] = id == holder ? 0 : parts[0].index;
	WAIT_FOR(is_voided(holder, txn, parts[1]));
	WAIT_FOR(node_cannot_apply_part(node_of(holder), txn, parts[0], "") == NODE_DISPUTED_STANDS);
	WAIT_FOR(kit->nodes[other].outcomes == 2);
	assert_int_equal(disputes_find_part(node_disputes(node_of(other)), txn, 2)->outcome,
					 DISPUTE_VOIDED);
	assert_null(disputes_find(node_disputes(node_of(other)), txn));
}

/* Only its key in group 1 tells a schema change from another transaction over all groups. */
static void propose_in_both_groups(NdNodeId at, KeyMode mode)
{
	TxnId txn = {at, kit->nodes[at].incarnation, ++counter};
	NdBuf part;
	NdBuf buf;
	NdBlob *blob;

	nd_buf_init(&part);
	nd_buf_init(&buf);
	assert_int_equal(
		entry_encode_txn(&part, 0, txn, 0, &(EntryKey){0, mode}, 1, 0, NULL, 0, NULL, 0), ND_OK);
	assert_int_equal(seq_encode_request(&buf, txn, 0,
										(SeqPart[]){{1, part.data, (uint32_t) part.len},
													{2, part.data, (uint32_t) part.len}},
										2),
					 ND_OK);
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose_several(node_of(at), blob, PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	nd_buf_free(&part);
}

/* Group 2 loses its majority after its vote, because its other replica stops. */
static NdNodeId detach_group(KeyMode mode, NdNodeId *other)
{
	NdNodeId survivor;
	NdNodeId outsider;
	uint32_t parts;

	start_cluster(3, 2);
	set_factor(2);
	survivor = node_in(2, REPLICA_READY);
	outsider = node_in(2, REPLICA_ABSENT);
	*other = 6 - survivor - outsider;
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 2, .node = survivor}), ND_OK);
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 1, .node = outsider}), ND_OK);
	kit->nodes[outsider].busy_group = 1;
	commit_at(survivor, 1);
	propose_in_both_groups(survivor, mode);
	run_ticks(KIT_ELECTION);
	kit_stop(kit, *other, true);
	kit->nodes[outsider].busy_group = 0;
	WAIT_FOR(view_of(survivor, 2)->rows_blocking);
	assert_int_equal(kit_outcomes(kit, survivor, survivor, counter, VERDICT_COMMIT, &parts), 0);
	set_state(survivor, 2, REPLICA_COPYING);
	node_detach_replica(node_of(survivor), 2);
	return survivor;
}

static void a_group_without_a_majority_can_be_detached(void **state)
{
	NdNodeId other;
	NdNodeId survivor = detach_group(KEY_ROW_UPDATE, &other);
	uint32_t parts;

	(void) state;
	commit_at(survivor, 1);
	assert_int_equal(hosts[survivor].states[2], REPLICA_COPYING);
	assert_false(view_of(survivor, 2)->blocks_schema_change);
	start_node(other);
	WAIT_FOR(hosts[survivor].states[2] == REPLICA_READY);
	assert_int_equal(kit_outcomes(kit, survivor, survivor, counter - 1, VERDICT_COMMIT, &parts), 2);
	assert_int_equal(hosts[survivor].loads, 0);
}

/* One of a transaction's OUTCOMEs always waits briefly for the other. */
static void a_wait_that_has_ended_detaches_no_group(void **state)
{
	NdNodeId survivor;
	NdNodeId other;
	uint32_t parts;

	(void) state;
	start_cluster(3, 2);
	set_factor(2);
	survivor = node_in(2, REPLICA_READY);
	other = 6 - survivor - node_in(2, REPLICA_ABSENT);
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 1, .node = survivor}), ND_OK);
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 2, .node = other}), ND_OK);
	propose_in_both_groups(survivor, KEY_ROW_UPDATE);
	WAIT_FOR(kit_outcomes(kit, survivor, survivor, counter, VERDICT_COMMIT, &parts) == 1);
	kit_stop(kit, other, true);
	run_ticks(KIT_ELECTION);
	/* As if the leader had failed between that wait and the next review. */
	node__note_awaited(node__group(node_of(survivor), 2));
	run_ticks(15 * KIT_ELECTION);
	assert_false(view_of(survivor, 2)->rows_blocking);
}

static void a_schema_change_waits_for_a_detached_group(void **state)
{
	NdNodeId other;
	NdNodeId survivor = detach_group(KEY_REL_EXCLUSIVE, &other);
	uint32_t parts;

	(void) state;
	run_ticks(2 * KIT_ELECTION);
	assert_int_equal(kit_outcomes(kit, survivor, survivor, counter, VERDICT_COMMIT, &parts), 0);
	assert_true(view_of(survivor, 2)->blocks_schema_change);
	assert_true(node_waits_for_lost_group(node_of(survivor)));
	start_node(other);
	WAIT_FOR(hosts[survivor].states[2] == REPLICA_READY);
	assert_false(view_of(survivor, 2)->blocks_schema_change);
	assert_int_equal(kit_outcomes(kit, survivor, survivor, counter, VERDICT_COMMIT, &parts), 1);
	assert_int_equal(parts, 2);
}

/* Node 4 keeps all data. Group 2 loses its majority after its vote. Returns its last leader. */
static NdNodeId lose_group_of_learner(NdNodeId *stopped)
{
	NdNodeId leader;
	NdNodeId outsider;

	start_cluster(4, 2);
	node_set_keep_all_data(node_of(4), true);
	run_ticks(3 * KIT_ELECTION);
	set_factor(2);
	WAIT_FOR(kit_role(kit, 4, 2, 4) == RAFT_LEARNER);
	leader = node_in(2, REPLICA_READY);
	outsider = node_in(2, REPLICA_ABSENT);
	*stopped = 6 - leader - outsider;
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 2, .node = leader}), ND_OK);
	assert_int_equal(
		request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 1, .node = outsider}), ND_OK);
	kit->nodes[outsider].busy_group = 1;
	commit_at(leader, 1);
	propose_in_both_groups(leader, KEY_ROW_UPDATE);
	run_ticks(KIT_ELECTION);
	kit_stop(kit, *stopped, true);
	kit->nodes[outsider].busy_group = 0;
	return leader;
}

static void a_node_that_keeps_all_data_waits_for_a_lost_group(void **state)
{
	NdNodeId stopped;
	NdNodeId leader = lose_group_of_learner(&stopped);
	uint32_t parts;

	(void) state;
	WAIT_FOR(node_waits_for_lost_group(node_of(4)));
	assert_false(view_of(4, 2)->rows_blocking);
	WAIT_FOR(view_of(leader, 2)->rows_blocking);
	node_set_keep_all_data(node_of(4), false);
	WAIT_FOR(view_of(4, 2)->rows_blocking);
	node_set_keep_all_data(node_of(4), true);
	start_node(stopped);
	WAIT_FOR(kit_outcomes(kit, 4, leader, counter, VERDICT_COMMIT, &parts) == 1);
	WAIT_FOR(!node_waits_for_lost_group(node_of(4)));
}

static void a_node_without_a_majority_detaches_no_group(void **state)
{
	NdNodeId stopped;
	NdNodeId leader = lose_group_of_learner(&stopped);

	(void) state;
	WAIT_FOR(view_of(leader, 2)->rows_blocking);
	kit_stop(kit, 6 - leader - stopped, true);
	WAIT_FOR(node_waits_for_lost_group(node_of(leader)));
	assert_false(view_of(leader, 2)->rows_blocking);
}

static void a_former_leader_does_not_prevent_a_recovery(void **state)
{
	NdNodeId stopped;
	NdNodeId leader = lose_group_of_learner(&stopped);
	NodeRecovery recovery = {.group = 2, .requested_at = 1};
	NdStatus status = ND_BUSY;

	(void) state;
	WAIT_FOR(view_of(leader, 2)->rows_blocking);
	WAIT_FOR((status = node_recover_group(node_of(4), &recovery)) != ND_BUSY ||
			 recovery.stage == RECOVERY_RECORDED);
	assert_int_not_equal(status, ND_INVALID);
}

static void cut_off(NdNodeId id, bool cut)
{
	for (NdNodeId other = 1; other <= KIT_NODES; other++)
		if (other != id)
			assert_int_equal(loopback_cut(kit->hub, id, other, cut), ND_OK);
}

/* Node 3 stops delivering group 0, and so still believes that node 4 belongs to group 2. */
static void a_leader_with_an_old_placement_takes_no_step(void **state)
{
	(void) state;
	start_cluster(4, 2);
	set_factor(4);
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1}), ND_OK);
	kit->nodes[3].busy_meta = true;
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_NAME, .node = 1, .name = "one"}),
					 ND_OK);
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 3}), ND_OK);
	cut_off(3, true);
	finish_moves(1);
	assert_int_equal(hosts[4].states[2], REPLICA_ABSENT);
	cut_off(3, false);
	run_ticks(3 * KIT_ELECTION);
	assert_int_equal(node_transfer(node_of(kit_leader(kit, 2)), 2, 3), ND_OK);
	run_ticks(3 * KIT_ELECTION);
	assert_int_equal(kit_leader(kit, 2), 3);
	assert_int_equal(kit_status(kit, 3, 2)->n_replicas, 3);
}

static void a_factor_needs_every_member_to_read_it(void **state)
{
	(void) state;
	memset(hosts, 0, sizeof(hosts));
	kit = kit_sequencer_cluster(3, 2, NULL);
	kit_settle(kit);
	kit_stop(kit, 3, false);
	kit->config.formats.newest[WIRE_FORMAT_META] = WIRE_META_FORMAT_TLS;
	start_node(3);
	WAIT_FOR(node_format(node_of(1), WIRE_FORMAT_META) == WIRE_META_FORMAT_TLS);
	assert_int_equal(request(1, (NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 2}), ND_VERSION);
}

/* Node 4 reserves a key in group 1, and adds group 3 on the only node of group 2. */
static NodeSplit begin_split(void)
{
	NodeSplit split = {.source = 2, .target = 3};
	NodeGrowth growth = {0};
	EntryKey key = {++counter, KEY_REL_EXCLUSIVE};
	NdStatus status;
	NdBlob *blob;
	NdBuf buf;

	start_cluster(4, 2);
	kit->config.orphan_ticks = 10 * KIT_ELECTION;
	for (NdNodeId id = 1; id <= 4; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	set_factor(1);
	assert_int_equal(node_in(2, REPLICA_READY), 1);
	split.txn = (TxnId){4, kit->nodes[4].incarnation, counter};
	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, ENTRY_RESERVE, 0, split.txn, 0, &key, 1, NULL, 0),
					 ND_OK);
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose(node_of(4), 1, blob, PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	run_ticks(KIT_ELECTION);
	split.index = kit_status(kit, 4, 1)->delivered;
	WAIT_FOR((status = node_split_group(node_of(4), &split, &growth)) != ND_BUSY);
	assert_int_equal(status, ND_OK);
	kit->n_groups = 3;
	return split;
}

static void assert_split_stays_on_first_node(void)
{
	run_ticks(20 * KIT_ELECTION);
	assert_int_equal(hosts[1].states[2], REPLICA_READY);
	assert_int_equal(hosts[1].states[3], REPLICA_READY);
}

static void a_split_keeps_both_groups_on_their_nodes_until_it_is_applied(void **state)
{
	NodeSplit split = begin_split();

	(void) state;
	assert_int_equal(move(4, 2, 1, 2), ND_OK);
	assert_int_equal(move(4, 3, 1, 3), ND_OK);
	assert_split_stays_on_first_node();
	for (NdNodeId id = 1; id <= 3; id++)
	{
		kit_stop(kit, id, true);
		start_node(id);
	}
	assert_split_stays_on_first_node();

	/* Node 3 still has the empty group that it loaded, and does not apply the commit yet. */
	assert_int_equal(request(4, (NodeChange){.kind = NODE_CHANGE_LEADER, .number = 1, .node = 4}),
					 ND_OK);
	kit->nodes[3].busy_group = 1;
	assert_int_equal(
		kit_propose_several(kit, 4, split.txn.counter, 0, split.txn.counter, PATIENCE, 1, 2),
		ND_OK);
	WAIT_FOR(kit_outcomes(kit, 1, 4, split.txn.counter, VERDICT_COMMIT, &(uint32_t){0}) == 1);
	run_ticks(20 * KIT_ELECTION);
	assert_int_equal(hosts[1].states[3], REPLICA_READY);
	kit->nodes[3].busy_group = 0;
	finish_moves(4);
	assert_int_equal(node_in(2, REPLICA_READY), 2);
	assert_int_equal(node_in(3, REPLICA_READY), 3);
}

static void a_split_ends_when_its_node_vanishes(void **state)
{
	NodeSplit other = begin_split();

	(void) state;
	other.txn.counter++;
	assert_int_equal(node_split_group(node_of(4), &other, &(NodeGrowth){0}), ND_NOTFOUND);
	assert_int_equal(move(1, 2, 1, 2), ND_OK);
	assert_int_equal(move(1, 3, 1, 3), ND_OK);
	kit_stop(kit, 4, true);
	finish_moves(1);
	assert_int_equal(hosts[1].states[2], REPLICA_ABSENT);
	assert_int_equal(hosts[1].states[3], REPLICA_ABSENT);
}

#define TEST(name) cmocka_unit_test_teardown(name, free_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_factor_shrinks_the_groups_and_can_be_undone),
		TEST(the_source_stays_until_the_target_is_ready),
		TEST(an_entry_follows_the_snapshot_of_an_idle_group),
		TEST(a_replaced_leader_waits_for_a_successor),
		TEST(all_replicas_can_move_at_once),
		TEST(a_released_node_finds_the_leader_while_another_keeps_its_rows),
		TEST(a_loaded_replica_takes_the_vote_only_of_a_node_that_is_down),
		TEST(a_replica_that_is_wanted_again_counts_only_once_it_votes),
		TEST(a_loaded_replica_holds_up_no_other_replacement),
		TEST(a_restart_drops_nothing),
		TEST(an_outcome_leaves_out_the_remote_parts),
		TEST(a_replica_waits_for_the_other_groups),
		TEST(a_removed_node_is_replaced),
		TEST(an_outdated_disk_of_the_only_replica_is_refused),
		TEST(an_outdated_disk_of_a_returned_replica_is_refused),
		TEST(the_last_replica_is_never_removed),
		TEST(joining_nodes_fill_short_groups_and_then_need_a_rebalance),
		TEST(a_new_group_starts_on_its_nodes),
		TEST(a_node_that_keeps_all_data_has_additional_replicas),
		TEST(a_replica_whose_log_was_cut_is_loaded_again),
		TEST(a_node_copy_may_lack_groups),
		TEST(a_node_copy_waits_rather_than_replace_the_last_replica),
		TEST(a_node_copy_waits_if_its_donor_was_still_loading),
		TEST(a_node_copy_waits_rather_than_replace_detached_rows),
		TEST(group_1_is_retained_for_most_replicas_of_a_group),
		TEST(a_leader_with_a_short_log_gives_way_for_a_needed_replica),
		TEST(a_node_that_needs_a_copy_is_refused_as_a_survivor),
		TEST(the_replicas_of_a_group_decide_its_disputes),
		TEST(each_part_of_a_transaction_is_decided_alone),
		TEST(a_group_without_a_majority_can_be_detached),
		TEST(a_wait_that_has_ended_detaches_no_group),
		TEST(a_schema_change_waits_for_a_detached_group),
		TEST(a_node_that_keeps_all_data_waits_for_a_lost_group),
		TEST(a_node_without_a_majority_detaches_no_group),
		TEST(a_former_leader_does_not_prevent_a_recovery),
		TEST(a_leader_with_an_old_placement_takes_no_step),
		TEST(a_split_keeps_both_groups_on_their_nodes_until_it_is_applied),
		TEST(a_split_ends_when_its_node_vanishes),
		TEST(a_factor_needs_every_member_to_read_it),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
