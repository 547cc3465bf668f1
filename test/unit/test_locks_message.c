/*
 * test_locks_message.c: the bytes of format 1, malformed messages, and allocations that fail.
 */
#include "locks_kit.h"
#include "nomem_kit.h"

#include <stdio.h>
#include <string.h>

#define RECORDED_MAX 128

typedef struct Recorded
{
	NdNodeId from;
	NdNodeId to;
	size_t len;
	uint8_t data[256];
} Recorded;

static Recorded recorded[RECORDED_MAX];
static size_t recorded_count;

static void record_message(KitMessage message)
{
	Recorded *copy = &recorded[recorded_count++];

	assert_true(recorded_count <= RECORDED_MAX && message.len <= sizeof(copy->data));
	*copy = (Recorded){.from = message.from, .to = message.to, .len = message.len};
	memcpy(copy->data, message.data, message.len);
	kit_post(message);
}

static void revoke_grants(void)
{
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		for (uint8_t mode = 0; mode < LOCKS_ROW_MODES; mode++)
			locks_revoked(kit.nodes[id].locks, 1, KIT_TABLE, mode);
	kit_run();
}

/* Nodes 1 and 2 exchange every kind of message and record. */
static void use_every_message(void)
{
	KitNode *two = &kit.nodes[2];

	kit_elect(1, 1);
	ask(11, 9, UPDATE, 0);
	kit_run();
	ask(21, 5, UPDATE, LOCKS_BATCH);
	ask_in(1, 21, (LockSpec){KIT_TABLE, 4, -1, 2, LOCKS_RANGE, 0});
	ask(22, 9, SHARE, LOCKS_NOWAIT | LOCKS_SKIP);
	kit_run();
	note(21, 6, UPDATE);
	ask(11, 6, UPDATE, 0);
	kit_run();
	revoke_grants();
	ask(21, 9, UPDATE, 0);
	kit.nodes[1].waits[0] = (LockWait){.pid = 11, .id = 1, .age_ms = 3, .timeout_ms = 9};
	two->waits[0] = (LockWait){0, 21, 2, 3, 4, 1, 5, 6, 7, 8, 9, 0, 0};
	two->edges[0] = (LockEdge){2, 23, 1, 2, 24, 3, LOCKS_EDGE_LOCAL};
	kit.nodes[1].wait_count = two->wait_count = two->edge_count = 1;
	kit_run();
	locks_check_deadlocks(two->locks);
	kit_run();
	locks_pass(two->locks, 1, 21);
	locks_release(two->locks, 1, 21, 4, 4, 300);
	ask(12, 0, EXCLUSIVE_TABLE, 0);
	kit_run();
	locks_visited(two->locks, two->visit.id, true, 3);
	commit(21);
	release_all(12);
	kit_ticks(KIT_PING_TICKS);
	ask(23, 0, SHARE, LOCKS_ALL_ROWS);
	kit_run();
}

static void record_every_message(void)
{
	kit_end();
	kit_begin(2);
	recorded_count = 0;
	kit.route = record_message;
	use_every_message();
	kit.lose[2][1] = 1;
	release_all(23);
	kit_run();
	release_all(22);
	kit_run();
	kit.route = NULL;
}

/* Releases read these bytes. If this test fails, the change needs a new LOCKS_FORMAT. */
static void format_1_has_these_bytes(void **state)
{
	(void) state;
	static const char *const expected[] = {
		"01010383808080100003",
		"0201038380808010000d0e00",
		("010103838080801001041500000000000000010000000007000000000000000500000000000000030800"
		 "0415000000000000000200000000070000000000000004000000000000000500ffffffffffffffff0200"
		 "00000000000000041600000000000000010000000007000000000000000900000000000000011100"),
		("0201038380808010010f1500000000000000010000000000001100000700000000000000000000000000"
		 "00000300146b010000800000000000aa0100000000000000800f1500000000000000020000000000000f"
		 "16000000000000000100000001001009000000000000000500000000000000"),
		"02010383808080100212070000000000000000000000000000000300",
		("01010383808080100205150000000000000003000000070000000000000006000000000000000300000a"
		 "00070000000000000000000000000000000300"),
		"010103838080801003041500000000000000040000000007000000000000000900000000000000030000",
		"0201038380808010030f150000000000000004000000020000",
		"04",
		"05010000000100000001",
		"0101038380808010040c8180808010",
		("060100000001000000010000000100000015000000020000000000000003000000000000000400000001"
		 "000000050000000607080000000000000009000000000000000200000017000000010000000000000002"
		 "000000180000000300000001"),
		"05020000000100000002",
		("060200000001000000010000000100000015000000020000000000000003000000000000000400000001"
		 "000000050000000607080000000000000009000000000000000200000017000000010000000000000002"
		 "000000180000000300000001"),
		"0715000000020000000000000000",
		("02010383808080100413010000000c000000000000000100000001070000000000000000000000000000"
		 "001800046e6f7465"),
		"0101038380808010050915000000000000000615000000000000000400000004000000ac02",
		"02010383808080100510ac02",
		"0101038380808010060b010000000c0000000000000001000000010308150000000000000015",
		"02010383808080100614010000000c000000000000000100000000",
		"01010383808080100707150000000000000001",
		"02010383808080100701",
		"01010383808080100801",
		"02010383808080100802",
		"01010383808080100902",
		"01010383808080100a041700000000000000010000000007000000000000000000000000000000010200",
		("0201038380808010090f1700000000000000010000000001281e000000800000000000cd000000000000"
		 "1000006b010000800000000000aa010000000000000080"),
		"01010383808080100c06160000000000000001000000ffffffff00",
		"030103838080801000",
		"01010384808080100003",
		"0201038480808010000d0e01",
	};

	record_every_message();
	for (size_t i = 0; i < recorded_count; i++)
	{
		char hex[2 * sizeof(recorded[i].data) + 1] = "";

		for (size_t k = 0; k < recorded[i].len; k++)
			(void) sprintf(hex + 2 * k, "%02x", recorded[i].data[k]);
		assert_true(i < sizeof(expected) / sizeof(expected[0]));
		assert_string_equal(hex, expected[i]);
	}
	assert_int_equal(recorded_count, sizeof(expected) / sizeof(expected[0]));
}

/* Whatever went wrong before, all locks can be released and taken again. */
static void check_recovery(void)
{
	kit.route = NULL;
	for (NdNodeId id = 1; id <= kit.node_count; id++)
	{
		locks_set_leader(kit.nodes[id].locks, 1, 1, kit.term, 0);
		for (LockOwnerId owner = 10 * id; owner < 10 * id + 5; owner++)
			release_all(owner);
	}
	for (int i = 0; i < 3; i++)
	{
		kit_ticks(KIT_PING_TICKS);
		revoke_grants();
	}
	assert_true(kit_is_empty());
	(void) kit_events();
	ask(25, 5, UPDATE, 0);
	assert_memory_equal(kit_events(), "granted 25.1", 12);
}

static size_t damaged_message;
static size_t damaged_byte;
static bool truncates;

static void damage_message(KitMessage message)
{
	uint8_t copy[sizeof(recorded[0].data)];

	if (damaged_message-- == 0)
	{
		message.data = memcpy(copy, message.data, message.len);
		if (truncates)
			message.len = damaged_byte;
		else
			copy[damaged_byte] = 0xff;
	}
	kit_post(message);
}

/*
 * The transport has checksums and peers are believed, so a message that is still well formed may
 * mislead its receiver. It must not crash it, and the next term must repair everything.
 */
static void damaged_messages_do_no_lasting_harm(void **state)
{
	(void) state;
	record_every_message();
	for (size_t i = 0; i < recorded_count; i++)
		for (size_t k = 0; k < 2 * recorded[i].len; k++)
		{
			kit_end();
			kit_begin(2);
			damaged_message = i;
			damaged_byte = k / 2;
			truncates = k % 2 == 0;
			kit.route = damage_message;
			use_every_message();
			kit.route = NULL;
			kit_elect(1, 1);
			locks_revoked(locks_of(21), 1, kit.nodes[2].granted_table, kit.nodes[2].granted_mode);
			check_recovery();
		}
}

static void cut_last_byte(KitMessage message)
{
	message.len--;
	kit.route = NULL;
	kit_post(message);
}

static void a_malformed_batch_is_like_a_lost_one(void **state)
{
	(void) state;
	kit.route = cut_last_byte;
	ask(21, 5, UPDATE, 0);
	expect("granted 21.1");
	ask(31, 5, UPDATE, 0);
	expect("queued 31.1");
	release_all(21);
	(void) locks_flush(locks_of(21));
	kit.route = cut_last_byte;
	expect("asking 31.1; granted 31.1");
}

static void a_record_for_the_other_side_ends_the_session(void **state)
{
	LockClient *client = &locks_of(21)->groups[1]->client;
	LockServer *server = locks_of(11)->groups[1]->server;
	uint32_t session_count = client->locks->session_count;

	(void) state;
	locks__client_put(client, &(LockRecord){.op = OP_WELCOME});
	kit_run();
	assert_int_equal(client->locks->session_count, session_count + 1);
	locks__put(server->locks, &locks__session_of(server, 2)->channel,
			   &(LockRecord){.op = OP_SYNCED});
	kit_run();
	assert_int_equal(client->locks->session_count, session_count + 2);

	/* An empty batch takes no sequence number. */
	locks__channel_send(client->locks, &client->channel);
	assert_int_equal(client->channel.header.sequence, 1);
}

static void run_without_memory(void *arg)
{
	(void) arg;
	kit.node_count = 2;
	if (kit_start(1) && kit_start(2))
	{
		use_every_message();
		nomem_pause(true);
		check_recovery();
		nomem_pause(false);
	}
	kit_end();
}

static void any_allocation_can_fail(void **state)
{
	(void) state;
	kit_end();
	assert_true(nomem_each(run_without_memory, NULL, 1) > 50);
	assert_true(nomem_each(run_without_memory, NULL, 3) > 50);
	assert_true(nomem_each(run_without_memory, NULL, NOMEM_ALL) > 50);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		KIT_TEST(format_1_has_these_bytes),
		KIT_TEST(damaged_messages_do_no_lasting_harm),
		KIT_TEST(a_malformed_batch_is_like_a_lost_one),
		KIT_TEST(a_record_for_the_other_side_ends_the_session),
		KIT_TEST(any_allocation_can_fail),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
