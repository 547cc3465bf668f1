/*
 * lane_keeper.c: keeps and lends the sockets of lanes, and ends broken lanes (lane_keeper.h).
 *
 * Invariants:
 * 1. The raft worker never reads or writes a lane's socket.
 * 2. A socket is shut down before it is forgotten, because idle sessions still have descriptors.
 */
#include "lane_keeper.h"

#include "scale/remote/lane_sockets.h"

#include <poll.h>
#include <sys/resource.h>
#include <unistd.h>

#define CHECK_MS 100
#define OTHER_FILES 1024 /* the usual limit, which the log and the transport may need */
#define LANES_MIN 64

/* Both are numbered like the lanes. */
static struct pollfd sockets[LANES_MAX];
static uint64 ids[LANES_MAX];
static uint32 sockets_end = 0;
static uint64 check_ms = 0;

void lane_keeper_start(void)
{
	struct rlimit files;
	rlim_t wanted;

	if (lane_request_sockets[LANE_PAIR_RECEIVE] < 0 || getrlimit(RLIMIT_NOFILE, &files) != 0)
		return;
	wanted = Min(files.rlim_max, files.rlim_cur + LANES_MAX);
	if (wanted > files.rlim_cur &&
		setrlimit(RLIMIT_NOFILE, &(struct rlimit){wanted, files.rlim_max}) == 0)
		files.rlim_cur = wanted;
	pg_atomic_write_u32(&lane_table->capacity,
						Min(Max(files.rlim_cur, OTHER_FILES + LANES_MIN) - OTHER_FILES, LANES_MAX));
}

static void forget_socket(uint32 index)
{
	if (sockets[index].fd < 0)
		return;
	(void) shutdown(sockets[index].fd, SHUT_RDWR);
	close(sockets[index].fd);
	sockets[index].fd = -1;
}

static void keep_socket(const LaneLabel *label, int fd)
{
	while (sockets_end <= label->index)
		sockets[sockets_end++] = (struct pollfd){.fd = -1, .events = POLLRDHUP};
	forget_socket(label->index);
	sockets[label->index].fd = fd;
	ids[label->index] = label->id;
}

static void lend_sockets(const LaneRequest *request, int reply_fd)
{
	for (uint32 i = 0; i < request->loan_count; i++)
	{
		LaneLabel label = {ids[request->loans[i]], request->loans[i]};

		if (label.index < sockets_end && sockets[label.index].fd >= 0)
			(void) nodedb_channel_ops.send_descriptor(reply_fd, sockets[label.index].fd, &label,
													  sizeof(label));
	}
	close(reply_fd);
}

static void read_requests(void)
{
	LaneRequest request;
	int fd;

	(void) pg_atomic_exchange_u32(&lane_table->has_requests, 0);
	while ((fd = nodedb_channel_ops.receive_descriptor(lane_request_sockets[LANE_PAIR_RECEIVE],
													   &request, sizeof(request))) >= 0)
	{
		if (request.loan_count == 0)
			keep_socket(&request.deposit, fd);
		else
			lend_sockets(&request, fd);
	}
}

static bool is_broken(uint32 index)
{
	return sockets[index].revents != 0 ||
		   !lanes_target_is_current(lanes_target_of(&lane_table->lanes[index]));
}

/* A session that holds a broken lane notices that by itself. */
static void end_broken_lanes(void)
{
	if (poll(sockets, sockets_end, 0) < 0)
		return;
	for (uint32 i = 0; i < sockets_end; i++)
	{
		Lane *lane = &lane_table->lanes[i];

		if (sockets[i].fd < 0 || !is_broken(i) || !lanes_try_claim(lane))
			continue;
		if (is_broken(i)) /* it may just have got its target */
		{
			if (lane->id == ids[i])
				lanes_set_target(lane, 0);
			forget_socket(i);
		}
		lanes_release(lane);
	}
	while (sockets_end > 0 && sockets[sockets_end - 1].fd < 0)
		sockets_end--;
}

void lane_keeper_turn(uint64 now_ms)
{
	if (pg_atomic_read_u32(&lane_table->has_requests) != 0)
		read_requests();
	if (sockets_end == 0 || now_ms < check_ms)
		return;
	check_ms = now_ms + CHECK_MS;
	end_broken_lanes();
}
