/*
 * test_node_keys.c: members register their keys and zones, the cluster starts to require TLS, and
 * each node tells its transport the right keys, also after restarts, joins and removals.
 */
#include "node_kit.h"

#include "../../src/core/wire/join_token.h"
#include "../../src/node/attributes.h"
#include "../../src/node/change.h"
#include "../../src/node/keys.h"

#define SECRET "0123abcd"
#define SETTLE (20 * KIT_ELECTION)

/* What each node has told its transport. */
static TransportOps recording_ops[KIT_NODES + 1];
static TransportTrust trust[KIT_NODES + 1];
static NdNodeId forbidden; /* no node may trust a key of this node; 0 if there is none */

static WireKey key_of(uint8_t number)
{
	WireKey key;

	memset(&key, number, sizeof(key));
	return key;
}

/* Return the number of the key that `at` trusts for `node`, 0 for no key, or -1 if unknown. */
static int trusted(NdNodeId at, NdNodeId node)
{
	for (uint32_t i = 0; i < trust[at].n_members; i++)
		if (trust[at].members[i].node == node)
			return trust[at].members[i].fingerprint[0];
	return -1;
}

static void record_trust(Transport *t, const TransportTrust *given)
{
	NdNodeId at = (NdNodeId) (t->ops - recording_ops);

	trust[at] = *given;
	assert_true(forbidden == 0 || trusted(at, forbidden) <= 0);
}

static void watch(Kit *k, NdNodeId id)
{
	KitNode *n = &k->nodes[id];

	recording_ops[id] = *n->transport->ops;
	recording_ops[id].set_trust = record_trust;
	n->transport->ops = &recording_ops[id];
	node_set_transport(n->node, n->transport);
}

static void give_key(Kit *k, NdNodeId id, uint8_t number)
{
	WireKey key = key_of(number);

	node_set_key(k->nodes[id].node, &key);
}

static void restart(Kit *k, NdNodeId id)
{
	if (k->nodes[id].node != NULL)
		kit_stop(k, id, true);
	kit_start(k, id);
	watch(k, id);
	give_key(k, id, (uint8_t) id);
}

static Node *leader(Kit *k)
{
	return k->nodes[kit_leader(k, ND_GROUP_META)].node;
}

static NodeMember member(Kit *k, NdNodeId at, NdNodeId node)
{
	static NodeMember members[RAFT_MEMBERS_MAX];
	uint32_t n = node_members(k->nodes[at].node, members, RAFT_MEMBERS_MAX);

	for (uint32_t i = 0; i < n; i++)
		if (members[i].node == node)
			return members[i];
	return (NodeMember){0};
}

static NdStatus change(Kit *k, NdNodeId at, NodeChange c)
{
	NdStatus status = ND_BUSY;

	for (int i = 0; i < SETTLE && status == ND_BUSY; i++)
	{
		status = node_change(k->nodes[at].node, &c);
		kit_tick(k, 1);
	}
	return status;
}

static void set_token(Kit *k, const char *secret)
{
	NodeChange c = {.kind = NODE_CHANGE_TOKEN};

	wire_token_hash(secret, strlen(secret), c.token_hash);
	assert_int_equal(change(k, 1, c), ND_OK);
	kit_tick(k, KIT_ELECTION);
}

/* Three members, of which the first `with_keys` register a key. */
static Kit *cluster(NdNodeId with_keys)
{
	Kit *k = kit_cluster(3, 1);

	forbidden = 0;
	for (NdNodeId id = 1; id <= 3; id++)
	{
		watch(k, id);
		if (id <= with_keys)
			give_key(k, id, (uint8_t) id);
	}
	kit_tick(k, SETTLE);
	set_token(k, SECRET);
	return k;
}

static void assert_required(Kit *k, bool required)
{
	for (NdNodeId id = 1; id <= 3; id++)
		if (k->nodes[id].node != NULL)
			assert_int_equal(trust[id].require_tls, required);
}

static const WireJoinAnswer *ask_to_join(Kit *k, uint8_t key_number)
{
	static WireJoinAnswer answer;
	NodeMember m = kit_member(4);
	WireJoinRequest r = {.token = SECRET,
						 .format_min = 1,
						 .format_max = ENTRY_FORMAT,
						 .key = key_of(key_number),
						 .zone = "east"};
	NdStatus status = ND_BUSY;
	NdBuf request;
	NdBuf reply;

	memcpy(r.name, m.name, sizeof(r.name));
	memcpy(r.address, m.address, sizeof(r.address));
	node_own_formats(&r.formats);
	nd_buf_init(&request);
	nd_buf_init(&reply);
	assert_int_equal(wire_encode_join_request(&r, &request), ND_OK);
	for (int i = 0; i < SETTLE && status == ND_BUSY; i++)
	{
		status = node_answer_joiner(leader(k), request.data, request.len, &reply);
		kit_tick(k, 1);
	}
	assert_int_equal(status, ND_OK);
	assert_int_equal(wire_decode_join_answer(reply.data, reply.len, &answer), ND_OK);
	nd_buf_free(&request);
	nd_buf_free(&reply);
	return &answer;
}

static void the_last_key_turns_tls_on(void **state)
{
	Kit *k = cluster(2);

	(void) state;
	assert_required(k, false);
	assert_int_equal(trusted(3, 1), 1);
	assert_int_equal(trusted(1, 3), 0);
	give_key(k, 3, 3);
	kit_tick(k, SETTLE);
	assert_required(k, true);
	for (NdNodeId at = 1; at <= 3; at++)
		for (NdNodeId id = 1; id <= 3; id++)
			assert_int_equal(trusted(at, id), id);
	kit_free(k);
}

static void an_old_member_delays_all_keys(void **state)
{
	Kit *k = kit_cluster(3, 1);

	(void) state;
	kit_settle(k);
	restart(k, 1);
	restart(k, 2);
	k->config.formats.newest[WIRE_FORMAT_MEMBER] = 2;
	k->config.formats.newest[WIRE_FORMAT_META] = 5;
	restart(k, 3);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(1, 1), 0);
	assert_int_equal(change(k, 1, (NodeChange){.kind = NODE_CHANGE_PREFERRED_ZONE, .name = "a"}),
					 ND_VERSION);
	k->config.formats = (WireFormats){{0}};
	restart(k, 3);
	kit_tick(k, SETTLE);
	assert_required(k, true);
	kit_free(k);
}

static void a_member_misses_the_switch(void **state)
{
	Kit *k = cluster(1);

	(void) state;
	kit_stop(k, 1, true);
	give_key(k, 2, 2);
	give_key(k, 3, 3);
	kit_tick(k, SETTLE);
	assert_required(k, true);
	restart(k, 1);
	assert_false(trust[1].require_tls);
	assert_int_equal(trusted(1, 2), 0);
	assert_int_equal(trusted(2, 1), 1);
	kit_tick(k, SETTLE);
	assert_required(k, true);
	assert_int_equal(trusted(1, 2), 2);
	kit_free(k);
}

/* The node starts alone, so it learns nothing from its peers. */
static void a_restart_never_relaxes_the_rules(void **state)
{
	Kit *k = cluster(3);
	uint8_t hash[WIRE_TOKEN_HASH_BYTES];
	uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES];

	(void) state;
	set_token(k, "beef");
	wire_token_hash("beef", 4, hash);
	node_join_key(hash, join_key);
	assert_memory_not_equal(join_key, hash, sizeof(hash));
	for (NdNodeId id = 1; id <= 3; id++)
		kit_stop(k, id, true);
	restart(k, 2);
	for (int i = 0; i < 3 * KIT_ELECTION; i++)
	{
		assert_true(trust[2].require_tls && trust[2].has_join_key);
		assert_memory_equal(trust[2].join_key, join_key, sizeof(join_key));
		assert_int_equal(trusted(2, 1), 1);
		kit_tick(k, 1);
	}
	kit_free(k);
}

static void a_removed_key_is_never_trusted_again(void **state)
{
	Kit *k = cluster(3);

	(void) state;
	kit_stop(k, 3, true);
	assert_int_equal(node_remove_member(leader(k), 3), ND_OK);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(1, 3), -1);
	assert_int_equal(trust[1].highest_node, 3);
	forbidden = 3;
	restart(k, 1);
	restart(k, 2);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(2, 3), -1);
	kit_free(k);
}

static void a_node_that_restarts_alone_knows_the_last_change(void **state)
{
	Kit *k = cluster(3);

	(void) state;
	kit_stop(k, 3, true);
	assert_int_equal(node_remove_member(leader(k), 3), ND_OK);
	kit_tick(k, SETTLE);
	kit_stop(k, 1, true);
	restart(k, 2);
	kit_tick(k, SETTLE);
	assert_int_equal(member(k, 2, 1).node, 1);
	assert_int_equal(member(k, 2, 3).node, 0);
	kit_free(k);
}

/* Node 3 reports a configuration with a huge index, in which node `extra` has the key 9. */
static void send_false_hint(Kit *k, NdNodeId to, NdNodeId extra)
{
	static RaftConfiguration c;
	WireMembers hint = {.index = 1000000, .configuration = &c};
	NdBuf frame;

	c.n = 0;
	for (NdNodeId id = 1; id <= (extra > 3 ? extra : 3); id++)
	{
		NodeMember m = kit_member(id);

		m.role = RAFT_VOTER;
		m.key = key_of(id == extra ? 9 : (uint8_t) id);
		assert_int_equal(wire_member_to_raft(&m, &c.members[c.n++]), ND_OK);
	}
	nd_buf_init(&frame);
	wire_put_members(&frame, &hint);
	node_frame(k->nodes[to].node, 3, frame.data, frame.len);
	nd_buf_free(&frame);
	kit_settle(k);
}

static void a_hint_does_not_outlast_the_log(void **state)
{
	Kit *k = cluster(3);

	(void) state;
	assert_int_equal(change(k, 1, (NodeChange){.kind = NODE_CHANGE_LEADER, .node = 1}), ND_OK);
	/* A node that has just started cannot know better. */
	restart(k, 2);
	send_false_hint(k, 2, 4);
	assert_int_equal(trusted(2, 4), 9);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(2, 4), -1);
	for (NdNodeId to = 1; to <= 2; to++)
	{
		send_false_hint(k, to, 3);
		assert_int_equal(trusted(to, 3), 3);
	}
	kit_stop(k, 3, true);
	assert_int_equal(node_remove_member(leader(k), 3), ND_OK);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(1, 3), -1);
	assert_int_equal(trusted(2, 3), -1);
	kit_free(k);
}

/* Node 4 introduces itself to node 2, with this token and this host ID for node 2. */
static void introduce(Kit *k, const char *secret, uint64_t host_id)
{
	static RaftConfiguration c;
	const char prefix[] = "new members 1\n";
	uint8_t hash[WIRE_TOKEN_HASH_BYTES];
	uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES];
	NdBuf request;
	NdBuf reply;

	c.n = 0;
	for (NdNodeId id = 1; id <= 4; id++)
	{
		NodeMember m = kit_member(id);

		m.key = key_of((uint8_t) id);
		m.host_id = id == 2 ? host_id : m.host_id;
		assert_int_equal(wire_member_to_raft(&m, &c.members[c.n++]), ND_OK);
	}
	wire_token_hash(secret, strlen(secret), hash);
	node_join_key(hash, join_key);
	nd_buf_init(&request);
	nd_buf_init(&reply);
	nd_buf_bytes(&request, prefix, strlen(prefix));
	nd_buf_bytes(&request, join_key, sizeof(join_key));
	nd_buf_u32(&request, 4);
	nd_buf_u64(&request, 1000000);
	assert_int_equal(raft_configuration_encode(&c, &request), ND_OK);
	for (size_t len = strlen(prefix); len <= request.len; len++)
	{
		assert_int_equal(trusted(2, 4), -1);
		assert_int_equal(node_answer_joiner(k->nodes[2].node, request.data, len, &reply), ND_OK);
		assert_int_equal(reply.len, 0);
		kit_settle(k);
	}
	nd_buf_free(&request);
}

static void only_a_node_without_a_leader_accepts_an_introduction(void **state)
{
	Kit *k = cluster(3);
	uint64_t host_id = kit_member(2).host_id;

	(void) state;
	set_token(k, "beef");
	introduce(k, "beef", host_id);
	kit_stop(k, 1, true);
	kit_stop(k, 3, true);
	restart(k, 2);
	kit_tick(k, KIT_ELECTION);
	introduce(k, "beef", host_id);
	kit_tick(k, SETTLE);
	introduce(k, SECRET, host_id);
	introduce(k, "beef", host_id + 1);
	introduce(k, "beef", host_id);
	assert_int_equal(trusted(2, 4), 4);
	/* The real members contradict it. */
	restart(k, 1);
	restart(k, 3);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(2, 4), -1);
	kit_free(k);
}

static void a_join_registers_the_key(void **state)
{
	Kit *k = cluster(3);
	const WireJoinAnswer *a;

	(void) state;
	assert_non_null(strstr(ask_to_join(k, 0)->text, "has no node key"));
	assert_non_null(strstr(ask_to_join(k, 2)->text, "node 2 has the same node key"));
	assert_int_equal(ask_to_join(k, 9)->node, 4);
	assert_int_equal(trusted(1, 4), 9);
	/* A repeated request may bring another key. */
	a = ask_to_join(k, 4);
	assert_true(a->kind == WIRE_JOIN_ACCEPTED && a->node == 4 && a->tls_required);
	assert_int_equal(trusted(1, 4), 4);
	assert_string_equal(a->members[3].zone, "east");

	kit_open(k, 4);
	assert_int_equal(node_bootstrap_joining(k->nodes[4].store, 1), ND_OK);
	restart(k, 4);
	assert_int_equal(node_set_seed_peers(k->nodes[4].node, a->members, a->n_members), ND_OK);
	node_require_tls(k->nodes[4].node);
	for (int i = 0; i < SETTLE; i++)
	{
		assert_true(trust[4].require_tls);
		for (NdNodeId id = 1; id <= 4; id++)
			assert_int_equal(trusted(4, id), id);
		kit_tick(k, 1);
	}
	assert_int_equal(member(k, 4, 4).role, RAFT_VOTER);
	kit_free(k);
}

static void only_an_administrator_replaces_a_key(void **state)
{
	Kit *k = cluster(3);
	NodeChange c = {.kind = NODE_CHANGE_KEY, .node = 3, .key = key_of(7)};

	(void) state;
	give_key(k, 3, 7);
	kit_tick(k, SETTLE);
	assert_int_equal(trusted(1, 3), 3);
	assert_int_equal(change(k, 1, c), ND_INVALID);
	kit_stop(k, 3, true);
	kit_tick(k, SETTLE);
	assert_int_equal(change(k, 1, c), ND_OK);
	assert_int_equal(trusted(2, 3), 7);
	c.key = key_of(2);
	assert_int_equal(change(k, 1, c), ND_INVALID);
	c.key = key_of(0);
	assert_int_equal(change(k, 1, c), ND_INVALID);
	kit_free(k);
}

static void zones_follow_the_host(void **state)
{
	Kit *k = cluster(3);

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++)
		assert_true(node_set_zone(k->nodes[id].node, "west"));
	kit_tick(k, SETTLE);
	assert_true(node_set_zone(k->nodes[2].node, ""));
	assert_int_equal(change(k, 2, (NodeChange){.kind = NODE_CHANGE_PREFERRED_ZONE, .name = "west"}),
					 ND_OK);
	kit_tick(k, SETTLE);
	assert_string_equal(member(k, 1, 3).zone, "west");
	assert_string_equal(member(k, 1, 2).zone, "");
	assert_string_equal(node_preferred_zone(k->nodes[3].node), "west");
	assert_true(node_cluster_requires_tls(k->nodes[3].node));
	assert_int_equal(trusted(1, 2), 2);
	kit_free(k);
}

static void a_full_member_record_fits(void **state)
{
	WireMember m = {.node = 1, .key = key_of(5), .witness = true};
	WireMember back;
	RaftMember raft;

	(void) state;
	memset(m.name, 'n', ND_NAME_MAX - 1);
	memset(m.zone, 'z', ND_ZONE_MAX - 1);
	memset(m.address, 'a', WIRE_MEMBER_TEXT_MAX - strlen(m.name) - strlen(m.zone));
	assert_int_equal(wire_member_to_raft(&m, &raft), ND_OK);
	assert_int_equal(raft.context_len, RAFT_CONTEXT_MAX);
	assert_int_equal(wire_member_from_raft(&raft, &back), ND_OK);
	assert_true(back.witness && wire_key_equal(&back.key, &m.key));
	assert_string_equal(back.zone, m.zone);
	while (raft.context_len-- > 0)
		assert_int_equal(wire_member_from_raft(&raft, &back), ND_INVALID);
	m.address[strlen(m.address)] = 'a';
	assert_int_equal(wire_member_to_raft(&m, &raft), ND_INVALID);
}

static void a_token_keeps_its_tls_mark(void **state)
{
	JoinToken token = {.cluster_id = 42, .tls_only = true, .secret = SECRET};
	char text[JOIN_TOKEN_TEXT_MAX];

	(void) state;
	join_token_format(&token, text);
	assert_string_equal(text, "ndb1.000000000000002a.tls" SECRET);
	for (size_t len = strlen(text); len > 0; text[--len] = '\0')
		assert_true(!join_token_parse(text, &token) || token.tls_only);
	assert_true(join_token_parse("ndb1.000000000000002a." SECRET "\n", &token));
	assert_true(token.cluster_id == 42 && !token.tls_only);
	assert_string_equal(token.secret, SECRET);
	assert_false(join_token_parse("ndb1.2a.tls", &token));
	assert_false(join_token_parse("ndb1..ab", &token));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_last_key_turns_tls_on),
		cmocka_unit_test(an_old_member_delays_all_keys),
		cmocka_unit_test(a_member_misses_the_switch),
		cmocka_unit_test(a_restart_never_relaxes_the_rules),
		cmocka_unit_test(a_removed_key_is_never_trusted_again),
		cmocka_unit_test(a_node_that_restarts_alone_knows_the_last_change),
		cmocka_unit_test(a_hint_does_not_outlast_the_log),
		cmocka_unit_test(only_a_node_without_a_leader_accepts_an_introduction),
		cmocka_unit_test(a_join_registers_the_key),
		cmocka_unit_test(only_an_administrator_replaces_a_key),
		cmocka_unit_test(zones_follow_the_host),
		cmocka_unit_test(a_full_member_record_fits),
		cmocka_unit_test(a_token_keeps_its_tls_mark),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
