/*
 * endpoints.c: answers requests in the server's thread (endpoints.h).
 *
 * Invariants:
 * 1. An answer takes no PostgreSQL lock and does no I/O, so it is prompt in every state of the
 *    node, and no caller can slow the node down by asking often.
 * 2. `metrics_lock` is held only to copy or replace the text.
 * 3. Callers are not authenticated, so the health checks answer only with constant texts.
 */
#include "endpoints.h"

#include <microhttpd.h>
#include <pthread.h>
#include <stdatomic.h>

#include "placement.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "shmem.h"

#define METRICS_AGE_MAX_MS 10000
#define METRICS_TYPE "text/plain; version=0.0.4; charset=utf-8"

static atomic_bool server_has_started = false;

static pthread_mutex_t metrics_lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next two */
static char *metrics_text = NULL;
static uint64 metrics_at_ms;

void endpoints_note_server_started(void)
{
	atomic_store(&server_has_started, true);
}

void endpoints_set_metrics(const char *text)
{
	char *copy = strdup(text);

	pthread_mutex_lock(&metrics_lock);
	free(metrics_text);
	metrics_text = copy;
	metrics_at_ms = serving_clock_ms();
	pthread_mutex_unlock(&metrics_lock);
}

/* The body has two lines: a stable code, and an explanation. */
static HttpAnswer plain_answer(unsigned status, const char *code, const char *detail)
{
	HttpAnswer answer = {.status = status, .content_type = "text/plain"};

	if (asprintf(&answer.body, "%s\n%s\n", code, detail) < 0)
		answer.body = NULL;
	return answer;
}

/* This reads one word without status_lock. A stale value only affects where clients connect. */
static bool leads_default_group(void)
{
	const volatile NodeGroupStatus *status = &nodedb_groups[PLACEMENT_DEFAULT].status;

	return status->raft.state == RAFT_LEADER;
}

/* A node that is drained or full takes no new clients, but its open sessions work. */
static HttpAnswer answer_readiness(bool must_lead, unsigned status_if_sessions_work)
{
	Serving serving;

	serving_note_probe();
	if (!atomic_load(&server_has_started))
		return plain_answer(MHD_HTTP_SERVICE_UNAVAILABLE, "starting",
							"PostgreSQL is starting or in recovery.");
	serving = serving_check();
	if (serving.reason == SERVING_DRAINED)
		return plain_answer(status_if_sessions_work, serving.code, serving.detail);
	if (!serving.ready)
		return plain_answer(MHD_HTTP_SERVICE_UNAVAILABLE, serving.code, serving.detail);
	if (pg_atomic_read_u32(&nodedb_health->diverts_clients))
		return plain_answer(status_if_sessions_work, "too_many_connections",
							"The node has reached max_connections, and another node has room.");
	if (!must_lead)
		return plain_answer(MHD_HTTP_OK, serving.code, serving.detail);
	if (leads_default_group())
		return plain_answer(MHD_HTTP_OK, "leader", "The node is ready and leads data group 1.");
	return plain_answer(MHD_HTTP_SERVICE_UNAVAILABLE, "follower",
						"The node is ready, but does not lead data group 1.");
}

/* Old values would hide a problem, whereas a failed scrape raises an alert. */
static HttpAnswer answer_metrics(void)
{
	HttpAnswer answer = {.status = MHD_HTTP_OK, .content_type = METRICS_TYPE};

	pthread_mutex_lock(&metrics_lock);
	if (metrics_text != NULL && serving_clock_ms() - metrics_at_ms <= METRICS_AGE_MAX_MS)
		answer.body = strdup(metrics_text);
	pthread_mutex_unlock(&metrics_lock);
	if (answer.body != NULL)
		return answer;
	return plain_answer(MHD_HTTP_SERVICE_UNAVAILABLE, "unavailable",
						"The node has not been able to collect its metrics recently.");
}

HttpAnswer endpoints_answer(const char *path)
{
	if (strcmp(path, "/ready") == 0)
		return answer_readiness(false, MHD_HTTP_SERVICE_UNAVAILABLE);
	/* With disable-on-404, HAProxy keeps the connections of a server that answers 404. */
	if (strcmp(path, "/ready/haproxy") == 0)
		return answer_readiness(false, MHD_HTTP_NOT_FOUND);
	if (strcmp(path, "/leader") == 0)
		return answer_readiness(true, MHD_HTTP_SERVICE_UNAVAILABLE);
	if (strcmp(path, "/live") == 0)
		return plain_answer(MHD_HTTP_OK, "live", "The server is running.");
	if (strcmp(path, "/metrics") == 0)
		return answer_metrics();
	return plain_answer(MHD_HTTP_NOT_FOUND, "not_found",
						"The paths are /ready, /live, /leader and /metrics.");
}
