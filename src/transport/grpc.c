/*
 * grpc.c: the entry points of nodedb_grpc.so (grpc_library.h), which run on the driver's thread.
 *
 * Owns: the Net and the memory of all Link objects.
 *
 * Invariants:
 * 1. gRPC is started here, in the process that uses it, never before a fork. It is never shut down, because its threads may outlive a
 *    shutdown. It is configured by channel arguments alone, because setenv() is not safe while other threads run.
 * 2. Nothing here waits for the network. Only destroy waits for the network thread.
 */
#include "grpc_internal.h"

#include <errno.h>
#include <grpc/support/time.h>
#include <signal.h>
#include <string.h>

static void command(Net *net, Item *item)
{
	transport__queue_push(&net->commands, item);
	if (!atomic_exchange(&net->bell_pending, true))
		grpc_call_start_batch(net->bell_call, NULL, 0, &net->bell_tag, NULL);
}

/* ---- links ---- */

static Link *link_open(Net *net, int fd, bool dialed, void *owner)
{
	Link	   *link = nd_zalloc(sizeof *link);
	Item	   *open = transport__item_new(ITEM_OPEN, 0);
	Item	   *close = transport__item_new(ITEM_CLOSE, 0);

	if (link == NULL || open == NULL || close == NULL)
	{
		nd_free(link);
		nd_free(open);
		nd_free(close);
		return NULL;
	}
	link->net = net;
	link->fd = fd;
	link->dialed = dialed;
	link->close = close;
	link->owner = owner;
	open->link = close->link = link;
	command(net, open);
	return link;
}

static bool link_send(Link *link, ItemKind kind, const void *head, size_t head_len, const void *data, size_t len)
{
	Item	   *item = transport__item_new(kind, head_len + len);

	if (item == NULL)
		return false;
	item->link = link;
	if (head_len > 0)
		memcpy(item->data, head, head_len);
	if (len > 0)
		memcpy(item->data + head_len, data, len);
	if (kind == ITEM_MESSAGE)
		atomic_fetch_add(&link->unsent, item->len);
	command(link->net, item);
	return true;
}

static size_t link_unsent(const Link *link)
{
	return atomic_load(&link->unsent);
}

static void link_close(Link *link)
{
	link->owner = NULL;
	command(link->net, link->close);
}

/* ---- poll ---- */

static void net_poll(Net *net, GrpcReceiver receive, void *ctx)
{
	Item	   *item = transport__queue_take(&net->events);

	while (item != NULL)
	{
		Item	   *next = item->next;
		void	   *owner = item->link != NULL ? item->link->owner : NULL;

		if (item->kind == ITEM_CLOSE)
			nd_free(item->link);
		else if (receive != NULL && (owner != NULL || item->kind == ITEM_LOG))
			receive(ctx, owner, item->kind, item->data, item->len);
		nd_free(item);
		item = next;
	}
}

/* ---- end ---- */

/* Everything but the thread, which has ended or never began. Signals are blocked. */
static void release(Net *net)
{
	grpc_call_unref(net->bell_call);
	grpc_channel_destroy(net->bell_channel);
	grpc_completion_queue_shutdown(net->cq);
	while (grpc_completion_queue_next(net->cq, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL).type != GRPC_QUEUE_SHUTDOWN)
		;
	grpc_completion_queue_destroy(net->cq);
	transport__log_detach(net);
	net_poll(net, NULL, NULL);
	transport__queue_close(&net->events);
	nd_free(net->stop);
	nd_free(net);
}

static void block_signals(sigset_t *old)
{
	sigset_t	all;

	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, old);
}

static void net_destroy(Net *net)
{
	sigset_t	old;

	block_signals(&old);
	command(net, net->stop);
	net->stop = NULL;
	/* No peer can delay this: all calls are cancelled, and all of gRPC's sockets are closed at the other end. */
	pthread_join(net->thread, NULL);
	release(net);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
}

/* ---- create ---- */

static Net *net_create(uint32_t keepalive_ms, int *fd)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;
	Net		   *net = nd_zalloc(sizeof *net);
	Item	   *stop = transport__item_new(ITEM_STOP, 0);
	sigset_t	old;
	int			rc;

	errno = ENOMEM;
	if (net == NULL || stop == NULL || !transport__queue_init(&net->events))
	{
		nd_free(stop);
		nd_free(net);
		return NULL;
	}
	*fd = net->events.wake_fd;
	net->stop = stop;
	net->commands.wake_fd = -1;
	net->keepalive_ms = keepalive_ms;
	net->bell_tag = (Tag) {transport__bell_rang, net};
	/* Threads of gRPC begin in here and inherit the mask. */
	block_signals(&old);
	transport__log_attach(net);
	pthread_once(&once, grpc_init);
	net->cq = grpc_completion_queue_create_for_next(NULL);
	net->bell_channel = grpc_lame_client_channel_create("bell", GRPC_STATUS_UNAVAILABLE, "bell");
	net->bell_call = grpc_channel_create_call(net->bell_channel, NULL, GRPC_PROPAGATE_DEFAULTS, net->cq,
											  grpc_slice_from_static_string("/bell"), NULL, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
	rc = pthread_create(&net->thread, NULL, transport__thread_main, net);
	if (rc != 0)
		release(net);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	errno = rc;
	return rc == 0 ? net : NULL;
}

const GrpcLibrary transport_grpc_library_1 = {
	.create = net_create,
	.poll = net_poll,
	.destroy = net_destroy,
	.open = link_open,
	.send = link_send,
	.unsent = link_unsent,
	.close = link_close,
};
