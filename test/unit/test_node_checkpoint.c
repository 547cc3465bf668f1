/*
 * test_node_checkpoint.c: a large window is saved in slices while entries are certified, and the
 * result equals a checkpoint that was saved at once.
 */
#include "node_kit.h"

#include "../../src/core/certifier/checkpoint.h"

#define KEYS_MAX 1000

static NdBlob *make_entry(EntryKind kind, uint64_t counter, uint64_t base, uint32_t n_keys)
{
	EntryKey keys[KEYS_MAX];
	NdBuf buf;
	NdBlob *entry;

	for (uint32_t i = 0; i < n_keys; i++)
		keys[i] = (EntryKey){counter * KEYS_MAX + i, KEY_ROW_UPDATE};
	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, kind, kind == ENTRY_RESERVE, (TxnId){1, 1, counter},
										 base, keys, n_keys, NULL, 0),
					 ND_OK);
	entry = nd_blob_new(buf.data, (uint32_t) buf.len);
	nd_buf_free(&buf);
	return entry;
}

/* Reservations change the part of the checkpoint that follows the window. */
static void certify_next(Certifier *c, uint64_t *index, NdRandom *random)
{
	EntryKind kind = nd_random_below(random, 8) == 0 ? ENTRY_RESERVE : ENTRY_TXN;
	NdBlob *entry = make_entry(kind, *index + 1, *index, 1 + (uint32_t) nd_random_below(random, 9));
	EntryHeader header;
	Verdict verdict;

	assert_int_equal(entry_decode(entry->data, entry->len, &header), ND_OK);
	assert_int_equal(certifier_certify(c, ++*index, &header, &verdict), ND_OK);
	nd_blob_unref(entry);
}

static void test_slices_give_the_same_bytes(void **state)
{
	NdRandom random;
	NdBuf wanted;
	NdBuf got;
	Certifier *c;
	uint64_t index = 0;

	(void) state;
	nd_random_seed(&random, 1);
	nd_buf_init(&wanted);
	nd_buf_init(&got);
	assert_int_equal(certifier_create((CertifierLimits){500, 200}, &c), ND_OK);
	/* The window grows at first. Later, eviction is slower or faster than the slices. */
	for (uint32_t round = 0; round < 60; round++)
	{
		NdStatus status;

		certifier_save_begin(c);
		certify_next(c, &index, &random);
		certifier_save_begin(c);
		nd_buf_reset(&wanted);
		assert_int_equal(certifier_save(c, &wanted), ND_OK);
		do
		{
			for (uint32_t i = 0; i < (round % 4) * (round % 4) * 10; i++)
				certify_next(c, &index, &random);
		} while ((status = certifier_save_continue(c, 20, &got)) == ND_BUSY);
		assert_int_equal(status, ND_OK);
		assert_int_equal(got.len, wanted.len);
		assert_memory_equal(got.data, wanted.data, wanted.len);
	}
	certifier_save_begin(c);
	certifier_destroy(c);
	nd_buf_free(&wanted);
	nd_buf_free(&got);
}

static uint64_t stored_checkpoint(Kit *k)
{
	uint64_t index;
	NdBuf buf;

	nd_buf_init(&buf);
	assert_int_equal(store_read_checkpoint(k->nodes[1].store, 1, &index, &buf), ND_OK);
	nd_buf_free(&buf);
	return index;
}

static void test_delivery_continues_during_a_checkpoint(void **state)
{
	Kit *k = kit_new(1);
	NodeMember self = kit_member(1);

	(void) state;
	k->config.certifier.keys_max = UINT64_C(100) * KEYS_MAX;
	k->config.checkpoint_every = 128;
	k->config.sleep_after_ticks = 1;
	kit_open(k, 1);
	assert_int_equal(node_bootstrap(k->nodes[1].store, &self, 1), ND_OK);
	kit_start(k, 1);
	assert_int_equal(kit_leader(k, 1), 1);
	for (uint64_t counter = 1; k->nodes[1].applied[1] < 140; counter++)
	{
		NdBlob *entry = make_entry(ENTRY_TXN, counter, k->nodes[1].applied[1], KEYS_MAX);

		assert_int_equal(node_propose(k->nodes[1].node, 1, entry, NODE_NO_DEADLINE), ND_OK);
		nd_blob_unref(entry);
		kit_settle(k);
		assert_int_equal(kit_count(k, 1, 1, counter, VERDICT_COMMIT), 1);
		k->nodes[1].applied[1] = kit_status(k, 1, 1)->delivered;
		node_applied_durable(k->nodes[1].node, 1, k->nodes[1].applied[1], UINT64_MAX);
	}
	assert_int_equal(stored_checkpoint(k), 0);
	kit_tick(k, 7);
	assert_int_equal(stored_checkpoint(k), 128);

	kit_stop(k, 1, true);
	kit_start(k, 1);
	assert_int_equal(kit_leader(k, 1), 1);
	assert_int_equal(stored_checkpoint(k), 128);
	assert_true(kit_status(k, 1, 1)->delivered > 140);
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_slices_give_the_same_bytes),
		cmocka_unit_test(test_delivery_continues_during_a_checkpoint),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
