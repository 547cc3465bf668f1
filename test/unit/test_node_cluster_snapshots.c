/*
 * test_node_cluster_snapshots.c: the protocol of cluster snapshots, on real drivers.
 *
 * The test assembles each group's log from what the nodes deliver, and checks every snapshot against
 * it. A snapshot is *torn* if it has only some parts of a transaction, *stale* if it lacks one that
 * was known before it was asked for, and *passed* if a holder had applied more when it answered. It
 * has a *gap* if it contains a transaction without its predecessor.
 */
#include "node_kit.h"

#include "../../src/node/change.h"
#include "../../src/node/predecessors.h"
#include "../../src/node/placement/replica_goal.h"
#include "../../src/node/snapshots.h"

#define NODES 5
#define GROUPS 4
#define TXNS_MAX 1024
#define TAKEN_MAX 512
#define HOLDS_MAX 4096

typedef struct Txn
{
	bool in_group[GROUPS + 1];
	uint64_t decision;
	bool commits;
	uint64_t index[GROUPS + 1]; /* of its TXN or OUTCOME */
	uint64_t known_at;			/* the step at which some node could have told a client; 0: never */
	EntryPredecessor predecessor;
} Txn;

typedef struct Taken
{
	NdNodeId asker;
	uint64_t asked_at;
	bool ended;
	bool failed;
	NodeSnapshot snapshot;
} Taken;

typedef struct Faults
{
	uint32_t torn;
	uint32_t stale;
	uint32_t passed;
	uint32_t gaps;
	uint32_t failed;
	uint32_t checked;
	uint32_t moves;
	uint32_t undecided; /* groups whose index depended on an OUTCOME */
} Faults;

static struct
{
	Kit *kit;
	NdRandom random;
	NodeSnapshots *service[NODES + 1];
	uint64_t step;
	uint32_t loss_percent;
	NdNodeId isolated;
	NdNodeId muted; /* it still receives */
	NdNodeId deaf;	/* it receives nothing from the node `unheard` */
	NdNodeId unheard;
	bool skips_reads; /* sessions do not know of a replication factor */
	ReplicaState states[NODES + 1][GROUPS + 1];
	uint32_t loads;
	uint32_t overtaken; /* deliveries before a predecessor's, whether its group is local or not */
	uint64_t delivered[NODES + 1][GROUPS + 1];
	uint32_t n_txns;
	Txn txns[TXNS_MAX];
	uint32_t n_taken;
	Taken taken[TAKEN_MAX];
	uint32_t n_holds;
	uint64_t delivered_at_hold[HOLDS_MAX][GROUPS + 1];
} world;

static uint32_t random_below(uint32_t n)
{
	return (uint32_t) nd_random_below(&world.random, n);
}

/* ---- the hosts ---- */

static void note_effect(uint64_t counter, NdNodeId node, NdGroupId group, uint64_t index)
{
	world.txns[counter].index[group] = index;
	if (world.delivered[node][group] < index)
		world.delivered[node][group] = index;
}

static void note_known(Txn *t)
{
	t->commits = true;
	if (t->known_at == 0)
		t->known_at = world.step;
}

static void observe(KitNode *n)
{
	const Sequencer *sequencer = node_sequencer(n->node);

	for (const KitSeen *s = n->seen; s < n->seen + n->n_seen; s++)
	{
		const EntryPredecessor *before;

		if (!s->has_header || !(s->entry_kind == ENTRY_TXN ? s->verdict == VERDICT_COMMIT
														   : s->entry_kind == ENTRY_OUTCOME &&
																 s->verdict != VERDICT_REPEATED))
			continue;
		before = &world.txns[s->txn.counter].predecessor;
		world.overtaken += world.delivered[n->id][before->group] < before->index;
		note_effect(s->txn.counter, n->id, s->group, s->index);
		for (uint32_t i = 0; i < s->n_parts; i++)
			note_effect(s->txn.counter, n->id, s->parts[i].group, s->parts[i].index);
		if (s->verdict == VERDICT_COMMIT)
			note_known(&world.txns[s->txn.counter]);
	}
	n->n_seen = 0;
	for (const SeqTxn *t = sequencer_next_decided(sequencer, 0, 0); t != NULL;
		 t = sequencer_next_decided(sequencer, 0, t->decision))
	{
		world.txns[t->txn.counter].decision = t->decision;
		if (t->decided == SEQ_COMMIT)
			note_known(&world.txns[t->txn.counter]);
	}
}

static void begin_hold(void *ctx, SnapshotHold *hold)
{
	const KitNode *n = ctx;

	assert_true(world.n_holds < HOLDS_MAX);
	hold->ticket = world.n_holds++;
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the assertion checks the index */
	memcpy(world.delivered_at_hold[hold->ticket], world.delivered[n->id],
		   sizeof(world.delivered[0]));
}

static bool is_ready(void *ctx, NdGroupId group)
{
	const KitNode *n = ctx;

	return world.states[n->id][group] == REPLICA_READY;
}

/* Rows are loaded and dropped as soon as the driver asks. */
static void move_rows(NdNodeId id)
{
	Node *node = world.kit->nodes[id].node;

	for (NdGroupId group = 2; group <= GROUPS; group++)
	{
		ReplicaState *state = &world.states[id][group];
		NodeGroupReplicas view;

		node_group_replicas(node, group, &view);
		if (*state != REPLICA_ABSENT && (!view.rows_wanted || view.rows_stale))
			*state = REPLICA_ABSENT;
		else if (*state == REPLICA_ABSENT && view.rows_wanted && view.has_log)
			*state = REPLICA_COPYING;
		else if (*state == REPLICA_COPYING && view.in_step)
		{
			*state = REPLICA_READY;
			world.loads++;
		}
		node_set_replica_state(node, group, *state);
	}
}

static void taken(void *ctx, uint64_t number, const NodeSnapshot *snapshot)
{
	Taken *t = &world.taken[number];

	assert_int_equal(t->asker, ((KitNode *) ctx)->id);
	assert_false(t->ended);
	t->ended = true;
	t->failed = snapshot == NULL;
	if (snapshot != NULL)
		t->snapshot = *snapshot;
}

static void start_service(NdNodeId id)
{
	KitNode *n = &world.kit->nodes[id];

	world.service[id] =
		node_snapshots_create(n->node, &(SnapshotHost){begin_hold, is_ready, taken, n});
	assert_non_null(world.service[id]);
}

static void crash(NdNodeId id)
{
	node_snapshots_destroy(world.service[id]);
	world.service[id] = NULL;
	kit_stop(world.kit, id, true);
	memset(world.delivered[id], 0, sizeof(world.delivered[id]));
}

static void restart(NdNodeId id)
{
	kit_start(world.kit, id);
	for (NdGroupId group = 1; group <= GROUPS; group++)
		node_set_replica_state(world.kit->nodes[id].node, group, world.states[id][group]);
	start_service(id);
}

static bool passes(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) data;
	(void) len;
	return from != world.isolated && from != world.muted && to->id != world.isolated &&
		   (from != world.unheard || to->id != world.deaf) &&
		   random_below(100) >= world.loss_percent;
}

static void begin_world(uint64_t seed)
{
	memset(&world, 0, sizeof(world));
	nd_random_seed(&world.random, seed);
	world.step = 1;
	world.kit = kit_sequencer_cluster(NODES, GROUPS, NULL);
	kit_settle(world.kit);
	kit_with_copies(world.kit);
	world.kit->config.fixed_leaders = true;
	for (NdNodeId id = 1; id <= NODES; id++)
	{
		kit_stop(world.kit, id, false);
		restart(id);
	}
	for (NdGroupId group = 0; group <= GROUPS; group++)
		assert_int_not_equal(kit_leader(world.kit, group), 0);
	assert_int_not_equal(kit_leader(world.kit, ND_GROUP_SEQUENCER), 0);
	world.kit->filter = passes;
}

static void end_world(void)
{
	for (NdNodeId id = 1; id <= NODES; id++)
		node_snapshots_destroy(world.service[id]);
	kit_free(world.kit);
}

/* ---- time ---- */

static bool runs(NdNodeId id)
{
	return world.service[id] != NULL && !world.kit->nodes[id].stopped;
}

static bool step(NdNodeId id)
{
	KitNode *n = &world.kit->nodes[id];
	bool more;

	if (!runs(id))
		return false;
	world.step++;
	n->transport->ops->poll(n->transport);
	more = node_work(n->node);
	observe(n);
	return node_snapshots_work(world.service[id]) || more;
}

static void settle(void)
{
	for (int pass = 0, quiet = 0; quiet < 3 && pass < 100; pass++)
	{
		quiet++;
		for (NdNodeId id = 1; id <= NODES; id++)
			if (step(id))
				quiet = 0;
	}
}

static void tick_all(void)
{
	for (NdNodeId id = 1; id <= NODES; id++)
	{
		if (!runs(id))
			continue;
		node_tick(world.kit->nodes[id].node);
		move_rows(id);
	}
}

static void pass_ticks(uint32_t ticks)
{
	for (uint32_t i = 0; i < ticks; i++)
	{
		tick_all();
		settle();
	}
}

/* ---- clients ---- */

static void set_factor(uint32_t factor)
{
	Node *node = world.kit->nodes[1].node;
	NodeChange change = {.kind = NODE_CHANGE_FACTOR, .number = factor};

	pass_ticks(KIT_ELECTION);
	for (int i = 0; node_change(node, &change) != ND_OK || node_pending_moves(node, NULL, 0); i++)
	{
		assert_true(i < 50 * KIT_ELECTION);
		pass_ticks(1);
	}
	pass_ticks(KIT_ELECTION);
}

/* The request is not repeated, so it may have no effect. */
static void try_move(NdNodeId target, NdGroupId group)
{
	NodeChange change = {.kind = NODE_CHANGE_MOVE, .number = group, .target = target};

	for (NdNodeId id = 1; id <= NODES; id++)
		if (world.states[id][group] == REPLICA_READY)
			change.node = id;
	(void) node_change(world.kit->nodes[target].node, &change);
}

static void propose(NdNodeId origin, NdGroupId a, NdGroupId b)
{
	uint64_t counter = ++world.n_txns;

	assert_true(counter < TXNS_MAX);
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the assertion checks the index */
	world.txns[counter].in_group[a] = world.txns[counter].in_group[b] = true;
	if (a == b)
		(void) kit_propose(world.kit, origin, a, counter, 0, counter, NODE_NO_DEADLINE);
	else
		(void) kit_propose_several(world.kit, origin, counter, 0, counter, NODE_NO_DEADLINE,
								   a < b ? a : b, a < b ? b : a);
}

/*
 * Continue a session whose last commit was the newest in another group. The session would first wait
 * for the group's open OUTCOMEs, so nothing is proposed while there is one.
 */
static void propose_after(NdNodeId origin, NdGroupId group, NdGroupId earlier)
{
	EntryPredecessor before = {.group = earlier};
	KitNode *n = &world.kit->nodes[origin];
	NdBlob *plain;
	NdBlob *entry;
	NdBuf bytes;

	for (const Txn *t = world.txns + 1; t <= world.txns + world.n_txns; t++)
	{
		if (t->commits && t->in_group[group] && t->index[group] == 0 && !world.skips_reads)
			return;
		if (t->commits && t->index[earlier] > before.index)
			before.index = t->index[earlier];
	}
	if (before.index == 0 || group == earlier)
		return;
	assert_true(++world.n_txns < TXNS_MAX);
	world.txns[world.n_txns].in_group[group] = true;
	world.txns[world.n_txns].predecessor = before;
	plain = kit_entry((TxnId){origin, n->incarnation, world.n_txns}, 0, world.n_txns);
	nd_buf_init(&bytes);
	entry_encode_predecessors(&bytes, &before, 1);
	nd_buf_bytes(&bytes, plain->data, plain->len);
	entry = nd_blob_new(bytes.data, (uint32_t) bytes.len);
	(void) node_propose(n->node, group, entry, NODE_NO_DEADLINE);
	nd_blob_unref(entry);
	nd_blob_unref(plain);
	nd_buf_free(&bytes);
}

/* Bit g of `groups` asks for group g. */
static Taken *take(NdNodeId asker, uint32_t groups)
{
	SnapshotGroups set = {{(uint8_t) groups}};
	uint64_t number = ++world.n_taken;

	assert_true(number < TAKEN_MAX);
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the assertion checks the index */
	world.taken[number] = (Taken){.asker = asker, .asked_at = ++world.step};
	assert_int_equal(node_snapshots_take(world.service[asker], number, &set), ND_OK);
	return &world.taken[number];
}

static uint32_t ticks_until_ended(const Taken *t)
{
	uint32_t ticks = 0;

	for (settle(); !t->ended; ticks++)
	{
		assert_true(ticks < 5 * KIT_ELECTION);
		pass_ticks(1);
	}
	return ticks;
}

/* ---- the checker ---- */

static uint64_t exact_index(const SnapshotCut *cut, NdGroupId group)
{
	for (const Txn *t = world.txns + 1; cut->decision != 0 && t <= world.txns + world.n_txns; t++)
	{
		if (t->decision != cut->decision)
			continue;
		assert_int_not_equal(t->index[group], 0);
		return t->index[group] > cut->index ? t->index[group] : cut->index;
	}
	assert_int_equal(cut->decision, 0);
	return cut->index;
}

static void check_snapshot(const Taken *taken_one, Faults *faults)
{
	const NodeSnapshot *s = &taken_one->snapshot;
	uint64_t index[GROUPS + 1] = {0};
	bool readable[GROUPS + 1] = {0};

	faults->checked++;
	for (NdGroupId group = 1; group <= GROUPS; group++)
	{
		index[group] = exact_index(&s->cuts[group], group);
		readable[group] = s->cuts[group].holders != 0;
		faults->undecided += s->cuts[group].decision != 0;
		for (uint32_t i = 0; i < s->n_holders; i++)
			faults->passed += (s->cuts[group].holders >> i & 1) &&
							  world.delivered_at_hold[s->holders[i].ticket][group] > index[group];
	}
	for (const Txn *t = world.txns + 1; t <= world.txns + world.n_txns; t++)
	{
		bool shown = false;
		bool hidden = false;
		bool is_readable = false;

		for (NdGroupId group = 1; t->commits && group <= GROUPS; group++)
		{
			if (!t->in_group[group] || index[group] == 0)
				continue;
			assert_int_not_equal(t->index[group], 0);
			is_readable |= readable[group];
			shown |= t->index[group] <= index[group];
			hidden |= t->index[group] > index[group];
		}
		faults->torn += shown && hidden;
		faults->gaps += shown && readable[t->predecessor.group] && is_readable &&
						index[t->predecessor.group] < t->predecessor.index;
		faults->stale += hidden && t->known_at < taken_one->asked_at;
	}
}

static void heal_and_check(Faults *faults)
{
	world.loss_percent = world.isolated = world.muted = world.deaf = 0;
	for (NdNodeId id = 1; id <= NODES; id++)
		if (world.service[id] == NULL)
			restart(id);
	pass_ticks(8 * KIT_ELECTION);
	for (const Taken *t = world.taken + 1; t <= world.taken + world.n_taken; t++)
		if (t->ended && !t->failed)
			check_snapshot(t, faults);
}

static void disturb(NdNodeId id, NdGroupId group)
{
	NdNodeId down = 0;

	for (NdNodeId other = 1; other <= NODES; other++)
		down = world.service[other] == NULL ? other : down;
	if (down != 0)
		restart(down);
	else if (world.isolated != 0)
		world.isolated = 0;
	else if (random_below(3) == 0)
		crash(id);
	else if (random_below(2) == 0)
		world.isolated = id;
	else
		(void) node_transfer(world.kit->nodes[id].node, group, 1 + random_below(NODES));
}

static void run_schedule(uint64_t seed, Faults *faults)
{
	begin_world(seed);
	set_factor(seed % 3 == 0 ? 2 : 3);
	world.loads = 0;
	world.loss_percent = seed % 2 == 0 ? 0 : 3;
	for (uint32_t i = 0; i < 4000; i++)
	{
		NdNodeId id = 1 + random_below(NODES);
		NdGroupId group = 1 + random_below(GROUPS);
		uint32_t action = random_below(1000);

		if (action < 3)
			disturb(id, group);
		else if (action < 25)
			tick_all();
		else if (action < 65 && runs(id))
			propose(id, group, 1 + random_below(GROUPS));
		else if (action < 90 && runs(id) && node_snapshots_can_take(world.service[id]))
			take(id, random_below(2) == 0 ? 0xff : 1u << group | 2u << random_below(GROUPS));
		else if (action < 96 && runs(id))
			try_move(id, group);
		else if (action < 136 && runs(id))
			propose_after(id, group, 1 + random_below(GROUPS));
		else
			step(id);
	}
	faults->moves += world.loads;
	heal_and_check(faults);
	end_world();
}

static Faults run_schedules(uint64_t seeds)
{
	Faults faults = {0};

	for (uint64_t seed = 1; seed <= seeds; seed++)
		run_schedule(seed, &faults);
	print_message("%u snapshots, %u torn, %u stale, %u passed, %u open decisions, %u moves\n",
				  faults.checked, faults.torn, faults.stale, faults.passed, faults.undecided,
				  faults.moves);
	return faults;
}

/* ---- tests ---- */

static void snapshots_are_consistent_under_faults(void **state)
{
	Faults faults = run_schedules(3);

	(void) state;
	assert_true(faults.checked > 200 && faults.undecided > 20 && faults.moves > 0);
	assert_int_equal(faults.torn + faults.stale + faults.passed + faults.gaps, 0);
}

static void the_index_covers_a_follower_that_answers_late(void **state)
{
	Faults faults = {0};
	NdNodeId leader;

	(void) state;
	begin_world(1);
	leader = kit_leader(world.kit, 1);
	world.isolated = leader % NODES + 1;
	take(leader, 1u << 1);
	settle();
	world.isolated = 0;
	propose(leader % NODES + 1, 1, 1);
	settle();
	heal_and_check(&faults);
	assert_int_equal(faults.checked, 1);
	assert_int_equal(faults.passed, 0);
	end_world();
}

/* A follower of `group` that lacks `other`, or 0. */
static NdNodeId find_follower_without(NdGroupId group, NdGroupId other)
{
	for (NdNodeId id = 1; id <= NODES; id++)
		if (world.states[id][group] == REPLICA_READY && world.states[id][other] == REPLICA_ABSENT &&
			id != kit_leader(world.kit, group))
			return id;
	return 0;
}

static void a_late_answer_brings_the_predecessors_of_its_entries(void **state)
{
	Faults faults = {0};
	NdNodeId asker;
	NdNodeId late;
	Taken *t;

	(void) state;
	begin_world(1);
	set_factor(3);
	pass_ticks(10 * KIT_ELECTION);
	asker = kit_leader(world.kit, 2);
	late = world.muted = find_follower_without(3, 2);
	assert_int_not_equal(late, 0);
	t = take(asker, 1u << 2 | 1u << 3);
	settle();
	propose(asker, 2, 2);
	pass_ticks(1);
	world.muted = 0;
	propose_after(late, 3, 2);
	settle();
	assert_false(t->ended);
	heal_and_check(&faults);
	assert_true(world.txns[2].commits && t->snapshot.cuts[3].index >= world.txns[2].index[3]);
	assert_int_equal(faults.gaps, 0);
	end_world();
}

static void lead_from(NdGroupId group, NdNodeId id)
{
	for (int i = 0; kit_leader(world.kit, group) != id; i++)
	{
		assert_true(i < 10);
		(void) node_transfer(world.kit->nodes[kit_leader(world.kit, group)].node, group, id);
		pass_ticks(1);
	}
}

/* The session's commit in group 2 precedes a late OUTCOME, and its predecessor follows a newer one. */
static void take_behind_late_outcome(uint32_t delay_ticks, Faults *faults)
{
	uint64_t before_marker;
	Taken *t;

	begin_world(1);
	world.skips_reads = true;
	lead_from(ND_GROUP_SEQUENCER, 1);
	lead_from(1, 3);
	lead_from(2, 2);
	lead_from(3, 3);
	lead_from(4, 3);
	before_marker = kit_status(world.kit, 2, 2)->delivered;
	propose(3, 2, 3);
	for (NdNodeId id = 1; kit_status(world.kit, 2, 2)->delivered == before_marker;
		 id = id % NODES + 1)
		step(id);
	world.deaf = 2;
	world.unheard = 1;
	settle();
	pass_ticks(delay_ticks);
	assert_true(world.txns[1].index[2] == 0);
	t = take(3, 0xff);
	settle();
	assert_false(t->ended);
	propose(3, 1, 4);
	settle();
	propose(3, 4, 4);
	settle();
	propose_after(2, 2, 4);
	settle();
	assert_int_equal(world.n_txns, 4);
	heal_and_check(faults);
	assert_true(world.txns[4].commits && world.txns[4].index[2] < world.txns[1].index[2]);
	assert_true(t->ended);
	faults->failed += t->failed;
	end_world();
}

/* With some delay, the OUTCOME is sent again while the round still waits for it. */
static void a_late_outcome_does_not_tear_a_snapshot_before_all_nodes_know_the_factor(void **state)
{
	Faults faults = {0};

	(void) state;
	for (uint32_t delay = 0; delay < KIT_ELECTION; delay += 3)
		take_behind_late_outcome(delay, &faults);
	assert_int_equal(faults.torn + faults.gaps, 0);
	assert_true(faults.failed > 0);
}

static void a_node_that_catches_up_delivers_predecessors_first(void **state)
{
	(void) state;
	begin_world(1);
	crash(5);
	pass_ticks(4 * KIT_ELECTION);
	propose(1, 1, 1);
	for (uint32_t i = 0; i < 40; i++)
	{
		settle();
		propose_after(1, 1 + (i + 1) % GROUPS, 1 + i % GROUPS);
	}
	restart(5);
	pass_ticks(4 * KIT_ELECTION);
	assert_int_equal(world.n_txns, 41);
	assert_int_equal(world.delivered[5][1], world.txns[41].index[1]);
	assert_int_equal(world.overtaken, 0);
	end_world();
}

static void a_group_without_progress_delays_the_others_only_once(void **state)
{
	(void) state;
	begin_world(1);
	/* No node will ever deliver this commit. */
	world.txns[++world.n_txns] = (Txn){.commits = true, .index[2] = 1000};
	propose_after(1, 3, 2);
	pass_ticks(PREDECESSOR_TIMEOUTS * KIT_ELECTION - 1);
	assert_false(world.txns[2].commits);
	pass_ticks(KIT_ELECTION);
	assert_true(world.txns[2].commits);
	propose_after(1, 4, 2);
	settle();
	assert_true(world.txns[3].commits);
	end_world();
}

static void a_deposed_leader_confirms_nothing(void **state)
{
	Faults faults = {0};
	NdNodeId old;
	Taken *t;

	(void) state;
	begin_world(1);
	old = world.isolated = kit_leader(world.kit, 1);
	world.kit->nodes[old].stopped = true;
	propose(old % NODES + 1, 1, 1);
	pass_ticks(6 * KIT_ELECTION);
	assert_true(world.txns[1].commits);
	world.kit->nodes[old].stopped = false;
	t = take(old, 1u << 1);
	pass_ticks(KIT_ELECTION / 2 + 1);
	heal_and_check(&faults);
	assert_true(t->ended && !t->failed);
	assert_int_equal(faults.stale, 0);
	end_world();
}

/* With three voters, a follower can acknowledge a commit that its leader does not know. */
static void the_index_covers_what_the_leader_has_offered(void **state)
{
	Faults faults = {0};
	NdNodeId leader;
	NdNodeId followers[NODES];
	uint32_t count = 0;

	(void) state;
	begin_world(1);
	set_factor(3);
	pass_ticks(10 * KIT_ELECTION);
	leader = kit_leader(world.kit, 2);
	for (NdNodeId id = 1; id <= NODES; id++)
		if (id != leader && world.states[id][2] == REPLICA_READY)
			followers[count++] = id;
	assert_int_equal(count, 2);
	world.isolated = followers[1];
	propose(followers[0], 2, 2);
	step(followers[0]);
	step(leader);
	world.muted = followers[0];
	settle();
	assert_true(world.txns[1].commits && world.delivered[leader][2] == 0);
	world.isolated = 0;
	(void) ticks_until_ended(take(leader, 1u << 2));
	heal_and_check(&faults);
	assert_int_not_equal(world.taken[1].snapshot.cuts[2].index, 0);
	assert_int_equal(faults.stale, 0);
	end_world();
}

static void a_silent_node_delays_only_one_round(void **state)
{
	NdNodeId silent;
	NdNodeId asker;
	Taken *t;

	(void) state;
	begin_world(1);
	silent = kit_leader(world.kit, 2);
	asker = silent % NODES + 1;
	if (kit_leader(world.kit, ND_GROUP_SEQUENCER) == silent)
		assert_int_equal(node_transfer(world.kit->nodes[silent].node, ND_GROUP_SEQUENCER, asker),
						 ND_OK);
	pass_ticks(1);
	assert_int_equal(ticks_until_ended(take(asker, 0xff)), 0);

	world.kit->nodes[silent].stopped = true;
	assert_int_equal(ticks_until_ended(take(asker, 0xff)), KIT_ELECTION / 2 + 1);
	t = take(asker, 0xff);
	assert_int_equal(ticks_until_ended(t), 0);
	for (NdGroupId group = 1; group <= GROUPS; group++)
		assert_int_equal(t->snapshot.cuts[group].index == 0,
						 raft_is_leader(node_raft(world.kit->nodes[silent].node, group)));

	pass_ticks(4 * KIT_ELECTION);
	t = take(asker, 0xff);
	assert_int_equal(ticks_until_ended(t), 0);
	for (NdGroupId group = 1; group <= GROUPS; group++)
		assert_int_not_equal(t->snapshot.cuts[group].index, 0);
	end_world();
}

static void a_round_fails_without_the_sequencer(void **state)
{
	Taken *t;

	(void) state;
	begin_world(1);
	for (NdNodeId id = 3; id <= NODES; id++)
		crash(id);
	t = take(1, 0xff);
	(void) ticks_until_ended(t);
	assert_true(t->failed);
	end_world();
}

static uint32_t count_holders(void)
{
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= NODES; id++)
		count += world.service[id] != NULL && node_snapshots_oldest_hold(world.service[id]) != NULL;
	return count;
}

static void holds_end_with_the_snapshot_or_its_asker(void **state)
{
	(void) state;
	begin_world(1);
	(void) ticks_until_ended(take(1, 0xff));
	(void) ticks_until_ended(take(1, 0xff));
	pass_ticks(25 * KIT_ELECTION);
	assert_int_equal(count_holders(), NODES);
	node_snapshots_release(world.service[1], 1);
	pass_ticks(1);
	assert_int_equal(node_snapshots_oldest_hold(world.service[2])->id, 2);

	/* The release does not reach node 2. */
	world.isolated = 2;
	node_snapshots_release(world.service[1], 2);
	pass_ticks(1);
	assert_int_equal(count_holders(), 1);
	world.isolated = 0;

	(void) ticks_until_ended(take(3, 0xff));
	crash(3);
	assert_int_equal(count_holders(), NODES - 1);
	pass_ticks(21 * KIT_ELECTION);
	assert_int_equal(count_holders(), 0);
	end_world();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(snapshots_are_consistent_under_faults),
		cmocka_unit_test(the_index_covers_a_follower_that_answers_late),
		cmocka_unit_test(a_late_answer_brings_the_predecessors_of_its_entries),
		cmocka_unit_test(a_late_outcome_does_not_tear_a_snapshot_before_all_nodes_know_the_factor),
		cmocka_unit_test(a_node_that_catches_up_delivers_predecessors_first),
		cmocka_unit_test(a_group_without_progress_delays_the_others_only_once),
		cmocka_unit_test(a_deposed_leader_confirms_nothing),
		cmocka_unit_test(the_index_covers_what_the_leader_has_offered),
		cmocka_unit_test(a_silent_node_delays_only_one_round),
		cmocka_unit_test(a_round_fails_without_the_sequencer),
		cmocka_unit_test(holds_end_with_the_snapshot_or_its_asker),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
