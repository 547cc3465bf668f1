/*
 * channels.c: the channels of a backend or a branch (channels.h).
 *
 * Sessions wait with poll(). If a lane's socket were in their epoll sets, the kernel would visit all
 * these sets for each packet.
 */
#include "channels.h"

#include "lane_sockets.h"
#include "state/worker/libraries.h"
#include "util/latch_sleep.h"

#include "storage/fd.h"
#include "utils/memutils.h"

#include <dlfcn.h>
#include <poll.h>

#define CONNECT_POLL_MS 50
#define SOCKET_POSITION 2 /* in wait_set */

static const ChannelOps *ops = NULL;
static char last_batch[CHANNEL_BATCH_BYTES];
static int last_batch_len;

static Channel own;
static ChannelSocket *own_socket;
static int own_fd;
static WaitEventSet *wait_set = NULL; /* while a branch's channel is connected */
static bool has_unread = false;		  /* last_batch is its next one */

static Channel shared[LINKS_PER_PROCESS_MAX];
static Channel *shared_end =
	shared; /* the entries before this have buffers, for the process's life */

/* load_external_function() would make each parallel worker of the session load the library too. */
static bool load_ops(void)
{
	void *library;

	if (ops == NULL &&
		(library = dlopen(libraries_lasting_path("nodedb_worker"), RTLD_NOW)) != NULL)
		ops = dlsym(library, CHANNEL_OPS);
	return ops != NULL;
}

/* ---- the own channel ---- */

void channels_close_own(void)
{
	if (!own.is_open)
		return;
	if (wait_set != NULL)
		FreeWaitEventSet(wait_set);
	wait_set = NULL;
	ops->close(own_socket);
	ReleaseExternalFD();
	own.is_open = has_unread = false;
}

Channel *channels_prepare(NdNodeId node, const ChannelSecret *secret)
{
	LanePeer *peer = lanes_find_peer(node);
	uint32 epoch = peer != NULL ? pg_atomic_read_u32(&peer->channel_epoch) : 0;

	channels_close_own();
	pg_read_barrier();
	if (epoch == 0 || pg_atomic_read_u32(&peer->node) != node || !load_ops() ||
		!AcquireExternalFD())
		return NULL;
	own_socket = ops->prepare(&peer->route, secret);
	own = (Channel){.peer = peer, .epoch = epoch, .is_open = own_socket != NULL};
	pg_read_barrier(); /* the next look at the epoch reveals a route that was being changed */
	if (!own.is_open)
		ReleaseExternalFD();
	return channels_own();
}

static void poll_sockets(struct pollfd *sockets, long count, long ms, uint32 wait_event)
{
	pgstat_report_wait_start(wait_event);
	(void) poll(sockets, count, (int) ms);
	pgstat_report_wait_end();
}

bool channels_connect(uint32 wait_event)
{
	ChannelStep step = channels_is_open(&own) ? ops->connect(own_socket, &own_fd) : CHANNEL_FAILED;
	struct pollfd awaited = {.fd = own_fd, .events = step == CHANNEL_WRITES ? POLLOUT : POLLIN};

	if (step == CHANNEL_FAILED)
		channels_close_own();
	else if (step != CHANNEL_READY)
		poll_sockets(&awaited, 1, CONNECT_POLL_MS, wait_event);
	else if (MyBackendType != B_BACKEND)
	{
		wait_set = pg_wait_event_set(SOCKET_POSITION + 1);
		AddWaitEventToSet(wait_set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, NULL);
		AddWaitEventToSet(wait_set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, NULL, NULL);
		AddWaitEventToSet(wait_set, WL_SOCKET_READABLE, own_fd, NULL, NULL);
	}
	return step == CHANNEL_READY;
}

bool channels_share(Lane *lane, Oid database)
{
	if (!channels_is_open(&own) || !ops->export_traffic(own_socket, &lane->traffic) ||
		!lane_sockets_deposit(ops, lane, own_fd))
		return false;
	lanes_set_target(lane, lanes_make_target(own.epoch, database));
	return true;
}

Channel *channels_own(void)
{
	return channels_is_open(&own) ? &own : NULL;
}

void channels_unread(void)
{
	has_unread = true;
}

void channels_wait(long ms, uint32 wait_event)
{
	WaitEvent event;

	if (wait_set == NULL || own.is_readable)
	{
		latch_wait(ms, wait_event);
		return;
	}
	ModifyWaitEvent(wait_set, SOCKET_POSITION,
					WL_SOCKET_READABLE | (own.blocked_len > 0 ? WL_SOCKET_WRITEABLE : 0), NULL);
	if (WaitEventSetWait(wait_set, ms, &event, 1, wait_event) == 0)
		return;
	if (event.pos == SOCKET_POSITION)
		own.is_readable = true;
	else
		ResetLatch(MyLatch);
}

/* ---- shared channels ---- */

Channel *channels_hold(LanePeer *peer, Lane *lane)
{
	Channel *channel = shared;
	int fd = load_ops() ? lane_sockets_get(ops, lane) : -1;

	if (fd < 0)
		return NULL;
	while (channel->is_held)
		channel++;
	if (channel == shared_end)
	{
		channel->records = MemoryContextAlloc(TopMemoryContext, sizeof(TlsRecords));
		shared_end++;
	}
	*channel = (Channel){.lane = lane,
						 .records = channel->records,
						 .peer = peer,
						 .epoch = lanes_target_epoch(lanes_target_of(lane)),
						 .is_open = true,
						 .is_held = true};
	channel->records->traffic = &lane->traffic;
	channel->records->fd = fd;
	channel->records->unsent_len = channel->records->unread_len = 0;
	return channel;
}

void channels_wait_for_shared(long ms, uint32 wait_event)
{
	struct pollfd sockets[LINKS_PER_PROCESS_MAX];
	long count = shared_end - shared;

	for (int i = 0; i < count; i++)
		sockets[i] = (struct pollfd){
			.fd = shared[i].is_open && !shared[i].is_readable ? shared[i].records->fd : -1,
			.events = shared[i].blocked_len > 0 ? POLLIN | POLLOUT : POLLIN};
	poll_sockets(sockets, count, ms, wait_event);
	for (int i = 0; i < count; i++)
		shared[i].is_readable |= sockets[i].revents != 0;
}

/* ---- both ---- */

void channels_close(Channel *channel)
{
	if (channel == &own)
		channels_close_own();
	else if (channel->is_open)
	{
		(void) shutdown(channel->records->fd, SHUT_RDWR);
		lanes_set_target(channel->lane, 0);
		channel->is_open = false;
	}
}

bool channels_is_open(Channel *channel)
{
	if (channel->is_open && channel->epoch != pg_atomic_read_u32(&channel->peer->channel_epoch))
		channels_close(channel);
	return channel->is_open;
}

void channels_release(Channel *channel)
{
	if (channel->blocked_len > 0 || (channel != &own && channel->records->unread_len > 0))
		channels_close(channel);
	if (channel != &own)
		channel->is_open = channel->is_held = false;
}

bool channels_send(Channel *channel, const char *batch, int len)
{
	ssize_t sent;

	if (!channels_is_open(channel))
		return false;
	sent = channel == &own ? ops->send(own_socket, batch, len)
						   : ops->send_shared(channel->records, batch, len);
	channel->blocked_len = sent == len ? 0 : len;
	if (sent != len && (sent >= 0 || errno != EAGAIN))
		channels_close(channel);
	return sent == len;
}

const char *channels_receive(Channel *channel, int *len)
{
	if (!channels_is_open(channel) || (!has_unread && !channel->is_readable))
		return NULL;
	if (!has_unread)
	{
		bool *has_more = &channel->is_readable;

		last_batch_len =
			(int) (channel == &own ? ops->receive(own_socket, last_batch, has_more)
								   : ops->receive_shared(channel->records, last_batch, has_more));
		if (last_batch_len == 0 || (last_batch_len < 0 && errno != EAGAIN))
			channels_close(channel);
	}
	has_unread = false;
	*len = last_batch_len;
	return *len > 0 ? last_batch : NULL;
}
