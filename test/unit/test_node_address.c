/*
 * test_node_address.c: members are found again after one or all of them change their address. A
 * clone of a member is not accepted in its place.
 */
#include "node_kit.h"

#define NO NODE_NO_DEADLINE

static uint64_t counter;

static void move(Kit *k, NdNodeId id, const char *address)
{
	kit_stop(k, id, true);
	snprintf(k->nodes[id].address, sizeof(k->nodes[id].address), "%s", address);
}

static const char *recorded(Kit *k, NdNodeId at, NdNodeId of)
{
	static NodeMember members[RAFT_MEMBERS_MAX];
	uint32_t n = node_members(k->nodes[at].node, members, RAFT_MEMBERS_MAX);

	for (uint32_t i = 0; i < n; i++)
		if (members[i].node == of)
			return members[i].address;
	return "";
}

/* Every node that runs knows where every one of them listens, and they work together. */
static bool settled(Kit *k)
{
	for (NdNodeId at = 1; at <= KIT_NODES; at++)
		for (NdNodeId of = 1; of <= KIT_NODES; of++)
		{
			NodeMember first = kit_member(of);
			const char *is = k->nodes[of].address[0] != '\0' ? k->nodes[of].address : first.address;

			if (k->nodes[at].node == NULL || k->nodes[of].node == NULL)
				continue;
			if (strcmp(recorded(k, at, of), is) != 0 ||
				(at != of && !k->nodes[at].transport->ops->connected(k->nodes[at].transport, of)))
				return false;
		}
	return true;
}

static void commit(Kit *k, NdNodeId at)
{
	counter++;
	assert_int_equal(kit_propose(k, at, 1, counter, 0, 1000 + counter, NO), ND_OK);
	for (int t = 0; kit_count(k, at, at, counter, VERDICT_COMMIT) == 0; t++)
	{
		assert_true(t < 40 * KIT_ELECTION);
		kit_tick(k, 1);
	}
}

static void assert_settles(Kit *k)
{
	for (int t = 0; !settled(k); t++)
	{
		if (t > 2000)
			fail_msg("not settled: %s %s %s", recorded(k, 1, 1), recorded(k, 1, 2),
					 recorded(k, 1, 3));
		kit_tick(k, 1);
	}
	for (NdNodeId id = 1; id <= 3; id++)
		if (k->nodes[id].node != NULL)
			commit(k, id);
	kit_assert_same(k);
}

static Kit *ready(void)
{
	Kit *k = kit_cluster(3, 1);

	assert_int_not_equal(kit_leader(k, ND_GROUP_META), 0);
	assert_int_not_equal(kit_leader(k, 1), 0);
	commit(k, 1);
	kit_tick(k, 3 * KIT_ELECTION);
	return k;
}

static void each_one_moves(void **state)
{
	Kit *k = ready();

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++)
	{
		char address[32];

		snprintf(address, sizeof(address), "new%u:1", id);
		move(k, id, address);
		kit_start(k, id);
		assert_settles(k);
	}
	kit_free(k);
}

/* Node 3 moves while node 1 is away; then node 2 goes, and 1 and 3 have to find each other. */
static void who_was_away_hears_of_it(void **state)
{
	Kit *k = ready();

	(void) state;
	kit_stop(k, 1, true);
	move(k, 3, "new3:1");
	kit_start(k, 3);
	assert_settles(k);
	kit_stop(k, 2, true);
	kit_start(k, 1);
	assert_settles(k);
	kit_free(k);
}

static void all_move(Kit *k, const char *places)
{
	for (NdNodeId id = 1; id <= 3; id++)
	{
		char address[32];

		snprintf(address, sizeof(address), "new%u:1", id);
		move(k, id, address);
	}
	for (NdNodeId id = 1; id <= 3; id++)
	{
		kit_start(k, id);
		assert_true(node_set_places(k->nodes[id].node, places));
	}
}

static void all_move_at_once(void **state)
{
	/* the whole list, or one address that is right and one that is not */
	const char *const places[] = {"new1:1, new2:1,new3:1", " new1:1", "old:1 new2:1", "new3:1,"};

	(void) state;
	for (int i = 0; i < 4; i++)
	{
		Kit *k = ready();

		all_move(k, places[i]);
		assert_settles(k);
		kit_free(k);
	}
}

static void nobody_is_found_without_a_place(void **state)
{
	Kit *k = ready();

	(void) state;
	all_move(k, "");
	kit_tick(k, 1000);
	for (NdNodeId id = 1; id <= 3; id++)
		assert_int_equal(kit_status(k, id, ND_GROUP_META)->raft.leader, 0);
	/* said while the node runs */
	assert_true(node_set_places(k->nodes[3].node, "new1:1"));
	assert_true(node_set_places(k->nodes[2].node, "new1:1"));
	assert_settles(k);
	kit_free(k);
}

static void two_exchange_their_addresses(void **state)
{
	Kit *k = ready();
	NodeMember two = kit_member(2);
	NodeMember three = kit_member(3);

	(void) state;
	move(k, 2, three.address);
	move(k, 3, two.address);
	kit_start(k, 2);
	kit_start(k, 3);
	assert_settles(k);
	kit_free(k);
}

/* A disk that went back speaks up elsewhere while its member is off: it is heard, and found out. */
static void a_copy_is_not_recorded(void **state)
{
	Kit *k = ready();
	NodeMember three = kit_member(3);
	MemVfs *copy;
	MemVfs *right;

	(void) state;
	kit_stop(k, 3, false);
	copy = memvfs_clone_durable(k->nodes[3].disk);
	kit_start(k, 3);
	commit(k, 3);
	kit_tick(k, 3 * KIT_ELECTION);
	move(k, 3, "copy:1");
	right = k->nodes[3].disk;
	k->nodes[3].disk = copy;
	kit_start(k, 3);
	for (int t = 0; !node_failed(k->nodes[3].node, NULL); t++)
	{
		assert_true(t < 2000);
		kit_tick(k, 1);
	}
	kit_tick(k, 500);
	assert_string_equal(recorded(k, 1, 3), three.address);
	assert_false(k->nodes[1].transport->ops->connected(k->nodes[1].transport, 3));
	/* the right one starts where it was, and then the word about the copy is still around */
	move(k, 3, "");
	memvfs_destroy(copy);
	k->nodes[3].disk = right;
	kit_start(k, 3);
	assert_settles(k);
	kit_free(k);
}

static int passed;

static bool lossy(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) to;
	(void) from;
	(void) data;
	(void) len;
	return ++passed % 4 != 0;
}

/* Frames are lost, and the leader of group 0 crashes as soon as it learns the new address. */
static void crashes_between(void **state)
{
	(void) state;
	for (int round = 0; round < 10; round++)
	{
		Kit *k = ready();
		NdNodeId leader = kit_leader(k, ND_GROUP_META);
		NdNodeId id = leader % 3 + 1;

		move(k, id, "new:1");
		k->filter = lossy;
		kit_start(k, id);
		kit_tick(k, 100 + 7 * round);
		kit_stop(k, leader, true);
		kit_tick(k, 3 * round);
		kit_stop(k, id, true);
		kit_start(k, id);
		kit_start(k, leader);
		k->filter = NULL;
		assert_settles(k);
		kit_free(k);
	}
}

static void places_are_read_strictly(void **state)
{
	Kit *k = ready();
	char long_one[ND_ADDRESS_MAX + 1];
	char many[8 * (NODE_PLACES_MAX + 1) + 1] = "";

	(void) state;
	memset(long_one, 'a', ND_ADDRESS_MAX);
	long_one[ND_ADDRESS_MAX] = '\0';
	assert_false(node_set_places(k->nodes[1].node, long_one));
	for (size_t i = 0; i <= NODE_PLACES_MAX; i++)
		memcpy(many + 5 * i, "x:1, ", 6);
	assert_false(node_set_places(k->nodes[1].node, many));
	assert_true(node_set_places(k->nodes[1].node, " \t, "));
	kit_free(k);
}

/* The new member has no log yet, so it knows the others only from the join answer. */
static void a_new_member_corrects_its_address(void **state)
{
	Kit *k = ready();
	NodeMember members[KIT_NODES];
	NodeMember mistyped = kit_member(4);
	uint32_t count;

	(void) state;
	snprintf(mistyped.address, sizeof(mistyped.address), "mistyped:1");
	assert_int_equal(node_add_member(k->nodes[kit_leader(k, 0)].node, &mistyped), ND_OK);
	kit_tick(k, 3 * KIT_ELECTION);
	count = node_members(k->nodes[1].node, members, KIT_NODES);
	assert_int_equal(count, 4);
	kit_open(k, 4);
	assert_int_equal(node_bootstrap_joining(k->nodes[4].store, k->n_groups), ND_OK);
	kit_start(k, 4);
	assert_int_equal(node_set_seed_peers(k->nodes[4].node, members, count), ND_OK);
	assert_settles(k);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_one_moves),
		cmocka_unit_test(who_was_away_hears_of_it),
		cmocka_unit_test(all_move_at_once),
		cmocka_unit_test(nobody_is_found_without_a_place),
		cmocka_unit_test(two_exchange_their_addresses),
		cmocka_unit_test(a_copy_is_not_recorded),
		cmocka_unit_test(crashes_between),
		cmocka_unit_test(a_new_member_corrects_its_address),
		cmocka_unit_test(places_are_read_strictly),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
