/*
 * grpc_thread.c: the network thread: one loop over gRPC's completion queue and the commands.
 *
 * Owns: the loop, the channel or server of each link, gRPC's log.
 *
 * Invariants:
 * 1. Only this thread touches the fields of Net and Link that are said to be its own.
 * 2. It never blocks but in grpc_completion_queue_next(). It has no timers, because the driver enforces all timeouts.
 * 3. It ends only when gRPC has returned every batch and every pending accept: nothing of gRPC's points at our memory afterwards.
 */
#include "grpc_internal.h"

#include <grpc/grpc_posix.h>
#include <grpc/grpc_security.h>
#include <grpc/support/log.h>
#include <grpc/support/time.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#define LOG_LINE_BYTES 640
#define CALLS_MAX 4				/* a call may begin before gRPC has forgotten the previous ones */

/* ---- links ---- */

static grpc_arg integer_arg(const char *name, int value)
{
	return (grpc_arg) {.type = GRPC_ARG_INTEGER, .key = (char *) name, .value.integer = value};
}

static void server_down(void *object, bool ok)
{
	Link	   *link = object;

	(void) ok;
	grpc_server_destroy(link->server);
	transport__link_release(link);
}

static void start_server(Link *link, const grpc_channel_args *args)
{
	grpc_server_credentials *none = grpc_insecure_server_credentials_create();

	link->server = grpc_server_create(args, NULL);
	link->server_down = (Tag) {server_down, link};
	link->users++;
	grpc_server_register_completion_queue(link->server, link->net->cq, NULL);
	grpc_server_start(link->server);
	grpc_server_add_channel_from_fd(link->server, link->fd, none);
	grpc_server_credentials_release(none);
	transport__call_accept_next(link);
}

static void start_channel(Link *link, const grpc_channel_args *args)
{
	grpc_channel_credentials *none = grpc_insecure_credentials_create();

	link->channel = grpc_channel_create_from_fd("nodedb", link->fd, none, args);
	grpc_channel_credentials_release(none);
}

static void link_start(Link *link)
{
	grpc_arg	args[] = {
		{.type = GRPC_ARG_STRING, .key = (char *) GRPC_ARG_DEFAULT_AUTHORITY, .value.string = (char *) "nodedb"},
		/* gRPC would check the size only after it has stored the message. The driver checks it before (tcp_http2.h). */
		integer_arg(GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH, -1),
		integer_arg(GRPC_ARG_ENABLE_PER_MESSAGE_DECOMPRESSION, 0),
		/*
		 * The first release sends no signs of life, so the driver must hear its answers to pings. An answer may wait behind a long queue,
		 * and therefore has no timeout.
		 */
		integer_arg(GRPC_ARG_KEEPALIVE_TIME_MS, (int) (link->net->keepalive_ms / 4 * 3)),
		integer_arg(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, INT_MAX),
		integer_arg(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0),
		integer_arg(GRPC_ARG_HTTP2_MAX_PING_STRIKES, 0),
		integer_arg(GRPC_ARG_HTTP2_BDP_PROBE, 0),
		integer_arg(GRPC_ARG_HTTP2_STREAM_LOOKAHEAD_BYTES, 4 << 20),
		integer_arg(GRPC_ARG_ENABLE_CHANNELZ, 0),
		integer_arg(GRPC_ARG_MAX_CONCURRENT_STREAMS, CALLS_MAX),	/* last, because only a server takes it */
	};
	grpc_channel_args list = {sizeof args / sizeof args[0] - link->dialed, args};

	link->net->links++;
	link->users = 1;
	if (link->dialed)
		start_channel(link, &list);
	else
		start_server(link, &list);
}

void transport__link_shut(Link *link)
{
	if (link->shut)
		return;
	link->shut = true;
	transport__call_cancel(link);
	if (link->dialed)
		grpc_channel_destroy(link->channel);
	else
	{
		grpc_server_shutdown_and_notify(link->server, link->net->cq, &link->server_down);
		grpc_server_cancel_all_calls(link->server);
	}
}

void transport__link_release(Link *link)
{
	Net		   *net = link->net;

	if (--link->users > 0)
		return;
	net->links--;
	transport__queue_push(&net->events, link->close);
}

/* ---- gRPC's log: any thread ---- */

static pthread_mutex_t log_lock = PTHREAD_MUTEX_INITIALIZER;
static Net *log_net;

static void log_line(gpr_log_func_args *args)
{
	const char *file = strrchr(args->file, '/');
	Item	   *item = transport__item_new(ITEM_LOG, LOG_LINE_BYTES);

	if (item == NULL)
		return;					/* a line of log is not worth more */
	snprintf((char *) item->data, item->len, "gRPC: %s (%s:%d)", args->message, file != NULL ? file + 1 : args->file, args->line);
	pthread_mutex_lock(&log_lock);
	if (log_net != NULL)
		transport__queue_push(&log_net->events, item);
	else
		nd_free(item);
	pthread_mutex_unlock(&log_lock);
}

void transport__log_attach(Net *net)
{
	pthread_mutex_lock(&log_lock);
	log_net = net;
	pthread_mutex_unlock(&log_lock);
	gpr_set_log_function(log_line);
	gpr_set_log_verbosity(GPR_LOG_SEVERITY_ERROR);
}

void transport__log_detach(Net *net)
{
	pthread_mutex_lock(&log_lock);
	if (log_net == net)
		log_net = NULL;
	pthread_mutex_unlock(&log_lock);
}

/* ---- the loop ---- */

static void run_command(Net *net, Item *item)
{
	Link	   *link = item->link;

	switch (item->kind)
	{
		case ITEM_OPEN:
			link_start(link);
			nd_free(item);
			break;
		case ITEM_CLOSE:
			transport__link_shut(link);
			transport__link_release(link);
			break;
		case ITEM_STOP:
			net->stopping = true;
			nd_free(item);
			break;
		default:
			transport__call_command(link, item);
			break;
	}
}

void transport__bell_rang(void *object, bool ok)
{
	Net		   *net = object;
	Item	   *next;

	(void) ok;
	/* Back first: who comes after this line rings again. */
	atomic_store(&net->bell_pending, false);
	for (Item *item = transport__queue_take(&net->commands); item != NULL; item = next)
	{
		next = item->next;
		run_command(net, item);
	}
}

void *transport__thread_main(void *arg)
{
	Net		   *net = arg;

	pthread_setname_np(pthread_self(), "nodedb net");
	while (!net->stopping || net->links > 0)
	{
		grpc_event	event = grpc_completion_queue_next(net->cq, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
		const Tag  *tag = event.tag;

		if (event.type == GRPC_OP_COMPLETE)
			tag->done(tag->object, event.success != 0);
	}
	return NULL;
}
