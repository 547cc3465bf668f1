/*
 * test_node_routes.c: proposals to, and reads of, groups without a local replica (node/routes.h),
 * with the real driver. Most tests repeat an interruption after each step of the protocol.
 */
#include "../../src/node/change.h"
#include "../../src/node/relay/relay.h"
#include "../../src/node/placement/replica_goal.h"
#include "../../src/node/routes.h"
#include "node_kit.h"

#define GROUPS 3
#define PATIENCE (150 * KIT_ELECTION)
#define STEPS 12

typedef struct Host
{
	ReplicaState states[GROUPS + 1];
	uint32_t counts[NOTICE_BLOCKING + 1];
	NodeNotice last[NOTICE_BLOCKING + 1];
	NodeLease leases[GROUPS + 1];
} Host;

static Kit *kit;
static Host hosts[KIT_NODES + 1];
static uint64_t counter;

static Node *node_of(NdNodeId id)
{
	return kit->nodes[id].node;
}

static void take_notice(void *ctx, const NodeNotice *notice)
{
	Host *host = &hosts[((KitNode *) ctx)->id];

	host->counts[notice->kind]++;
	host->last[notice->kind] = *notice;
}

static void take_lease(void *ctx, NdGroupId group, NodeLease lease)
{
	hosts[((KitNode *) ctx)->id].leases[group] = lease;
}

static void run_host(NdNodeId id, NdGroupId group)
{
	ReplicaState *state = &hosts[id].states[group];
	uint64_t *applied = &kit->nodes[id].applied[group];
	uint64_t delivered = kit_status(kit, id, group)->delivered;
	NodeGroupReplicas view;

	node_group_replicas(node_of(id), group, &view);
	if (*state != REPLICA_ABSENT && delivered > *applied)
		*applied = delivered;
	node_applied_durable(node_of(id), group, *applied, 0);
	if (*state != REPLICA_ABSENT && (!view.rows_wanted || view.rows_stale))
		*state = REPLICA_ABSENT;
	else if (*state == REPLICA_ABSENT && view.rows_wanted && view.has_log)
		*state = REPLICA_COPYING;
	else if (*state == REPLICA_COPYING && view.in_step)
		*state = REPLICA_READY;
	else
		return;
	node_set_replica_state(node_of(id), group, *state);
}

static void run_ticks(uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks; t++)
	{
		kit_tick(kit, 1);
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			for (NdGroupId g = 1; node_of(id) != NULL && g <= GROUPS; g++)
				run_host(id, g);
	}
}

/* Each step lets every message travel one hop at most against the order of the nodes. */
static void run_steps(uint32_t steps)
{
	for (uint32_t step = 0; step < steps; step++)
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			if (node_of(id) != NULL && !kit->nodes[id].stopped)
			{
				kit->nodes[id].transport->ops->poll(kit->nodes[id].transport);
				node_work(node_of(id));
			}
}

#define WAIT_FOR(condition)                                                                        \
	for (int waited = 0; !(condition); waited++, run_ticks(1))                                     \
	assert_true(waited < PATIENCE)

static void start_node(NdNodeId id)
{
	kit_start(kit, id);
	node_set_notice_handler(node_of(id), take_notice);
	node_of(id)->callbacks.lease = take_lease;
	for (NdGroupId g = 1; g <= GROUPS; g++)
		node_set_replica_state(node_of(id), g, hosts[id].states[g]);
}

static void request_change(NodeChange change)
{
	NdStatus status;

	WAIT_FOR((status = node_change(node_of(1), &change)) != ND_BUSY);
	assert_int_equal(status, ND_OK);
}

static void request_move(NdGroupId group, NdNodeId from, NdNodeId to)
{
	request_change(
		(NodeChange){.kind = NODE_CHANGE_MOVE, .number = group, .node = from, .target = to});
}

static void finish_moves(void)
{
	run_ticks(KIT_ELECTION);
	WAIT_FOR(node_pending_moves(node_of(1), NULL, 0) == 0);
	run_ticks(KIT_ELECTION);
}

/* Put the group on `count` consecutive nodes. */
static void place_group(NdGroupId group, NdNodeId first, uint32_t count)
{
	for (NdNodeId to = first; to < first + count; to++)
	{
		NdNodeId from = 1;

		if (hosts[to].states[group] == REPLICA_READY)
			continue;
		while (hosts[from].states[group] != REPLICA_READY ||
			   (from >= first && from < first + count))
			from++;
		request_move(group, from, to);
		finish_moves();
	}
}

static NodeRoute route_of(NdNodeId id, NdGroupId group)
{
	NodeRoute route;

	node_route(node_of(id), group, &route);
	return route;
}

static void start_nodes(uint32_t nodes)
{
	memset(hosts, 0, sizeof(hosts));
	kit = kit_sequencer_cluster(nodes, GROUPS, NULL);
	run_ticks(1); /* the groups become durable */
	kit_with_copies(kit);
	kit->config.sleep_after_ticks = 2 * KIT_ELECTION;
	kit->config.orphan_ticks = PATIENCE;
	for (NdNodeId id = 1; id <= nodes; id++)
	{
		kit_stop(kit, id, false);
		start_node(id);
	}
	WAIT_FOR(node_format(node_of(1), WIRE_FORMAT_META) >= WIRE_META_FORMAT_PLACEMENT);
}

/* Node 1 holds neither group 2, which starts at node 2, nor group 3, which starts at node 3. */
static void start_cluster(uint32_t nodes, uint32_t factor)
{
	start_nodes(nodes);
	request_change((NodeChange){.kind = NODE_CHANGE_FACTOR, .number = factor});
	finish_moves();
	place_group(2, 2, factor);
	place_group(3, 3, factor);
	WAIT_FOR(route_of(1, 2).leader != 0 && route_of(1, 3).leader != 0);
}

static int free_cluster(void **state)
{
	(void) state;
	kit_free(kit);
	return 0;
}

static TxnId new_id(NdNodeId at)
{
	return (TxnId){at, kit->nodes[at].incarnation, ++counter};
}

/* As the raft worker does, this looks for deadlocks first. */
static void reserve(TxnId txn, NdGroupId group, uint16_t number, bool queues)
{
	EntryKey key = {group, KEY_REL_EXCLUSIVE};
	EntryHeader header;
	NdBuf buf;
	NdBlob *blob;

	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, ENTRY_RESERVE, number, txn,
										 route_of(txn.node, group).commit, &key, 1, NULL, 0),
					 ND_OK);
	if (queues)
		nd_buf_varint(&buf, 0);
	assert_int_equal(entry_decode(buf.data, buf.len, &header), ND_OK);
	node_end_circle(node_of(txn.node), group, txn, &header);
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose(node_of(txn.node), group, blob, PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	run_ticks(2);
}

static void propose_entry(NdNodeId at, EntryKind kind, TxnId txn, uint64_t key)
{
	EntryKey keys[] = {{key, KEY_REL_EXCLUSIVE}};
	NdBuf buf;
	NdBlob *blob;

	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, kind, 1, txn, route_of(at, 2).commit, keys,
										 kind == ENTRY_RESERVE, NULL, 0),
					 ND_OK);
	if (kind == ENTRY_RESERVE)
		nd_buf_varint(&buf, 0); /* it may wait */
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose(node_of(at), 2, blob, PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
}

/* Wait for node 1's next notice of this kind, and check that it is the only one. */
static const NodeNotice *await_notice(NodeNoticeKind kind)
{
	WAIT_FOR(hosts[1].counts[kind] > 0);
	assert_int_equal(hosts[1].counts[kind], 1);
	assert_int_equal(kit->nodes[1].failures, 0);
	hosts[1].counts[kind] = 0;
	return &hosts[1].last[kind];
}

/* The index at which a node has seen node 1's newest transaction commit in the group, or 0. */
static uint64_t commit_index(NdNodeId at, NdGroupId group)
{
	for (uint32_t i = 0; i < kit->nodes[at].n_seen; i++)
	{
		const KitSeen *seen = &kit->nodes[at].seen[i];

		if (seen->has_header && seen->group == group && seen->txn.counter == counter &&
			seen->verdict == VERDICT_COMMIT)
			return seen->index;
	}
	return 0;
}

static void propose_transfer(uint64_t key)
{
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, key, PATIENCE, 2, 3), ND_OK);
}

static void the_leader_sends_verdicts_without_a_tick(void **state)
{
	(void) state;
	start_cluster(4, 1);
	assert_int_equal(kit_propose(kit, 1, 2, ++counter, 0, 7, PATIENCE), ND_OK);
	kit_settle(kit);
	assert_int_equal(hosts[1].counts[NOTICE_VERDICT], 1);
	assert_int_equal(await_notice(NOTICE_VERDICT)->index, commit_index(2, 2));
	assert_int_equal(kit_propose(kit, 1, 2, ++counter, 0, 7, PATIENCE), ND_OK);
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_ABORT_CONFLICT);
	assert_int_equal(hosts[1].last[NOTICE_VERDICT].verdict.key, 7);
	propose_entry(1, ENTRY_CHUNK, new_id(1), 0);
	assert_int_equal(await_notice(NOTICE_VERDICT)->entry_kind, ENTRY_CHUNK);
	propose_entry(1, ENTRY_CANCEL, (TxnId){1, kit->nodes[1].incarnation, counter - 2}, 0);
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.first, VERDICT_COMMIT);
}

static uint32_t bystander_frames;

static bool count_bystander_frames(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data,
								   size_t len)
{
	(void) k;
	(void) data;
	(void) len;
	bystander_frames += to->id == 5 || from == 5;
	return true;
}

static void other_nodes_get_no_message_for_a_commit_or_a_read(void **state)
{
	(void) state;
	start_cluster(5, 3);
	kit->filter = count_bystander_frames;
	for (int i = 0; i < 10; i++)
	{
		counter++;
		assert_int_equal(kit_propose(kit, 1, 2, counter, 0, counter, PATIENCE), ND_OK);
		assert_int_equal(node_read(node_of(1), 2, 1, PATIENCE), ND_OK);
		kit_settle(kit);
	}
	assert_int_equal(hosts[1].counts[NOTICE_VERDICT], 10);
	assert_int_equal(kit->nodes[1].reads, 10);
	assert_int_equal(bystander_frames, 0);
}

static void a_new_leader_gives_the_verdict_of_the_first_copy(void **state)
{
	uint32_t duplicates = 0;

	(void) state;
	start_cluster(5, 3);
	for (uint32_t steps = 0; steps < STEPS / 2; steps++)
	{
		NdNodeId leader = route_of(1, 2).leader;
		NdNodeId survivor = leader == 2 ? 3 : 2;
		const NodeNotice *notice;

		counter++;
		assert_int_equal(kit_propose(kit, 1, 2, counter, 0, counter, PATIENCE), ND_OK);
		run_steps(steps);
		kit_stop(kit, leader, true);
		notice = await_notice(NOTICE_VERDICT);
		assert_int_equal(notice->verdict.kind, VERDICT_COMMIT);
		WAIT_FOR(commit_index(survivor, 2) != 0);
		assert_int_equal(notice->index, commit_index(survivor, 2));
		start_node(leader);
		run_ticks(4 * KIT_ELECTION);
		assert_int_equal(hosts[1].counts[NOTICE_VERDICT], 0);
		duplicates += kit_count(kit, survivor, 1, counter, VERDICT_DUPLICATE);
	}
	assert_true(duplicates > 0);
}

static bool drop_frames_to_origin(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data,
								  size_t len)
{
	(void) k;
	(void) from;
	(void) data;
	(void) len;
	return to->id != 1;
}

static void a_lost_verdict_is_asked_for_again(void **state)
{
	(void) state;
	start_cluster(4, 1);
	kit->filter = drop_frames_to_origin;
	assert_int_equal(kit_propose(kit, 1, 2, ++counter, 0, 7, PATIENCE), ND_OK);
	kit_settle(kit);
	kit->filter = NULL;
	assert_int_not_equal(commit_index(2, 2), 0);
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_COMMIT);
	assert_int_equal(hosts[1].last[NOTICE_VERDICT].index, commit_index(2, 2));
}

static uint32_t count_local_commits(void)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < kit->nodes[1].n_seen; i++)
	{
		const KitSeen *seen = &kit->nodes[1].seen[i];

		count += seen->local && seen->txn.counter == counter && seen->verdict == VERDICT_COMMIT;
	}
	return count;
}

/* A proposal is always pending, because each is made just before a tick. */
static void commit_until(ReplicaState goal)
{
	for (int after = 0, ticks = 0; after < 3 * KIT_ELECTION; ticks++)
	{
		assert_true(ticks < PATIENCE);
		counter++;
		assert_int_equal(kit_propose(kit, 1, 2, counter, 0, counter, PATIENCE), ND_OK);
		run_steps(1);
		run_host(1, 2);
		WAIT_FOR(hosts[1].counts[NOTICE_VERDICT] + count_local_commits() > 0);
		if (hosts[1].counts[NOTICE_VERDICT] > 0)
			assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_COMMIT);
		assert_int_equal(kit->nodes[1].failures, 0);
		after += hosts[1].states[2] == goal;
	}
}

static void the_origin_gains_and_loses_the_log(void **state)
{
	(void) state;
	start_cluster(5, 3);
	request_move(2, 4, 1);
	commit_until(REPLICA_READY);
	finish_moves();
	request_move(2, 1, 4);
	commit_until(REPLICA_ABSENT);
}

/* Make a log so long that a new replica gets a snapshot of it. */
static void fill_log(NdNodeId at, NdGroupId group)
{
	for (uint64_t i = 0; i < 3 * kit->config.checkpoint_every; i++, run_ticks(1))
	{
		counter++;
		assert_int_equal(kit_propose(kit, at, group, counter, 0, 1000 + counter, PATIENCE), ND_OK);
	}
}

static void a_snapshot_without_rows_fails_no_request(void **state)
{
	(void) state;
	start_cluster(4, 1);
	fill_log(2, 2);
	request_change(
		(NodeChange){.kind = NODE_CHANGE_LEADER, .number = ND_GROUP_SEQUENCER, .node = 4});
	kit->nodes[3].stopped = true; /* group 3 does not vote yet */
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, 7, PATIENCE, 2, 3), ND_OK);
	request_move(2, 2, 1);
	WAIT_FOR(kit_status(kit, 1, 2)->delivered > 0);
	assert_true(store_first_index(kit->nodes[1].store, 2) > 1);
	assert_int_equal(kit->nodes[1].failures + hosts[1].counts[NOTICE_DECISION], 0);
	kit->nodes[3].stopped = false;
	assert_int_equal(await_notice(NOTICE_DECISION)->verdict.kind, VERDICT_COMMIT);
}

/* Both proposals are waiting for a local delivery when the host gives up the group. */
static void requests_are_answered_when_the_rows_go(void **state)
{
	(void) state;
	start_cluster(5, 3);
	place_group(2, 1, 3);
	kit->nodes[1].busy_group = 2;
	assert_int_equal(kit_propose(kit, 1, 2, ++counter, 0, 7, PATIENCE), ND_OK);
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, 8, PATIENCE, 2, 3), ND_OK);
	run_ticks(KIT_ELECTION);
	hosts[1].states[2] = REPLICA_ABSENT;
	node_set_replica_state(node_of(1), 2, REPLICA_ABSENT);
	kit->nodes[1].busy_group = 0;
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_COMMIT);
	assert_int_equal(await_notice(NOTICE_DECISION)->verdict.kind, VERDICT_COMMIT);
}

static void queued_reservations_are_granted_or_canceled(void **state)
{
	TxnId owner;
	TxnId waiters[2];
	uint64_t indexes[2];

	(void) state;
	start_cluster(4, 1);
	owner = new_id(1);
	propose_entry(1, ENTRY_RESERVE, owner, 9);
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_COMMIT);
	for (int i = 0; i < 2; i++)
	{
		waiters[i] = new_id(1);
		propose_entry(1, ENTRY_RESERVE, waiters[i], 9);
		assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_QUEUED);
		indexes[i] = hosts[1].last[NOTICE_VERDICT].index;
		assert_int_equal(await_notice(NOTICE_BLOCKING)->txn.counter, owner.counter);
		node_ask_reservation(node_of(1), 2, waiters[i], indexes[i]);
	}
	run_ticks(1);
	assert_int_equal(kit->nodes[1].turns + hosts[1].counts[NOTICE_WAIT_ENDED], 0);
	propose_entry(4, ENTRY_CANCEL, waiters[1], 0);
	propose_entry(1, ENTRY_CANCEL, owner, 0);
	(void) await_notice(NOTICE_VERDICT);
	for (int i = 0; i < 2; i++)
		node_ask_reservation(node_of(1), 2, waiters[i], indexes[i]);
	assert_int_equal(await_notice(NOTICE_WAIT_ENDED)->txn.counter, waiters[1].counter);
	assert_int_equal(kit->nodes[1].turns, 1);
	assert_int_equal(kit->nodes[1].turn_txn.counter, waiters[0].counter);

	/* A restart fences the old incarnation in remote groups, too. */
	kit_stop(kit, 1, true);
	start_node(1);
	run_ticks(5 * KIT_ELECTION);
	assert_int_equal(kit_status(kit, 2, 2)->certifier.reservations, 0);
}

/* The keys that it owns already must not be taken for the grant. */
static void a_waiting_owner_is_not_reported_as_granted(void **state)
{
	EntryKey key = {9, KEY_REL_EXCLUSIVE};
	TxnId ids[2];
	uint64_t index;
	NdBlob *blob;
	NdBuf buf;

	(void) state;
	start_cluster(4, 1);
	for (int i = 0; i < 2; i++)
	{
		ids[i] = new_id(1);
		propose_entry(1, ENTRY_RESERVE, ids[i], 9 + (uint64_t) i);
		assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_COMMIT);
	}
	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, ENTRY_RESERVE, 2, ids[1], route_of(1, 2).commit,
										 &key, 1, NULL, 0),
					 ND_OK);
	nd_buf_varint(&buf, 0);
	nd_buf_u8(&buf, 1);
	blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	assert_int_equal(node_propose(node_of(1), 2, blob, PATIENCE), ND_OK);
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	assert_int_equal(await_notice(NOTICE_VERDICT)->verdict.kind, VERDICT_QUEUED);
	index = hosts[1].last[NOTICE_VERDICT].index;
	node_ask_reservation(node_of(1), 2, ids[1], index);
	run_ticks(5);
	assert_int_equal(kit->nodes[1].turns + hosts[1].counts[NOTICE_WAIT_ENDED], 0);
	propose_entry(1, ENTRY_CANCEL, ids[0], 0);
	(void) await_notice(NOTICE_VERDICT);
	node_ask_reservation(node_of(1), 2, ids[1], index);
	run_ticks(5);
	assert_int_equal(kit->nodes[1].turns, 1);
}

/* Returns true once the schema change owns the key of group 2. */
static bool ask_again(TxnId schema_change, bool queues)
{
	static uint16_t number = 2;
	CertifierReservation owner;

	if (queues)
		node_end_circle(node_of(1), 2, schema_change, NULL);
	else
		reserve(schema_change, 2, ++number, false);
	return node_reservation(node_of(2), 2, 0, &owner) && owner.since != 0 &&
		   txnid_compare(owner.txn, schema_change) == 0;
}

static void break_deadlock(bool queues)
{
	TxnId schema_change;
	TxnId writer;

	start_cluster(4, 1);
	schema_change = new_id(1);
	writer = new_id(4);
	reserve(schema_change, 3, 1, true);
	reserve(writer, 2, 1, true);
	reserve(schema_change, 2, 2, queues);
	for (int i = 0; i < 2 * KIT_ELECTION; i++, run_ticks(1))
		assert_false(ask_again(schema_change, queues)); /* waiting is no deadlock */
	reserve(writer, 3, 2, true);
	assert_int_equal(kit_status(kit, 3, 3)->certifier.waiting, 1);
	WAIT_FOR(ask_again(schema_change, queues));
	assert_int_equal(kit_status(kit, 3, 3)->certifier.waiting, 0);
	assert_int_equal(kit_status(kit, 3, 3)->certifier.reservations, 1);
}

static void a_deadlock_through_remote_groups_is_broken(void **state)
{
	(void) state;
	break_deadlock(true);
}

static void a_deadlock_without_a_queue_is_broken(void **state)
{
	(void) state;
	break_deadlock(false);
}

static void a_decision_answers_a_request_without_local_parts(void **state)
{
	uint32_t parts;

	(void) state;
	start_cluster(4, 1);
	propose_transfer(7);
	assert_int_equal(await_notice(NOTICE_DECISION)->verdict.kind, VERDICT_COMMIT);
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, 7, PATIENCE, 1, 3), ND_OK);
	assert_int_equal(await_notice(NOTICE_DECISION)->verdict.kind, VERDICT_ABORT_ELSEWHERE);
	assert_int_equal(hosts[1].last[NOTICE_DECISION].group, 3);
	assert_int_equal(await_notice(NOTICE_REFUSAL)->verdict.kind, VERDICT_ABORT_CONFLICT);

	/* With a part here, the commit is delivered instead. */
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, 8, PATIENCE, 1, 3), ND_OK);
	WAIT_FOR(kit_outcomes(kit, 1, 1, counter, VERDICT_COMMIT, &parts) == 1);
	assert_int_equal(parts, 1);
	assert_int_equal(hosts[1].counts[NOTICE_DECISION], 0);
}

static void ignore_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) ctx;
	(void) from;
	(void) data;
	(void) len;
}

static void receive_relayed(NdNodeId id, bool receives)
{
	Node *n = node_of(id);

	node_message_set_handler(
		n, WIRE_SERVICE_RELAY,
		receives ? node_of(4)->services[WIRE_SERVICE_RELAY].handler : ignore_message, n);
}

/* Node 3 votes, and then receives nothing from the sequencer's leader. */
static void await_commit_without_outcome(void)
{
	request_change(
		(NodeChange){.kind = NODE_CHANGE_LEADER, .number = ND_GROUP_SEQUENCER, .node = 4});
	propose_transfer(counter + 100);
	for (int steps = 0; kit_status(kit, 3, 3)->certifier.markers == 0; steps++, run_steps(1))
		assert_true(steps < STEPS);
	receive_relayed(3, false);
	kit_settle(kit);
	assert_int_equal(hosts[1].counts[NOTICE_DECISION], 1);
	assert_int_equal(commit_index(3, 3), 0);
}

static void a_read_covers_a_decided_transaction(void **state)
{
	(void) state;
	start_cluster(4, 1);
	assert_true(hosts[3].leases[3].covers);
	await_commit_without_outcome();
	assert_false(hosts[3].leases[3].covers);
	assert_int_equal(node_read(node_of(1), 3, 1, PATIENCE), ND_OK);
	assert_int_equal(node_read(node_of(3), 3, 1, PATIENCE), ND_OK);
	run_ticks(2);
	receive_relayed(3, true);
	WAIT_FOR(kit->nodes[1].reads == 1 && kit->nodes[3].reads == 1 && commit_index(3, 3) != 0);
	assert_true(kit->nodes[1].read_index >= commit_index(3, 3));
	assert_true(kit->nodes[3].read_index >= commit_index(3, 3));
	assert_true(hosts[3].leases[3].covers);
	assert_true(hosts[3].leases[3].commit >= commit_index(3, 3));
}

/*
 * Node 3 learns of the first factor neither from group 0 nor from reports. The others release rows,
 * so node 3 must not read without looking for missing OUTCOMEs.
 */
static void no_replica_reads_unaware_of_the_first_factor(void **state)
{
	(void) state;
	start_nodes(3);
	request_change((NodeChange){.kind = NODE_CHANGE_LEADER, .number = 0, .node = 1});
	request_change((NodeChange){.kind = NODE_CHANGE_LEADER, .number = 2, .node = 2});
	node_message_set_handler(node_of(3), WIRE_SERVICE_REPLICAS, ignore_message, NULL);
	kit->nodes[3].busy_meta = true;
	request_change((NodeChange){.kind = NODE_CHANGE_NAME, .node = 1, .name = "one"});
	assert_int_equal(loopback_cut(kit->hub, 1, 3, true), ND_OK);
	assert_int_equal(loopback_cut(kit->hub, 2, 3, true), ND_OK);
	request_change((NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 2});
	WAIT_FOR(hosts[1].states[2] == REPLICA_READY && node_pending_moves(node_of(1), NULL, 0) > 0 &&
			 raft_configuration(node_raft(node_of(2), 2))->index > 0);
	assert_false(node_is_partial(node_of(3)));
	assert_int_equal(node_read(node_of(3), 2, 1, PATIENCE), ND_OK);
	assert_int_equal(loopback_cut(kit->hub, 2, 3, false), ND_OK);
	WAIT_FOR(raft_configuration(node_raft(node_of(3), 2))->index > 0);
	assert_true(node_is_partial(node_of(3)));
	run_ticks(2 * KIT_ELECTION);
	assert_int_equal(kit->nodes[3].reads, 0);
	kit->nodes[3].busy_meta = false;
	assert_int_equal(loopback_cut(kit->hub, 1, 3, false), ND_OK);
	WAIT_FOR(kit->nodes[3].reads == 1);
	assert_int_equal(kit->nodes[3].read_status, ND_OK);
}

static void a_lost_group_fails_only_its_own_requests(void **state)
{
	(void) state;
	start_cluster(5, 1);
	kit_stop(kit, 3, true);
	WAIT_FOR(raft_leader(node_raft(node_of(1), ND_GROUP_SEQUENCER)) != 3);
	propose_transfer(7);
	WAIT_FOR(kit_status(kit, 2, 2)->certifier.markers == 1);
	assert_int_equal(node_read(node_of(1), 2, 1, PATIENCE), ND_OK);
	kit_settle(kit);
	assert_int_equal(kit->nodes[1].reads, 1);
	assert_int_equal(kit->nodes[1].read_status, ND_OK);
	assert_true(await_notice(NOTICE_DECISION)->timed_out);
	assert_int_equal(hosts[1].last[NOTICE_DECISION].group, 3);

	assert_true(route_of(1, 3).unavailable && !route_of(1, 2).unavailable);
	assert_int_equal(kit_propose_several(kit, 1, ++counter, 0, 8, PATIENCE, 2, 3), ND_NOQUORUM);
	assert_int_equal(kit_propose(kit, 1, 3, ++counter, 0, 8, PATIENCE), ND_OK);
	assert_int_equal(node_read(node_of(1), 3, 2, PATIENCE), ND_OK);
	run_ticks(1);
	assert_int_equal(kit->nodes[1].failures, 1);
	assert_int_equal(kit->nodes[1].outcome, NODE_NOT_SENT);
	assert_int_equal(kit->nodes[1].read_status, ND_NOLEADER);
	start_node(3);
	WAIT_FOR(!route_of(1, 3).unavailable);
}

static void a_half_applied_commit_is_reported(void **state)
{
	NodeStalledCommit stalled;

	(void) state;
	start_cluster(4, 1);
	await_commit_without_outcome();
	kit_stop(kit, 3, true);
	WAIT_FOR(node_stalled_commit(node_of(4), 3, &stalled));
	assert_int_equal(stalled.txn.counter, counter);
	assert_false(node_stalled_commit(node_of(4), 2, &stalled));
	assert_int_not_equal(commit_index(2, 2), 0);
	start_node(3);
	WAIT_FOR(!node_stalled_commit(node_of(4), 3, &stalled));
	assert_int_not_equal(commit_index(3, 3), 0);
}

static void only_replicas_prepare_a_large_transaction(void **state)
{
	uint64_t index;

	(void) state;
	start_cluster(4, 1);
	propose_entry(1, ENTRY_CHUNK, new_id(1), 0);
	index = await_notice(NOTICE_VERDICT)->index;
	node_ask_prepared(node_of(1), 2, index);
	kit_settle(kit);
	assert_true(node_prepared_by_all(node_of(1), 2) < index);
	node_prepared(node_of(2), 2, UINT64_MAX);
	kit_settle(kit);
	assert_int_equal(node_prepared_by_all(node_of(1), 2), index);
}

/* ---- a sequencer on five of seven nodes ---- */

static const RaftConfiguration *sequencer_members(NdNodeId at)
{
	return node__known_configuration(node_of(at)->sequencer_group);
}

static bool has_sequencer_voters(NdNodeId at, uint32_t count)
{
	const RaftConfiguration *c = sequencer_members(at);
	uint32_t running = 0;

	for (uint32_t i = 0; i < c->n; i++)
		running += c->members[i].role == RAFT_VOTER && node_of(c->members[i].node) != NULL;
	return !c->joint && c->n == count && running == count;
}

static NdNodeId sequencer_leader(NdNodeId at)
{
	return node__route_leader(node_of(at)->sequencer_group);
}

/* Nodes 6 and 7 lack the sequencer's log. Node 1 leads it, node 2 has group 2, and node 7 group 3. */
static void start_seven_nodes(void)
{
	start_nodes(7);
	request_change(
		(NodeChange){.kind = NODE_CHANGE_LEADER, .number = ND_GROUP_SEQUENCER, .node = 1});
	request_change((NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 1});
	finish_moves();
	place_group(2, 2, 1);
	place_group(3, 7, 1);
	WAIT_FOR(has_sequencer_voters(6, 5) && has_sequencer_voters(7, 5));
	assert_true(node__is_mirrored(node_of(6)->sequencer_group));
	assert_true(node__is_mirrored(node_of(7)->sequencer_group));
	assert_int_equal(sequencer_leader(6), 1);
}

static void propose_from_outside(uint64_t key)
{
	hosts[6].counts[NOTICE_DECISION] = 0;
	assert_int_equal(kit_propose_several(kit, 6, ++counter, 0, key, PATIENCE, 2, 3), ND_OK);
}

static VerdictKind await_decision_outside(void)
{
	WAIT_FOR(hosts[6].counts[NOTICE_DECISION] == 1);
	return hosts[6].last[NOTICE_DECISION].verdict.kind;
}

static void a_node_without_the_sequencers_log_commits_and_restarts(void **state)
{
	uint64_t last;

	(void) state;
	start_seven_nodes();
	last = store_last_index(kit->nodes[6].store, ND_GROUP_SEQUENCER);
	propose_from_outside(7);
	assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
	kit_stop(kit, 6, true);
	start_node(6);
	propose_from_outside(7);
	assert_int_equal(await_decision_outside(), VERDICT_ABORT_ELSEWHERE);
	WAIT_FOR(sequencer_decision(node_sequencer(node_of(6))) == 2);
	assert_int_equal(store_last_index(kit->nodes[6].store, ND_GROUP_SEQUENCER), last);
	assert_int_equal(kit_status(kit, 6, ND_GROUP_SEQUENCER)->raft.leader, 1);
	WAIT_FOR(node_active_groups(node_of(6)) == 0);
}

/* Each crash also costs the sequencer a member, which another node replaces until it is back. */
static void the_sequencers_leader_may_crash_at_any_step(void **state)
{
	(void) state;
	start_seven_nodes();
	for (uint32_t steps = 0; steps < 8; steps++)
	{
		request_change(
			(NodeChange){.kind = NODE_CHANGE_LEADER, .number = ND_GROUP_SEQUENCER, .node = 1});
		WAIT_FOR(sequencer_leader(6) == 1);
		propose_from_outside(100 + steps);
		run_steps(steps);
		kit_stop(kit, 1, true);
		assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
		WAIT_FOR(commit_index(2, 2) != 0 && commit_index(7, 3) != 0);
		start_node(1);
	}
	assert_int_equal(kit->nodes[6].failures, 0);
}

static void lose_decision_outside(void)
{
	start_seven_nodes();
	receive_relayed(6, false);
	propose_from_outside(7);
	WAIT_FOR(commit_index(2, 2) != 0 && commit_index(7, 3) != 0 &&
			 sequencer_unfinished(node_sequencer(node_of(1))) == 0);
	assert_int_equal(hosts[6].counts[NOTICE_DECISION], 0);
}

static void a_forgotten_commit_is_reported_by_its_groups(void **state)
{
	(void) state;
	lose_decision_outside();
	receive_relayed(6, true);
	assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
}

static void a_commit_that_all_have_forgotten_is_unknown(void **state)
{
	(void) state;
	lose_decision_outside();
	kit->nodes[6].stopped = true;
	for (uint64_t key = 100; key < 100 + kit->config.certifier.ids_max + 10; key++)
	{
		assert_int_equal(kit_propose(kit, 2, 2, ++counter, route_of(2, 2).commit, key, PATIENCE),
						 ND_OK);
		assert_int_equal(kit_propose(kit, 7, 3, ++counter, route_of(7, 3).commit, key, PATIENCE),
						 ND_OK);
		if (key % 100 == 0)
			run_ticks(1);
	}
	run_ticks(2);
	kit->nodes[6].stopped = false;
	receive_relayed(6, true);
	WAIT_FOR(kit->nodes[6].failures + hosts[6].counts[NOTICE_DECISION] > 0);
	assert_int_equal(hosts[6].counts[NOTICE_DECISION], 0);
	assert_int_equal(kit->nodes[6].outcome, NODE_UNKNOWN);
}

static void ignore_outcomes(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	if (data[1] != RELAY_APPEND)
		node_of(4)->services[WIRE_SERVICE_RELAY].handler(ctx, from, data, len);
}

static void a_read_without_the_sequencers_log_covers_a_decision(void **state)
{
	(void) state;
	start_seven_nodes();
	propose_from_outside(7);
	for (int steps = 0; kit_status(kit, 7, 3)->certifier.markers == 0; steps++, run_steps(1))
		assert_true(steps < STEPS);
	node_message_set_handler(node_of(7), WIRE_SERVICE_RELAY, ignore_outcomes, node_of(7));
	run_steps(STEPS);
	assert_int_equal(hosts[6].counts[NOTICE_DECISION], 1);
	assert_int_equal(node_read(node_of(6), 3, 1, PATIENCE), ND_OK);
	run_steps(STEPS);
	run_ticks(2);
	assert_int_equal(kit->nodes[6].reads, 0);
	receive_relayed(7, true);
	WAIT_FOR(kit->nodes[6].reads == 1 && commit_index(7, 3) != 0);
	assert_true(kit->nodes[6].read_index >= commit_index(7, 3));
}

static void the_sequencer_survives_one_loss_after_another(void **state)
{
	(void) state;
	start_seven_nodes();
	for (NdNodeId id = 3; id <= 5; id++)
	{
		kit_stop(kit, id, true);
		WAIT_FOR(id == 5 || has_sequencer_voters(1, 5));
		propose_from_outside(100 + id);
		assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
	}
}

static void note_sequencer_entries(void *ctx, const RaftMessage *m)
{
	*(bool *) ctx |= m->group == ND_GROUP_SEQUENCER && m->n_entries > 0;
}

static void ignore_proposal(void *ctx, const WireProposal *item)
{
	(void) ctx;
	(void) item;
}

static void ignore_answer(void *ctx, const WireAnswer *item)
{
	(void) ctx;
	(void) item;
}

static void ignore_gossip(void *ctx, const WireGossip *item)
{
	(void) ctx;
	(void) item;
}

static void ignore_sleep(void *ctx, const WireSleep *item)
{
	(void) ctx;
	(void) item;
}

static bool withhold_sequencer_entries(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data,
									   size_t len)
{
	bool has_entries = false;
	WireSink sink = {.raft = note_sequencer_entries,
					 .proposal = ignore_proposal,
					 .answer = ignore_answer,
					 .gossip = ignore_gossip,
					 .sleep = ignore_sleep,
					 .ctx = &has_entries};

	(void) k;
	assert_int_equal(wire_decode(data, len, from, to->id, &sink), ND_OK);
	return to->id != 6 || !has_entries;
}

/* A long log can take a new member minutes. */
static void a_new_member_commits_while_it_catches_up(void **state)
{
	(void) state;
	start_seven_nodes();
	kit->filter = withhold_sequencer_entries;
	kit_stop(kit, 5, true);
	WAIT_FOR(raft_configuration_find(sequencer_members(1), 6) != NULL);
	run_ticks(5 * KIT_ELECTION);
	propose_from_outside(7);
	assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
	WAIT_FOR(sequencer_decision(node_sequencer(node_of(6))) == 1);
	kit->filter = NULL;
	WAIT_FOR(has_sequencer_voters(6, 5) && !node__is_mirrored(node_of(6)->sequencer_group));
}

static void a_new_member_that_never_catches_up_is_replaced(void **state)
{
	(void) state;
	start_seven_nodes();
	kit->filter = withhold_sequencer_entries;
	kit_stop(kit, 5, true);
	WAIT_FOR(raft_configuration_find(sequencer_members(1), 6) != NULL);
	WAIT_FOR(has_sequencer_voters(1, 5));
	assert_non_null(raft_configuration_find(sequencer_members(1), 7));
	propose_from_outside(7);
	assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
}

static bool drop_frames_to_five(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) from;
	(void) data;
	(void) len;
	return to->id != 5;
}

/* Node 5 can send its request, but then misses so much that it needs a snapshot. */
static void a_snapshot_of_the_sequencer_fails_no_request(void **state)
{
	const Store *leader_log;
	uint64_t behind;

	(void) state;
	start_seven_nodes();
	node_of(1)->config.hold_ticks = 1;
	leader_log = kit->nodes[1].store;
	behind = store_last_index(leader_log, ND_GROUP_SEQUENCER);
	kit->filter = drop_frames_to_five;
	assert_int_equal(kit_propose_several(kit, 5, ++counter, 0, 7, PATIENCE, 2, 3), ND_OK);
	run_steps(STEPS);
	kit->nodes[5].stopped = true;
	for (uint64_t key = 100; store_first_index(leader_log, ND_GROUP_SEQUENCER) < behind + 9; key++)
	{
		assert_true(key < 1000);
		propose_from_outside(key);
		run_ticks(1);
	}
	kit->filter = NULL;
	kit->nodes[5].stopped = false;
	WAIT_FOR(kit->nodes[5].failures + hosts[5].counts[NOTICE_DECISION] > 0);
	assert_true(store_first_index(kit->nodes[5].store, ND_GROUP_SEQUENCER) > behind);
	assert_int_equal(kit->nodes[5].failures, 0);
	assert_int_equal(hosts[5].last[NOTICE_DECISION].verdict.kind, VERDICT_COMMIT);
}

static void without_a_factor_every_node_has_the_sequencer_again(void **state)
{
	(void) state;
	start_seven_nodes();
	propose_from_outside(7);
	assert_int_equal(await_decision_outside(), VERDICT_COMMIT);
	request_change((NodeChange){.kind = NODE_CHANGE_FACTOR, .number = 0});
	WAIT_FOR(has_sequencer_voters(6, 7) && !node__is_mirrored(node_of(6)->sequencer_group));
	request_change(
		(NodeChange){.kind = NODE_CHANGE_LEADER, .number = ND_GROUP_SEQUENCER, .node = 6});
	assert_int_equal(sequencer_decision(node_of(6)->sequencer), 1);
}

#define TEST(name) cmocka_unit_test_teardown(name, free_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(the_leader_sends_verdicts_without_a_tick),
		TEST(other_nodes_get_no_message_for_a_commit_or_a_read),
		TEST(a_new_leader_gives_the_verdict_of_the_first_copy),
		TEST(a_lost_verdict_is_asked_for_again),
		TEST(the_origin_gains_and_loses_the_log),
		TEST(a_snapshot_without_rows_fails_no_request),
		TEST(requests_are_answered_when_the_rows_go),
		TEST(queued_reservations_are_granted_or_canceled),
		TEST(a_waiting_owner_is_not_reported_as_granted),
		TEST(a_deadlock_through_remote_groups_is_broken),
		TEST(a_deadlock_without_a_queue_is_broken),
		TEST(a_decision_answers_a_request_without_local_parts),
		TEST(a_read_covers_a_decided_transaction),
		TEST(no_replica_reads_unaware_of_the_first_factor),
		TEST(a_lost_group_fails_only_its_own_requests),
		TEST(a_half_applied_commit_is_reported),
		TEST(only_replicas_prepare_a_large_transaction),
		TEST(a_node_without_the_sequencers_log_commits_and_restarts),
		TEST(the_sequencers_leader_may_crash_at_any_step),
		TEST(a_forgotten_commit_is_reported_by_its_groups),
		TEST(a_commit_that_all_have_forgotten_is_unknown),
		TEST(a_read_without_the_sequencers_log_covers_a_decision),
		TEST(the_sequencer_survives_one_loss_after_another),
		TEST(a_new_member_commits_while_it_catches_up),
		TEST(a_new_member_that_never_catches_up_is_replaced),
		TEST(a_snapshot_of_the_sequencer_fails_no_request),
		TEST(without_a_factor_every_node_has_the_sequencer_again),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
