/*
 * test_node_operate.c: any node can remove a member, and the member learns of its removal when it
 * asks. A node also reports for which member it retains the log.
 */
#include "node_kit.h"

#include "../../src/node/operate.h"

static const char *standing(Kit *k, NdNodeId at, NdNodeId of)
{
	NdBuf question;
	NdBuf answer;
	bool removed;

	nd_buf_init(&question);
	nd_buf_init(&answer);
	assert_int_equal(node_encode_standing(of, &question), ND_OK);
	assert_int_equal(node_handle_join(k->nodes[at].node, question.data, question.len, &answer),
					 ND_OK);
	removed = node_removed_says(answer.data, answer.len);
	nd_buf_free(&question);
	nd_buf_free(&answer);
	return removed ? "removed" : "not removed";
}

static NdStatus want_removal(Kit *k, NdNodeId at, NdNodeId member)
{
	uint64_t again = 0;
	NdStatus status = ND_BUSY;

	for (int i = 0; i < 100 && status == ND_BUSY; i++)
	{
		status = node_want_removal(k->nodes[at].node, member, &again);
		kit_tick(k, 1);
	}
	return status;
}

/* The member is off, the caller does not lead, and frames are lost now and then. */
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

static void test_removed_from_any_node(void **state)
{
	Kit *k = kit_cluster(4, 2);
	NdNodeId leader = kit_leader(k, 0);
	NdNodeId gone = leader % 4 + 1;
	NdNodeId caller = gone % 4 + 1;

	(void) state;
	assert_string_equal(standing(k, caller, gone), "not removed");
	kit_stop(k, gone, true);
	k->filter = lossy;
	assert_int_equal(want_removal(k, caller, gone), ND_OK);
	k->filter = NULL;
	kit_tick(k, 60 * KIT_ELECTION);
	for (NdNodeId id = 1; id <= 4; id++)
		if (id != gone)
		{
			assert_string_equal(standing(k, id, gone), "removed");
			assert_string_equal(standing(k, id, caller), "not removed");
			assert_string_equal(standing(k, id, 9), "not removed"); /* it may be on its way in */
		}
	assert_int_equal(want_removal(k, caller, gone), ND_OK);
	assert_int_equal(want_removal(k, caller, 9), ND_NOTFOUND);
	kit_free(k);
}

static void test_last_one_stays(void **state)
{
	Kit *k = kit_cluster(1, 1);

	(void) state;
	assert_int_not_equal(kit_leader(k, 0), 0);
	assert_int_equal(want_removal(k, 1, 1), ND_INVALID);
	kit_free(k);
}

static void test_without_majority(void **state)
{
	Kit *k = kit_cluster(3, 1);

	(void) state;
	assert_int_not_equal(kit_leader(k, 0), 0);
	kit_stop(k, 2, true);
	kit_stop(k, 3, true);
	kit_tick(k, 3 * KIT_ELECTION);
	assert_int_equal(want_removal(k, 1, 3), ND_BUSY);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_removed_from_any_node),
		cmocka_unit_test(test_last_one_stays),
		cmocka_unit_test(test_without_majority),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
