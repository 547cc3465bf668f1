/*
 * test_node_retention.c: a node truncates its log before the disk fills, whatever the host's limit
 * is and whichever member would like it to keep more (src/node/retention.h).
 */
#include "node_kit.h"

#define MB (UINT64_C(1) << 20)
#define DISK_BYTES (16 * MB)
#define ENTRY_BYTES 100000
#define HOST_KEEP_BYTES (65536 * MB)

static uint64_t counter;

static Kit *start_cluster(void)
{
	Kit *k = kit_new(1);
	NodeMember members[3];

	kit_with_copies(k);
	k->config.hold_bytes = 0; /* the servers' default, which is at least 1 GB */
	k->config.hold_ticks = UINT32_MAX;
	for (NdNodeId id = 1; id <= 3; id++)
	{
		members[id - 1] = kit_member(id);
		kit_open(k, id);
		memvfs_set_space(k->nodes[id].disk, DISK_BYTES);
		assert_int_equal(id == 1 ? node_bootstrap(k->nodes[1].store, members, 1)
								 : node_bootstrap_joining(k->nodes[id].store, 1),
						 ND_OK);
		kit_start(k, id);
		if (id > 1)
		{
			assert_int_equal(node_set_seed_peers(k->nodes[id].node, members, id - 1), ND_OK);
			assert_int_equal(node_add_member(k->nodes[kit_leader(k, 0)].node, &members[id - 1]),
							 ND_OK);
		}
		kit_tick(k, 30 * KIT_ELECTION);
		assert_int_equal(kit_role(k, id, 1, id), RAFT_VOTER);
	}
	counter = 0;
	return k;
}

/* The tables of every running node durably hold what was delivered. */
static void apply_all(Kit *k)
{
	for (NdNodeId id = 1; id <= 3; id++)
	{
		KitNode *n = &k->nodes[id];

		if (n->node == NULL)
			continue;
		n->applied[1] = kit_status(k, id, 1)->delivered;
		node_applied_durable(n->node, 1, n->applied[1], HOST_KEEP_BYTES);
	}
}

/* Commit this many bytes through node 1, whose disk must never be full. */
static void write_log(Kit *k, uint64_t bytes)
{
	for (uint64_t written = 0; written < bytes; written += ENTRY_BYTES)
	{
		TxnId txn = {1, k->nodes[1].incarnation, ++counter};
		NdBlob *header = kit_entry(txn, 0, counter);
		NdBlob *entry = nd_blob_new(NULL, ENTRY_BYTES);

		memset(entry->data, 'x', ENTRY_BYTES);
		memcpy(entry->data, header->data, header->len);
		assert_int_equal(node_propose(k->nodes[1].node, 1, entry, 1000), ND_OK);
		nd_blob_unref(entry);
		nd_blob_unref(header);
		kit_tick(k, 3);
		apply_all(k);
		assert_false(store_full(k->nodes[1].store));
	}
	kit_tick(k, 3 * KIT_ELECTION);
	assert_int_equal(kit_count(k, 1, 1, counter, VERDICT_COMMIT), 1);
}

static uint64_t kept_bytes(Kit *k, NdNodeId id)
{
	const Store *store = k->nodes[id].store;

	return (store_last_index(store, 1) + 1 - store_first_index(store, 1)) * ENTRY_BYTES;
}

static void the_log_stays_within_a_small_disk(void **state)
{
	Kit *k = start_cluster();

	(void) state;
	write_log(k, 2 * DISK_BYTES);
	assert_in_range(kept_bytes(k, 1), DISK_BYTES / 8, DISK_BYTES / 3);
	kit_assert_same(k);
	kit_free(k);
}

static void the_log_shrinks_when_other_files_grow(void **state)
{
	Kit *k = start_cluster();
	StoreStatus status;

	(void) state;
	memvfs_set_space(k->nodes[1].disk, 8 * DISK_BYTES);
	write_log(k, DISK_BYTES);
	assert_int_equal(store_first_index(k->nodes[1].store, 1), 1);

	/* Nothing is free any more, and no entry arrives that could trigger a truncation. */
	memvfs_set_space(k->nodes[1].disk, memvfs_used(k->nodes[1].disk));
	for (int i = 0; i < 5; i++)
	{
		Vfs *disk = memvfs_vfs(k->nodes[1].disk);

		apply_all(k);
		kit_tick(k, KIT_ELECTION);
		/* The simulated disk frees the space of deleted files only now. */
		assert_int_equal(disk->ops->sync_dir(disk, "log"), ND_OK);
	}
	store_status(k->nodes[1].store, &status);
	assert_true(status.bytes_files < DISK_BYTES * 2 / 3);
	write_log(k, DISK_BYTES);
	kit_free(k);
}

static void an_absent_member_catches_up_from_what_fits(void **state)
{
	Kit *k = start_cluster();

	(void) state;
	kit_stop(k, 3, false);
	write_log(k, DISK_BYTES / 3); /* more than is kept, but less than is held */
	kit_start(k, 3);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_int_equal(k->nodes[3].copies_wanted, 0);
	assert_int_equal(kit_status(k, 3, 1)->delivered, kit_status(k, 1, 1)->delivered);
	kit_free(k);
}

static void an_absent_member_does_not_fill_the_disk(void **state)
{
	Kit *k = start_cluster();

	(void) state;
	kit_stop(k, 3, false);
	write_log(k, 2 * DISK_BYTES);
	kit_start(k, 3);
	kit_tick(k, 10 * KIT_ELECTION);
	assert_true(k->nodes[3].copies_wanted > 0);
	kit_copy(k, 1, 3);
	write_log(k, MB);
	assert_int_equal(kit_status(k, 3, 1)->delivered, kit_status(k, 1, 1)->delivered);
	kit_free(k);
}

/* The members hold the log after a seed while its copy is in progress, but only while it fits. */
static void a_slow_copy_does_not_fill_the_disk(void **state)
{
	Kit *k = start_cluster();
	NdBuf encoded;
	NodeCopyCheckpoint seed;

	(void) state;
	write_log(k, MB);
	nd_buf_init(&encoded);
	assert_int_equal(kit_seed(k, 1, 1, &encoded), ND_OK);
	assert_int_equal(node_copy_checkpoint_read(encoded.data, encoded.len, &seed), ND_OK);
	nd_buf_free(&encoded);
	(void) node_hold(k->nodes[3].node, &seed, 1);
	kit_tick(k, 4 * KIT_ELECTION);
	write_log(k, DISK_BYTES / 4);
	assert_int_equal(node_hold(k->nodes[3].node, &seed, 1), ND_OK);
	write_log(k, DISK_BYTES / 2);
	assert_int_equal(node_hold(k->nodes[3].node, &seed, 1), ND_COMPACTED);

	/* The receiver gives up these seeds, and its own log is truncated again. */
	(void) node_hold(k->nodes[3].node, NULL, 0);
	write_log(k, DISK_BYTES);
	assert_false(store_full(k->nodes[3].store));
	kit_free(k);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_log_stays_within_a_small_disk),
		cmocka_unit_test(the_log_shrinks_when_other_files_grow),
		cmocka_unit_test(an_absent_member_catches_up_from_what_fits),
		cmocka_unit_test(an_absent_member_does_not_fill_the_disk),
		cmocka_unit_test(a_slow_copy_does_not_fill_the_disk),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
