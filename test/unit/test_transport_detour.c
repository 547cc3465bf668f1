/*
 * test_transport_detour.c: two nodes stay connected through a third one while their link is down,
 * without losing a frame, and a crash is reported as soon as it is without detours.
 *
 * The links are queues in this file. Like TCP, a silent link holds its frames back.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include "../../src/core/wire/wire.h"
#include "../../src/transport/detour.h"
#include "../../src/transport/detour_packet.h"

#define NODES 4
#define STALL 15
#define SILENCE 100
#define RETAINED_BYTES (8U << 20)

typedef struct Frame
{
	struct Frame *next;
	size_t len;
	uint8_t data[];
} Frame;

/* One direction of a link, and of the stream between the same nodes. */
typedef struct Direction
{
	bool is_open;
	bool is_silent;
	bool is_full;
	TransportLink state;
	Frame *first;
	size_t queued_bytes;
	unsigned frames; /* that the link has carried */

	uint32_t sent;	   /* numbered frames */
	uint32_t received; /* the last one's number */
	bool may_skip;	   /* one of the two nodes has reported peer_down */
} Direction;

typedef struct TestNode
{
	Transport links;
	TransportCallbacks link_callbacks;
	Transport *t;
	NdNodeId id;
	uint32_t incarnation;
	uint32_t instance;
	bool is_paused;
	bool is_up[NODES + 1];
	unsigned downs[NODES + 1];
} TestNode;

static TestNode nodes[NODES + 1];
static Direction ways[NODES + 1][NODES + 1];

/* ---- the links ---- */

static NdStatus link_send(Transport *t, NdNodeId to, const uint8_t *data, size_t len)
{
	Direction *way = &ways[((TestNode *) t)->id][to];
	Frame **end = &way->first;

	if (!way->is_open || way->is_full)
		return way->is_open ? ND_BUSY : ND_NOTFOUND;
	while (*end != NULL)
		end = &(*end)->next;
	*end = calloc(1, sizeof(Frame) + len);
	(*end)->len = len;
	memcpy((*end)->data, data, len);
	way->queued_bytes += len;
	way->frames++;
	return ND_OK;
}

static NdStatus link_set_peer(Transport *t, NdNodeId peer, const char *address)
{
	(void) t, (void) peer, (void) address;
	return ND_OK;
}

static NdStatus link_remove_peer(Transport *t, NdNodeId peer)
{
	return link_set_peer(t, peer, NULL);
}

static void link_state(Transport *t, NdNodeId peer, TransportLink *out)
{
	*out = ways[((TestNode *) t)->id][peer].state;
}

static void link_destroy(Transport *t)
{
	(void) t;
}

static NdStatus create_links(const TransportConfig *config, const TransportCallbacks *callbacks,
							 Transport **out, char *error, size_t error_len)
{
	static const TransportOps ops = {.set_peer = link_set_peer,
									 .remove_peer = link_remove_peer,
									 .send = link_send,
									 .destroy = link_destroy,
									 .link = link_state};

	(void) error, (void) error_len;
	nodes[config->self].links.ops = &ops;
	nodes[config->self].link_callbacks = *callbacks;
	*out = &nodes[config->self].links;
	return ND_OK;
}

static void arrive(NdNodeId from, NdNodeId to, const uint8_t *data, size_t len)
{
	nodes[to].link_callbacks.frame(nodes[to].link_callbacks.ctx, from, data, len);
}

static bool take_frame(NdNodeId from, NdNodeId to, bool is_lost)
{
	Frame *frame = ways[from][to].first;

	if (frame == NULL)
		return false;
	ways[from][to].first = frame->next;
	ways[from][to].queued_bytes -= frame->len;
	if (!is_lost)
		arrive(from, to, frame->data, frame->len);
	free(frame);
	return true;
}

static void tell_link(NdNodeId at, NdNodeId peer)
{
	const TransportCallbacks *callbacks = &nodes[at].link_callbacks;

	while (!ways[at][peer].is_open && take_frame(at, peer, true))
		;
	if (nodes[at].t != NULL && ways[at][peer].is_open)
		callbacks->peer_up(callbacks->ctx, peer, nodes[peer].incarnation);
	else if (nodes[at].t != NULL)
		callbacks->peer_down(callbacks->ctx, peer);
}

static void set_link(NdNodeId a, NdNodeId b, bool is_open)
{
	if (a == b || ways[a][b].is_open == is_open)
		return;
	ways[a][b].is_open = ways[b][a].is_open = is_open;
	tell_link(a, b);
	tell_link(b, a);
}

static void set_silent(NdNodeId a, NdNodeId b, bool is_silent)
{
	ways[a][b].is_silent = ways[b][a].is_silent = is_silent;
}

static void deliver_frames(void)
{
	for (bool more = true; more;)
	{
		more = false;
		for (NdNodeId from = 1; from <= NODES; from++)
			for (NdNodeId to = 1; to <= NODES; to++)
				if (!ways[from][to].is_silent && !nodes[to].is_paused)
					more |= take_frame(from, to, nodes[to].t == NULL);
	}
}

/* ---- the layer above ---- */

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	TestNode *node = ctx;
	Direction *way = &ways[from][node->id];
	uint32_t number;

	assert_true(node->is_up[from] && len >= sizeof number);
	memcpy(&number, data, sizeof number);
	assert_true(number == way->received + 1 || (way->may_skip && number > way->received));
	way->received = number;
}

static void on_peer_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	TestNode *node = ctx;

	(void) incarnation;
	assert_false(node->is_up[peer]);
	node->is_up[peer] = true;
}

static void on_peer_down(void *ctx, NdNodeId peer)
{
	TestNode *node = ctx;

	assert_true(node->is_up[peer]);
	node->is_up[peer] = false;
	node->downs[peer]++;
	ways[peer][node->id].may_skip = true;
}

static NdStatus send_numbered(NdNodeId from, NdNodeId to, size_t len)
{
	uint32_t *data = calloc(1, len);
	NdStatus status;

	data[0] = ways[from][to].sent + 1;
	status = nodes[from].t->ops->send(nodes[from].t, to, (uint8_t *) data, len);
	ways[from][to].sent += status == ND_OK;
	free(data);
	return status;
}

/* In each tick, every node sends a frame to every other one. */
static void run_ticks(unsigned ticks)
{
	while (ticks-- > 0)
	{
		deliver_frames();
		for (NdNodeId i = 1; i <= NODES; i++)
		{
			if (nodes[i].t == NULL || nodes[i].is_paused)
				continue;
			detour_tick(nodes[i].t);
			for (NdNodeId to = 1; to <= NODES; to++)
				(void) send_numbered(i, to, sizeof(uint32_t));
		}
		deliver_frames();
	}
}

static NdNodeId via(NdNodeId from, NdNodeId to)
{
	return nodes[from].t->ops->via(nodes[from].t, to);
}

static bool is_delivered(NdNodeId a, NdNodeId b)
{
	return nodes[a].is_up[b] && nodes[b].is_up[a] && ways[a][b].received == ways[a][b].sent &&
		   ways[b][a].received == ways[b][a].sent;
}

static void start_node(NdNodeId id, uint32_t incarnation)
{
	static uint32_t instances = 0;
	DetourConfig detour = {STALL, SILENCE, create_links, ++instances};
	TransportConfig config = {
		.self = id, .incarnation = incarnation, .send_queue_bytes_max = RETAINED_BYTES};
	TransportCallbacks callbacks = {
		.frame = on_frame, .peer_up = on_peer_up, .peer_down = on_peer_down, .ctx = &nodes[id]};
	char error[64];

	nodes[id] = (TestNode){.id = id, .incarnation = incarnation, .instance = instances};
	assert_int_equal(detour_create(&detour, &config, &callbacks, &nodes[id].t, error, sizeof error),
					 ND_OK);
	for (NdNodeId peer = 1; peer <= NODES; peer++)
		if (peer != id)
			assert_int_equal(nodes[id].t->ops->set_peer(nodes[id].t, peer, "address"), ND_OK);
}

static void kill_node(NdNodeId id)
{
	if (nodes[id].t != NULL)
		nodes[id].t->ops->destroy(nodes[id].t);
	nodes[id].t = NULL;
	for (NdNodeId peer = 1; peer <= NODES; peer++)
	{
		set_link(id, peer, false);
		ways[peer][id].may_skip = true;
	}
}

static int setup(void **state)
{
	(void) state;
	memset(ways, 0, sizeof ways);
	for (NdNodeId i = 1; i <= NODES; i++)
		start_node(i, 1);
	for (NdNodeId a = 1; a <= NODES; a++)
		for (NdNodeId b = 1; b <= NODES; b++)
			ways[a][b].state.protection = TRANSPORT_NODE_KEY;
	for (NdNodeId a = 1; a <= NODES; a++)
		for (NdNodeId b = 1; b <= NODES; b++)
			set_link(a, b, true);
	run_ticks(STALL);
	return 0;
}

static int teardown(void **state)
{
	(void) state;
	for (NdNodeId i = 1; i <= NODES; i++)
		kill_node(i);
	return 0;
}

/* ---- tests ---- */

static void healthy_links_carry_no_extra_frames(void **state)
{
	(void) state;
	run_ticks(SILENCE);
	assert_int_equal(ways[1][2].frames, ways[1][2].sent);
}

static void check_lossless_detour(void)
{
	run_ticks(STALL + 3);
	assert_true(is_delivered(1, 2));
	assert_int_not_equal(via(1, 2), 0);
	set_link(1, 2, false); /* the link's own timeout */
	set_silent(1, 2, false);
	run_ticks(2 * SILENCE);
	assert_true(is_delivered(1, 2));
	set_link(1, 2, true);
	run_ticks(2 * STALL);
	assert_true(is_delivered(1, 2));
	assert_int_equal(via(1, 2) + via(2, 1), 0);
	assert_int_equal(nodes[1].downs[2] + nodes[2].downs[1], 0);
}

static void silent_link_loses_nothing(void **state)
{
	(void) state;
	set_silent(1, 2, true);
	check_lossless_detour();
}

static void one_way_link_loses_nothing(void **state)
{
	(void) state;
	ways[1][2].is_silent = true;
	check_lossless_detour();
}

static void closed_link_reconnects_once(void **state)
{
	(void) state;
	set_link(1, 2, false);
	assert_false(nodes[1].is_up[2]);
	run_ticks(4);
	assert_true(is_delivered(1, 2));
	run_ticks(2 * SILENCE);
	assert_true(nodes[1].downs[2] == 1 && nodes[2].downs[1] == 1);
}

static void crash_is_reported_without_a_tick(void **state)
{
	(void) state;
	set_silent(1, 2, true);
	run_ticks(2 * STALL);
	kill_node(2);
	assert_false(nodes[3].is_up[2]);
	deliver_frames();
	assert_false(nodes[1].is_up[2]);
	run_ticks(2 * SILENCE);
	assert_true(!nodes[1].is_up[2] && nodes[1].downs[2] == 1);
}

static void paused_node_gets_no_detour(void **state)
{
	(void) state;
	nodes[2].is_paused = true;
	run_ticks(3 * STALL);
	nodes[2].is_paused = false;
	for (int i = 0; i < STALL; i++)
	{
		run_ticks(1);
		assert_int_equal(via(1, 2) + via(2, 1), 0);
	}
	assert_true(is_delivered(1, 2));
}

static void node_that_is_silent_on_a_detour_is_down(void **state)
{
	(void) state;
	set_link(1, 2, false);
	run_ticks(STALL);
	nodes[2].is_paused = true;
	run_ticks(SILENCE);
	assert_false(nodes[1].is_up[2]);
	nodes[2].is_paused = false;
	run_ticks(2 * STALL);
	assert_true(is_delivered(1, 2));
	assert_int_equal(nodes[2].downs[1], 2);
}

static void another_node_replaces_a_paused_forwarder(void **state)
{
	(void) state;
	set_silent(1, 2, true);
	run_ticks(2 * STALL);
	nodes[via(1, 2)].is_paused = true;
	run_ticks(2 * STALL);
	assert_true(is_delivered(1, 2));
	assert_int_equal(nodes[1].downs[2], 0);
}

static void restarted_node_waits_for_its_link_first(void **state)
{
	(void) state;
	kill_node(2);
	start_node(2, 2);
	set_link(2, 3, true);
	run_ticks(SILENCE / 2);
	assert_false(nodes[1].is_up[2]);
	run_ticks(SILENCE / 2);
	assert_true(is_delivered(1, 2));
}

static void node_that_repeats_its_incarnation_loses_no_frame(void **state)
{
	uint32_t first = ways[3][1].sent + 1;

	(void) state;
	kill_node(3);
	run_ticks(1);
	start_node(3, 1);
	set_link(1, 3, true);
	ways[3][1].may_skip = false;
	run_ticks(2);
	assert_true(is_delivered(1, 3) && ways[3][1].received >= first);
}

static void flapping_link_is_used_ever_more_rarely(void **state)
{
	unsigned returns = 0;

	(void) state;
	for (int i = 0; i < 12; i++)
	{
		set_silent(1, 2, true);
		run_ticks(2 * STALL);
		set_silent(1, 2, false);
		run_ticks(3 * STALL);
		returns += via(1, 2) == 0;
	}
	assert_int_equal(returns, 2);
	assert_true(is_delivered(1, 2));
}

static void queues_are_bounded(void **state)
{
	const size_t len = 1U << 20;
	NdNodeId third;

	(void) state;
	set_link(1, 2, false);
	run_ticks(STALL);
	third = via(1, 2);
	while (send_numbered(1, 2, len) == ND_OK)
		assert_true(ways[1][2].sent - ways[1][2].received <= RETAINED_BYTES / len);
	assert_true(ways[1][third].queued_bytes < 3 * len);
	deliver_frames();
	assert_true(is_delivered(1, 2));
	assert_int_equal(send_numbered(1, 2, TRANSPORT_FRAME_BYTES_MAX), ND_TOOBIG);

	/* What the forwarding node has to drop is transmitted again. */
	ways[third][2].is_full = true;
	run_ticks(2);
	ways[third][2].is_full = false;
	run_ticks(2 * STALL);
	assert_true(is_delivered(1, 2));
}

static void detour_needs_trust(void **state)
{
	(void) state;
	ways[2][1].state.refused = true;
	set_link(1, 2, false);
	run_ticks(2 * SILENCE);
	assert_false(nodes[1].is_up[2] || nodes[2].is_up[1]);

	ways[2][1].state.refused = false;
	ways[3][2].state.protection = ways[4][1].state.protection = TRANSPORT_PLAINTEXT;
	run_ticks(2 * SILENCE);
	assert_false(nodes[1].is_up[2] || nodes[2].is_up[1]);

	ways[3][2].state.protection = TRANSPORT_CERTIFICATE;
	run_ticks(SILENCE);
	assert_true(is_delivered(1, 2));
	nodes[2].t->ops->remove_peer(nodes[2].t, 1);
	run_ticks(2 * SILENCE);
	assert_false(nodes[1].is_up[2] || nodes[2].is_up[1]);
}

/* A frame for node 2 arrives on the link between `from` and `to`. */
static void inject_frame(NdNodeId from, NdNodeId to, NdNodeId origin, uint32_t origin_incarnation,
						 uint32_t target_incarnation)
{
	uint8_t room[DETOUR_HEADER_BYTES_MAX + sizeof(uint32_t)] = {0};
	DetourPacket packet = {
		DETOUR_DATA, origin, 2, origin_incarnation, target_incarnation, 0, 1000000, 1000000, 0, 0};
	uint8_t *start;

	packet.origin_instance = origin <= NODES ? nodes[origin].instance : 0;
	start = detour_packet_write(&packet, room + DETOUR_HEADER_BYTES_MAX);
	arrive(from, to, start, (size_t) (room + sizeof room - start));
	deliver_frames();
}

/* on_frame() would fail for these frames, whose number is 0. */
static void frames_with_a_wrong_sender_are_dropped(void **state)
{
	(void) state;
	inject_frame(4, 3, 1, 1, 1);
	inject_frame(3, 2, 9, 1, 1);
	inject_frame(3, 2, 1, 0, 1);
	inject_frame(3, 2, 1, 2, 1);
	inject_frame(3, 2, 1, 1, 2);
	assert_int_equal(nodes[2].downs[1], 0);
}

static void count_sleep(void *ctx, const WireSleep *sleep)
{
	*(uint64_t *) ctx += sleep->term;
}

static void older_release_skips_the_header_and_then_gets_none(void **state)
{
	uint64_t terms = 0;
	WireSink sink = {.sleep = count_sleep, .ctx = &terms};
	uint32_t number = ways[2][1].sent + 1;
	NdBuf frame;

	(void) state;
	kill_node(2);
	nodes[2].incarnation = 2;
	set_link(1, 2, true);
	nd_buf_init(&frame);
	wire_put_sleep(&frame, &(WireSleep){.group = 1, .term = 7});
	nodes[1].t->ops->send(nodes[1].t, 2, frame.data, frame.len);
	assert_int_equal(wire_decode(ways[1][2].first->data, ways[1][2].first->len, 1, 2, &sink),
					 ND_OK);
	assert_int_equal(terms, 7);

	arrive(2, 1, (uint8_t *) &number, sizeof number);
	assert_int_equal(ways[2][1].received, number);
	run_ticks(2 * SILENCE);
	nodes[1].t->ops->send(nodes[1].t, 2, frame.data, frame.len);
	assert_int_equal(ways[1][2].first->len, frame.len);
	assert_true(nodes[1].is_up[2]);
	nd_buf_free(&frame);
}

static void header_is_stable_and_checked(void **state)
{
	static const uint8_t golden[] = {0xa2, 0x06, 11, 1, 2, 3, 4, 5, 6, 0xac, 0x02, 100, 7, 8};
	DetourPacket packet = {DETOUR_DATA, 2, 3, 4, 5, 6, 300, 200, 7, 8};
	uint8_t room[DETOUR_HEADER_BYTES_MAX];

	(void) state;
	assert_memory_equal(detour_packet_write(&packet, room + sizeof room), golden, sizeof golden);
	assert_int_equal(detour_packet_read(golden, sizeof golden, &packet), sizeof golden);
	assert_int_equal(packet.oldest, 200);
	for (size_t len = 0; len < sizeof golden; len++)
		assert_int_equal(detour_packet_read(golden, len, &packet), 0);
	for (unsigned i = 0; i < 256 * sizeof golden; i++)
	{
		uint8_t changed[sizeof golden];

		memcpy(changed, golden, sizeof golden);
		changed[i / 256] = (uint8_t) i;
		assert_true(detour_packet_read(changed, sizeof changed, &packet) <= sizeof changed);
	}
}

static void inject_random_fault(NdRandom *r)
{
	NdNodeId a = 1 + (NdNodeId) nd_random_below(r, NODES);
	NdNodeId b = 1 + (NdNodeId) nd_random_below(r, NODES);
	uint64_t kind = nd_random_below(r, 20);

	if (kind == 0)
	{
		kill_node(a);
		/* A repeated incarnation needs a link, and nodes 1 and 2 end without theirs. */
		start_node(a, nodes[a].incarnation + (a <= 2 || b > 2));
	}
	else if (kind < 4)
		nodes[a].is_paused = kind == 1;
	else if (kind < 7)
		ways[a][b].is_full = kind == 4;
	else if (kind < 13)
		set_link(a, b, kind > 7);
	else
		ways[a][b].is_silent = kind < 16;
}

static void streams_survive_random_faults(void **state)
{
	NdRandom r;

	(void) state;
	nd_random_seed(&r, 1);
	for (int round = 0; round < 40; round++)
	{
		for (int i = 0; i < 30; i++)
		{
			inject_random_fault(&r);
			run_ticks((unsigned) nd_random_below(&r, 2 * STALL));
		}
		for (NdNodeId a = 1; a <= NODES; a++)
			for (NdNodeId b = 1; b <= NODES; b++)
			{
				nodes[a].is_paused = ways[a][b].is_silent = ways[a][b].is_full = false;
				set_link(a, b, a + b != 3);
			}
		run_ticks(2 * SILENCE);
		for (NdNodeId a = 1; a <= NODES; a++)
			for (NdNodeId b = 1; b <= NODES; b++)
			{
				assert_true(a == b || is_delivered(a, b));
				ways[a][b].may_skip = false;
			}
	}
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(healthy_links_carry_no_extra_frames),
		TEST(silent_link_loses_nothing),
		TEST(one_way_link_loses_nothing),
		TEST(closed_link_reconnects_once),
		TEST(crash_is_reported_without_a_tick),
		TEST(paused_node_gets_no_detour),
		TEST(node_that_is_silent_on_a_detour_is_down),
		TEST(another_node_replaces_a_paused_forwarder),
		TEST(restarted_node_waits_for_its_link_first),
		TEST(node_that_repeats_its_incarnation_loses_no_frame),
		TEST(flapping_link_is_used_ever_more_rarely),
		TEST(queues_are_bounded),
		TEST(detour_needs_trust),
		TEST(frames_with_a_wrong_sender_are_dropped),
		TEST(older_release_skips_the_header_and_then_gets_none),
		TEST(header_is_stable_and_checked),
		TEST(streams_survive_random_faults),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
