/*
 * test_node_formats.c: a new format is written only when every member can read it, and node
 * properties that must match are compared. Covers rolling upgrades, nodes that are down, and joins.
 */
#include "node_kit.h"

#define OLD 3 /* entry formats */
#define NEW 4

/* What a node of the next version says of itself, or one of the first release. */
static void version(Kit *k, bool next)
{
	k->config.formats = WIRE_FORMATS_FIRST;
	if (!next)
		return;
	k->config.formats.newest[WIRE_FORMAT_ENTRY] = NEW;
	k->config.formats.newest[WIRE_FORMAT_META] = 3;
}

static void update(Kit *k, NdNodeId id, bool next, const char *traits)
{
	kit_stop(k, id, false);
	version(k, next);
	kit_start(k, id);
	node_set_traits(k->nodes[id].node, traits);
	kit_tick(k, 6 * KIT_ELECTION);
}

static Kit *ready(bool next)
{
	Kit *k = kit_cluster(3, 1);

	/* before anybody has heard of what they were at first */
	kit_settle(k);
	for (NdNodeId id = 1; id <= 3; id++)
	{
		kit_stop(k, id, false);
		version(k, next);
		kit_start(k, id);
	}
	assert_int_not_equal(kit_leader(k, ND_GROUP_META), 0);
	for (NdNodeId id = 1; id <= 3; id++)
		update(k, id, next, next ? "encoding\tUTF8\nlibrary\t1\n~minor\t15.1\n" : "");
	kit_tick(k, 6 * KIT_ELECTION);
	return k;
}

static void assert_format(Kit *k, uint32_t format)
{
	for (NdNodeId at = 1; at <= 3; at++)
		if (k->nodes[at].node != NULL)
			assert_int_equal(node_format(k->nodes[at].node, WIRE_FORMAT_ENTRY), format);
}

static void assert_traits(Kit *k, const char *traits)
{
	for (NdNodeId at = 1; at <= 3; at++)
		if (k->nodes[at].node != NULL)
			assert_string_equal(node_cluster_traits(k->nodes[at].node), traits);
}

/* The newest record of group 0 here: its first byte. */
static int record_format(Kit *k, NdNodeId at)
{
	Store *store = k->nodes[at].store;
	int format = 0;

	for (uint64_t i = store_first_index(store, ND_GROUP_META);
		 i <= store_last_index(store, ND_GROUP_META); i++)
	{
		RaftEntry e;
		uint32_t got = 0;

		assert_int_equal(store_entries(store, ND_GROUP_META, i, i + 1, UINT32_MAX, &e, 1, &got),
						 ND_OK);
		if (e.kind == RAFT_ENTRY_DATA && e.payload != NULL)
			format = e.payload->data[0];
		nd_blob_unref(e.payload);
	}
	return format;
}

static void the_last_update_makes_it(void **state)
{
	Kit *k = ready(false);

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++)
	{
		assert_format(k, OLD);
		assert_traits(k, "");
		assert_int_equal(record_format(k, 1), 1);
		update(k, id, true, "encoding\tUTF8\n");
	}
	kit_tick(k, 20 * KIT_ELECTION);
	assert_format(k, NEW);
	assert_traits(k, "encoding\tUTF8\n");
	assert_int_equal(record_format(k, 1), 3);
	assert_int_equal(node_format(k->nodes[1].node, WIRE_FORMAT_MEMBER), 1);
	kit_free(k);
}

/* It stands in the log: neither who is away nor who starts changes it. */
static void it_does_not_go_back(void **state)
{
	Kit *k = ready(true);

	(void) state;
	assert_format(k, NEW);
	kit_stop(k, 3, true);
	for (NdNodeId id = 1; id <= 2; id++)
	{
		update(k, id, true, "encoding\tUTF8\nlibrary\t1\n~minor\t15.1\n");
		assert_format(k, NEW);
		assert_traits(k, "encoding\tUTF8\nlibrary\t1\n~minor\t15.1\n");
	}
	kit_free(k);
}

static void who_is_away_counts_with_its_last_word(void **state)
{
	Kit *k = ready(false);

	(void) state;
	update(k, 2, true, "encoding\tUTF8\n");
	update(k, 3, true, "encoding\tUTF8\n");
	kit_stop(k, 2, false);
	update(k, 1, true, "encoding\tUTF8\n");
	/* node 3 has heard all of them */
	for (int t = 0; kit_leader(k, ND_GROUP_META) != 3; t++)
	{
		assert_true(t < 20);
		(void) node_transfer(k->nodes[1].node, ND_GROUP_META, 3);
		kit_tick(k, KIT_ELECTION);
	}
	kit_tick(k, 6 * KIT_ELECTION);
	assert_format(k, NEW);
	kit_free(k);
}

static void who_was_never_heard_is_of_the_first_release(void **state)
{
	Kit *k = ready(false);

	(void) state;
	update(k, 2, true, "encoding\tUTF8\n");
	kit_stop(k, 2, false);
	update(k, 3, true, "encoding\tUTF8\n");
	update(k, 1, true, "encoding\tUTF8\n");
	kit_tick(k, 20 * KIT_ELECTION);
	assert_format(k, OLD);
	version(k, true);
	kit_start(k, 2);
	node_set_traits(k->nodes[2].node, "encoding\tUTF8\n");
	kit_tick(k, 20 * KIT_ELECTION);
	assert_format(k, NEW);
	kit_free(k);
}

/* A library is updated on one node after the other: the cluster's value follows the last one. */
static void a_value_that_all_have_is_the_clusters(void **state)
{
	Kit *k = ready(true);

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++)
	{
		assert_traits(k, "encoding\tUTF8\nlibrary\t1\n~minor\t15.1\n");
		update(k, id, true, "encoding\tUTF8\nlibrary\t2\n~minor\t15.1\n");
	}
	kit_tick(k, 20 * KIT_ELECTION);
	assert_traits(k, "encoding\tUTF8\nlibrary\t2\n~minor\t15.1\n");
	kit_free(k);
}

/* If one node differs, the first record has the majority's properties, whichever node leads. */
static void the_first_record_has_what_most_have(void **state)
{
	(void) state;
	for (NdNodeId strange = 1; strange <= 3; strange++)
	{
		Kit *k = ready(false);

		for (NdNodeId id = 1; id <= 3; id++)
			update(k, id, true, id == strange ? "encoding\tLATIN1\n" : "encoding\tUTF8\n");
		kit_tick(k, 20 * KIT_ELECTION);
		assert_traits(k, "encoding\tUTF8\n");
		kit_free(k);
	}
}

static WireJoinAnswer *ask(Kit *k, const WireFormats *formats, const char *traits)
{
	static WireJoinAnswer answer;
	WireJoinRequest r = {.token = "secret",
						 .name = "new",
						 .address = "new:1",
						 .host_id = 77,
						 .format_min = 1,
						 .format_max = formats->newest[WIRE_FORMAT_ENTRY],
						 .formats = *formats};
	NdBuf request;
	NdBuf reply;
	NdStatus status = ND_BUSY;

	snprintf(r.traits, sizeof(r.traits), "%s", traits);
	nd_buf_init(&request);
	nd_buf_init(&reply);
	assert_int_equal(wire_encode_join_request(&r, &request), ND_OK);
	for (int t = 0; t < 100 && status == ND_BUSY; t++)
	{
		status = node_handle_join(k->nodes[kit_leader(k, ND_GROUP_META)].node, request.data,
								  request.len, &reply);
		kit_tick(k, 1);
	}
	assert_int_equal(status, ND_OK);
	assert_int_equal(wire_decode_join_answer(reply.data, reply.len, &answer), ND_OK);
	nd_buf_free(&request);
	nd_buf_free(&reply);
	return &answer;
}

static void set_token(Kit *k)
{
	for (int t = 0;
		 node_set_token(k->nodes[kit_leader(k, ND_GROUP_META)].node, "secret", 6) != ND_OK; t++)
	{
		assert_true(t < 5 * KIT_ELECTION);
		kit_tick(k, 1);
	}
}

static void strangers_are_refused(void **state)
{
	Kit *k = ready(true);
	const WireFormats formats = k->config.formats;
	const WireFormats first = WIRE_FORMATS_FIRST;
	WireJoinAnswer *a;

	(void) state;
	set_token(k);
	a = ask(k, &first, "");
	assert_int_equal(a->kind, WIRE_JOIN_REFUSED);
	assert_non_null(strstr(a->text, "install the version"));
	a = ask(k, &formats, "encoding\tSQL_ASCII\nlibrary\t1\n");
	assert_int_equal(a->kind, WIRE_JOIN_REFUSED);
	assert_string_equal(
		a->text, "the joining server's encoding is \"SQL_ASCII\", but the cluster's is \"UTF8\"");
	assert_string_equal(a->traits, "encoding\tUTF8\nlibrary\t1\n~minor\t15.1\n");
	a = ask(k, &formats, "library\t1\n~minor\t15.2\nencoding\tUTF8\nmore\t3\n");
	assert_int_equal(a->kind, WIRE_JOIN_ACCEPTED);
	kit_free(k);
}

/* While there is a node of the first release, another one may join; what the leader has is what a new one is compared with. */
static void joining_beside_the_first_release(void **state)
{
	Kit *k = ready(false);
	const WireFormats first = WIRE_FORMATS_FIRST;
	WireFormats next;

	(void) state;
	for (NdNodeId id = 1; id <= 3; id++)
		if (id != 2)
			update(k, id, true, "encoding\tUTF8\n");
	next = k->config.formats;
	set_token(k);
	assert_string_equal(node_cluster_traits(k->nodes[1].node), "");
	if (kit_leader(k, ND_GROUP_META) != 2)
		assert_int_equal(ask(k, &next, "encoding\tLATIN1\n")->kind, WIRE_JOIN_REFUSED);
	assert_int_equal(ask(k, &first, "")->kind, WIRE_JOIN_ACCEPTED);
	/* it is a member, though nobody has heard it: the last update does not raise the format */
	update(k, 2, true, "encoding\tUTF8\n");
	kit_tick(k, 20 * KIT_ELECTION);
	assert_format(k, OLD);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_last_update_makes_it),
		cmocka_unit_test(it_does_not_go_back),
		cmocka_unit_test(who_is_away_counts_with_its_last_word),
		cmocka_unit_test(who_was_never_heard_is_of_the_first_release),
		cmocka_unit_test(a_value_that_all_have_is_the_clusters),
		cmocka_unit_test(the_first_record_has_what_most_have),
		cmocka_unit_test(strangers_are_refused),
		cmocka_unit_test(joining_beside_the_first_release),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
