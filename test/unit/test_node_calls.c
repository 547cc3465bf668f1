/*
 * test_node_calls.c: a call ends once and runs at most once, whatever happens to its messages, its
 * connection and the two nodes. Release 0.6 is sent and answered in its own messages.
 */
#include "node_kit.h"

#include "../../src/core/wire/wire_backends.h"
#include "../../src/node/calls.h"
#include "../../src/node/messages.h"

#define NODES 3
#define TIMEOUT_MS 3000
#define PENDING CALL_LATER

typedef struct Endpoint
{
	NodeCalls *calls;
	CallStatus result; /* of its handler, which echoes the request */
	uint32_t run_count;
	CallStatus status; /* of its last call */
	uint8_t bytes[64]; /* the last reply, or the last message that capture_message() got */
	uint32_t message_count;
	size_t len;
} Endpoint;

static Kit *kit;
static Endpoint endpoints[NODES + 1];
static NdNodeId deaf; /* frames to this node are lost */

static CallStatus serve(void *ctx, CallRequest *request, NdBuf *reply)
{
	Endpoint *e = ctx;

	if (e->result != CALL_OK)
		return e->result;
	e->run_count++;
	nd_buf_bytes(reply, request->body.p, nd_reader_left(&request->body));
	return CALL_OK;
}

static void capture_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	Endpoint *e = ctx;

	(void) from;
	assert_in_range(len, 0, sizeof(e->bytes));
	if (len > 0)
		memcpy(e->bytes, data, len);
	e->len = len;
	e->message_count++;
}

static void done(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply, size_t len)
{
	Endpoint *e = ctx;

	assert_int_equal(slot, 1);
	assert_int_equal(e->status, PENDING);
	e->status = status;
	capture_message(e, 0, reply, len);
}

static bool filter(Kit *k, KitNode *to, NdNodeId from, const uint8_t *data, size_t len)
{
	(void) k, (void) from, (void) data, (void) len;
	return to->id != deaf;
}

static void attach(NdNodeId id)
{
	endpoints[id].calls =
		node_calls_create(kit->nodes[id].node, &(CallHost){serve, done, &endpoints[id], 2});
}

static void crash(NdNodeId id)
{
	node_calls_destroy(endpoints[id].calls);
	endpoints[id].calls = NULL;
	kit_stop(kit, id, true);
}

static void restart(NdNodeId id)
{
	crash(id);
	kit_start(kit, id);
	attach(id);
}

static void run_ms(uint32_t ms)
{
	for (uint32_t tick = 0; tick <= ms / kit->config.tick_ms; tick++)
	{
		kit_tick(kit, 1);
		for (NdNodeId id = 1; id <= NODES; id++)
			if (endpoints[id].calls != NULL)
				(void) node_calls_work(endpoints[id].calls);
		kit_settle(kit);
	}
}

static void begin(NdNodeId from, NodeCall call, const void *body, size_t len)
{
	call.timeout_ms = call.timeout_ms != 0 ? call.timeout_ms : TIMEOUT_MS;
	endpoints[from].status = node_call(endpoints[from].calls, 1, call, body, len);
}

static void assert_reply(NdNodeId id, const char *text)
{
	assert_int_equal(endpoints[id].status, CALL_OK);
	assert_int_equal(endpoints[id].len, strlen(text));
	assert_memory_equal(endpoints[id].bytes, text, strlen(text));
}

static int setup(void **state)
{
	(void) state;
	kit = kit_cluster(NODES, 1);
	kit->filter = filter;
	deaf = 0;
	memset(endpoints, 0, sizeof(endpoints));
	for (NdNodeId id = 1; id <= NODES; id++)
		attach(id);
	assert_int_not_equal(kit_leader(kit, 1), 0);
	return 0;
}

static int teardown(void **state)
{
	(void) state;
	for (NdNodeId id = 1; id <= NODES; id++)
		if (endpoints[id].calls != NULL)
			node_calls_destroy(endpoints[id].calls);
	kit_free(kit);
	return 0;
}

static void lost_messages_cause_only_a_delay(void **state)
{
	(void) state;
	for (NdNodeId victim = 1; victim <= 2; victim++)
	{
		deaf = victim;
		begin(1, (NodeCall){.node = 2}, "ab", 2);
		run_ms(500);
		assert_int_equal(endpoints[1].status, PENDING);
		deaf = 0;
		run_ms(300);
		assert_reply(1, "ab");
		assert_int_equal(endpoints[2].run_count, victim);
	}
}

static void a_node_can_call_itself_and_answer_later(void **state)
{
	(void) state;
	endpoints[1].result = CALL_BEHIND;
	begin(1, (NodeCall){.node = 1}, "ab", 2);
	run_ms(2000);
	assert_true(node_calls_work(endpoints[1].calls));
	endpoints[1].result = CALL_OK;
	assert_false(node_calls_work(endpoints[1].calls));
	assert_reply(1, "ab");
}

static void a_request_is_dropped_after_its_deadline(void **state)
{
	(void) state;
	endpoints[2].result = CALL_LATER;
	begin(1, (NodeCall){.node = 2}, "ab", 2);
	run_ms(TIMEOUT_MS);
	assert_int_equal(endpoints[1].status, CALL_TIMED_OUT);
	run_ms(1100);
	endpoints[2].result = CALL_OK;
	run_ms(100);
	assert_int_equal(endpoints[2].run_count, 0);
}

static void a_broken_link_fails_or_delays_a_call(void **state)
{
	(void) state;
	begin(3, (NodeCall){.node = 2, .needs_connection = true}, "ab", 2);
	(void) loopback_cut(kit->hub, 1, 2, true);
	(void) loopback_cut(kit->hub, 3, 2, true);
	run_ms(0);
	assert_int_equal(endpoints[3].status, CALL_DISCONNECTED);
	begin(1, (NodeCall){.node = 2, .needs_connection = true}, "ab", 2);
	assert_int_equal(endpoints[1].status, CALL_DISCONNECTED);
	begin(1, (NodeCall){.node = 2}, "cd", 2);
	run_ms(500);
	(void) loopback_cut(kit->hub, 1, 2, false);
	run_ms(100);
	assert_reply(1, "cd");
}

static void a_restarted_node_refuses_the_request(void **state)
{
	(void) state;
	deaf = 1;
	begin(1, (NodeCall){.node = 2}, "ab", 2);
	run_ms(100);
	restart(2);
	deaf = 0;
	run_ms(300);
	assert_int_equal(endpoints[1].status, CALL_RESTARTED);
	assert_int_equal(endpoints[2].run_count, 1);
}

static void a_restarted_caller_gets_no_earlier_reply(void **state)
{
	(void) state;
	begin(1, (NodeCall){.node = 2}, "old", 3);
	run_ms(0);
	restart(1);
	begin(1, (NodeCall){.node = 2}, "new", 3);
	run_ms(300);
	assert_reply(1, "new");
}

static void a_call_follows_the_leader(void **state)
{
	NdNodeId leader = kit_leader(kit, 1);
	NdNodeId caller = leader % NODES + 1;

	(void) state;
	endpoints[leader].result = CALL_ELSEWHERE;
	begin(caller, (NodeCall){.group = 1}, "ab", 2);
	run_ms(100);
	crash(leader);
	run_ms(1000);
	assert_reply(caller, "ab");
	assert_int_equal(endpoints[kit_leader(kit, 1)].run_count, 1);
}

static void a_request_does_not_run_again_when_its_reply_is_forgotten(void **state)
{
	(void) state;
	deaf = 1;
	begin(1, (NodeCall){.node = 2, .timeout_ms = 600000}, "ab", 2);
	run_ms(0);
	(void) loopback_cut(kit->hub, 1, 2, true);
	deaf = 0;
	run_ms(125000);
	(void) loopback_cut(kit->hub, 1, 2, false);
	run_ms(300);
	assert_int_equal(endpoints[1].status, CALL_FAILED);
	assert_int_equal(endpoints[2].run_count, 1);
}

/* Node 2 stands for a node of release 0.6 in the last two tests. */
static void send_old(WireBackendsKind kind, uint64_t id)
{
	NdBuf buf;

	nd_buf_init(&buf);
	wire_backends_put(&buf, &(WireBackendsMessage){.kind = kind, .id = id});
	assert_true(node_message_send(kit->nodes[2].node, 1, WIRE_SERVICE_BACKENDS, buf.data, buf.len));
	nd_buf_free(&buf);
	run_ms(0);
}

static WireBackendsMessage received_by_old(void)
{
	WireBackendsMessage m;

	assert_int_equal(wire_backends_decode(endpoints[2].bytes, endpoints[2].len, &m), ND_OK);
	return m;
}

static void an_old_node_is_asked_about_sessions_once(void **state)
{
	NdBuf buf;

	(void) state;
	node_message_set_handler(kit->nodes[2].node, WIRE_SERVICE_BACKENDS, capture_message,
							 &endpoints[2]);
	nd_buf_init(&buf);
	wire_backends_put(&buf, &(WireBackendsMessage){.kind = WIRE_BACKENDS_CANCEL, .pid = 7});
	begin(1, (NodeCall){.command = CALL_SESSIONS, .node = 2}, buf.data, buf.len);
	nd_buf_free(&buf);
	run_ms(1000);
	assert_int_equal(endpoints[2].message_count, 1);
	assert_int_equal(received_by_old().pid, 7);
	send_old(WIRE_BACKENDS_LAST_PAGE, received_by_old().id + 1);
	assert_int_equal(endpoints[1].status, PENDING);
	send_old(WIRE_BACKENDS_NO_WORKER, received_by_old().id);
	assert_int_equal(endpoints[1].status, CALL_NO_WORKER);
}

static void an_old_node_is_answered_without_repeating_its_requests(void **state)
{
	(void) state;
	node_message_set_handler(kit->nodes[2].node, WIRE_SERVICE_BACKENDS, capture_message,
							 &endpoints[2]);
	endpoints[1].result = CALL_LATER;
	send_old(WIRE_BACKENDS_LIST, 42);
	send_old(WIRE_BACKENDS_LIST, 41);
	run_ms(2000);
	endpoints[1].result = CALL_NO_WORKER;
	run_ms(0);
	assert_int_equal(endpoints[2].message_count, 2);
	assert_int_equal(received_by_old().kind, WIRE_BACKENDS_NO_WORKER);
	assert_int_equal(received_by_old().id, 41);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(lost_messages_cause_only_a_delay),
		TEST(a_node_can_call_itself_and_answer_later),
		TEST(a_request_is_dropped_after_its_deadline),
		TEST(a_broken_link_fails_or_delays_a_call),
		TEST(a_restarted_node_refuses_the_request),
		TEST(a_restarted_caller_gets_no_earlier_reply),
		TEST(a_call_follows_the_leader),
		TEST(a_request_does_not_run_again_when_its_reply_is_forgotten),
		TEST(an_old_node_is_asked_about_sessions_once),
		TEST(an_old_node_is_answered_without_repeating_its_requests),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
