/*
 * test_node_seed.c: the driver's part of a node copy: taking copy checkpoints ("seeds"), retaining
 * the log for the receiver, installing ("planting") the checkpoints, and the resulting state.
 */
#include "node_kit.h"

#include "../../src/node/change.h"
#include "../../src/node/operate.h"

static uint64_t counter;
static uint64_t hold_bytes = 1 << 20; /* of the next cluster */

/* The tables of all nodes that run hold what was delivered, durably. */
static void apply(Kit *k, uint64_t keep)
{
	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		for (NdGroupId g = 1; k->nodes[id].node != NULL && g <= k->n_groups; g++)
		{
			uint64_t delivered = kit_status(k, id, g)->delivered;

			if (delivered > k->nodes[id].applied[g])
				k->nodes[id].applied[g] = delivered;
			node_applied_durable(k->nodes[id].node, g, k->nodes[id].applied[g], keep);
		}
}

static void propose(Kit *k, NdNodeId at, NdGroupId group)
{
	counter++;
	assert_int_equal(kit_propose(k, at, group, counter, 0, counter, 1000), ND_OK);
}

static void work(Kit *k, NdNodeId at, uint32_t n)
{
	for (uint32_t i = 0; i < n; i++)
	{
		propose(k, at, 1 + i % k->n_groups);
		if (i % 10 != 9)
			continue;
		kit_tick(k, 1);
		apply(k, 0);
	}
	for (int round = 0; round < 3; round++)
	{
		kit_tick(k, KIT_ELECTION);
		apply(k, 0);
	}
}

static Kit *cluster(uint32_t groups, bool copies)
{
	Kit *k = kit_new(groups);
	NodeMember m = kit_member(1);

	if (copies)
		kit_with_copies(k);
	k->config.hold_bytes = hold_bytes;
	k->config.hold_ticks = 50 * KIT_ELECTION;
	kit_open(k, 1);
	assert_int_equal(node_bootstrap(k->nodes[1].store, &m, groups), ND_OK);
	kit_start(k, 1);
	for (NdGroupId g = 0; g <= groups; g++)
		assert_int_equal(kit_leader(k, g), 1);
	counter = 0;
	return k;
}

static void join(Kit *k, NdNodeId id)
{
	NodeMember m = kit_member(id);
	NodeMember members[KIT_NODES];
	uint32_t n = node_members(k->nodes[1].node, members, KIT_NODES);

	kit_open(k, id);
	assert_int_equal(node_bootstrap_joining(k->nodes[id].store, k->n_groups), ND_OK);
	kit_start(k, id);
	assert_int_equal(node_set_seed_peers(k->nodes[id].node, members, n), ND_OK);
	assert_int_equal(node_add_member(k->nodes[kit_leader(k, 0)].node, &m), ND_OK);
}

static bool is_voter(Kit *k, NdNodeId id)
{
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		if (kit_role(k, id, g, id) != RAFT_VOTER)
			return false;
	return true;
}

static void until_voter(Kit *k, NdNodeId id)
{
	for (int t = 0; t < 100 && !is_voter(k, id); t++)
		kit_tick(k, KIT_ELECTION);
	assert_true(is_voter(k, id));
}

/* Three nodes, the first alone from the beginning. */
static Kit *three(uint32_t groups)
{
	Kit *k = cluster(groups, true);

	join(k, 2);
	until_voter(k, 2);
	join(k, 3);
	until_voter(k, 3);
	/* group 0 has a record of what all can do */
	kit_tick(k, 20 * KIT_ELECTION);
	return k;
}

/* Their logs are kept for nobody who is away. */
static Kit *three_that_cut(uint32_t groups)
{
	Kit *k;

	hold_bytes = 1;
	k = three(groups);
	hold_bytes = 1 << 20;
	return k;
}

/* ... and this member was, while the node `at` took entries. */
static Kit *three_of_which_lacks(NdNodeId away, NdNodeId at)
{
	Kit *k = three_that_cut(2);

	kit_stop(k, away, false);
	work(k, at, 100);
	kit_start(k, away);
	return k;
}

static void assert_equal(Kit *k, NdNodeId id)
{
	for (NdGroupId g = 1; g <= k->n_groups; g++)
	{
		assert_null(kit_status(k, id, g)->frozen);
		assert_int_equal(kit_status(k, id, g)->delivered, kit_status(k, 1, g)->delivered);
		assert_int_equal(node_certifier_checksum(k->nodes[id].node, g),
						 node_certifier_checksum(k->nodes[1].node, g));
	}
	kit_assert_same(k);
}

static void a_node_joins_behind_a_cut_log(void **state)
{
	Kit *k = three(2);
	uint64_t applied[3];

	(void) state;
	work(k, 1, 200);
	assert_true(store_first_index(k->nodes[1].store, 1) > 50);
	join(k, 4);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[4].copies_wanted > 0);
	assert_false(is_voter(k, 4));
	kit_copy(k, 2, 4);
	memcpy(applied, k->nodes[4].applied, sizeof(applied));
	work(k, 1, 50);
	until_voter(k, 4);
	assert_int_equal(k->nodes[4].copies_wanted, 0);
	for (uint32_t i = 0; i < k->nodes[4].n_seen; i++)
	{
		const KitSeen *s = &k->nodes[4].seen[i];

		if (s->group > 0)
			assert_int_equal(s->replayed, s->index <= applied[s->group]);
	}
	assert_equal(k, 4);
	kit_free(k);
}

/* A copy of tables that are older than the log: what it has acknowledged stays. */
static void a_log_that_has_more_stays(void **state)
{
	Kit *k = three(1);
	NdBuf seed;
	uint64_t last;
	uint64_t term;
	uint64_t shown;

	(void) state;
	work(k, 1, 60);
	nd_buf_init(&seed);
	assert_int_equal(kit_seed(k, 2, 1, &seed), ND_OK);
	shown = k->nodes[2].applied[1];
	for (int i = 0; i < 20; i++)
		propose(k, 1, 1);
	kit_tick(k, 3);
	last = store_last_index(k->nodes[3].store, 1);
	assert_true(last >= shown + 20);
	kit_stop(k, 3, true);
	kit_open(k, 3);
	term = store_term(k->nodes[3].store, 1, last);
	k->nodes[3].applied[1] = shown;
	kit_plant(k, 3, &seed, shown);
	assert_int_equal(store_last_index(k->nodes[3].store, 1), last);
	assert_int_equal(store_term(k->nodes[3].store, 1, last), term);
	kit_start(k, 3);
	work(k, 1, 20);
	assert_equal(k, 3);
	/* removed seeds that come back with a crash: the log begins above them */
	work(k, 1, 100);
	kit_stop(k, 3, true);
	kit_open(k, 3);
	assert_true(store_first_index(k->nodes[3].store, 1) > shown);
	kit_plant(k, 3, &seed, k->nodes[3].applied[1]);
	kit_start(k, 3);
	work(k, 1, 20);
	assert_equal(k, 3);
	nd_buf_free(&seed);
	kit_free(k);
}

static void a_seed_belongs_to_its_tables(void **state)
{
	Kit *k = three(1);
	NdBuf seed;
	NodeCopyCheckpoint s;
	uint64_t last;

	(void) state;
	work(k, 1, 20);
	kit_stop(k, 3, false);
	last = k->nodes[3].applied[1];
	work(k, 1, 100);
	nd_buf_init(&seed);
	assert_int_equal(kit_seed(k, 1, 1, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	assert_true(s.group == 1 && s.index > last && s.index <= s.checkpoint &&
				s.last_commit <= s.checkpoint && s.last_commit > last);
	kit_open(k, 3);
	assert_int_equal(node_plant(k->nodes[3].store, seed.data, seed.len, last), ND_INVALID);
	assert_int_equal(node_plant(k->nodes[3].store, seed.data, seed.len, s.last_commit - 1),
					 ND_INVALID);
	assert_true(store_last_index(k->nodes[3].store, 1) < s.index);
	assert_int_equal(node_planted(k->nodes[3].store), ND_OK);
	/* a byte that changed, a part, a version to come */
	for (size_t i = 0; i < seed.len; i += 1 + seed.len / 50)
	{
		seed.data[i] ^= 1;
		assert_int_not_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
		seed.data[i] ^= 1;
		assert_int_not_equal(node_copy_checkpoint_read(seed.data, i, &s), ND_OK);
	}
	nd_buf_free(&seed);
	kit_free(k);
}

/* Of two groups one is planted when the server dies; or none, for the flush was under way. */
static void planting_is_cut_off(void **state)
{
	(void) state;
	for (int planted = 0; planted <= 1; planted++)
	{
		Kit *k = three(2);
		NdBuf seeds[2];
		uint64_t shown[2];

		work(k, 1, 20);
		kit_stop(k, 3, false);
		work(k, 1, 200);
		for (int g = 0; g < 2; g++)
		{
			nd_buf_init(&seeds[g]);
			assert_int_equal(kit_seed(k, 2, g + 1, &seeds[g]), ND_OK);
			shown[g] = k->nodes[2].applied[g + 1];
		}
		kit_open(k, 3);
		if (planted > 0)
			kit_plant(k, 3, &seeds[0], shown[0]);
		memvfs_set_manual(k->nodes[3].disk, true);
		assert_int_equal(
			node_plant(k->nodes[3].store, seeds[planted].data, seeds[planted].len, shown[planted]),
			ND_OK);
		assert_int_equal(node_planted(k->nodes[3].store), ND_BUSY);
		kit_stop(k, 3, true);
		memvfs_set_manual(k->nodes[3].disk, false);
		kit_open(k, 3);
		for (int g = 0; g < 2; g++)
		{
			kit_plant(k, 3, &seeds[g], shown[g]);
			k->nodes[3].applied[g + 1] = shown[g];
			nd_buf_free(&seeds[g]);
		}
		kit_start(k, 3);
		work(k, 1, 50);
		assert_equal(k, 3);
		kit_free(k);
	}
}

/* It is taken when the tables hold what was delivered; an older one will do if they stand still. */
static void a_fresh_checkpoint(void **state)
{
	Kit *k = three(1);
	uint64_t fresh = 0;
	uint64_t delivered;
	NdBuf seed;
	NodeCopyCheckpoint s;

	(void) state;
	work(k, 1, 50);
	for (int i = 0; i < 5; i++)
		propose(k, 1, 1);
	kit_tick(k, 3);
	delivered = kit_status(k, 1, 1)->delivered;
	nd_buf_init(&seed);
	for (int i = 0; i < 5; i++)
	{
		assert_int_equal(node_copy_checkpoint(k->nodes[1].node, 1, &fresh, &seed), ND_BUSY);
		kit_tick(k, 1);
	}
	assert_int_equal(seed.len, 0);
	fresh = 1;
	assert_int_equal(node_copy_checkpoint(k->nodes[1].node, 1, &fresh, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	assert_true(s.checkpoint < delivered);
	nd_buf_reset(&seed);
	assert_int_equal(kit_seed(k, 1, 1, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	assert_int_equal(s.checkpoint, delivered);
	assert_int_equal(node_copy_checkpoint(k->nodes[1].node, 0, &fresh, &seed), ND_NOTFOUND);
	assert_int_equal(node_copy_checkpoint(k->nodes[1].node, 7, &fresh, &seed), ND_NOTFOUND);
	nd_buf_free(&seed);
	kit_free(k);
}

/* Its log has the first entry of its first leader: nothing more may ever come. */
static void a_group_that_nobody_uses(void **state)
{
	Kit *k = cluster(2, true);
	NdBuf seed;
	NodeCopyCheckpoint s;

	(void) state;
	for (int i = 0; i < 50; i++)
		propose(k, 1, 1);
	kit_tick(k, KIT_ELECTION);
	apply(k, 0);
	assert_int_equal(kit_status(k, 1, 2)->delivered, 1);
	nd_buf_init(&seed);
	assert_int_equal(kit_seed(k, 1, 2, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	assert_int_equal(s.checkpoint, 1);
	nd_buf_free(&seed);
	kit_free(k);
}

/* Others keep what stands behind the seed until it is let go, however much comes. */
static void a_hold(void **state)
{
	Kit *k = three(1);
	NdBuf seed;
	NodeCopyCheckpoint s;
	NdStatus status = ND_BUSY;

	(void) state;
	work(k, 1, 100);
	nd_buf_init(&seed);
	assert_int_equal(kit_seed(k, 1, 1, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	assert_int_equal(node_hold(k->nodes[3].node, &s, 1), ND_BUSY);
	for (int i = 0; status == ND_BUSY && i < 4 * KIT_ELECTION; i++)
	{
		kit_tick(k, 1);
		status = node_hold(k->nodes[3].node, &s, 1);
	}
	assert_int_equal(status, ND_OK);
	work(k, 1, 200);
	for (NdNodeId id = 1; id <= 3; id++)
		assert_true(store_first_index(k->nodes[id].store, 1) <= s.index + 1);
	/* it is away for a while: the exchange */
	kit_stop(k, 3, false);
	work(k, 1, 100);
	assert_true(store_first_index(k->nodes[1].store, 1) <= s.index + 1);
	kit_tick(k, 50 * KIT_ELECTION);
	work(k, 1, 50);
	assert_true(store_first_index(k->nodes[1].store, 1) > s.index + 1);
	/* it is back, and hears that its seed is void */
	kit_start(k, 3);
	for (status = ND_BUSY; status == ND_BUSY;)
	{
		kit_tick(k, 1);
		status = node_hold(k->nodes[3].node, &s, 1);
	}
	assert_int_equal(status, ND_COMPACTED);
	assert_int_equal(node_hold(k->nodes[3].node, NULL, 0), ND_OK);
	nd_buf_free(&seed);
	kit_free(k);
}

/* A log that would outgrow its bound lets go of who holds it. */
static void a_hold_is_bounded(void **state)
{
	Kit *k;
	NdBuf seed;
	NodeCopyCheckpoint s;

	(void) state;
	k = three_that_cut(1);
	work(k, 1, 100);
	nd_buf_init(&seed);
	assert_int_equal(kit_seed(k, 1, 1, &seed), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(seed.data, seed.len, &s), ND_OK);
	for (int i = 0; i < 10 * KIT_ELECTION; i++)
	{
		(void) node_hold(k->nodes[3].node, &s, 1);
		kit_tick(k, 1);
	}
	assert_int_equal(node_hold(k->nodes[3].node, &s, 1), ND_OK);
	work(k, 1, 200);
	kit_tick(k, 3 * KIT_ELECTION);
	assert_true(store_first_index(k->nodes[1].store, 1) > s.index + 1);
	assert_int_equal(node_hold(k->nodes[3].node, &s, 1), ND_COMPACTED);
	/* its own log reaches down to the seed all the same */
	assert_true(store_first_index(k->nodes[3].store, 1) <= s.index + 1);
	nd_buf_free(&seed);
	kit_free(k);
}

/* Entries of one group alone, as many as cut its log above who is away. */
static void work_in(Kit *k, NdNodeId at, NdGroupId group)
{
	for (int i = 0; i < 100; i++)
	{
		propose(k, at, group);
		if (i % 10 == 9)
			kit_tick(k, KIT_ELECTION);
		apply(k, 0);
	}
}

static void assert_voters(Kit *k, NdNodeId at, uint32_t n)
{
	for (NdGroupId g = 1; g <= k->n_groups; g++)
	{
		uint32_t found = 0;

		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			found += kit_role(k, at, g, id) == RAFT_VOTER;
		assert_int_equal(found, n);
	}
}

/* Nodes 1 and 2 are to go, and node 3 lacks what was cut: it gets its copy first. */
static void who_has_everything_stays_until_others_do(void **state)
{
	Kit *k;

	(void) state;
	k = three_of_which_lacks(3, 1);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[3].copies_wanted > 0);
	for (NdNodeId id = 1; id <= 2; id++)
	{
		NdStatus status = ND_BUSY;

		while (status == ND_BUSY || status == ND_NOTLEADER)
		{
			status = node_remove_member(k->nodes[kit_leader(k, 0)].node, id);
			kit_tick(k, 1);
		}
		assert_int_equal(status, ND_OK);
	}
	kit_tick(k, 20 * KIT_ELECTION);
	assert_voters(k, 1, 3);
	work(k, 1, 20); /* and the groups take entries */
	kit_copy(k, 2, 3);
	for (int i = 0; i < 40; i++)
	{
		kit_tick(k, KIT_ELECTION);
		apply(k, 0);
	}
	assert_voters(k, 3, 1);
	kit_stop(k, 1, true);
	kit_stop(k, 2, true);
	work(k, 3, 20);
	kit_free(k);
}

/*
 * Node 4 takes the place of node 2, which has everything, while node 3 lacks what was cut. Who votes has
 * everything as well, so nobody has to wait for node 3; and node 4 can give it its copy.
 */
static void a_new_node_takes_the_place_of_another(void **state)
{
	uint64_t again = 0;
	NdStatus status = ND_BUSY;
	Kit *k;

	(void) state;
	k = three_of_which_lacks(3, 1);
	join(k, 4);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[3].copies_wanted > 0 && k->nodes[4].copies_wanted > 0);
	kit_copy(k, 1, 4);
	work(k, 1, 20);
	until_voter(k, 4);
	/* what its host does from then on */
	for (int i = 0; status == ND_BUSY && i < 40 * KIT_ELECTION; i++)
	{
		status = node_want_removal(k->nodes[4].node, 2, &again);
		kit_tick(k, 1);
	}
	assert_int_equal(status, ND_OK);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_voters(k, 4, 3);
	assert_int_not_equal(kit_role(k, 4, 1, 2), RAFT_VOTER);
	assert_true(k->nodes[3].copies_wanted > 0);
	kit_stop(k, 2, true);
	kit_stop(k, 1, true);
	kit_copy(k, 4, 3);
	kit_tick(k, 10 * KIT_ELECTION);
	work(k, 4, 20);
	for (NdGroupId g = 1; g <= 2; g++)
		assert_int_equal(kit_status(k, 3, g)->delivered, kit_status(k, 4, g)->delivered);
	kit_free(k);
}

/* Node 1 is to be the only voter but needs a copy. The others remain voters until it has one. */
static void who_has_everything_votes_until_others_do(void **state)
{
	NodeChange one = {.kind = NODE_CHANGE_VOTERS, .number = 1};
	Kit *k;

	(void) state;
	k = three_of_which_lacks(1, 2);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[1].copies_wanted > 0);
	for (int i = 0; i < 20 * KIT_ELECTION; i++)
	{
		(void) node_change(k->nodes[2].node, &one);
		kit_tick(k, 1);
	}
	for (NdGroupId g = 1; g <= k->n_groups; g++)
		assert_true(kit_role(k, 2, g, 2) == RAFT_VOTER || kit_role(k, 2, g, 3) == RAFT_VOTER);
	kit_copy(k, 3, 1);
	for (int i = 0; i < 40; i++)
	{
		kit_tick(k, KIT_ELECTION);
		apply(k, 0);
	}
	assert_voters(k, 1, 1);
	kit_stop(k, 2, true);
	kit_stop(k, 3, true);
	work(k, 1, 20);
	kit_free(k);
}

/* Node 3 lacks what was cut of group 1. So group 2 is kept for node 2: it may be the only one left. */
static void logs_are_not_cut_above_different_members(void **state)
{
	Kit *k;
	uint64_t last;

	(void) state;
	k = three_that_cut(2);
	kit_stop(k, 3, false);
	last = store_last_index(k->nodes[1].store, 1);
	work_in(k, 1, 1);
	assert_true(store_first_index(k->nodes[1].store, 1) > last + 1);
	kit_start(k, 3);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[3].copies_wanted > 0);
	kit_stop(k, 2, false);
	last = store_last_index(k->nodes[1].store, 2);
	work_in(k, 1, 2);
	assert_true(store_first_index(k->nodes[1].store, 2) <= last + 1);
	kit_start(k, 2);
	kit_tick(k, 10 * KIT_ELECTION);
	work_in(k, 1, 2);
	assert_int_equal(k->nodes[2].copies_wanted, 0);
	assert_true(store_first_index(k->nodes[1].store, 2) > last + 1);
	kit_copy(k, 2, 3);
	kit_stop(k, 1, true);
	work(k, 2, 20);
	kit_free(k);
}

static bool between_two_and_three(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data,
								  size_t len)
{
	(void) k;
	(void) data;
	(void) len;
	return to->id + from != 5;
}

/*
 * Two nodes that do not hear each other each lead a group, with the third one's help: each log could
 * be cut above the other node. One of them stays, for the third node may be lost next.
 */
static void a_link_is_lost_for_long(void **state)
{
	Kit *k;
	NdNodeId whole;

	(void) state;
	k = three_that_cut(2);
	for (NdGroupId g = 1; g <= 2; g++)
		for (int i = 0; kit_leader(k, g) != 4 - g && i < 10; i++)
		{
			(void) node_transfer(k->nodes[kit_leader(k, g)].node, g, 4 - g);
			kit_tick(k, KIT_ELECTION);
		}
	k->filter = between_two_and_three;
	for (int i = 0; i < 200; i++)
	{
		propose(k, 3, 1);
		propose(k, 2, 2);
		kit_tick(k, 2);
		apply(k, 0);
	}
	assert_true(store_first_index(k->nodes[3].store, 1) > 100 ||
				store_first_index(k->nodes[2].store, 2) > 100);
	kit_stop(k, 1, true);
	k->filter = NULL;
	kit_tick(k, 20 * KIT_ELECTION);
	whole = k->nodes[2].copies_wanted == 0 ? 2 : 3;
	assert_int_equal(k->nodes[whole].copies_wanted, 0);
	kit_copy(k, whole, 5 - whole);
	kit_tick(k, 10 * KIT_ELECTION);
	work(k, whole, 20);
	for (NdGroupId g = 1; g <= 2; g++)
		assert_int_equal(kit_status(k, 2, g)->delivered, kit_status(k, 3, g)->delivered);
	kit_free(k);
}

/* As long as not all can get copies nobody is left behind, and nobody joins who would be. */
static void without_copies(void **state)
{
	Kit *k = cluster(1, false);
	WireJoinRequest r = {
		.host_id = 9, .format_min = 1, .format_max = ENTRY_FORMAT, .groups_max = 8};
	WireJoinAnswer *a = calloc(1, sizeof(*a));
	NdStatus status = ND_BUSY;
	NdBuf request;
	NdBuf answer;

	(void) state;
	assert_non_null(a);
	kit_stop(k, 1, false);
	k->config.formats = (WireFormats){{0}};
	kit_start(k, 1);
	assert_int_equal(kit_leader(k, 0), 1);
	assert_int_equal(kit_leader(k, 1), 1);
	while (node_set_token(k->nodes[1].node, "secret", 6) != ND_OK)
		kit_tick(k, 1);
	work(k, 1, 100);
	assert_true(store_first_index(k->nodes[1].store, 1) > 50);
	node_own_formats(&r.formats);
	strcpy(r.token, "secret");
	strcpy(r.name, "late");
	strcpy(r.address, "late:1");
	nd_buf_init(&request);
	nd_buf_init(&answer);
	assert_int_equal(wire_encode_join_request(&r, &request), ND_OK);
	for (int i = 0; status == ND_BUSY && i < 50; i++)
	{
		status = node_handle_join(k->nodes[1].node, request.data, request.len, &answer);
		kit_tick(k, 1);
	}
	assert_int_equal(status, ND_OK);
	assert_int_equal(wire_decode_join_answer(answer.data, answer.len, a), ND_OK);
	assert_int_equal(a->kind, WIRE_JOIN_REFUSED);
	assert_non_null(strstr(a->text, "log has been truncated"));
	assert_int_equal(node_members(k->nodes[1].node, NULL, 0), 1);
	nd_buf_free(&request);
	nd_buf_free(&answer);
	free(a);
	kit_free(k);
}

static void assert_votes_nowhere(Kit *k, NdNodeId id)
{
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		assert_int_equal(kit_role(k, 1, g, id), RAFT_LEARNER);
}

/* Group 0 is never truncated, so a new member catches up there without a copy. */
static void a_new_member_votes_nowhere_before_its_copy(void **state)
{
	Kit *k = cluster(2, true);

	(void) state;
	/* Only group 1 is truncated. The new member can read group 2 from its beginning. */
	for (int i = 0; i < 100; i++)
		propose(k, 1, 1);
	for (int round = 0; round < 20; round++)
	{
		kit_tick(k, KIT_ELECTION);
		k->nodes[1].applied[1] = kit_status(k, 1, 1)->delivered;
		node_applied_durable(k->nodes[1].node, 1, k->nodes[1].applied[1], 0);
	}
	join(k, 2);
	kit_tick(k, 30 * KIT_ELECTION);
	assert_true(k->nodes[2].copies_wanted > 0);
	assert_votes_nowhere(k, 2);

	kit_stop(k, 2, true);
	kit_tick(k, 10 * KIT_ELECTION);
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		assert_int_equal(kit_leader(k, g), 1);

	kit_start(k, 2);
	kit_tick(k, 3 * KIT_ELECTION);
	assert_votes_nowhere(k, 2);
	kit_copy(k, 1, 2);
	until_voter(k, 2);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_node_joins_behind_a_cut_log),
		cmocka_unit_test(a_log_that_has_more_stays),
		cmocka_unit_test(a_seed_belongs_to_its_tables),
		cmocka_unit_test(planting_is_cut_off),
		cmocka_unit_test(a_fresh_checkpoint),
		cmocka_unit_test(a_group_that_nobody_uses),
		cmocka_unit_test(a_hold),
		cmocka_unit_test(a_hold_is_bounded),
		cmocka_unit_test(who_has_everything_stays_until_others_do),
		cmocka_unit_test(a_new_node_takes_the_place_of_another),
		cmocka_unit_test(who_has_everything_votes_until_others_do),
		cmocka_unit_test(logs_are_not_cut_above_different_members),
		cmocka_unit_test(a_link_is_lost_for_long),
		cmocka_unit_test(without_copies),
		cmocka_unit_test(a_new_member_votes_nowhere_before_its_copy),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
