/*
 * lane_sockets.c: a session's descriptors for the sockets of lanes (lane_sockets.h).
 */
#include "lane_sockets.h"

#include "shmem.h"

#include "storage/fd.h"

#include <poll.h>
#include <unistd.h>

#define FILES_DIVISOR 6 /* half of the descriptors that PostgreSQL leaves to extensions */
#define LOAN_WAIT_MS 200

typedef struct Loan
{
	uint64 id; /* of the lane; 0: there is no descriptor */
	int fd;
} Loan;

static Loan loans[LANES_MAX]; /* numbered like the lanes */
static int loan_count = 0;

bool lane_sockets_has(const Lane *lane)
{
	return loans[lanes_index(lane)].id == lane->id && lane->id != 0;
}

static int count_room(void)
{
	return max_safe_fds / FILES_DIVISOR - loan_count;
}

static void close_loan(Loan *loan)
{
	if (loan->id == 0)
		return;
	close(loan->fd);
	ReleaseExternalFD();
	loan->id = 0;
	loan_count--;
}

/* Close the descriptors of lanes that have ended, and if necessary that of the last other lane. */
static void make_room(void)
{
	Loan *last = NULL;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lane_table->end); i++)
	{
		Lane *lane = &lane_table->lanes[i];

		if (loans[i].id == 0 || (lane_sockets_has(lane) && lanes_is_mine(lane)))
			continue;
		if (lane_sockets_has(lane) && lanes_target_of(lane) != 0)
			last = &loans[i];
		else
			close_loan(&loans[i]);
	}
	if (count_room() <= 0 && last != NULL)
		close_loan(last);
}

static bool post_request(const ChannelOps *ops, const LaneRequest *request, int fd)
{
	if (!ops->send_descriptor(lane_request_sockets[LANE_PAIR_SEND], fd, request, sizeof(*request)))
		return false;
	(void) pg_atomic_exchange_u32(&lane_table->has_requests, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
	return true;
}

bool lane_sockets_deposit(const ChannelOps *ops, const Lane *lane, int fd)
{
	return post_request(ops, &(LaneRequest){.deposit = {lane->id, lanes_index(lane)}}, fd);
}

/* The session is likely to need the target's other lanes too. */
static LaneRequest list_wanted_lanes(const Lane *first)
{
	LaneRequest request = {.loan_count = 1, .loans = {lanes_index(first)}};

	for (uint32 i = 0; i < pg_atomic_read_u32(&lane_table->end); i++)
		if ((int) request.loan_count < Min(LANE_LOANS_MAX, count_room()) && loans[i].id == 0 &&
			i != request.loans[0] &&
			lanes_target_of(&lane_table->lanes[i]) == lanes_target_of(first))
			request.loans[request.loan_count++] = i;
	return request;
}

/* Returns false if a socket may have been sent, but was not taken. */
static bool receive_loans(const ChannelOps *ops, int reply_fd)
{
	LaneLabel label;
	int fd;

	/* The raft worker hangs up after the last one. */
	if (poll(&(struct pollfd){.fd = reply_fd}, 1, LOAN_WAIT_MS) != 1)
		return false;
	while ((fd = ops->receive_descriptor(reply_fd, &label, sizeof(label))) >= 0)
	{
		if (!AcquireExternalFD())
		{
			close(fd);
			return false;
		}
		loans[label.index] = (Loan){label.id, fd};
		loan_count++;
	}
	return true;
}

static void borrow_sockets(const ChannelOps *ops, Lane *lane)
{
	LaneRequest request = list_wanted_lanes(lane);
	int reply[2];
	bool is_posted;

	if (socketpair(AF_UNIX, LANE_PAIR_TYPE, 0, reply) != 0)
		return;
	is_posted = post_request(ops, &request, reply[LANE_PAIR_SEND]);
	close(reply[LANE_PAIR_SEND]);
	if (is_posted && receive_loans(ops, reply[LANE_PAIR_RECEIVE]) && !lane_sockets_has(lane))
		lanes_set_target(lane, 0); /* the deposit was lost */
	close(reply[LANE_PAIR_RECEIVE]);
}

int lane_sockets_get(const ChannelOps *ops, Lane *lane)
{
	if (!lane_sockets_has(lane))
	{
		make_room();
		borrow_sockets(ops, lane);
	}
	return lane_sockets_has(lane) ? loans[lanes_index(lane)].fd : -1;
}
