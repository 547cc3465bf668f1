/*
 * test_transport.c: several transports of one process, connected over 127.0.0.1: frames arrive in order, connections come back,
 * strangers stay outside, queues are bounded, garbage disturbs nobody.
 *
 * Nothing here sleeps or measures: a test waits for a fact by poll(2) on the transports' descriptors. Only when the fact does not come
 * within PATIENCE_MS the test fails.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <arpa/inet.h>
#include <dirent.h>
#include <grpc/byte_buffer.h>
#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <grpc/slice.h>
#include <grpc/support/time.h>
#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "../../src/transport/tcp_http2.h"
#include "../../src/transport/transport.h"

#define PATIENCE_MS 20000
#define NODES_MAX 4
#define CLUSTER UINT64_C(0x1234abcd5678ef00)

typedef struct TestNode
{
	Transport  *t;
	TransportConfig config;
	char		address[64];
	uint64_t	frames;
	uint64_t	bytes;
	uint64_t	out_of_order;
	uint64_t	next_number;	/* expected in the next numbered frame */
	uint32_t	ups;
	uint32_t	downs;
	uint32_t	incarnation;	/* of the last peer_up */
	uint32_t	refusals;
	char		refusal[1024];
	uint32_t	unknown;		/* lines of log about a member that is not known */
	uint64_t	request_id;
	size_t		request_len;
	uint32_t	requests;
	uint32_t	answers;
	bool		answer_ok;
	char		answer[64];
	bool		echo;			/* answer each request at once with the same bytes */
	NdNodeId	reply_to_frames;	/* send each frame back */
} TestNode;

static TestNode nodes[NODES_MAX];
static bool use_grpc[2];		/* of nodes with an even and with an odd number */
static uint16_t ports[NODES_MAX];

static int64_t now_ms(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (int64_t) ts.tv_sec * 1000 + ts.tv_nsec / 1000000;
}

static uint16_t free_port(void)
{
	struct sockaddr_in sin = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	socklen_t	len = sizeof sin;
	int			fd = socket(AF_INET, SOCK_STREAM, 0);

	assert_true(fd >= 0);
	assert_int_equal(bind(fd, (struct sockaddr *) &sin, sizeof sin), 0);
	assert_int_equal(getsockname(fd, (struct sockaddr *) &sin, &len), 0);
	close(fd);
	return ntohs(sin.sin_port);
}

/* ---- callbacks ---- */

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	TestNode   *n = ctx;

	n->frames++;
	n->bytes += len;
	if (len >= 8)
	{
		uint64_t	number;

		memcpy(&number, data, sizeof number);
		if (number != n->next_number)
			n->out_of_order++;
		n->next_number = number + 1;
	}
	if (n->reply_to_frames != 0)
		assert_int_equal(n->t->ops->send(n->t, from, data, len), ND_OK);
}

static void on_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	TestNode   *n = ctx;

	n->ups++;
	n->incarnation = incarnation;
	assert_true(n->t->ops->connected(n->t, peer));
}

static void on_down(void *ctx, NdNodeId peer)
{
	TestNode   *n = ctx;

	n->downs++;
	assert_true(n->downs <= n->ups);
	assert_false(n->t->ops->connected(n->t, peer));
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	TestNode   *n = ctx;

	n->refusals++;
	snprintf(n->refusal, sizeof n->refusal, "%s: %s", address, text);
}

static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	TestNode   *n = ctx;

	n->requests++;
	n->request_id = id;
	n->request_len = len;
	if (n->echo)
		assert_int_equal(n->t->ops->answer(n->t, id, data, len), ND_OK);
}

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	TestNode   *n = ctx;

	(void) id;
	n->answers++;
	n->answer_ok = ok;
	if (!ok)
		assert_true(len > 0);	/* the cause */
	snprintf(n->answer, sizeof n->answer, "%.*s", (int) len, (const char *) data);
}

static void on_log(void *ctx, int level, const char *text)
{
	((TestNode *) ctx)->unknown += strstr(text, "not known as a member") != NULL;
	if (getenv("TEST_VERBOSE") != NULL)
		fprintf(stderr, "[node %u] %d %s\n", ((TestNode *) ctx)->config.self, level, text);
}

/* ---- nodes ---- */

static void reset_nodes(void)
{
	memset(nodes, 0, sizeof nodes);
	for (unsigned i = 0; i < NODES_MAX; i++)
	{
		ports[i] = free_port();
		snprintf(nodes[i].address, sizeof nodes[i].address, "127.0.0.1:%u", ports[i]);
		nodes[i].config = (TransportConfig) {.cluster_id = CLUSTER, .self = i + 1, .incarnation = 1, .listen = nodes[i].address,
			.send_queue_bytes_max = 8u << 20, .grpc = use_grpc[i % 2], .keepalive_ms = 1000, .drain_ms = PATIENCE_MS};
	}
}

static void start_node(unsigned i)
{
	TestNode   *n = &nodes[i];
	TransportCallbacks callbacks = {on_frame, on_up, on_down, on_refused, on_request, on_answer, on_log, n, NULL, NULL, NULL};
	char		error[256] = "";

	if (transport_tcp_create(&n->config, &callbacks, &n->t, error, sizeof error) != ND_OK)
		fail_msg("no transport: %s", error);
}

static void stop_node(unsigned i)
{
	if (nodes[i].t != NULL)
		nodes[i].t->ops->destroy(nodes[i].t);
	nodes[i].t = NULL;
}

static void knows(unsigned i, unsigned j)
{
	assert_int_equal(nodes[i].t->ops->set_peer(nodes[i].t, j + 1, nodes[j].address), ND_OK);
}

static bool is_connected(unsigned i, unsigned j)
{
	return nodes[i].t->ops->connected(nodes[i].t, j + 1);
}

/* Wait for something to come and hand it out; false when the patience is over. */
static bool step(int64_t deadline)
{
	struct pollfd fds[NODES_MAX];
	nfds_t		count = 0;
	int64_t		left = deadline - now_ms();

	if (left <= 0)
		return false;
	for (unsigned i = 0; i < NODES_MAX; i++)
		if (nodes[i].t != NULL)
			fds[count++] = (struct pollfd) {.fd = nodes[i].t->ops->fd(nodes[i].t), .events = POLLIN};
	poll(fds, count, (int) left);
	for (unsigned i = 0; i < NODES_MAX; i++)
		if (nodes[i].t != NULL)
			nodes[i].t->ops->poll(nodes[i].t);
	return true;
}

#define WAIT_FOR(condition) \
	do { \
		int64_t		deadline_ = now_ms() + PATIENCE_MS; \
		while (!(condition)) \
			if (!step(deadline_)) \
				fail_msg("did not come: %s", #condition); \
	} while (0)

static bool uses_grpc(unsigned i, unsigned j)
{
	TransportLink link;

	nodes[i].t->ops->link(nodes[i].t, j + 1, &link);
	return link.grpc;
}

static void start_pair(void)
{
	start_node(0);
	start_node(1);
	knows(0, 1);
	knows(1, 0);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
	assert_int_equal(uses_grpc(0, 1) + uses_grpc(1, 0), 2 * (nodes[0].config.grpc && nodes[1].config.grpc));
}

static int setup(void **state)
{
	(void) state;
	reset_nodes();
	return 0;
}

static int teardown(void **state)
{
	(void) state;
	for (unsigned i = 0; i < NODES_MAX; i++)
		stop_node(i);
	return 0;
}

static NdStatus send_number(unsigned from, unsigned to, uint64_t number, size_t len)
{
	static uint8_t frame[TRANSPORT_FRAME_BYTES_MAX + 1];

	memcpy(frame, &number, sizeof number);
	return nodes[from].t->ops->send(nodes[from].t, to + 1, frame, len);
}

/* ---- frames ---- */

static void test_frames_in_order(void **state)
{
	const uint64_t total = 100000;
	uint64_t	sent[2] = {0, 0};
	int64_t		began;

	(void) state;
	start_pair();
	began = now_ms();
	while (nodes[0].frames < total || nodes[1].frames < total)
	{
		for (unsigned i = 0; i < 2; i++)
			while (sent[i] < total)
			{
				NdStatus	status = send_number(i, 1 - i, sent[i], 8 + sent[i] % 120);

				if (status == ND_BUSY)
					break;
				assert_int_equal(status, ND_OK);
				sent[i]++;
			}
		assert_true(step(began + PATIENCE_MS));
	}
	print_message("%llu frames each way in %lld ms\n", (unsigned long long) total, (long long) (now_ms() - began));
	for (unsigned i = 0; i < 2; i++)
	{
		assert_int_equal(nodes[i].frames, total);
		assert_int_equal(nodes[i].out_of_order, 0);
		assert_int_equal(nodes[i].ups, 1);
		assert_int_equal(nodes[i].downs, 0);
	}
}

static void test_large_and_too_large(void **state)
{
	uint8_t    *frame = calloc(1, TRANSPORT_FRAME_BYTES_MAX + 1);

	(void) state;
	start_pair();
	assert_int_equal(nodes[0].t->ops->send(nodes[0].t, 2, frame, TRANSPORT_FRAME_BYTES_MAX + 1), ND_TOOBIG);
	/* Larger than the bound of the queue, but the queue is empty: it must pass, or it never would. */
	assert_int_equal(nodes[0].t->ops->send(nodes[0].t, 2, frame, TRANSPORT_FRAME_BYTES_MAX), ND_OK);
	assert_int_equal(nodes[0].t->ops->send(nodes[0].t, 2, frame, 100), ND_BUSY);
	assert_int_equal(nodes[1].t->ops->send(nodes[1].t, 1, frame, 0), ND_OK);
	WAIT_FOR(nodes[1].frames == 1 && nodes[0].frames == 1);
	assert_int_equal(nodes[1].bytes, TRANSPORT_FRAME_BYTES_MAX);
	assert_int_equal(nodes[0].bytes, 0);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	free(frame);
}

/*
 * The receiver does not poll: the sender must be told, memory must stay bounded on both sides, and nothing may be missing afterwards. Half a
 * second is time enough for far more than 64 MB to go through where a bound is missing; where none is, the outcome does not depend on it.
 */
static void test_busy(void **state)
{
	const size_t len = 10000;
	const uint64_t enough = 6400;
	uint64_t	sent = 0;
	bool		busy = false;
	int64_t		deadline;

	(void) state;
	nodes[0].config.send_queue_bytes_max = 1u << 20;
	start_pair();
	deadline = now_ms() + 500;
	while (now_ms() < deadline && sent < enough)
	{
		NdStatus	status = send_number(0, 1, sent, len);

		if (status == ND_OK)
			sent++;
		else
		{
			assert_int_equal(status, ND_BUSY);
			busy = true;
			sched_yield();
		}
	}
	assert_true(busy);
	assert_true(sent < enough);
	print_message("busy after %llu frames of %zu bytes\n", (unsigned long long) sent, len);
	WAIT_FOR(nodes[1].frames == sent);
	assert_int_equal(nodes[1].out_of_order, 0);
	/* And it goes on. */
	for (unsigned i = 0; i < 50; i++)
		assert_int_equal(send_number(0, 1, sent++, len), ND_OK);
	WAIT_FOR(nodes[1].frames == sent);
	assert_int_equal(nodes[1].out_of_order, 0);
	assert_int_equal(nodes[1].downs, 0);
}

static void test_round_trips(void **state)
{
	const uint64_t total = 2000;
	int64_t		began;

	(void) state;
	start_pair();
	nodes[1].reply_to_frames = 1;
	began = now_ms();
	for (uint64_t i = 0; i < total; i++)
	{
		assert_int_equal(send_number(0, 1, i, 64), ND_OK);
		WAIT_FOR(nodes[0].frames == i + 1);
	}
	print_message("round trip of 64 bytes: %.0f us\n", (double) (now_ms() - began) * 1000 / (double) total);
	assert_int_equal(nodes[0].out_of_order, 0);
}

static void test_throughput(void **state)
{
	const size_t len = 64 << 10;
	const uint64_t total = 4000;
	uint64_t	sent = 0;
	int64_t		began;

	(void) state;
	start_pair();
	began = now_ms();
	while (nodes[1].frames < total)
	{
		while (sent < total && send_number(0, 1, sent, len) == ND_OK)
			sent++;
		assert_true(step(now_ms() + PATIENCE_MS));
	}
	print_message("%.0f MB/s in frames of 64 KB\n", (double) total * (double) len / 1e3 / (double) (now_ms() - began + 1));
	assert_int_equal(nodes[1].out_of_order, 0);
}

/* ---- connections ---- */

static void test_not_connected(void **state)
{
	(void) state;
	start_node(0);
	assert_int_equal(send_number(0, 1, 0, 8), ND_NOTFOUND);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 1, nodes[1].address), ND_INVALID);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 0, nodes[1].address), ND_INVALID);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, ""), ND_INVALID);
	assert_int_equal(nodes[0].t->ops->remove_peer(nodes[0].t, 2), ND_NOTFOUND);
	knows(0, 1);
	assert_int_equal(send_number(0, 1, 0, 8), ND_NOTFOUND);
	assert_false(is_connected(0, 1));
}

/* Either side restarts, the one that dials and the one that is called; up and down alternate at the one that stays. */
static void test_restart(void **state)
{
	(void) state;
	start_pair();
	for (unsigned round = 0; round < 4; round++)
	{
		unsigned	dead = round % 2;
		unsigned	alive = 1 - dead;
		uint32_t	ups = nodes[alive].ups;

		/* What was sent right before an orderly end still arrives. */
		nodes[alive].frames = nodes[alive].next_number = nodes[alive].out_of_order = 0;
		for (uint64_t i = 0; i < 10; i++)
			assert_int_equal(send_number(dead, alive, i, 100), ND_OK);
		stop_node(dead);
		WAIT_FOR(nodes[alive].downs == ups);
		assert_int_equal(nodes[alive].frames, 10);
		assert_int_equal(nodes[alive].out_of_order, 0);
		assert_int_equal(send_number(alive, dead, 0, 8), ND_NOTFOUND);
		nodes[dead].config.incarnation++;
		start_node(dead);
		nodes[dead].ups = nodes[dead].downs = 0;
		knows(dead, alive);
		WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
		assert_int_equal(nodes[alive].ups, ups + 1);
		assert_int_equal(nodes[alive].incarnation, nodes[dead].config.incarnation);
		nodes[alive].next_number = nodes[alive].frames = nodes[alive].out_of_order = 0;
		for (uint64_t i = 0; i < 100; i++)
			assert_int_equal(send_number(dead, alive, i, 100), ND_OK);
		WAIT_FOR(nodes[alive].frames == 100);
		assert_int_equal(nodes[alive].out_of_order, 0);
	}
}

static void test_three_nodes_and_removal(void **state)
{
	(void) state;
	for (unsigned i = 0; i < 3; i++)
		start_node(i);
	for (unsigned i = 0; i < 3; i++)
		for (unsigned j = 0; j < 3; j++)
			if (i != j)
				knows(i, j);
	WAIT_FOR(nodes[0].ups == 2 && nodes[1].ups == 2 && nodes[2].ups == 2);
	assert_int_equal(nodes[0].t->ops->remove_peer(nodes[0].t, 3), ND_OK);
	assert_false(is_connected(0, 2));
	assert_int_equal(send_number(0, 2, 0, 8), ND_NOTFOUND);
	WAIT_FOR(nodes[0].downs == 1 && nodes[2].downs == 1);
	assert_true(is_connected(0, 1) && is_connected(2, 1));
	assert_int_equal(nodes[1].downs, 0);
	/* And once more a member: it connects by itself. */
	knows(0, 2);
	WAIT_FOR(is_connected(0, 2) && is_connected(2, 0));
	assert_int_equal(nodes[0].ups, 3);
}

/* Destroy with full queues and a peer that does not poll. */
static void test_destroy_busy(void **state)
{
	int64_t		began;

	(void) state;
	nodes[0].config.drain_ms = 100;
	start_pair();
	for (uint64_t i = 0; send_number(0, 1, i, 100000) == ND_OK; i++)
		;
	began = now_ms();
	stop_node(0);
	print_message("destroy with full queues: %lld ms\n", (long long) (now_ms() - began));
	WAIT_FOR(nodes[1].downs == 1);
	began = now_ms();
	stop_node(1);
	print_message("destroy when idle: %lld ms\n", (long long) (now_ms() - began));
}

static void test_moved(void **state)
{
	char		wrong[64];

	(void) state;
	start_node(0);
	start_node(1);
	snprintf(wrong, sizeof wrong, "127.0.0.1:%u", ports[3]);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, wrong), ND_OK);
	knows(1, 0);
	knows(0, 1);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

static void test_port_in_use(void **state)
{
	TransportCallbacks callbacks = {.ctx = &nodes[1]};
	char		error[256] = "";

	(void) state;
	start_node(0);
	nodes[1].config.listen = nodes[0].address;
	assert_int_equal(transport_tcp_create(&nodes[1].config, &callbacks, &nodes[1].t, error, sizeof error), ND_IO);
	assert_non_null(strstr(error, "Address already in use"));
	nodes[1].t = NULL;
}

/* PostgreSQL's latches come by signals: no thread of ours or gRPC's may take one. */
static void test_signals_blocked(void **state)
{
	char		line[256];
	char		path[64];
	unsigned	threads = 0;
	DIR		   *list;
	struct dirent *entry;

	(void) state;
	start_pair();
	for (uint64_t i = 0; i < 1000; i++)
		assert_int_equal(send_number(0, 1, i, 1000), ND_OK);
	WAIT_FOR(nodes[1].frames == 1000);
	list = opendir("/proc/self/task");
	assert_non_null(list);
	while ((entry = readdir(list)) != NULL)
	{
		int			tid = atoi(entry->d_name);
		FILE	   *status;

		if (tid == 0 || tid == (int) getpid())
			continue;
		snprintf(path, sizeof path, "/proc/self/task/%d/status", tid);
		status = fopen(path, "r");
		if (status == NULL)
			continue;			/* it has ended meanwhile */
		while (fgets(line, sizeof line, status) != NULL)
			if (strncmp(line, "SigBlk:", 7) == 0)
			{
				uint64_t	blocked = strtoull(line + 7, NULL, 16);

				threads++;
				assert_true((blocked >> (SIGURG - 1)) & 1);
				assert_true((blocked >> (SIGTERM - 1)) & 1);
				assert_true((blocked >> (SIGUSR1 - 1)) & 1);
			}
		fclose(status);
	}
	closedir(list);
	assert_true(threads >= 2);
	print_message("%u threads besides the driver's, two transports\n", threads);
}

/* ---- strangers: a raw gRPC client that says what it likes, on a legacy connection ---- */

typedef struct Stranger
{
	grpc_completion_queue *cq;
	grpc_channel *channel;
	grpc_call  *call;
	grpc_metadata_array initial;
	grpc_metadata_array trailing;
	grpc_status_code status;
	grpc_slice	details;
	char		text[512];
	grpc_byte_buffer *in;
	bool		came[5];		/* completions, by tag */
} Stranger;

/* What comes is read and forgotten: else the end would never be told. */
static void stranger_read(Stranger *s)
{
	grpc_op		op;

	if (s->came[4] && s->in == NULL)
		return;
	if (s->in != NULL)
		grpc_byte_buffer_destroy(s->in);
	s->in = NULL;
	s->came[4] = false;
	memset(&op, 0, sizeof op);
	op.op = GRPC_OP_RECV_MESSAGE;
	op.data.recv_message.recv_message = &s->in;
	assert_int_equal(grpc_call_start_batch(s->call, &op, 1, (void *) 4, NULL), GRPC_CALL_OK);
}

/* The nodes must run too, because they relay for their gRPC. */
static grpc_event stranger_step(grpc_completion_queue *cq)
{
	(void) step(now_ms() + 2);
	return grpc_completion_queue_next(cq, gpr_time_from_millis(1, GPR_TIMESPAN), NULL);
}

static void stranger_wait(Stranger *s, intptr_t tag)
{
	int64_t		deadline = now_ms() + PATIENCE_MS;

	while (!s->came[tag])
	{
		grpc_event	e = stranger_step(s->cq);

		assert_true(now_ms() < deadline);
		if (e.type == GRPC_QUEUE_TIMEOUT)
			continue;
		assert_int_equal(e.type, GRPC_OP_COMPLETE);
		s->came[(intptr_t) e.tag] = true;
		if ((intptr_t) e.tag == 4)
			stranger_read(s);
	}
}

/* Takes the credentials. */
static void stranger_open(Stranger *s, unsigned to, const char *hello, grpc_channel_credentials *creds)
{
	grpc_arg	name = {.type = GRPC_ARG_STRING, .key = GRPC_SSL_TARGET_NAME_OVERRIDE_ARG, .value.string = "nodedb"};
	grpc_channel_args args = {1, &name};
	grpc_metadata md = {.key = grpc_slice_from_static_string("nodedb-hello"), .value = grpc_slice_from_copied_string(hello)};
	grpc_op		ops[2];

	memset(s, 0, sizeof *s);
	s->cq = grpc_completion_queue_create_for_next(NULL);
	s->channel = grpc_channel_create(nodes[to].address, creds, &args);
	s->call = grpc_channel_create_call(s->channel, NULL, GRPC_PROPAGATE_DEFAULTS, s->cq,
									   grpc_slice_from_static_string("/nodedb.Transport/Stream"), NULL, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
	grpc_metadata_array_init(&s->initial);
	grpc_metadata_array_init(&s->trailing);
	s->details = grpc_empty_slice();
	memset(ops, 0, sizeof ops);
	ops[0].op = GRPC_OP_SEND_INITIAL_METADATA;
	ops[0].data.send_initial_metadata.count = hello[0] != '\0';
	ops[0].data.send_initial_metadata.metadata = &md;
	ops[1].op = GRPC_OP_RECV_INITIAL_METADATA;
	ops[1].data.recv_initial_metadata.recv_initial_metadata = &s->initial;
	assert_int_equal(grpc_call_start_batch(s->call, ops, 2, (void *) 1, NULL), GRPC_CALL_OK);
	memset(ops, 0, sizeof ops);
	ops[0].op = GRPC_OP_RECV_STATUS_ON_CLIENT;
	ops[0].data.recv_status_on_client.trailing_metadata = &s->trailing;
	ops[0].data.recv_status_on_client.status = &s->status;
	ops[0].data.recv_status_on_client.status_details = &s->details;
	assert_int_equal(grpc_call_start_batch(s->call, ops, 1, (void *) 2, NULL), GRPC_CALL_OK);
	stranger_wait(s, 1);
	stranger_read(s);
	grpc_slice_unref(md.value);
	grpc_channel_credentials_release(creds);
}

static void stranger_call(Stranger *s, unsigned to, const char *hello)
{
	stranger_open(s, to, hello, grpc_insecure_credentials_create());
}

static void stranger_send(Stranger *s, const void *data, size_t len)
{
	grpc_slice	slice = grpc_slice_from_copied_buffer(data, len);
	grpc_byte_buffer *buffer = grpc_raw_byte_buffer_create(&slice, 1);
	grpc_op		op;

	memset(&op, 0, sizeof op);
	op.op = GRPC_OP_SEND_MESSAGE;
	op.data.send_message.send_message = buffer;
	assert_int_equal(grpc_call_start_batch(s->call, &op, 1, (void *) 3, NULL), GRPC_CALL_OK);
	stranger_wait(s, 3);
	grpc_byte_buffer_destroy(buffer);
	grpc_slice_unref(slice);
}

/* Wait until the other side ends the call (or end it ourselves), and clean up. */
static void stranger_end(Stranger *s, bool cancel)
{
	if (cancel)
		grpc_call_cancel(s->call, NULL);
	stranger_wait(s, 2);
	while (!s->came[4])
		stranger_wait(s, 4);
	snprintf(s->text, sizeof s->text, "%.*s", (int) GRPC_SLICE_LENGTH(s->details), (const char *) GRPC_SLICE_START_PTR(s->details));
	grpc_slice_unref(s->details);
	grpc_metadata_array_destroy(&s->initial);
	grpc_metadata_array_destroy(&s->trailing);
	grpc_call_unref(s->call);
	grpc_channel_destroy(s->channel);
	grpc_completion_queue_shutdown(s->cq);
	while (grpc_completion_queue_next(s->cq, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL).type != GRPC_QUEUE_SHUTDOWN)
		;
	grpc_completion_queue_destroy(s->cq);
}

static void test_greetings_refused(void **state)
{
	static const struct
	{
		const char *hello;
		const char *why;
	}			cases[] = {
		{"", "missing or malformed"},
		{"hello", "missing or malformed"},
		{"1 1234abcd5678ef00 1 1 1 1 lx", "missing or malformed"},
		{"1 1234abcd5678ef00 1 1 1 1 ", "missing or malformed"},
		{"1 1234abcd5678ef00 1 99999999999999999999 1 1 l", "missing or malformed"},
		{"1 1234abcd5678ef0011 1 1 1 1 l", "missing or malformed"},
		{"2 1234abcd5678ef00 1 1 1 1 l", "missing or malformed"},
		{"1 1234abcd5678ef01 1 1 1 1 l", "another cluster"},
		{"1 0000000000000000 1 1 1 1 l", "another cluster"},
		{"1 1234abcd5678ef00 1 1 2 9 l", "no common wire version"},
		{"1 1234abcd5678ef00 1 1 1 1 b", "byte orders"},
		{"1 1234abcd5678ef00 2 1 1 1 l", "both servers claim to be node"},
		{"1 1234abcd5678ef00 0 1 1 1 l", "without a node ID"},
		{"1 1234abcd5678ef00 3 1 1 1 l", "has the lower ID"},
	};

	(void) state;
	start_node(1);
	knows(1, 0);
	knows(1, 2);
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
	{
		Stranger	s;

		nodes[1].refusal[0] = '\0';
		stranger_call(&s, 1, cases[i].hello);
		stranger_end(&s, false);
		if (s.status != GRPC_STATUS_FAILED_PRECONDITION || strstr(s.text, cases[i].why) == NULL)
			fail_msg("hello \"%s\": status %d, \"%s\"", cases[i].hello, s.status, s.text);
		if (i == 0 || strcmp(cases[i].why, cases[i - 1].why) != 0 || strstr(cases[i].why, "another") != NULL)
			WAIT_FOR(strstr(nodes[1].refusal, cases[i].why) != NULL && strstr(nodes[1].refusal, "127.0.0.1") != NULL);
	}
	assert_int_equal(nodes[1].ups, 0);
	/* Seven malformed greetings from one address, one line. */
	assert_int_equal(nodes[1].refusals, 1 + 7);
}

static void test_wrong_cluster(void **state)
{
	(void) state;
	nodes[0].config.cluster_id++;
	start_node(0);
	start_node(1);
	knows(0, 1);
	knows(1, 0);
	WAIT_FOR(nodes[0].refusals == 1 && nodes[1].refusals == 1);
	assert_non_null(strstr(nodes[0].refusal, "another cluster"));
	assert_non_null(strstr(nodes[1].refusal, "another cluster"));
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
}

static void test_unknown_until_set(void **state)
{
	(void) state;
	start_node(0);
	start_node(1);
	knows(0, 1);
	WAIT_FOR(nodes[0].unknown > 0 && nodes[1].unknown > 0);
	assert_int_equal(nodes[0].refusals + nodes[1].refusals, 0);	/* every joining begins so */
	knows(1, 0);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

/* Somebody else lives at the peer's address. */
static void test_wrong_node_answers(void **state)
{
	(void) state;
	start_node(0);
	start_node(2);
	knows(2, 0);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, nodes[2].address), ND_OK);
	WAIT_FOR(nodes[0].refusals == 1);
	assert_non_null(strstr(nodes[0].refusal, "reached node 3 instead of node 2"));
	assert_int_equal(nodes[0].ups, 0);
	assert_int_equal(nodes[2].ups, 0);
}

static void test_lower_incarnation(void **state)
{
	(void) state;
	for (unsigned dead = 0; dead < 2; dead++)
	{
		unsigned	alive = 1 - dead;

		nodes[dead].config.incarnation = 5;
		start_pair();
		stop_node(dead);
		WAIT_FOR(nodes[alive].downs == 1);
		nodes[dead].config.incarnation = 4;
		start_node(dead);
		knows(dead, alive);
		WAIT_FOR(nodes[alive].refusals == 1);
		assert_non_null(strstr(nodes[alive].refusal, "a copy of the data directory"));
		assert_int_equal(nodes[alive].ups, 1);
		/* The right one comes back. */
		stop_node(dead);
		nodes[dead].config.incarnation = 5;
		start_node(dead);
		knows(dead, alive);
		WAIT_FOR(is_connected(alive, dead) && is_connected(dead, alive));
		stop_node(0);
		stop_node(1);
		reset_nodes();
	}
}

/* A second stream of the same life of a node takes over: the end of the first one was not noticed yet. */
static void test_newer_stream_replaces(void **state)
{
	Stranger	s;

	(void) state;
	start_pair();
	stranger_call(&s, 1, "1 1234abcd5678ef00 1 1 1 1 l");
	assert_int_equal(s.initial.count > 0, 1);
	/* Not before the newcomer has said that it accepts us. */
	assert_int_equal(nodes[1].downs, 0);
	assert_true(is_connected(1, 0));
	stranger_send(&s, "\x05\0\0\0hello", 9);
	WAIT_FOR(nodes[1].ups >= 2 && nodes[1].downs >= 1 && nodes[1].frames == 1);
	stranger_end(&s, true);
	WAIT_FOR(is_connected(1, 0) && is_connected(0, 1));
}

/* A copy of a node that runs says that it is a newer life. The original stays, and the copy hears why; when there is no original, it is one. */
static void test_copy_of_a_live_node(void **state)
{
	Stranger	s;

	(void) state;
	start_pair();
	stranger_call(&s, 1, "1 1234abcd5678ef00 1 2 1 1 l");
	stranger_end(&s, false);
	assert_int_equal(s.status, GRPC_STATUS_FAILED_PRECONDITION);
	assert_non_null(strstr(s.text, "is a copy of that node"));
	assert_true(is_connected(1, 0) && is_connected(0, 1));
	assert_int_equal(nodes[1].ups, 1);
	stop_node(0);
	WAIT_FOR(nodes[1].downs == 1);
	stranger_call(&s, 1, "1 1234abcd5678ef00 1 2 1 1 l");
	stranger_send(&s, "\x05\0\0\0hello", 9);
	WAIT_FOR(nodes[1].ups == 2 && nodes[1].incarnation == 2);
	stranger_end(&s, true);
}

static void test_malformed_messages(void **state)
{
	static const struct
	{
		const char *data;
		size_t		len;
	}			cases[] = {
		{"\x05\0\0\0hell", 8},			/* too short */
		{"\x05\0\0", 3},				/* not even a length */
		{"\xff\xff\xff\x7f" "a", 5},	/* enormous */
	};

	(void) state;
	start_node(1);
	knows(1, 0);
	for (uint32_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
	{
		Stranger	s;

		stranger_call(&s, 1, "1 1234abcd5678ef00 1 1 1 1 l");
		stranger_send(&s, cases[i].data, cases[i].len);
		stranger_end(&s, false);
		WAIT_FOR(nodes[1].ups == i + 1 && nodes[1].downs == i + 1);
	}
	assert_int_equal(nodes[1].frames, 0);
	start_node(0);
	knows(0, 1);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

/* ---- a line between two nodes: slow, dead, or with a name at its end that comes late ---- */

static struct Line
{
	uint16_t	port;
	uint16_t	to;
	pthread_t	thread;
	atomic_int	bytes_per_ms;	/* of what the dialler sends; 0: nothing passes any more, either way */
	atomic_bool end;
}			line;

static int line_listen(uint16_t port)
{
	struct sockaddr_in sin = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = htons(port)};
	int			fd = socket(AF_INET, SOCK_STREAM, 0);
	int			one = 1;

	setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
	if (fd < 0 || bind(fd, (struct sockaddr *) &sin, sizeof sin) != 0 || listen(fd, 8) != 0)
		abort();
	return fd;
}

static int line_connect(uint16_t port)
{
	struct sockaddr_in sin = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = htons(port)};
	int			fd = socket(AF_INET, SOCK_STREAM, 0);

	if (fd < 0 || connect(fd, (struct sockaddr *) &sin, sizeof sin) != 0)
		abort();
	return fd;
}

static bool line_pass(int from, int to, size_t most)
{
	static char buffer[65536];
	ssize_t		n = recv(from, buffer, most < sizeof buffer ? most : sizeof buffer, MSG_DONTWAIT);

	if (n < 0 && errno == EAGAIN)
		return true;
	for (ssize_t at = 0; n > 0 && at < n;)
	{
		ssize_t		sent = send(to, buffer + at, (size_t) (n - at), MSG_NOSIGNAL);

		if (sent <= 0)
			return false;
		at += sent;
	}
	return n > 0;
}

/* One connection at a time, a little each millisecond. */
static void *line_main(void *arg)
{
	int			listener = line_listen(line.port);

	while (!atomic_load(&line.end))
	{
		struct pollfd p = {.fd = listener, .events = POLLIN};
		int			dialler;
		int			called;
		bool		open = true;

		if (poll(&p, 1, 10) <= 0)
			continue;
		dialler = accept(listener, NULL, NULL);
		called = line_connect(line.to);
		while (open && !atomic_load(&line.end))
		{
			int			rate = atomic_load(&line.bytes_per_ms);

			usleep(1000);
			if (rate > 0)
				open = line_pass(dialler, called, (size_t) rate) && line_pass(called, dialler, SIZE_MAX);
			/* a new connection: the old one is given up, and what it still holds would only be in the way */
			if (poll(&p, 1, 0) > 0)
				break;
		}
		close(dialler);
		close(called);
	}
	close(listener);
	return arg;
}

/* Node 0 calls node 1 by a line. */
static void start_pair_by_line(int bytes_per_ms, uint32_t keepalive_ms)
{
	char		address[64];

	line.port = free_port();
	line.to = ports[1];
	atomic_store(&line.bytes_per_ms, bytes_per_ms);
	atomic_store(&line.end, false);
	assert_int_equal(pthread_create(&line.thread, NULL, line_main, NULL), 0);
	nodes[0].config.keepalive_ms = nodes[1].config.keepalive_ms = keepalive_ms;
	start_node(0);
	start_node(1);
	knows(1, 0);
	snprintf(address, sizeof address, "127.0.0.1:%u", line.port);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, address), ND_OK);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

static void end_line(void)
{
	atomic_store(&line.end, true);
	pthread_join(line.thread, NULL);
}

/* Seconds of data in the queue are no silence. */
static void test_slow_line(void **state)
{
	(void) state;
	start_pair_by_line(1000, 500);
	for (uint64_t i = 0; i < 120; i++)
		assert_int_equal(send_number(0, 1, i, 32 << 10), ND_OK);	/* four seconds of it */
	WAIT_FOR(nodes[1].frames == 120);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	assert_int_equal(nodes[1].out_of_order, 0);
	end_line();
}

/* One frame that takes longer than a peer may be silent gets through in the end, for whoever is there at once again is given more time. */
static void test_long_frame(void **state)
{
	(void) state;
	start_pair_by_line(1000, 250);
	for (uint64_t i = 0; nodes[1].frames == 0; i++)
	{
		uint32_t	downs = nodes[0].downs;

		assert_true(i < 10);
		if (is_connected(0, 1))
			(void) send_number(0, 1, i, 2 << 20);
		WAIT_FOR(nodes[1].frames > 0 || (nodes[0].downs > downs && is_connected(0, 1)));
	}
	end_line();
}

static void test_dead_line(void **state)
{
	int64_t		began;

	(void) state;
	start_pair_by_line(1000, 250);
	began = now_ms();
	atomic_store(&line.bytes_per_ms, 0);
	WAIT_FOR(nodes[0].downs == 1 && nodes[1].downs == 1);
	print_message("noticed after %d ms\n", (int) (now_ms() - began));
	atomic_store(&line.bytes_per_ms, 1000);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
	end_line();
}

#define HOSTS "/tmp/nodedb-hosts"

/* Names of this process alone, from a file of ours: no name server is asked. False: that needs root. */
static bool own_names(void)
{
	FILE	   *file = fopen(HOSTS ".switch", "w");

	fputs("hosts: files\n", file);
	fclose(file);
	file = fopen(HOSTS, "w");
	fclose(file);
	return unshare(CLONE_NEWNS) == 0 && mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0 &&
		mount(HOSTS, "/etc/hosts", NULL, MS_BIND, NULL) == 0 && mount(HOSTS ".switch", "/etc/nsswitch.conf", NULL, MS_BIND, NULL) == 0;
}

static bool has_own_names;

/* As when a container comes back: its name is there again, and it is called within seconds. */
static void test_late_name(void **state)
{
	char		address[64];
	FILE	   *file;
	int64_t		began;

	(void) state;
	if (!has_own_names)
		skip();
	assert_int_equal(truncate(HOSTS, 0), 0);
	start_node(0);
	start_node(1);
	knows(1, 0);
	snprintf(address, sizeof address, "nodedb-late.invalid:%u", ports[1]);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, address), ND_OK);
	/* gRPC alone would ask for the name after 1, 2.6, 5 s and so on by now. */
	for (began = now_ms(); now_ms() - began < 6000;)
		step(began + 6000);
	assert_int_equal(nodes[0].ups, 0);
	file = fopen(HOSTS, "w");
	fputs("127.0.0.1 nodedb-late.invalid\n", file);
	fclose(file);
	began = now_ms();
	WAIT_FOR(is_connected(0, 1));
	print_message("connected %d ms after the name came\n", (int) (now_ms() - began));
	assert_true(now_ms() - began < 4000);
}

/* gRPC would take this address for a URI that names a socket file. */
static void test_host_named_unix(void **state)
{
	char		address[64];
	FILE	   *file;

	(void) state;
	if (!has_own_names)
		skip();
	file = fopen(HOSTS, "w");
	fputs("127.0.0.1 unix\n", file);
	fclose(file);
	start_node(0);
	start_node(1);
	knows(1, 0);
	snprintf(address, sizeof address, "unix:%u", ports[1]);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, address), ND_OK);
	WAIT_FOR(uses_grpc(0, 1));
}

/* ---- garbage on the port ---- */

static int raw_connect(unsigned to)
{
	struct sockaddr_in sin = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = htons(ports[to])};
	int			fd = socket(AF_INET, SOCK_STREAM, 0);

	assert_true(fd >= 0);
	assert_int_equal(connect(fd, (struct sockaddr *) &sin, sizeof sin), 0);
	return fd;
}

static void raw_send(int fd, const void *data, size_t len)
{
	/* The other side may close at the first byte: whatever became of it is fine. */
	if (send(fd, data, len, MSG_NOSIGNAL) < 0)
		return;
}

static void test_garbage(void **state)
{
	static const char http1[] = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
	static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
	int			fds[60];
	uint64_t	seed = 88172645463325252u;
	uint64_t	sent = 0;

	(void) state;
	start_pair();
	for (unsigned i = 0; i < 60; i++)
	{
		uint8_t		noise[1000];

		for (unsigned j = 0; j < sizeof noise; j++)
		{
			seed ^= seed << 13;
			seed ^= seed >> 7;
			seed ^= seed << 17;
			noise[j] = (uint8_t) seed;
		}
		fds[i] = raw_connect(i % 2);
		switch (i / 2 % 5)
		{
			case 0:
				raw_send(fds[i], noise, sizeof noise);
				break;
			case 1:
				raw_send(fds[i], http1, sizeof http1 - 1);
				break;
			case 2:				/* half-open: never says a word */
				break;
			case 3:				/* half a preface */
				raw_send(fds[i], preface, 10);
				break;
			case 4:				/* a preface, and noise for frames */
				raw_send(fds[i], preface, sizeof preface - 1);
				raw_send(fds[i], noise, sizeof noise);
				break;
		}
		for (unsigned j = 0; j < 20; j++)
			assert_int_equal(send_number(0, 1, sent++, 100), ND_OK);
		if (i % 3 == 0)
			close(fds[i]);
	}
	WAIT_FOR(nodes[1].frames == sent);
	assert_int_equal(nodes[1].out_of_order, 0);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 2);
	/* Destroy with the half-open ones still there. */
	stop_node(0);
	stop_node(1);
	for (unsigned i = 0; i < 60; i++)
		if (i % 3 != 0)
			close(fds[i]);
}

/* ---- requests ---- */

static NdStatus ask(unsigned from, unsigned to, const char *text, uint32_t timeout_ms)
{
	return nodes[from].t->ops->request(nodes[from].t, nodes[to].address, 77, (const uint8_t *) text, strlen(text), timeout_ms);
}

static void test_request(void **state)
{
	uint8_t    *large = calloc(1, (1u << 20) + 1);

	(void) state;
	/* Who asks is no member, listens nowhere and knows no cluster. */
	nodes[0].config.self = 0;
	nodes[0].config.cluster_id = 0;
	nodes[0].config.listen = NULL;
	start_node(0);
	start_node(1);
	assert_int_equal(nodes[0].t->ops->set_peer(nodes[0].t, 2, nodes[1].address), ND_INVALID);
	assert_int_equal(ask(0, 1, "may I join?", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[1].requests == 1);
	assert_int_equal(nodes[1].request_len, 11);
	assert_int_equal(nodes[0].answers, 0);
	assert_int_equal(nodes[1].t->ops->answer(nodes[1].t, nodes[1].request_id + 1, large, 3), ND_NOTFOUND);
	assert_int_equal(nodes[1].t->ops->answer(nodes[1].t, nodes[1].request_id, (const uint8_t *) "yes", 3), ND_OK);
	assert_int_equal(nodes[1].t->ops->answer(nodes[1].t, nodes[1].request_id, (const uint8_t *) "yes", 3), ND_NOTFOUND);
	WAIT_FOR(nodes[0].answers == 1);
	assert_true(nodes[0].answer_ok);
	assert_string_equal(nodes[0].answer, "yes");

	/* The largest, one more, and an empty one. */
	nodes[1].echo = true;
	assert_int_equal(nodes[0].t->ops->request(nodes[0].t, nodes[1].address, 1, large, (1u << 20) + 1, PATIENCE_MS), ND_TOOBIG);
	assert_int_equal(nodes[0].t->ops->request(nodes[0].t, nodes[1].address, 1, large, 1u << 20, PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[0].answers == 2);
	assert_true(nodes[0].answer_ok);
	assert_int_equal(nodes[1].request_len, 1u << 20);
	assert_int_equal(ask(0, 1, "", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[0].answers == 3);
	assert_true(nodes[0].answer_ok);
	free(large);
}

static void test_request_bounds(void **state)
{
	(void) state;
	start_node(0);
	start_node(1);
	nodes[1].echo = true;
	/* No more than 64 at a time; all are answered. */
	for (unsigned i = 0; i < 64; i++)
		assert_int_equal(ask(0, 1, "x", PATIENCE_MS), ND_OK);
	assert_int_equal(ask(0, 1, "x", PATIENCE_MS), ND_BUSY);
	WAIT_FOR(nodes[0].answers == 64);
	assert_true(nodes[0].answer_ok);
	assert_int_equal(ask(0, 1, "x", 0), ND_INVALID);
}

static void test_request_fails(void **state)
{
	(void) state;
	start_node(0);
	/* Nobody there. */
	assert_int_equal(ask(0, 1, "hello?", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[0].answers == 1);
	assert_false(nodes[0].answer_ok);

	/* Somebody there who does not answer in time; answering later is harmless, and then it is no open request any more. */
	start_node(1);
	assert_int_equal(ask(0, 1, "hello?", 300), ND_OK);
	WAIT_FOR(nodes[0].answers == 2 && nodes[1].requests == 1);
	assert_false(nodes[0].answer_ok);
	for (int64_t deadline = now_ms() + PATIENCE_MS;;)
	{
		NdStatus	status = nodes[1].t->ops->answer(nodes[1].t, nodes[1].request_id, (const uint8_t *) "late", 4);

		if (status == ND_NOTFOUND)
			break;
		assert_int_equal(status, ND_OK);
		assert_true(now_ms() < deadline);
	}
	/* Another cluster. */
	nodes[2].config.cluster_id++;
	start_node(2);
	assert_int_equal(ask(2, 1, "hello?", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[2].answers == 1);
	assert_false(nodes[2].answer_ok);
	WAIT_FOR(nodes[1].refusals == 1 && nodes[2].refusals == 1);
	assert_non_null(strstr(nodes[2].refusal, "another cluster"));
	assert_int_equal(nodes[1].requests, 1);

	/* Both ends go down in the middle of one. */
	assert_int_equal(ask(0, 1, "hello?", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[1].requests == 2);
	stop_node(1);
	WAIT_FOR(nodes[0].answers == 3);
	assert_false(nodes[0].answer_ok);
	start_node(1);
	assert_int_equal(ask(0, 1, "hello?", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[1].requests == 3);
	stop_node(0);
}

/* ---- TLS ---- */

static char tls_dir[] = "/tmp/nodedb-tls-XXXXXX";

static void make_certificate(const char *name, const char *ca, const char *cn)
{
	char		command[1024];

	snprintf(command, sizeof command,
			 "cd %s && openssl req -newkey rsa:2048 -nodes -keyout %s.key -out %s.csr -subj /CN=%s 2>/dev/null && "
			 "openssl x509 -req -in %s.csr -CA %s.crt -CAkey %s.key -CAcreateserial -days 30 -out %s.crt 2>/dev/null",
			 tls_dir, name, name, cn, name, ca, ca, name);
	assert_int_equal(system(command), 0);
}

static void make_named_certificate(const char *name, const char *alternative_name)
{
	char		command[512];

	snprintf(command, sizeof command, "cd %s && echo subjectAltName=%s > names && cp mailserver.key %s.key && "
			 "openssl x509 -req -in mailserver.csr -CA ca.crt -CAkey ca.key -days 30 -extfile names -out %s.crt 2>/dev/null",
			 tls_dir, alternative_name, name, name);
	assert_int_equal(system(command), 0);
}

static void make_ca(const char *name)
{
	char		command[512];

	snprintf(command, sizeof command,
			 "cd %s && openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout %s.key -out %s.crt -subj /CN=%s 2>/dev/null", tls_dir, name,
			 name, name);
	assert_int_equal(system(command), 0);
}

static int tls_group_setup(void **state)
{
	char		command[512];

	(void) state;
	if (mkdtemp(tls_dir) == NULL)
		return -1;
	make_ca("ca");
	make_ca("otherca");
	make_certificate("good", "ca", "nodedb");
	make_certificate("mailserver", "ca", "mailserver");
	make_certificate("foreign", "otherca", "nodedb");
	make_certificate("webserver", "ca", "nodedb");
	make_named_certificate("uri", "URI:nodedb");
	make_named_certificate("capitals", "DNS:NodeDB");
	make_named_certificate("host", "IP:127.0.0.1");
	snprintf(command, sizeof command, "cd %s && echo subjectAltName=DNS:www.example.com > names && "
			 "openssl x509 -req -in webserver.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -extfile names -out webserver.crt 2>/dev/null", tls_dir);
	return system(command);
}

static int tls_group_teardown(void **state)
{
	char		command[128];

	(void) state;
	unlink(HOSTS);
	unlink(HOSTS ".switch");
	snprintf(command, sizeof command, "rm -rf %s", tls_dir);
	return system(command);
}

static void use_certificate(unsigned i, const char *name, const char *ca)
{
	static char paths[NODES_MAX][3][128];

	snprintf(paths[i][0], sizeof paths[i][0], "%s/%s.crt", tls_dir, name);
	snprintf(paths[i][1], sizeof paths[i][1], "%s/%s.key", tls_dir, name);
	snprintf(paths[i][2], sizeof paths[i][2], "%s/%s.crt", tls_dir, ca);
	nodes[i].config.tls_cert_file = paths[i][0];
	nodes[i].config.tls_key_file = paths[i][1];
	nodes[i].config.tls_ca_file = paths[i][2];
}

static void test_tls(void **state)
{
	(void) state;
	use_certificate(0, "good", "ca");
	use_certificate(1, "good", "ca");
	start_pair();
	for (uint64_t i = 0; i < 1000; i++)
		assert_int_equal(send_number(0, 1, i, 1000), ND_OK);
	WAIT_FOR(nodes[1].frames == 1000);
	assert_int_equal(nodes[1].out_of_order, 0);
	nodes[1].echo = true;
	assert_int_equal(ask(0, 1, "hello", PATIENCE_MS), ND_OK);
	WAIT_FOR(nodes[0].answers == 1 && nodes[0].answer_ok);
}

/*
 * Node 1 is well. Who has no certificate of its CA with the right name gets no stream and no answer, whether it calls (node 1's id is higher
 * than 1 and lower than 3) or is called. The request shows the end of an attempt: it fails, where a stream would be tried for ever.
 */
static void tls_outsider(const char *certificate, const char *ca)
{
	reset_nodes();
	use_certificate(1, "good", "ca");
	start_node(1);
	for (unsigned i = 0; i < 3; i += 2)
	{
		if (certificate != NULL)
			use_certificate(i, certificate, ca);
		start_node(i);
		knows(i, 1);
		knows(1, i);
		assert_int_equal(ask(i, 1, "hello", PATIENCE_MS), ND_OK);
		WAIT_FOR(nodes[i].answers == 1);
		assert_false(nodes[i].answer_ok);
		assert_int_equal(ask(1, i, "hello", PATIENCE_MS), ND_OK);
		WAIT_FOR(nodes[1].answers == 1);
		assert_false(nodes[1].answer_ok);
		nodes[1].answers = 0;
		assert_int_equal(nodes[i].requests, 0);
	}
	assert_int_equal(nodes[1].requests, 0);
	assert_int_equal(nodes[0].ups + nodes[1].ups + nodes[2].ups, 0);
	for (unsigned i = 0; i < 3; i++)
		stop_node(i);
}

static void test_tls_outsiders(void **state)
{
	(void) state;
	tls_outsider(NULL, NULL);
	tls_outsider("foreign", "otherca");
	tls_outsider("foreign", "ca");
	tls_outsider("mailserver", "ca");
	tls_outsider("webserver", "ca");	/* for other names, whatever its common name says */
	tls_outsider("uri", "ca");
}

static void put_live(const char *name, const char *ca)
{
	char		command[512];

	snprintf(command, sizeof command, "cd %s && cp %s.crt live.crt && cp %s.key live.key && cp %s.crt liveca.crt", tls_dir, name, name, ca);
	assert_int_equal(system(command), 0);
}

/* New files, even of another authority, take nobody's connection, and every new one uses them, whoever dials. */
static void test_tls_renewed(void **state)
{
	char		path[256];

	(void) state;
	put_live("good", "ca");
	use_certificate(0, "live", "liveca");
	use_certificate(1, "live", "liveca");
	start_pair();
	put_live("foreign", "otherca");
	for (unsigned again = 0; again < 2; again++)
	{
		uint32_t	downs = nodes[1 - again].downs;

		assert_int_equal(send_number(0, 1, nodes[1].next_number, 100), ND_OK);
		WAIT_FOR(nodes[1].frames == again + 1);
		stop_node(again);
		WAIT_FOR(nodes[1 - again].downs == downs + 1);
		start_node(again);
		knows(again, 1 - again);
		WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
	}
	/* What is no use, as while it is being written, leaves all as it is. */
	put_live("good", "otherca");
	snprintf(path, sizeof path, "%s/live.key", tls_dir);
	assert_int_equal(truncate(path, 100), 0);
	stop_node(1);
	put_live("foreign", "otherca");
	start_node(1);
	knows(1, 0);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

static void test_tls_files(void **state)
{
	TransportCallbacks callbacks = {.ctx = &nodes[0]};
	char		error[256] = "";
	Transport  *t;

	(void) state;
	use_certificate(0, "good", "ca");
	nodes[0].config.tls_key_file = NULL;
	assert_int_equal(transport_tcp_create(&nodes[0].config, &callbacks, &t, error, sizeof error), ND_INVALID);
	assert_non_null(strstr(error, "all three files"));
	use_certificate(0, "nosuch", "ca");
	assert_int_equal(transport_tcp_create(&nodes[0].config, &callbacks, &t, error, sizeof error), ND_INVALID);
	assert_non_null(strstr(error, "nosuch.crt\": No such file"));
	nodes[0].config.tls_cert_file = "/proc/self/status";
	assert_int_equal(transport_tcp_create(&nodes[0].config, &callbacks, &t, error, sizeof error), ND_INVALID);
	assert_non_null(strstr(error, "is not a PEM file"));
}

/* ---- strangers at the TCP transport ---- */

/* What comes back on a raw connection until it ends, or the given number of bytes. */
static size_t raw_answer(int fd, uint8_t *answer, size_t most)
{
	int64_t		deadline = now_ms() + PATIENCE_MS;
	size_t		len = 0;

	while (len < most)
	{
		ssize_t		n = recv(fd, answer + len, most - len, MSG_DONTWAIT);

		if (n == 0 || (n < 0 && errno != EAGAIN))
			break;
		len += n > 0 ? (size_t) n : 0;
		assert_true(n > 0 || step(deadline));
	}
	return len;
}

#define PREAMBLE "NDBT\1\0\0\0"

static void test_tcp_strangers(void **state)
{
	static const struct
	{
		const char *greeting;	/* behind the preamble; its length is put before it */
		const char *why;
	}			cases[] = {
		{"", "missing or malformed"},
		{"Rubbish", "missing or malformed"},
		{"H1 1234abcd5678ef00 1 1 1 1 lx", "missing or malformed"},
		{"H1 1234abcd5678ef01 1 1 1 1 l", "another cluster"},
		{"H1 1234abcd5678ef00 1 1 2 9 l", "no common wire version"},
		{"H1 1234abcd5678ef00 1 1 1 1 b", "byte orders"},
		{"H1 1234abcd5678ef00 2 1 1 1 l", "both servers claim to be node"},
		{"H1 1234abcd5678ef00 3 1 1 1 l", "has the lower ID"},
		{"H1 1234abcd5678ef00 9 1 1 1 l", "is not known as a member"},
	};
	uint8_t		answer[1000];

	(void) state;
	start_node(1);
	knows(1, 0);
	knows(1, 2);
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
	{
		uint32_t	len = (uint32_t) strlen(cases[i].greeting);
		int			fd = raw_connect(1);
		size_t		got;

		raw_send(fd, PREAMBLE, 8);
		assert_int_equal(raw_answer(fd, answer, 8), 8);
		assert_memory_equal(answer, PREAMBLE, 8);
		raw_send(fd, &len, 4);
		raw_send(fd, cases[i].greeting, len);
		got = raw_answer(fd, answer, sizeof answer - 1);
		answer[got] = '\0';
		if (got < 5 || strstr((char *) answer + 5, cases[i].why) == NULL)
			fail_msg("\"%s\" got \"%s\"", cases[i].greeting, got < 5 ? "" : (char *) answer + 4);
		close(fd);
	}
	assert_int_equal(nodes[1].ups, 0);
	assert_int_equal(nodes[1].unknown, 1);
}

/* Greeted, but then: a frame before the word that accepts, an enormous one, one that never ends. Nobody else notices. */
static void test_tcp_malformed(void **state)
{
	static const char hello[] = "H1 1234abcd5678ef00 1 1 1 1 l";
	static const struct
	{
		const char *data;
		size_t		len;
		uint32_t	ups;
	}			cases[] = {
		{"\1\0\0\0x", 5, 0},
		{"\xff\xff\xff\xff\1\0\0\x7f", 8, 1},
		{"\xff\xff\xff\xff\xff\xff\xff\0", 8, 2},
	};
	uint32_t	len = sizeof hello - 1;
	uint8_t		answer[1000];

	(void) state;
	start_node(1);
	knows(1, 0);
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
	{
		int			fd = raw_connect(1);

		raw_send(fd, PREAMBLE, 8);
		raw_send(fd, &len, 4);
		raw_send(fd, hello, len);
		assert_int_equal(raw_answer(fd, answer, 8 + 4 + len), 8 + 4 + len);
		raw_send(fd, cases[i].data, cases[i].len);
		if (i == 2)
			shutdown(fd, SHUT_WR);
		raw_answer(fd, answer, sizeof answer);
		close(fd);
		WAIT_FOR(nodes[1].ups == cases[i].ups && nodes[1].downs == cases[i].ups);
	}
	assert_int_equal(nodes[1].frames, 0);
	start_node(0);
	knows(0, 1);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
}

/* One side has TLS: both say so. */
static void test_tcp_one_side_tls(void **state)
{
	(void) state;
	use_certificate(0, "good", "ca");
	start_node(0);
	start_node(1);
	knows(0, 1);
	knows(1, 0);
	WAIT_FOR(nodes[0].refusals > 0 && nodes[1].refusals > 0);
	assert_non_null(strstr(nodes[0].refusal, "does not use TLS"));
	assert_non_null(strstr(nodes[1].refusal, "uses TLS"));
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
}

/* What was sent right before a node is removed still arrives. */
static void test_last_words(void **state)
{
	(void) state;
	start_pair();
	for (uint64_t i = 0; i < 10; i++)
		assert_int_equal(send_number(1, 0, i, 100), ND_OK);
	assert_int_equal(nodes[1].t->ops->remove_peer(nodes[1].t, 1), ND_OK);
	WAIT_FOR(nodes[0].downs == 1);
	assert_int_equal(nodes[0].frames, 10);
	assert_int_equal(nodes[0].out_of_order, 0);
}

/* Each side turns gRPC off and on again, while the other side stays. */
static void test_switched(void **state)
{
	(void) state;
	start_pair();
	for (unsigned round = 0; round < 4; round++)
	{
		unsigned	changed = round / 2;

		stop_node(changed);
		WAIT_FOR(!is_connected(1 - changed, changed));
		nodes[changed].config.grpc = round % 2;
		start_node(changed);
		knows(changed, 1 - changed);
		WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));
		assert_int_equal(uses_grpc(0, 1) + uses_grpc(1, 0), 2 * (round % 2));
		assert_int_equal(send_number(0, 1, round, 100), ND_OK);
		assert_int_equal(send_number(1, 0, round, 100), ND_OK);
		WAIT_FOR(nodes[0].frames == round + 1 && nodes[1].frames == round + 1);
	}
}

/* ---- gRPC's contracts ---- */

static void test_missing_library(void **state)
{
	TransportCallbacks callbacks = {.ctx = &nodes[0]};
	char		error[512] = "";
	uint8_t		answer[8];
	int			fd;

	(void) state;
	nodes[0].config.grpc_library = "missing_grpc.so";
	assert_int_equal(transport_tcp_create(&nodes[0].config, &callbacks, &nodes[0].t, error, sizeof error), ND_INVALID);
	assert_non_null(strstr(error, "could not load the gRPC transport"));
	assert_non_null(strstr(error, "missing_grpc.so: cannot open"));
	/* A node that does not ask for gRPC starts, and names the cause when an old release calls. */
	nodes[0].config.grpc = false;
	start_node(0);
	fd = raw_connect(0);
	raw_send(fd, "PRI * HT", 8);
	assert_int_equal(raw_answer(fd, answer, sizeof answer), 0);
	close(fd);
	assert_non_null(strstr(nodes[0].refusal, "missing_grpc.so: cannot open"));
}

/* gRPC is neither shut down nor configured through the environment. */
static void test_process_state(void **state)
{
	(void) state;
	unsetenv("GRPC_POLL_STRATEGY");
	unsetenv("GRPC_EXPERIMENTS");
	start_pair();
	stop_node(0);
	stop_node(1);
	assert_true(grpc_is_initialized());
	assert_null(getenv("GRPC_POLL_STRATEGY"));
	assert_null(getenv("GRPC_EXPERIMENTS"));
}

#define DATA(length, flags, stream) "\0\0" length "\0" flags "\0\0\0" stream

static void test_http2_sizes(void **state)
{
#define CASE(bytes, is_stream, messages) {bytes, sizeof bytes - 1, is_stream, messages}
	static const struct
	{
		const char *data;
		size_t		len;
		bool		is_stream;
		int			messages;	/* -1: refused */
	}			cases[] = {
		CASE(DATA("\x0c", "\0", "\1") "\0\0\0\0\2ab" "\0\0\0\0\0", true, 2),
		CASE(DATA("\x0c", "\0", "\1") "\0\0\0\0\2ab" "\0\0\0\0\0", false, -1),
		/* a prefix in two frames, with a frame of another type between them */
		CASE(DATA("\2", "\0", "\1") "\0\0" "\0\0\1\6\0\0\0\0\0\xff" DATA("\4", "\0", "\1") "\0\0\1a", false, 1),
		CASE(DATA("\5", "\0", "\1") "\0\0\0\1\0", true, 0),	/* the limit */
		CASE(DATA("\5", "\0", "\1") "\0\0\0\1\1", true, -1),
		CASE(DATA("\5", "\0", "\1") "\0\1\0\0\0", true, -1),
		CASE(DATA("\5", "\0", "\1") "\1\0\0\0\0", true, -1),	/* compressed */
		CASE(DATA("\5", "\x08", "\1"), true, -1),	/* padded */
		CASE(DATA("\5", "\0", "\1") "\0\0\0\0\1" DATA("\1", "\0", "\3"), true, -1),	/* interleaved */
		CASE("\0\0\1\x09\0\0\0\0\1", true, -1),	/* continued headers */
		CASE("\0\x40\1\1\0\0\0\0\1", true, -1),	/* long headers */
	};

	(void) state;
	for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
		for (size_t cut = 0; cut < cases[i].len; cut++)
		{
			const uint8_t *data = (const uint8_t *) cases[i].data;
			Http2Scanner s = http2_scanner(true);
			bool		good = http2_scan(&s, data, cut, 256, cases[i].is_stream) &&
				http2_scan(&s, data + cut, cases[i].len - cut, 256, cases[i].is_stream);

			assert_int_equal(good ? (int) s.messages : -1, cases[i].messages);
		}
}

/* The announcement of a 128 MB request is enough for its refusal. */
static void test_size_is_checked_first(void **state)
{
	static const char start[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" "\0\0\0\4\0\0\0\0\0" DATA("\5", "\0", "\1") "\0\x08\0\0\0";
	int			fd;

	(void) state;
	start_node(1);
	fd = raw_connect(1);
	raw_send(fd, start, sizeof start - 1);
	WAIT_FOR(strstr(nodes[1].refusal, "too long") != NULL);
	close(fd);
}

/* ---- old releases, whose gRPC has its own sockets and TLS ---- */

static const char *pem_of(const char *name, const char *suffix)
{
	static char texts[3][8192];
	static unsigned next;
	char	   *text = texts[next++ % 3];
	FILE	   *file;

	snprintf(text, sizeof texts[0], "%s/%s.%s", tls_dir, name, suffix);
	file = fopen(text, "r");
	assert_non_null(file);
	text[fread(text, 1, sizeof texts[0] - 1, file)] = '\0';
	fclose(file);
	return text;
}

/* The names in a caller's certificate are checked as on any other connection. */
static void test_old_callers_with_certificates(void **state)
{
	static const char *const names[] = {"good", "capitals", "host", "uri", "foreign"};

	(void) state;
	use_certificate(1, "good", "ca");
	start_node(1);
	knows(1, 0);
	for (uint32_t i = 0; i < 5; i++)
	{
		grpc_ssl_pem_key_cert_pair pair = {pem_of(names[i], "key"), pem_of(names[i], "crt")};
		Stranger	s;

		stranger_open(&s, 1, "1 1234abcd5678ef00 1 1 1 1 l",
					  grpc_ssl_credentials_create(pem_of("ca", "crt"), &pair, NULL, NULL));
		if (i < 3)
		{
			stranger_send(&s, "\x05\0\0\0hello", 9);
			WAIT_FOR(nodes[1].frames == i + 1);
		}
		else
			WAIT_FOR(strstr(nodes[1].refusal, i == 3 ? "issued neither for" : "not accepted") != NULL);
		stranger_end(&s, true);
	}
	assert_int_equal(nodes[1].ups, 3);
}

/* Node 1 as a gRPC server that answers each call's greeting, and each request with "yes". It sends no signs of life. */
static struct
{
	grpc_completion_queue *cq;
	grpc_server *server;
	grpc_call  *calls[4];
	unsigned	n_calls;
	grpc_call_details details;
	grpc_metadata_array metadata;
}			old;

static void old_accept(void)
{
	grpc_call_details_init(&old.details);
	grpc_metadata_array_init(&old.metadata);
	assert_in_range(old.n_calls, 0, 3);
	grpc_server_request_call(old.server, &old.calls[old.n_calls], &old.details, &old.metadata, old.cq, old.cq, &old);
}

static void old_step(void)
{
	grpc_event	e = stranger_step(old.cq);
	grpc_metadata md = {.key = grpc_slice_from_static_string("nodedb-hello"), .value = grpc_slice_from_static_string("1 1234abcd5678ef00 2 1 1 1 l")};
	grpc_slice	yes = grpc_slice_from_static_string("yes");
	grpc_op		ops[3] = {{.op = GRPC_OP_SEND_INITIAL_METADATA}, {.op = GRPC_OP_SEND_MESSAGE}, {.op = GRPC_OP_SEND_STATUS_FROM_SERVER}};
	bool		request;

	if (e.type != GRPC_OP_COMPLETE || e.tag != &old)
		return;
	request = grpc_slice_str_cmp(old.details.method, "/nodedb.Transport/Request") == 0;
	ops[0].data.send_initial_metadata.count = !request;
	ops[0].data.send_initial_metadata.metadata = &md;
	ops[1].data.send_message.send_message = grpc_raw_byte_buffer_create(&yes, 1);
	assert_int_equal(grpc_call_start_batch(old.calls[old.n_calls++], ops, request ? 3 : 1, NULL, NULL), GRPC_CALL_OK);
	grpc_byte_buffer_destroy(ops[1].data.send_message.send_message);
	old_accept();
}

#define OLD_WAIT_FOR(condition) \
	for (int64_t deadline_ = now_ms() + PATIENCE_MS; !(condition); old_step()) \
		assert_true(now_ms() < deadline_)

static void call_old_node(grpc_server_credentials *credentials)
{
	int64_t		began;

	memset(&old, 0, sizeof old);
	old.cq = grpc_completion_queue_create_for_next(NULL);
	old.server = grpc_server_create(NULL, NULL);
	grpc_server_register_completion_queue(old.server, old.cq, NULL);
	assert_int_equal(grpc_server_add_http2_port(old.server, nodes[1].address, credentials), ports[1]);
	grpc_server_credentials_release(credentials);
	grpc_server_start(old.server);
	old_accept();
	start_node(0);
	for (uint32_t i = 1; i <= 2; i++)
	{
		assert_int_equal(ask(0, 1, "hello", PATIENCE_MS), ND_OK);
		OLD_WAIT_FOR(nodes[0].answers == i);
		assert_string_equal(nodes[0].answer, "yes");
	}
	knows(0, 1);
	OLD_WAIT_FOR(uses_grpc(0, 1));
	began = now_ms();
	OLD_WAIT_FOR(nodes[0].config.tls_ca_file != NULL || now_ms() - began > 2500);
	assert_int_equal(nodes[0].downs, 0);
	for (unsigned i = 0; i < old.n_calls; i++)
		grpc_call_unref(old.calls[i]);
	grpc_server_shutdown_and_notify(old.server, old.cq, &old.server);
	grpc_server_cancel_all_calls(old.server);
	while (stranger_step(old.cq).tag != &old.server)
		;
	grpc_server_destroy(old.server);
	/* The node is upgraded. */
	start_node(1);
	knows(1, 0);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0) && !uses_grpc(0, 1));
}

static void test_old_listener(void **state)
{
	(void) state;
	call_old_node(grpc_insecure_server_credentials_create());
}

static void test_old_listener_with_certificates(void **state)
{
	grpc_ssl_pem_key_cert_pair pair = {pem_of("good", "key"), pem_of("good", "crt")};

	(void) state;
	use_certificate(0, "good", "ca");
	use_certificate(1, "good", "ca");
	call_old_node(grpc_ssl_server_credentials_create(pem_of("ca", "crt"), &pair, 1, 1, NULL));
}

/* ---- revoked certificates ---- */

/* Write the CA file "crlca", whose revocation list names the certificate "revoked". */
static void make_revocation_list(void)
{
	char		command[1024];

	make_certificate("revoked", "ca", "nodedb");
	snprintf(command, sizeof command,
			 "cd %s && : > index && printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\ndefault_md=sha256\\ndefault_crl_days=1\\n' > ca.conf && "
			 "openssl ca -config ca.conf -keyfile ca.key -cert ca.crt -revoke revoked.crt 2>/dev/null && cp ca.crt crlca.crt && "
			 "openssl ca -config ca.conf -keyfile ca.key -cert ca.crt -gencrl 2>/dev/null >> crlca.crt && head -n -3 crlca.crt > cutca.crt", tls_dir);
	assert_int_equal(system(command), 0);
}

/* Node 1 has the list. It refuses the revoked certificate in both directions, and accepts another one of the same authority. */
static void test_tls_revoked(void **state)
{
	TransportCallbacks callbacks = {.ctx = &nodes[3]};
	char		error[256] = "";

	(void) state;
	make_revocation_list();
	use_certificate(1, "good", "crlca");
	start_node(1);
	nodes[1].echo = true;
	for (unsigned i = 0; i < 3; i += 2)
	{
		use_certificate(i, "revoked", "ca");
		start_node(i);
		knows(i, 1);
		knows(1, i);
		assert_int_equal(ask(i, 1, "hello", PATIENCE_MS), ND_OK);
		assert_int_equal(ask(1, i, "hello", PATIENCE_MS), ND_OK);
		WAIT_FOR(nodes[i].answers == 1 && nodes[1].answers == 1 + i / 2);
		assert_int_equal(nodes[i].requests + nodes[1].requests, 0);
	}
	WAIT_FOR(strstr(nodes[1].refusal, "revoked") != NULL);
	assert_int_equal(nodes[1].ups, 0);
	stop_node(0);
	use_certificate(0, "good", "ca");
	start_node(0);
	knows(0, 1);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0));

	use_certificate(3, "good", "cutca");
	assert_int_equal(transport_tcp_create(&nodes[3].config, &callbacks, &nodes[3].t, error, sizeof error), ND_INVALID);
	assert_non_null(strstr(error, "malformed certificate revocation list"));
}

/* ---- callers that stay silent, and a port that cannot accept ---- */

/* The number of this process's sockets that are connected to this local TCP port. */
static unsigned sockets_connected_to(uint16_t port)
{
	unsigned	n = 0;

	for (int fd = 0; fd < 1024; fd++)
	{
		union
		{
			struct sockaddr any;
			struct sockaddr_in in;
		}			peer = {0};
		socklen_t	len = sizeof peer;

		if (getpeername(fd, &peer.any, &len) != 0)
			continue;
		n += peer.any.sa_family == AF_INET && ntohs(peer.in.sin_port) == port;
	}
	return n;
}

static unsigned accepted_sockets(const int *callers, unsigned n_callers)
{
	unsigned	n = 0;

	for (unsigned i = 0; i < n_callers; i++)
	{
		struct sockaddr_in own;
		socklen_t	len = sizeof own;

		assert_int_equal(getsockname(callers[i], (struct sockaddr *) &own, &len), 0);
		n += sockets_connected_to(ntohs(own.sin_port));
	}
	return n;
}

/* Wherever a caller falls silent, the node closes its socket, although the caller never does. */
static void test_silent_callers(void **state)
{
	static const struct
	{
		const char *data;
		size_t		len;
	}			starts[] = {{"", 0}, {PREAMBLE, 8}, {"NDBS", 4}, {"PRI ", 4}};
	int			callers[4];

	(void) state;
	start_node(1);
	for (unsigned i = 0; i < 4; i++)
	{
		callers[i] = raw_connect(1);
		raw_send(callers[i], starts[i].data, starts[i].len);
	}
	WAIT_FOR(accepted_sockets(callers, 4) == 4);
	WAIT_FOR(accepted_sockets(callers, 4) == 0);
	for (unsigned i = 0; i < 4; i++)
		close(callers[i]);
}

static void test_no_descriptors(void **state)
{
	struct rlimit before;
	struct rlimit none;
	struct pollfd ready = {.events = POLLIN};
	uint8_t		answer[8];
	unsigned	turns = 0;
	int			caller;

	(void) state;
	start_node(1);
	ready.fd = nodes[1].t->ops->fd(nodes[1].t);
	caller = raw_connect(1);
	raw_send(caller, PREAMBLE, 8);
	assert_int_equal(poll(&ready, 1, PATIENCE_MS), 1);
	assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
	none = (struct rlimit) {1, before.rlim_max};	/* poll() needs room for one, and 0 is in use */
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &none), 0);
	while (turns++ < 1000 && poll(&ready, 1, 0) == 1)
		nodes[1].t->ops->poll(nodes[1].t);
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
	assert_in_range(turns, 2, 100);
	assert_int_equal(raw_answer(caller, answer, 8), 8);
	close(caller);
}

/* A node that was removed gets no stream, however often it calls. */
static void test_removed_node_is_refused(void **state)
{
	(void) state;
	start_pair();
	assert_int_equal(nodes[1].t->ops->remove_peer(nodes[1].t, 1), ND_OK);
	WAIT_FOR(nodes[0].downs == 1 && nodes[1].downs == 1 && nodes[1].unknown > 0);
	assert_int_equal(nodes[1].ups, 1);
	assert_int_equal(send_number(0, 1, 0, 8), ND_NOTFOUND);
}

/* A proxy accepts and hangs up while its node is down, and the dialler must not take it for an old release. */
static void test_proxy_that_hangs_up(void **state)
{
	int			proxy = line_listen(ports[1]);
	int64_t		deadline = now_ms() + PATIENCE_MS;
	char		start[4] = "";

	(void) state;
	start_node(0);
	knows(0, 1);
	for (unsigned attempts = 0; attempts < 4;)
	{
		struct pollfd waiting = {.fd = proxy, .events = POLLIN};
		int			caller;

		assert_true(now_ms() < deadline);
		(void) step(now_ms() + 10);
		if (poll(&waiting, 1, 0) != 1)
			continue;
		caller = accept(proxy, NULL, NULL);
		while (recv(caller, start, 4, MSG_DONTWAIT) < 0 && errno == EAGAIN)
			(void) step(now_ms() + 10);
		assert_memory_equal(start, PREAMBLE, 4);
		attempts++;
		close(caller);
	}
	close(proxy);
	start_node(1);
	knows(1, 0);
	WAIT_FOR(is_connected(0, 1) && is_connected(1, 0) && !uses_grpc(0, 1));
	assert_int_equal(send_number(0, 1, 0, 8), ND_OK);
	WAIT_FOR(nodes[1].frames == 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
#define BOTH \
		TEST(test_large_and_too_large), \
		TEST(test_restart), \
		TEST(test_three_nodes_and_removal), \
		TEST(test_wrong_cluster), \
		TEST(test_unknown_until_set), \
		TEST(test_wrong_node_answers), \
		TEST(test_lower_incarnation), \
		TEST(test_garbage), \
		TEST(test_request), \
		TEST(test_request_bounds), \
		TEST(test_request_fails), \
		TEST(test_tls), \
		TEST(test_tls_outsiders), \
		TEST(test_tls_renewed), \
		TEST(test_tls_revoked), \
		TEST(test_frames_in_order), \
		TEST(test_busy), \
		TEST(test_round_trips), \
		TEST(test_throughput), \
		TEST(test_destroy_busy), \
		TEST(test_dead_line), \
		TEST(test_last_words), \
		TEST(test_removed_node_is_refused)
	const struct CMUnitTest grpc[] = {
		TEST(test_process_state),
		BOTH,
		TEST(test_signals_blocked),
		TEST(test_switched),
		TEST(test_missing_library),
		TEST(test_host_named_unix),
		TEST(test_http2_sizes),
	};
	const struct CMUnitTest tcp[] = {
		BOTH,
		TEST(test_tls_files),
		TEST(test_not_connected),
		TEST(test_moved),
		TEST(test_port_in_use),
		TEST(test_slow_line),
		TEST(test_long_frame),
		TEST(test_late_name),
		TEST(test_tcp_strangers),
		TEST(test_tcp_malformed),
		TEST(test_tcp_one_side_tls),
		TEST(test_silent_callers),
		TEST(test_no_descriptors),
		TEST(test_proxy_that_hangs_up),
	};
	const struct CMUnitTest legacy[] = {
		TEST(test_greetings_refused),
		TEST(test_newer_stream_replaces),
		TEST(test_copy_of_a_live_node),
		TEST(test_malformed_messages),
		TEST(test_size_is_checked_first),
		TEST(test_old_callers_with_certificates),
		TEST(test_old_listener),
		TEST(test_old_listener_with_certificates),
	};
	int			failed = 0;

	signal(SIGPIPE, SIG_IGN);
	if (getenv("TEST_FILTER") != NULL)
		cmocka_set_test_filter(getenv("TEST_FILTER"));
	has_own_names = own_names();
	failed += cmocka_run_group_tests_name("TCP", tcp, tls_group_setup, NULL);
	use_grpc[0] = use_grpc[1] = true;
	failed += cmocka_run_group_tests_name("gRPC", grpc, NULL, NULL);
	use_grpc[0] = use_grpc[1] = false;
	grpc_init();
	failed += cmocka_run_group_tests_name("legacy", legacy, NULL, tls_group_teardown);
	return failed;
}
