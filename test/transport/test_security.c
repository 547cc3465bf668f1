/*
 * test_security.c: node keys, join keys and company certificates between TCP transports in one
 * process: who is accepted, what a refused side is told, and that links move to TLS without a gap.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <arpa/inet.h>
#include <cmocka.h>
#include <dirent.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "../../src/transport/transport.h"

#define PATIENCE_MS 30000
#define NODES 4 /* their IDs are 1 to NODES */
#define PATH_BYTES 128
#define TEXT_BYTES 1024

typedef struct TestNode
{
	Transport *t;
	TransportConfig config;
	TransportTrust trust;
	uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES];
	uint16_t port;
	bool answer_ok;
	char address[32];
	char files[4][PATH_BYTES]; /* node key, certificate, its key, CA */
	uint64_t sent;
	uint64_t frames;
	unsigned ups;
	unsigned downs;
	unsigned requests;
	unsigned join_requests;
	unsigned removals;
	unsigned refusals;
	unsigned answers;
	unsigned failures;
	char answer[TEXT_BYTES];
	char refusal[TEXT_BYTES];
} TestNode;

static TestNode nodes[NODES + 1];
static bool use_grpc;
static char directory[] = "/tmp/nodedb-security-XXXXXX";

/* ---- callbacks ---- */

static void on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	TestNode *n = ctx;

	(void) from;
	assert_true(len >= sizeof n->frames);
	assert_memory_equal(data, &n->frames, sizeof n->frames);
	n->frames++;
}

static void on_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	(void) peer;
	(void) incarnation;
	((TestNode *) ctx)->ups++;
}

static void on_down(void *ctx, NdNodeId peer)
{
	(void) peer;
	((TestNode *) ctx)->downs++;
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	TestNode *n = ctx;

	(void) address;
	n->refusals++;
	snprintf(n->refusal, sizeof n->refusal, "%s", text);
}

static void on_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	TestNode *n = ctx;

	n->requests++;
	assert_int_equal(n->t->ops->answer(n->t, id, data, len), ND_OK);
}

static void on_join_request(void *ctx, uint64_t id, const uint8_t *data, size_t len)
{
	TestNode *n = ctx;

	n->join_requests++;
	assert_int_equal(n->t->ops->answer(n->t, id, data, len), ND_OK);
}

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	TestNode *n = ctx;

	(void) id;
	n->answers++;
	n->failures += !ok;
	n->answer_ok = ok;
	snprintf(n->answer, sizeof n->answer, "%.*s", (int) len, (const char *) data);
}

static void on_removed(void *ctx)
{
	((TestNode *) ctx)->removals++;
}

static void on_log(void *ctx, int level, const char *text)
{
	if (getenv("TEST_VERBOSE") != NULL)
		fprintf(stderr, "[node %u] %d %s\n", ((TestNode *) ctx)->config.self, level, text);
}

/* ---- nodes ---- */

static int64_t now_ms(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (int64_t) ts.tv_sec * 1000 + ts.tv_nsec / 1000000;
}

static void step(int64_t deadline, const char *condition)
{
	struct pollfd fds[NODES];
	nfds_t count = 0;

	if (now_ms() >= deadline)
		fail_msg("timed out waiting for %s", condition);
	for (int i = 1; i <= NODES; i++)
		if (nodes[i].t != NULL)
			fds[count++] = (struct pollfd){.fd = nodes[i].t->ops->fd(nodes[i].t), .events = POLLIN};
	poll(fds, count, 100);
	for (int i = 1; i <= NODES; i++)
		if (nodes[i].t != NULL)
			nodes[i].t->ops->poll(nodes[i].t);
}

#define WAIT_FOR(condition)                                                                        \
	for (int64_t deadline = now_ms() + PATIENCE_MS; !(condition);)                                 \
	step(deadline, #condition)

static NdStatus try_start(int i, char error[TEXT_BYTES])
{
	const TransportCallbacks callbacks = {.frame = on_frame,
										  .peer_up = on_up,
										  .peer_down = on_down,
										  .refused = on_refused,
										  .request = on_request,
										  .answer = on_answer,
										  .log = on_log,
										  .ctx = &nodes[i],
										  .join_request = on_join_request,
										  .removed = on_removed};

	return transport_tcp_create(&nodes[i].config, &callbacks, &nodes[i].t, error, TEXT_BYTES);
}

static void apply_trust(int i)
{
	nodes[i].t->ops->set_trust(nodes[i].t, &nodes[i].trust);
}

static void stop(int i)
{
	if (nodes[i].t != NULL)
		nodes[i].t->ops->destroy(nodes[i].t);
	nodes[i].t = NULL;
}

static void restart(int i)
{
	char error[TEXT_BYTES];

	stop(i);
	if (try_start(i, error) != ND_OK)
		fail_msg("%s", error);
	apply_trust(i);
}

static void set_peer(int i, int peer)
{
	assert_int_equal(nodes[i].t->ops->set_peer(nodes[i].t, (NdNodeId) peer, nodes[peer].address),
					 ND_OK);
}

/* Make node i trust the keys of nodes 1 to n_members, and require TLS. */
static void secure(int i, int n_members)
{
	TransportTrust *trust = &nodes[i].trust;

	*trust = (TransportTrust){.require_tls = true,
							  .has_join_key = true,
							  .join_key = {42},
							  .highest_node = (NdNodeId) n_members,
							  .n_members = (uint32_t) n_members};
	for (int m = 1; m <= n_members; m++)
	{
		trust->members[m - 1].node = (NdNodeId) m;
		memcpy(trust->members[m - 1].fingerprint, nodes[m].fingerprint,
			   TRANSPORT_FINGERPRINT_BYTES);
	}
}

static void make_joiner(int i, uint8_t join_key)
{
	nodes[i].config.self = 0;
	nodes[i].config.listen = NULL;
	nodes[i].trust = (TransportTrust){.has_join_key = true, .join_key = {join_key}};
}

/* With NULL, the node has no company certificate. */
static void use_certificate(int i, const char *name, const char *ca)
{
	TestNode *n = &nodes[i];

	n->config.tls_cert_file = n->config.tls_key_file = n->config.tls_ca_file = NULL;
	if (name == NULL)
		return;
	snprintf(n->files[1], PATH_BYTES, "%s/%s.crt", directory, name);
	snprintf(n->files[2], PATH_BYTES, "%s/company.key", directory);
	snprintf(n->files[3], PATH_BYTES, "%s/%s.crt", directory, ca);
	n->config.tls_cert_file = n->files[1];
	n->config.tls_key_file = n->files[2];
	n->config.tls_ca_file = n->files[3];
}

static TransportLink link_of(int i, int peer)
{
	TransportLink link;

	nodes[i].t->ops->link(nodes[i].t, (NdNodeId) peer, &link);
	assert_int_equal(link.grpc, use_grpc && link.protection != TRANSPORT_NOT_CONNECTED);
	return link;
}

static bool has_problem(int i, int peer, const char *text)
{
	TransportLink link = link_of(i, peer);

	return strstr(link.problem, text) != NULL;
}

static bool pair_has(TransportProtection protection)
{
	return link_of(1, 2).protection == protection && link_of(2, 1).protection == protection;
}

static void restart_pair(void)
{
	restart(1);
	restart(2);
	set_peer(1, 2);
	set_peer(2, 1);
}

static void send_frame(int from, int to, size_t len)
{
	static uint8_t frame[4U << 20];

	memcpy(frame, &nodes[from].sent, sizeof nodes[from].sent);
	assert_int_equal(nodes[from].t->ops->send(nodes[from].t, (NdNodeId) to, frame, len), ND_OK);
	nodes[from].sent++;
}

/* Send a request. It must succeed if `cause` is NULL, and otherwise fail with that text. */
static void ask(int from, int to, const char *cause)
{
	TestNode *n = &nodes[from];
	unsigned before = n->answers;

	assert_int_equal(
		n->t->ops->request(n->t, nodes[to].address, 1, (const uint8_t *) "ping", 4, PATIENCE_MS),
		ND_OK);
	WAIT_FOR(n->answers > before);
	if (n->answer_ok != (cause == NULL) ||
		strstr(n->answer, cause != NULL ? cause : "ping") == NULL)
		fail_msg("expected \"%s\", got \"%s\"", cause != NULL ? cause : "ping", n->answer);
}

static struct sockaddr_in loopback(uint16_t port)
{
	return (struct sockaddr_in){
		.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static int new_socket(void)
{
	int fd = socket(AF_INET, SOCK_STREAM, 0);

	if (fd < 0)
		abort();
	return fd;
}

static int count_threads(void)
{
	DIR *tasks = opendir("/proc/self/task");
	int n = 0;

	assert_non_null(tasks);
	while (tasks != NULL && readdir(tasks) != NULL)
		n++;
	if (tasks != NULL)
		closedir(tasks);
	return n;
}

static int setup(void **state)
{
	char error[TEXT_BYTES];
	int fds[NODES + 1];

	(void) state;
	memset(nodes, 0, sizeof nodes);
	for (int i = 1; i <= NODES; i++)
	{
		TestNode *n = &nodes[i];
		struct sockaddr_in at = loopback(0);
		socklen_t len = sizeof at;

		fds[i] = new_socket();
		assert_int_equal(bind(fds[i], (struct sockaddr *) &at, len), 0);
		assert_int_equal(getsockname(fds[i], (struct sockaddr *) &at, &len), 0);
		n->port = ntohs(at.sin_port);
		snprintf(n->address, sizeof n->address, "127.0.0.1:%u", n->port);
		snprintf(n->files[0], PATH_BYTES, "%s/node%d.key", directory, i);
		assert_int_equal(
			transport_key_prepare(n->files[0], true, n->fingerprint, error, sizeof error), ND_OK);
		n->config = (TransportConfig){.cluster_id = 7,
									  .self = (NdNodeId) i,
									  .incarnation = 1,
									  .listen = n->address,
									  .keepalive_ms = PATIENCE_MS,
									  .node_key_file = n->files[0],
									  .grpc = use_grpc};
	}
	for (int i = 1; i <= NODES; i++)
		close(fds[i]);
	return 0;
}

static int teardown(void **state)
{
	(void) state;
	for (int i = 1; i <= NODES; i++)
		stop(i);
	return 0;
}

/* ---- node keys ---- */

static void test_key_file(void **state)
{
	uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES];
	char error[TEXT_BYTES];
	char path[PATH_BYTES];

	(void) state;
	assert_memory_not_equal(nodes[1].fingerprint, nodes[2].fingerprint, sizeof fingerprint);
	assert_int_equal(
		transport_key_prepare(nodes[1].files[0], true, fingerprint, error, sizeof error), ND_OK);
	assert_memory_equal(fingerprint, nodes[1].fingerprint, sizeof fingerprint);
	snprintf(path, sizeof path, "%s/other.key", directory);
	assert_int_equal(transport_key_prepare(path, false, fingerprint, error, sizeof error),
					 ND_NOTFOUND);
	assert_int_equal(transport_key_prepare(path, true, fingerprint, error, sizeof error), ND_OK);
	assert_int_equal(chmod(path, 0640), 0);
	nodes[1].config.node_key_file = path;
	assert_int_equal(try_start(1, error), ND_INVALID);
	assert_non_null(strstr(error, "has group or world access"));
	assert_int_equal(chmod(path, 0600), 0);
	assert_int_equal(truncate(path, 50), 0);
	assert_int_equal(transport_key_prepare(path, true, fingerprint, error, sizeof error),
					 ND_INVALID);
	assert_non_null(strstr(error, "does not contain a private key"));
}

/* The sizes fall on both sides of a TLS record, of the read-ahead buffer and of one poll's share. */
static void test_members_exchange_frames_and_requests(void **state)
{
	static const size_t sizes[] = {8, 16380, 16381, 65532, 70000, 1U << 20, 4U << 20, 8};

	(void) state;
	secure(1, 2);
	secure(2, 2);
	restart_pair();
	WAIT_FOR(pair_has(TRANSPORT_NODE_KEY));
	for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++)
		send_frame(1, 2, sizes[i]);
	for (int i = 0; i < 1000; i++)
		send_frame(2, 1, 100);
	WAIT_FOR(nodes[2].frames == nodes[1].sent && nodes[1].frames == nodes[2].sent);
	ask(1, 2, NULL);
	ask(1, 2, NULL);
	ask(2, 1, NULL);
	assert_int_equal(nodes[2].requests, 2);
	assert_int_equal(nodes[1].refusals + nodes[2].refusals + nodes[1].downs + nodes[2].downs, 0);
}

/* A copy sender has its node's key but no node ID, and keeps several large requests open. */
static void test_requests_of_a_copy_sender(void **state)
{
	static uint8_t block[1U << 20];
	TestNode *sender = &nodes[1];

	(void) state;
	secure(1, 2);
	secure(2, 2);
	sender->config.self = 0;
	sender->config.listen = NULL;
	sender->trust.has_join_key = false;
	restart(1);
	restart(2);
	for (unsigned i = 0; i < 40; i++)
	{
		WAIT_FOR(i - sender->answers < 8);
		assert_int_equal(sender->t->ops->request(sender->t, nodes[2].address, i, block,
												 sizeof block, PATIENCE_MS),
						 ND_OK);
	}
	WAIT_FOR(sender->answers == 40);
	assert_int_equal(sender->failures, 0);
	assert_int_equal(nodes[2].requests, 40);
}

/* With a shared company certificate too, the node key decides which node a server is. */
static void test_a_node_id_needs_its_key(void **state)
{
	(void) state;
	for (int with_certificate = 0; with_certificate < 2; with_certificate++)
	{
		for (int i = 1; i <= 2; i++)
		{
			secure(i, 3);
			use_certificate(i, with_certificate ? "shared" : NULL, "ca");
		}
		nodes[1].config.node_key_file = nodes[3].files[0];
		restart_pair();
		WAIT_FOR(has_problem(1, 2, "has the key of node 3 but claims to be node 1"));
		nodes[1].config.node_key_file = nodes[4].files[0];
		restart_pair();
		WAIT_FOR(has_problem(1, 2, "does not have the key of node 1"));
		assert_true(has_problem(2, 1, "does not have the key of node 1"));
		ask(1, 2, "does not have the key of node 1");
		ask(2, 1, "does not have the key of any node");
		nodes[1].config.node_key_file = nodes[1].files[0];
		nodes[2].config.node_key_file = nodes[4].files[0];
		restart_pair();
		WAIT_FOR(has_problem(1, 2, "does not have the key of node 2"));
		nodes[2].config.node_key_file = nodes[2].files[0];
	}
	assert_int_equal(nodes[1].ups + nodes[2].ups + nodes[1].requests + nodes[2].requests, 0);
}

static void test_a_removed_node_is_refused_and_told(void **state)
{
	(void) state;
	for (unsigned with_certificate = 0; with_certificate < 2; with_certificate++)
	{
		for (int i = 1; i <= 2; i++)
		{
			secure(i, 2);
			use_certificate(i, with_certificate ? "shared" : NULL, "ca");
		}
		restart_pair();
		WAIT_FOR(link_of(2, 1).protection != TRANSPORT_NOT_CONNECTED);
		ask(2, 1, NULL);
		/* A member that has not yet heard of node 2 must not call it removed. */
		secure(1, 1);
		apply_trust(1);
		ask(2, 1, ""); /* on the connection that was kept open */
		ask(2, 1, "is not known as a member");
		WAIT_FOR(pair_has(TRANSPORT_NOT_CONNECTED));
		assert_int_equal(nodes[2].removals, with_certificate);
		nodes[1].trust.highest_node = 2;
		apply_trust(1);
		ask(2, 1, "it was removed");
		assert_int_equal(nodes[2].removals, with_certificate + 1);
		assert_int_equal(nodes[1].requests, with_certificate + 1);
	}
}

/* ---- joining ---- */

static void test_join_key(void **state)
{
	(void) state;
	secure(1, 1);
	restart(1);
	make_joiner(4, 41);
	restart(4);
	ask(4, 1, "the join token is wrong");
	assert_non_null(strstr(nodes[4].refusal, "the join token is wrong"));
	assert_non_null(strstr(nodes[1].refusal, "the join token is wrong"));
	nodes[4].trust.has_join_key = false;
	restart(4);
	ask(4, 1, "needs the cluster's current join token");
	assert_int_equal(nodes[1].join_requests, 0);
	make_joiner(4, 42);
	restart(4);
	ask(4, 1, NULL);
	assert_int_equal(nodes[1].join_requests, 1);
	assert_int_equal(nodes[1].requests, 0);

	/* A node without a join key gets nothing, and the joining server may retry. */
	restart(2);
	nodes[4].refusals = 0;
	ask(4, 2, "does not accept this kind of join token");
	assert_int_equal(nodes[2].requests + nodes[2].join_requests + nodes[4].refusals, 0);
}

static void test_join_with_certificates(void **state)
{
	(void) state;
	secure(1, 1);
	use_certificate(1, "ip", "ca");
	restart(1);
	make_joiner(4, 42);
	restart(4);
	ask(4, 1, "that node uses TLS certificates, but this server does not");
	use_certificate(4, "elsewhere", "ca");
	restart(4);
	ask(4, 1, NULL);
	/* The token is not sent to an unrelated server of the company. */
	use_certificate(1, "elsewhere", "ca");
	restart(1);
	restart(4);
	ask(4, 1, "is issued neither for");
	assert_int_equal(nodes[1].join_requests, 1);
	assert_int_equal(nodes[1].requests, 0);
}

static bool ask_as_joiner(int from, int to, uint8_t join_key)
{
	const uint8_t key[TRANSPORT_JOIN_KEY_BYTES] = {join_key};
	TestNode *n = &nodes[from];
	unsigned before = n->answers;

	assert_int_equal(n->t->ops->request_as_joiner(n->t, key, nodes[to].address, 1,
												  (const uint8_t *) "ping", 4, PATIENCE_MS),
					 ND_OK);
	WAIT_FOR(n->answers > before);
	return n->answer_ok;
}

/* Node 1 knows neither node 2 nor the current join key. */
static void test_a_member_asks_as_a_joiner(void **state)
{
	(void) state;
	for (unsigned with_certificate = 0; with_certificate <= 1; with_certificate++)
	{
		for (int i = 1; i <= 2; i++)
		{
			secure(i, i);
			nodes[i].trust.join_key[0] = (uint8_t) (40 + i);
			use_certificate(i, with_certificate ? "ip" : NULL, "ca");
			restart(i);
		}
		ask(2, 1, TRANSPORT_UNKNOWN_MEMBER);
		assert_true(with_certificate || !ask_as_joiner(2, 1, 42));
		assert_true(ask_as_joiner(2, 1, 41));
		/* That connection serves no other request. */
		ask(2, 1, TRANSPORT_UNKNOWN_MEMBER);
		assert_int_equal(nodes[1].join_requests, with_certificate + 1);
		assert_int_equal(nodes[1].requests, 0);
	}
}

/* ---- turning TLS on ---- */

static void test_a_link_moves_to_tls_without_a_gap(void **state)
{
	(void) state;
	restart_pair();
	WAIT_FOR(pair_has(TRANSPORT_PLAINTEXT));
	secure(1, 2);
	nodes[1].trust.require_tls = false;
	apply_trust(1);
	for (int64_t deadline = now_ms() + PATIENCE_MS, after = 0; after < 10;)
	{
		for (size_t i = 0; i < 20; i++)
		{
			send_frame(1, 2, 8 + 500 * i);
			send_frame(2, 1, 8 + 500 * i);
		}
		step(deadline, "the move to TLS");
		after += link_of(2, 1).protection == TRANSPORT_UNVERIFIED;
	}
	secure(2, 2);
	apply_trust(2);
	WAIT_FOR(nodes[2].frames == nodes[1].sent && nodes[1].frames == nodes[2].sent);
	assert_true(pair_has(TRANSPORT_NODE_KEY));
	assert_int_equal(nodes[1].ups + nodes[2].ups, 2);
	assert_int_equal(nodes[1].downs + nodes[2].downs, 0);
}

/* The node was down while the others registered their keys. */
static void test_a_node_that_knows_no_keys_catches_up(void **state)
{
	(void) state;
	for (int away = 1; away <= 2; away++)
	{
		secure(3 - away, 2);
		nodes[away].trust = (TransportTrust){0};
		restart_pair();
		WAIT_FOR(link_of(away, 3 - away).protection == TRANSPORT_UNVERIFIED &&
				 link_of(3 - away, away).protection == TRANSPORT_NODE_KEY);
		ask(away, 3 - away, NULL);
	}
}

static void test_no_downgrade(void **state)
{
	(void) state;
	for (int plain = 1; plain <= 2; plain++)
	{
		secure(3 - plain, 2);
		nodes[3 - plain].config.node_key_file = nodes[3 - plain].files[0];
		nodes[plain].trust = (TransportTrust){0};
		nodes[plain].config.node_key_file = NULL;
		restart_pair();
		WAIT_FOR(has_problem(1, 2, plain == 1 ? "requires TLS" : "does not use TLS"));
		ask(plain, 3 - plain, "requires TLS");
		ask(3 - plain, plain, "does not use TLS");
	}
	assert_int_equal(nodes[1].ups + nodes[2].ups + nodes[1].requests + nodes[2].requests, 0);
}

static void test_other_protocols_start_nothing(void **state)
{
	static const struct
	{
		char bytes[9];
		const char *message;
	} callers[] = {{"\0\0\0\x08\x04\xd2\x16\x2f", "a PostgreSQL client"},
				   {"PRI * HT", "gRPC or HTTPS"},
				   {"GET / HT", "an HTTP client"},
				   {"\x01\x02\x03\x04\x05\x06\x07\x08", "missing or malformed"},
				   {"NDBT\1\0\0\0", "does not use TLS"}};
	const size_t n_callers = sizeof callers / sizeof callers[0];
	struct sockaddr_in to = loopback(nodes[1].port);
	int threads;

	(void) state;
	secure(1, 1);
	restart(1);
	threads = count_threads();
	for (size_t i = 0; i < 2 * n_callers; i++)
	{
		int fd = new_socket();
		char byte;

		assert_int_equal(connect(fd, (struct sockaddr *) &to, sizeof to), 0);
		assert_int_equal(send(fd, callers[i / 2].bytes, 8, 0), 8);
		WAIT_FOR(recv(fd, &byte, 1, MSG_DONTWAIT) == 0);
		close(fd);
		assert_non_null(strstr(nodes[1].refusal, callers[i / 2].message));
	}
	assert_in_range(nodes[1].refusals, n_callers,
					2 * n_callers - 1); /* repetitions are not logged */
	/* The threads of a running gRPC come and go. */
	assert_true(use_grpc || count_threads() == threads);
}

static void test_idle_callers_do_not_keep_members_out(void **state)
{
	struct sockaddr_in to = loopback(nodes[2].port);
	int callers[300];

	(void) state;
	secure(1, 2);
	secure(2, 2);
	restart(1);
	restart(2);
	for (size_t i = 0; i < sizeof callers / sizeof callers[0]; i++)
	{
		callers[i] = new_socket();
		assert_int_equal(connect(callers[i], (struct sockaddr *) &to, sizeof to), 0);
		nodes[2].t->ops->poll(nodes[2].t);
	}
	ask(1, 2, NULL);
	for (size_t i = 0; i < sizeof callers / sizeof callers[0]; i++)
		close(callers[i]);
}

/* ---- company certificates ---- */

static void test_certificates_come_and_go_node_by_node(void **state)
{
	static const char *const steps[][2] = {
		{"ip", NULL}, {"ip", "shared"}, {NULL, "ip"}, {NULL, NULL}};

	(void) state;
	secure(1, 2);
	secure(2, 2);
	for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++)
	{
		use_certificate(1, steps[i][0], "ca");
		use_certificate(2, steps[i][1], "ca");
		restart_pair();
		WAIT_FOR(pair_has(i == 1 ? TRANSPORT_CERTIFICATE : TRANSPORT_NODE_KEY));
		ask(1, 2, NULL);
		ask(2, 1, NULL);
	}
}

/* An upgraded cluster with certificates has no registered keys yet, and must stay closed. */
static void test_certificates_are_needed_without_registered_keys(void **state)
{
	(void) state;
	for (int with = 1; with <= 2; with++)
	{
		use_certificate(with, "shared", "ca");
		use_certificate(3 - with, NULL, NULL);
		restart_pair();
		WAIT_FOR(has_problem(1, 2, "does not use TLS certificates"));
		ask(1, 2, "does not use TLS certificates");
		ask(2, 1, "does not use TLS certificates");
	}
	assert_int_equal(nodes[1].ups + nodes[2].ups + nodes[1].requests + nodes[2].requests, 0);
}

static void test_host_certificates(void **state)
{
	char error[TEXT_BYTES];

	(void) state;
	use_certificate(1, "ip", "ca");
	use_certificate(2, "dns", "ca");
	restart_pair();
	WAIT_FOR(has_problem(1, 2, "nor for the host in \"127.0.0.1:"));
	snprintf(error, sizeof error, "localhost:%u", nodes[2].port);
	assert_int_equal(nodes[1].t->ops->set_peer(nodes[1].t, 2, error), ND_OK);
	WAIT_FOR(pair_has(TRANSPORT_CERTIFICATE));

	/* A certificate for the host of node 3 is not one for node 1. */
	restart(2);
	assert_int_equal(nodes[2].t->ops->set_peer(nodes[2].t, 1, "127.0.0.2:1"), ND_OK);
	assert_int_equal(nodes[2].t->ops->set_peer(nodes[2].t, 3, nodes[3].address), ND_OK);
	WAIT_FOR(has_problem(1, 2, "nor for the host in \"127.0.0.2:1\""));

	use_certificate(3, "elsewhere", "ca");
	nodes[3].config.tls_strict = true;
	nodes[3].config.address = "db1.example.com:6543"; /* matches only the wildcard */
	assert_int_equal(try_start(3, error), ND_INVALID);
	assert_non_null(strstr(error, "is not issued for this node"));
	nodes[3].config.address = "[::1]:6543";
	restart(3);
}

static void test_both_sides_learn_of_an_expired_certificate(void **state)
{
	(void) state;
	for (int expired = 1; expired <= 2; expired++)
	{
		secure(1, 2);
		secure(2, 2);
		use_certificate(expired, "expired", "ca");
		use_certificate(3 - expired, "shared", "ca");
		restart_pair();
		WAIT_FOR(
			has_problem(expired, 3 - expired, "this server's TLS certificate: it has expired") &&
			has_problem(3 - expired, expired, "certificate has expired"));
	}
	assert_int_equal(nodes[1].ups + nodes[2].ups, 0);
}

static void test_a_revoked_node_cannot_fall_back_to_its_key(void **state)
{
	(void) state;
	secure(1, 2);
	secure(2, 2);
	use_certificate(1, "ip", "ca");
	use_certificate(2, "shared", "revoking");
	restart_pair();
	WAIT_FOR(has_problem(1, 2, "it is revoked"));
	use_certificate(1, NULL, NULL);
	restart_pair();
	WAIT_FOR(has_problem(1, 2, "contains a revocation list"));
	assert_int_equal(nodes[1].ups + nodes[2].ups, 0);
}

static void write_ca_file(const char *source)
{
	char command[2 * PATH_BYTES];

	snprintf(command, sizeof command, "cd %s && %s >live.crt", directory, source);
	assert_int_equal(system(command), 0); /* NOLINT(bugprone-command-processor) */
}

/* A half-written file is ignored, and a revocation also applies to a connection that is kept open. */
static void test_a_changed_ca_file(void **state)
{
	(void) state;
	secure(1, 2);
	secure(2, 2);
	write_ca_file("cat ca.crt");
	use_certificate(1, "shared", "live");
	use_certificate(2, "ip", "ca");
	restart(1);
	restart(2);
	write_ca_file("head -n 3 ca.crt");
	ask(1, 2, NULL);
	write_ca_file("cat revoking.crt");
	ask(1, 2, "revoked");
	assert_int_equal(nodes[2].requests, 1);
}

static TransportCertificates loaded_certificates(int i)
{
	TransportCertificates loaded;

	nodes[i].t->ops->certificates(nodes[i].t, &loaded);
	return loaded;
}

static void expect_days_left(int64_t end, int days)
{
	assert_in_range(end - time(NULL), days * 86400 - 3600, days * 86400 + 1);
}

static void test_the_report_describes_the_loaded_certificates(void **state)
{
	static const char *const rejected[] = {"cat ca.crt", "cat weak.crt", "head -n 3 shared.crt"};

	(void) state;
	secure(1, 2);
	write_ca_file("cat shared.crt");
	use_certificate(1, "live", "ca");
	restart(1);
	for (size_t i = 0; i < sizeof rejected / sizeof rejected[0]; i++)
	{
		write_ca_file(rejected[i]);
		assert_true(loaded_certificates(1).outdated);
		expect_days_left(loaded_certificates(1).end, 9);
	}
	write_ca_file("cat expired.crt");
	assert_false(loaded_certificates(1).outdated || loaded_certificates(1).faulty);
	expect_days_left(loaded_certificates(1).end, -1);

	/* Only the CA that is needed counts, with the last of its certificates. */
	write_ca_file("cat middle.crt ca.crt");
	use_certificate(1, "shared", "live");
	restart(1);
	assert_false(loaded_certificates(1).faulty);
	expect_days_left(loaded_certificates(1).authority_end, 30);
	write_ca_file("cat ca.crt renewed.crt");
	expect_days_left(loaded_certificates(1).authority_end, 90);
	write_ca_file("(cat ca.crt; sed 3d middle.crt)");
	assert_true(loaded_certificates(1).faulty);
}

static void test_a_ca_file_without_its_root(void **state)
{
	(void) state;
	secure(1, 2);
	secure(2, 2);
	write_ca_file("cat middle.crt");
	use_certificate(1, "below", "live");
	use_certificate(2, "below", "live");
	restart_pair();
	WAIT_FOR(has_problem(1, 2, "root CA") && has_problem(2, 1, "root CA"));
	assert_true(loaded_certificates(1).faulty);
	write_ca_file("cat middle.crt ca.crt");
	WAIT_FOR(pair_has(TRANSPORT_CERTIFICATE));
	assert_false(loaded_certificates(1).faulty);
	expect_days_left(loaded_certificates(1).authority_end, 2);
}

static int make_certificates(void **state)
{
	char command[4 * TEXT_BYTES];

	(void) state;
	if (mkdtemp(directory) == NULL)
		return -1;
	snprintf(command, sizeof command,
			 "cd %s && set -e && exec >openssl.log 2>&1 && umask 077\n"
			 "key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'\n"
			 "openssl req -x509 $key -keyout ca.key -out ca.crt -subj /CN=ca\n"
			 "openssl req $key -keyout company.key -out company.csr -subj /CN=server\n"
			 "issue() { echo \"subjectAltName=$2\" >names; openssl x509 -req -in company.csr "
			 "-CA ca.crt -CAkey ca.key -extfile names -days $3 -out $1.crt; }\n"
			 "issue shared DNS:nodedb 9; issue ip IP:127.0.0.1 9; issue dns DNS:localhost 9\n"
			 "issue elsewhere 'DNS:*.example.com,IP:::1' 9; issue expired DNS:nodedb -1\n"
			 "sign='openssl x509 -req -in company.csr -extfile names'\n"
			 "$sign -CA ca.crt -CAkey ca.key -sha1 -out weak.crt\n"
			 "openssl req -x509 -key ca.key -days 90 -out renewed.crt -subj /CN=ca\n"
			 "openssl req -x509 $key -keyout middle.key -CA ca.crt -CAkey ca.key -days 2 "
			 "-out middle.crt -subj /CN=middle\n"
			 "$sign -CA middle.crt -CAkey middle.key -out below.crt\n"
			 "printf '[ca]\\ndefault_ca=d\\n[d]\\ndatabase=index\\ndefault_md=sha256\\n' >conf\n"
			 "ca='openssl ca -config conf -cert ca.crt -keyfile ca.key'; touch index\n"
			 "$ca -revoke ip.crt; $ca -gencrl -crldays 9 -out list; cat ca.crt list >revoking.crt",
			 directory);
	return system(command); /* NOLINT(bugprone-command-processor) */
}

static int remove_certificates(void **state)
{
	char command[PATH_BYTES];

	(void) state;
	snprintf(command, sizeof command, "rm -r %s", directory);
	return system(command); /* NOLINT(bugprone-command-processor) */
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(test_members_exchange_frames_and_requests),
		TEST(test_requests_of_a_copy_sender),
		TEST(test_a_node_id_needs_its_key),
		TEST(test_a_removed_node_is_refused_and_told),
		TEST(test_join_key),
		TEST(test_a_member_asks_as_a_joiner),
		TEST(test_join_with_certificates),
		TEST(test_a_link_moves_to_tls_without_a_gap),
		TEST(test_a_node_that_knows_no_keys_catches_up),
		TEST(test_no_downgrade),
		TEST(test_other_protocols_start_nothing),
		TEST(test_idle_callers_do_not_keep_members_out),
		TEST(test_certificates_come_and_go_node_by_node),
		TEST(test_certificates_are_needed_without_registered_keys),
		TEST(test_host_certificates),
		TEST(test_both_sides_learn_of_an_expired_certificate),
		TEST(test_a_revoked_node_cannot_fall_back_to_its_key),
		TEST(test_a_changed_ca_file),
		TEST(test_the_report_describes_the_loaded_certificates),
		TEST(test_a_ca_file_without_its_root),
	};
	const struct CMUnitTest files[] = {TEST(test_key_file)};
	int failed;

	signal(SIGPIPE, SIG_IGN);
	if (getenv("TEST_FILTER") != NULL)
		cmocka_set_test_filter(getenv("TEST_FILTER"));
	failed = cmocka_run_group_tests_name("files", files, make_certificates, NULL);
	failed += cmocka_run_group_tests_name("TCP", tests, NULL, NULL);
	use_grpc = true;
	return failed + cmocka_run_group_tests_name("gRPC", tests, NULL, remove_certificates);
}
