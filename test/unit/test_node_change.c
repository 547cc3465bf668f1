/*
 * test_node_change.c: maintenance operations from any node: drain, resume, may_stop, the number of
 * voters, names, the join token and leadership. Also covers the health that members report.
 */
#include "node_kit.h"

#include "../../src/node/change.h"

static int passed;

static bool lossy(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k;
	(void) to;
	(void) from;
	(void) data;
	(void) len;
	return ++passed % 5 != 0;
}

/* Asked for at a node until it is so, for as long as an administrator would wait. */
static NdStatus change(Kit *k, NdNodeId at, NodeChange *c)
{
	NdStatus status = ND_BUSY;

	c->again_tick = 0;
	for (int i = 0; i < 40 * KIT_ELECTION && status == ND_BUSY; i++)
	{
		status = node_change(k->nodes[at].node, c);
		kit_tick(k, 1);
	}
	return status;
}

static NdStatus drain(Kit *k, NdNodeId at, NdNodeId node, bool until_start)
{
	return change(k, at,
				  &(NodeChange){.kind = NODE_CHANGE_DRAIN, .node = node, .number = until_start});
}

static NdStatus resume(Kit *k, NdNodeId at, NdNodeId node)
{
	return change(k, at, &(NodeChange){.kind = NODE_CHANGE_RESUME, .node = node});
}

static uint32_t leads(Kit *k, NdNodeId at)
{
	uint32_t n = 0;

	for (NdGroupId g = 0; g <= k->n_groups; g++)
		n += kit_leader(k, g) == at;
	return n;
}

/* Let the hosts report their health, and run the cluster for a while. */
static void talk(Kit *k)
{
	WireHealth well = {.ready = true};

	for (int round = 0; round < 3; round++)
	{
		for (NdNodeId id = 1; id <= KIT_NODES; id++)
			if (k->nodes[id].node != NULL)
				node_tell_health(k->nodes[id].node, &well);
		kit_tick(k, KIT_ELECTION);
	}
}

static Kit *cluster(uint32_t n_nodes, uint32_t n_groups)
{
	Kit *k = kit_cluster(n_nodes, n_groups);

	assert_int_not_equal(kit_leader(k, 0), 0);
	kit_tick(k, 20 * KIT_ELECTION); /* all have told what they read */
	assert_int_equal(node_format(k->nodes[1].node, WIRE_FORMAT_MEMBER), WIRE_MEMBER_FORMAT);
	talk(k);
	return k;
}

static void assert_may_stop(Kit *k, NdNodeId at, NdNodeId node, bool may, const char *because)
{
	char why[NODE_WHY_BYTES];

	assert_int_equal(node_may_stop(k->nodes[at].node, node, why), may);
	if (strstr(why, because) == NULL)
		fail_msg("\"%s\" does not say \"%s\"", why, because);
}

static void test_drained_node_leads_nothing(void **state)
{
	Kit *k = cluster(3, 4);
	NdNodeId leader = kit_leader(k, 0);
	NdNodeId caller = leader % 3 + 1;
	NdNodeId other = caller % 3 + 1;
	NodeMember members[KIT_NODES];

	(void) state;
	assert_int_equal(resume(k, caller, leader), ND_OK); /* it works: nothing to do */
	k->filter = lossy;
	assert_int_equal(drain(k, caller, leader, false), ND_OK);
	assert_int_equal(drain(k, other, leader, false), ND_OK);
	k->filter = NULL;
	kit_tick(k, 6 * KIT_ELECTION);
	assert_true(node_drained(k->nodes[leader].node));
	assert_int_equal(leads(k, leader), 0);
	talk(k);
	assert_may_stop(k, caller, leader, true, "2 of 3 voters would remain available");
	assert_may_stop(k, leader, caller, false, "is drained");

	/* A second node of three cannot be drained, whichever node requests it. */
	assert_int_equal(drain(k, other, caller, false), ND_BUSY);
	assert_int_equal(drain(k, caller, other, true), ND_BUSY);
	assert_false(node_drained(k->nodes[caller].node));

	/* The node stays drained after a restart, until it is resumed. */
	kit_stop(k, leader, false);
	kit_start(k, leader);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_int_equal(leads(k, leader), 0);
	node_members(k->nodes[caller].node, members, KIT_NODES);
	assert_int_equal(members[leader - 1].drained, WIRE_DRAINED);
	assert_int_equal(resume(k, caller, leader), ND_OK);
	kit_tick(k, KIT_ELECTION);
	assert_false(node_drained(k->nodes[leader].node));
	assert_int_equal(drain(k, caller, 9, false), ND_NOTFOUND);
	kit_free(k);
}

static void test_drained_until_its_next_start(void **state)
{
	Kit *k = cluster(3, 1);
	NodeMember members[KIT_NODES];

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++) /* one after the other, as in a rolling restart */
	{
		talk(k);
		assert_int_equal(drain(k, id % 3 + 1, id, true), ND_OK);
		kit_tick(k, 4 * KIT_ELECTION);
		assert_int_equal(leads(k, id), 0);
		kit_stop(k, id, false);
		kit_tick(k, 2 * KIT_ELECTION);
		assert_may_stop(k, id % 3 + 1, (id + 1) % 3 + 1, false, "is not connected");
		assert_int_equal(drain(k, id % 3 + 1, (id + 1) % 3 + 1, true), ND_BUSY);
		kit_start(k, id);
		kit_tick(k, 8 * KIT_ELECTION);
		assert_false(node_drained(k->nodes[id].node));
		node_members(k->nodes[id % 3 + 1].node, members, KIT_NODES);
		assert_int_equal(members[id - 1].drained, 0);
	}
	kit_free(k);
}

/* The only one that can lead does, drained or not. */
static void test_drained_alone(void **state)
{
	Kit *k = cluster(2, 1);

	(void) state;
	assert_int_equal(drain(k, 2, 1, false), ND_OK);
	kit_tick(k, 4 * KIT_ELECTION);
	assert_int_equal(leads(k, 1), 0);
	assert_may_stop(k, 1, 1, false, "1 of 2 voters");
	assert_int_equal(
		change(k, 2, &(NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1, .number = 1}), ND_OK);
	kit_free(k);
}

static uint32_t voters(Kit *k, NdNodeId at, NdGroupId group)
{
	uint32_t n = 0;

	for (NdNodeId id = 1; id <= KIT_NODES; id++)
		n += kit_role(k, at, group, id) == RAFT_VOTER;
	return n;
}

static NdStatus set_voters(Kit *k, NdNodeId at, uint32_t number)
{
	NdStatus status = change(k, at, &(NodeChange){.kind = NODE_CHANGE_VOTERS, .number = number});

	kit_tick(k, 20 * KIT_ELECTION);
	return status;
}

static void assert_voters(Kit *k, NdNodeId at, uint32_t number)
{
	for (NdGroupId g = 0; g <= k->n_groups; g++)
		assert_int_equal(voters(k, at, g), number);
}

static void test_number_of_voters(void **state)
{
	Kit *k = cluster(5, 2);

	(void) state;
	k->filter = lossy;
	assert_int_equal(set_voters(k, 4, 3), ND_OK);
	k->filter = NULL;
	kit_tick(k, 10 * KIT_ELECTION);
	assert_voters(k, 1, 3);
	assert_int_equal(kit_role(k, 1, 1, 5), RAFT_LEARNER);
	talk(k);
	assert_may_stop(k, 1, 5, true, "not a voter");

	/* Learners get everything. */
	assert_int_equal(kit_propose(k, 5, 1, 1, 0, 7, 100), ND_OK);
	kit_tick(k, KIT_ELECTION);
	assert_int_equal(kit_count(k, 4, 5, 1, VERDICT_COMMIT), 1);
	kit_assert_same(k);

	/* A voter goes: a learner takes its vote. */
	for (int i = 0; i < 200 && node_remove_member(k->nodes[kit_leader(k, 0)].node, 1) != ND_OK; i++)
		kit_tick(k, 1);
	kit_tick(k, 40 * KIT_ELECTION);
	kit_stop(k, 1, false);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_voters(k, 3, 3);
	assert_int_equal(set_voters(k, 3, 0), ND_OK);
	assert_voters(k, 3, 4);
	kit_free(k);
}

/* One that is away for long gives its vote to one that is there, and does not take it back. */
static void test_voter_that_is_away(void **state)
{
	Kit *k = cluster(4, 1);

	(void) state;
	assert_int_equal(set_voters(k, 1, 3), ND_OK);
	assert_int_equal(kit_role(k, 1, 1, 4), RAFT_LEARNER);
	talk(k);
	kit_stop(k, 3, true);
	kit_tick(k, 20 * KIT_ELECTION);
	assert_int_equal(kit_role(k, 1, 1, 4), RAFT_LEARNER);
	kit_tick(k, 30000); /* five minutes */
	kit_tick(k, 20 * KIT_ELECTION);
	assert_int_equal(kit_role(k, 1, 1, 4), RAFT_VOTER);
	assert_int_equal(kit_role(k, 1, 0, 3), RAFT_LEARNER);
	kit_start(k, 3);
	kit_tick(k, 20 * KIT_ELECTION);
	assert_int_equal(kit_role(k, 3, 1, 3), RAFT_LEARNER);
	assert_voters(k, 1, 3);
	kit_free(k);
}

static void test_name_and_token(void **state)
{
	Kit *k = cluster(3, 1);
	NodeChange name = {.kind = NODE_CHANGE_NAME, .node = 2, .name = "south"};
	NodeChange token = {.kind = NODE_CHANGE_TOKEN};
	NodeMember members[KIT_NODES];

	(void) state;
	k->filter = lossy;
	for (NdNodeId at = 1; at <= 3; at++)
	{
		assert_int_equal(change(k, at, &name), ND_OK);
		memset(token.token_hash, (int) at, sizeof(token.token_hash));
		assert_int_equal(change(k, at, &token), ND_OK);
	}
	k->filter = NULL;
	kit_tick(k, 4 * KIT_ELECTION);
	for (NdNodeId at = 1; at <= 3; at++)
	{
		node_members(k->nodes[at].node, members, KIT_NODES);
		assert_string_equal(members[1].name, "south");
		assert_int_equal(node_change(k->nodes[at].node, &token), ND_OK);
	}
	name.node = 1;
	assert_int_equal(change(k, 3, &name), ND_INVALID);
	assert_string_equal(name.why, "node 2 already has this name");

	/* A leader that comes back does not bring back what it wished for then. */
	for (NdNodeId to = 1; to <= 3; to++)
		assert_int_equal(change(k, 1, &(NodeChange){.kind = NODE_CHANGE_LEADER, .node = to}),
						 ND_OK);
	kit_tick(k, 4 * KIT_ELECTION);
	assert_int_equal(node_change(k->nodes[1].node, &token), ND_OK);
	kit_free(k);
}

static void test_leaders_are_spread(void **state)
{
	Kit *k = cluster(3, 2);

	(void) state;
	for (NdGroupId g = 0; g <= 2; g++)
		assert_int_equal(
			change(k, 3, &(NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1, .number = g}), ND_OK);
	/* Node 1 leads more than its share, but keeps the groups because they were assigned to it. */
	kit_tick(k, 20 * KIT_ELECTION);
	assert_int_equal(leads(k, 1), 3);
	assert_int_equal(change(k, 2, &(NodeChange){.kind = NODE_CHANGE_BALANCE}), ND_OK);
	for (NdNodeId id = 1; id <= 3; id++)
		assert_int_equal(leads(k, id), 1);
	assert_int_equal(
		change(k, 2, &(NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1, .number = 7}),
		ND_NOTFOUND);
	kit_free(k);
}

/* While one node is of an older version nothing is written that it does not read. */
static void test_older_member(void **state)
{
	Kit *k = kit_cluster(3, 1);

	(void) state;
	kit_settle(k);
	kit_stop(k, 3, false);
	k->config.formats = WIRE_FORMATS_FIRST;
	kit_start(k, 3);
	assert_int_not_equal(kit_leader(k, 0), 0);
	kit_tick(k, 20 * KIT_ELECTION);
	assert_int_equal(drain(k, 1, 2, false), ND_VERSION);
	assert_int_equal(set_voters(k, 1, 1), ND_VERSION);
	kit_free(k);
}

/* Node 2's clock is 5 s ahead; a frame takes 300 us, and it answers 700 us later. */
static void test_latency_and_clocks(void **state)
{
	Kit *k = kit_cluster(2, 1);
	WireHealth own = {.clients = 4, .disk_us = 900};
	MemberHealth h;

	(void) state;
	assert_int_not_equal(kit_leader(k, 0), 0);
	k->nodes[1].clock_us = 1000000000;
	k->nodes[2].clock_us = 1005000000;
	for (int i = 0; i < 4; i++)
	{
		NdNodeId from = i % 2 + 1;

		own.sent = k->nodes[from].clock_us;
		node_tell_health(k->nodes[from].node, &own);
		k->nodes[1].clock_us += 300;
		k->nodes[2].clock_us += 300;
		kit_settle(k);
		k->nodes[1].clock_us += 700;
		k->nodes[2].clock_us += 700;
	}
	assert_true(node_member_health(k->nodes[1].node, 2, &h));
	assert_int_equal(h.latency_us, 600);
	assert_int_equal(h.clock_us, 5000000);
	assert_int_equal(h.said.clients, 4);
	assert_int_equal(h.said.disk_us, 900);
	assert_false(h.flaps);
	assert_false(node_member_health(k->nodes[1].node, 3, &h));
	for (int i = 0; i < 3; i++)
	{
		kit_stop(k, 2, true);
		kit_tick(k, KIT_ELECTION);
		kit_start(k, 2);
		kit_tick(k, 4 * KIT_ELECTION);
	}
	assert_true(node_member_health(k->nodes[1].node, 2, &h));
	assert_int_equal(h.lost, 3);
	assert_true(h.flaps);
	assert_false(h.known);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_drained_node_leads_nothing),
		cmocka_unit_test(test_drained_until_its_next_start),
		cmocka_unit_test(test_drained_alone),
		cmocka_unit_test(test_number_of_voters),
		cmocka_unit_test(test_voter_that_is_away),
		cmocka_unit_test(test_name_and_token),
		cmocka_unit_test(test_leaders_are_spread),
		cmocka_unit_test(test_older_member),
		cmocka_unit_test(test_latency_and_clocks),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
