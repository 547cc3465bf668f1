/*
 * channels.c: the channels of a backend or a branch (channels.h).
 *
 * A WaitEventSet cannot forget a socket, so the channels are in an epoll set of their own.
 */
#include "channels.h"

#include "state/worker/libraries.h"
#include "util/latch_sleep.h"

#include "storage/fd.h"
#include "utils/memutils.h"

#include <dlfcn.h>
#include <sys/epoll.h>

#define CHANNELS_MAX 160
#define CHANNELS_PER_PEER_MAX 8 /* of a coordinator */
#define FILES_DIVISOR 6			/* half of the descriptors that PostgreSQL leaves to extensions */
#define CONNECT_POLL_MS 50
#define EVENTS_MAX 16

static const ChannelOps *ops = NULL;
static int epoll_fd = -1;
static WaitEventSet *wait_set = NULL; /* process life */
static Channel channels[CHANNELS_MAX];
static Channel *channels_end = channels; /* the entries from here on have never been used */
static char last_batch[CHANNEL_BATCH_BYTES];
static int last_batch_len;
static Channel *unread = NULL; /* last_batch is this channel's next one */

/* load_external_function() would make each parallel worker of the session load the library too. */
static bool start_up(void)
{
	WaitEventSet *set;
	void *library;

	if (wait_set != NULL)
		return true;
	if (ops == NULL &&
		(library = dlopen(libraries_lasting_path("nodedb_worker"), RTLD_NOW)) != NULL)
		ops = dlsym(library, CHANNEL_OPS);
	if (epoll_fd < 0 && (epoll_fd = epoll_create1(EPOLL_CLOEXEC)) >= 0)
		ReserveExternalFD();
	if (ops == NULL || epoll_fd < 0)
		return false;
	set = pg_wait_event_set(3);
	AddWaitEventToSet(set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, NULL);
	AddWaitEventToSet(set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, NULL, NULL);
	AddWaitEventToSet(set, WL_SOCKET_READABLE, epoll_fd, NULL, NULL);
	wait_set = set;
	return true;
}

void channels_close(Channel *channel)
{
	if (channel->socket == NULL)
		return;
	if (channel->watched != 0)
		(void) epoll_ctl(epoll_fd, EPOLL_CTL_DEL, channel->fd, NULL);
	ops->close(channel->socket);
	ReleaseExternalFD();
	channel->socket = NULL;
	if (unread == channel)
		unread = NULL;
}

void channels_close_all(void)
{
	for (Channel *channel = channels; channel < channels_end; channel++)
		channels_close(channel);
}

/* The rest of a blocked batch is gone once its link has released the channel. */
bool channels_is_open(Channel *channel)
{
	if (channel->socket != NULL &&
		(channel->epoch != pg_atomic_read_u32(&channel->peer->channel_epoch) ||
		 (channel->blocked_len > 0 && !channel->is_held)))
		channels_close(channel);
	return channel->socket != NULL;
}

static void watch_channel(Channel *channel, uint32 events)
{
	struct epoll_event event = {.events = events, .data.ptr = channel};
	int change = events == 0 ? EPOLL_CTL_DEL : EPOLL_CTL_MOD;

	if (events == channel->watched)
		return;
	if (epoll_ctl(epoll_fd, channel->watched == 0 ? EPOLL_CTL_ADD : change, channel->fd, &event) ==
		0)
		channel->watched = events;
	else
		channels_close(channel);
}

/* ---- opening ---- */

static void make_room_for_lane(const LanePeer *peer, int lane)
{
	Channel *oldest = NULL;
	int count = 0;

	for (Channel *channel = channels; channel < channels_end; channel++)
	{
		if (channel->peer != peer || channel->is_held)
			continue;
		if (channel->lane == lane)
			channels_close(channel);
		if (!channels_is_open(channel))
			continue;
		count++;
		if (oldest == NULL || channel->last_link < oldest->last_link)
			oldest = channel;
	}
	if (count >= CHANNELS_PER_PEER_MAX)
		channels_close(oldest);
}

static Channel *find_free_entry(void)
{
	for (Channel *channel = channels; channel < channels_end; channel++)
		if (!channel->is_held && !channels_is_open(channel))
			return channel;
	return channels_end - channels < Min(CHANNELS_MAX, max_safe_fds / FILES_DIVISOR)
			   ? channels_end++
			   : NULL;
}

Channel *channels_prepare(NdNodeId node, int lane, const ChannelSecret *secret)
{
	LanePeer *peer = lanes_find_peer(node);
	uint32 epoch = peer != NULL ? pg_atomic_read_u32(&peer->channel_epoch) : 0;
	Channel *channel;

	pg_read_barrier();
	if (epoch == 0 || pg_atomic_read_u32(&peer->node) != node)
		return NULL;
	if (lane != 0)
		make_room_for_lane(peer, lane);
	if ((channel = find_free_entry()) == NULL || !start_up() || !AcquireExternalFD())
		return NULL;
	*channel = (Channel){
		.socket = ops->prepare(&peer->route, secret), .peer = peer, .lane = lane, .epoch = epoch};
	pg_read_barrier(); /* the next look at the epoch reveals a route that was being changed */
	channel->is_held = channel->socket != NULL;
	if (channel->is_held)
		return channel;
	ReleaseExternalFD();
	return NULL;
}

bool channels_connect(Channel *channel, uint32 wait_event)
{
	ChannelStep step;

	watch_channel(channel, 0); /* the descriptor may change */
	if (!channels_is_open(channel))
		return false;
	step = ops->connect(channel->socket, &channel->fd);
	if (step == CHANNEL_FAILED)
		channels_close(channel);
	else
		watch_channel(channel, step == CHANNEL_WRITES ? EPOLLOUT : EPOLLIN);
	if (step == CHANNEL_READS || step == CHANNEL_WRITES)
		channels_wait(CONNECT_POLL_MS, wait_event);
	return step == CHANNEL_READY;
}

/* Low lanes come first, so that the branches of the others stay idle and exit. */
Channel *channels_claim(LanePeer *peer)
{
	for (;;)
	{
		Channel *best = NULL;
		uint64 id;

		for (Channel *channel = channels; channel < channels_end; channel++)
			if (channel->peer == peer && channels_is_open(channel) &&
				(best == NULL || channel->lane < best->lane) &&
				pg_atomic_read_u64(&peer->lanes[channel->lane]) == 0)
				best = channel;
		if (best == NULL)
			return NULL;
		if ((id = lanes_claim(peer, best->lane)) == 0)
			continue;
		best->last_link = id;
		best->is_held = true;
		return best;
	}
}

Channel *channels_hold_readable(void)
{
	Channel *found = unread;

	for (Channel *channel = channels; found == NULL && channel < channels_end; channel++)
		if (channels_is_open(channel) && channel->is_readable)
			found = channel;
	if (found != NULL)
		found->is_held = true;
	return found;
}

void channels_release(Channel *channel)
{
	channel->is_held = false;
}

/* ---- batches ---- */

bool channels_send(Channel *channel, const char *batch, int len)
{
	ssize_t sent;

	if (!channels_is_open(channel))
		return false;
	sent = ops->send(channel->socket, batch, len);
	channel->blocked_len = sent == len ? 0 : len;
	if (sent < 0 && errno == EAGAIN)
		watch_channel(channel, EPOLLIN | EPOLLOUT);
	else if (sent != len)
		channels_close(channel);
	return sent == len;
}

const char *channels_receive(Channel *channel, int *len)
{
	if (!channels_is_open(channel) || (unread != NULL ? unread != channel : !channel->is_readable))
		return NULL;
	if (unread == NULL)
	{
		last_batch_len = (int) ops->receive(channel->socket, last_batch, &channel->is_readable);
		if (last_batch_len == 0 || (last_batch_len < 0 && errno != EAGAIN))
			channels_close(channel);
		else
			watch_channel(channel, channel->watched | EPOLLIN);
	}
	unread = NULL;
	*len = last_batch_len;
	return *len > 0 && channel->socket != NULL ? last_batch : NULL;
}

void channels_unread(Channel *channel)
{
	unread = channel;
}

static void note_events(void)
{
	struct epoll_event events[EVENTS_MAX];
	int count = epoll_wait(epoll_fd, events, EVENTS_MAX, 0);

	for (int i = 0; i < count; i++)
	{
		Channel *channel = events[i].data.ptr;

		watch_channel(channel, channel->is_readable ? 0 : EPOLLIN);
		channel->is_readable = true;
	}
}

void channels_wait(long ms, uint32 wait_event)
{
	WaitEvent event;

	if (wait_set == NULL)
		latch_wait(ms, wait_event);
	else if (WaitEventSetWait(wait_set, ms, &event, 1, wait_event) == 0)
		return;
	else if (event.events == WL_SOCKET_READABLE)
		note_events();
	else
		ResetLatch(MyLatch);
}
