/*
 * lanes.c: claims lanes, and hands a branch back and forth between its lane and the relay (lanes.h).
 */
#include "lanes.h"

#include "shmem.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include <unistd.h>

#define STALL_MS 200 /* the lanes' transactions are long, or they wait for one in the queue */
#define QUEUE_POLL_MS 50
#define QUEUE_MS_MAX 2000
#define RANK_WITHOUT_BRANCHES (UINT64CONST(1) << 62)

LaneTable *lane_table = NULL;
LanePeer *lane_peers = NULL;
int lane_request_sockets[2] = {-1, -1};

Size lanes_shmem_size(void)
{
	return offsetof(LaneTable, waiters) + MaxBackends * sizeof(LaneWaiter);
}

/* After a crash, the old sockets may still have requests. Without sockets there are no lanes. */
static void create_request_sockets(void)
{
	for (int i = 0; i < (int) lengthof(lane_request_sockets); i++)
		if (lane_request_sockets[i] >= 0)
			close(lane_request_sockets[i]);
	if (socketpair(AF_UNIX, LANE_PAIR_TYPE, 0, lane_request_sockets) != 0)
		lane_request_sockets[LANE_PAIR_RECEIVE] = lane_request_sockets[LANE_PAIR_SEND] = -1;
}

void lanes_shmem_init(void *at, bool found)
{
	lane_table = at;
	lane_peers = lane_table->peers;
	if (found)
		return;
	create_request_sockets();
	pg_atomic_init_u32(&lane_table->capacity, 0);
	pg_atomic_init_u32(&lane_table->end, 0);
	pg_atomic_init_u32(&lane_table->has_requests, 0);
	pg_atomic_init_u32(&lane_table->waiter_count, 0);
	pg_atomic_init_u64(&lane_table->arrival_count, 0);
	for (LanePeer *peer = lane_peers; peer < lane_peers + RAFT_MEMBERS_MAX; peer++)
	{
		pg_atomic_init_u32(&peer->node, 0);
		pg_atomic_init_u32(&peer->stream_epoch, 0);
		pg_atomic_init_u32(&peer->channel_epoch, 0);
		pg_atomic_init_u64(&peer->retry_ms, 0);
		pg_atomic_init_u64(&peer->stalled_until_ms, 0);
		for (int i = 0; i < LANE_DATABASE_BUCKETS; i++)
			pg_atomic_init_u64(&peer->full_until_ms[i], 0);
	}
	for (int i = 0; i < LANES_MAX; i++)
	{
		pg_atomic_init_u64(&lane_table->targets[i], 0);
		pg_atomic_init_u32(&lane_table->lanes[i].holder, 0);
		pg_atomic_init_u64(&lane_table->lanes[i].link, 0);
		pg_atomic_init_u64(&lane_table->lanes[i].claimed_ms, 0);
	}
	for (int i = 0; i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&lane_table->waiters[i].state, 0);
		pg_atomic_init_u64(&lane_table->waiters[i].rank, 0);
	}
}

/* ---- the coordinator's node ---- */

LanePeer *lanes_find_peer(NdNodeId node)
{
	for (LanePeer *peer = lane_peers; peer < lane_peers + RAFT_MEMBERS_MAX; peer++)
		if (pg_atomic_read_u32(&peer->node) == node)
			return peer;
	return NULL;
}

static Lane *end_of_lanes(void)
{
	return lane_table->lanes + pg_atomic_read_u32(&lane_table->end);
}

bool lanes_target_is_current(LaneTarget target)
{
	for (LanePeer *peer = lane_peers; target != 0 && peer < lane_peers + RAFT_MEMBERS_MAX; peer++)
		if (pg_atomic_read_u32(&peer->channel_epoch) == lanes_target_epoch(target))
			return true;
	return false;
}

void lanes_set_target(Lane *lane, LaneTarget target)
{
	if (target == 0)
		explicit_bzero(&lane->traffic, sizeof(lane->traffic));
	pg_atomic_write_u64(&lane_table->targets[lanes_index(lane)], target);
}

bool lanes_is_mine(Lane *lane)
{
	return pg_atomic_read_u32(&lane->holder) == (uint32) pg_procno(MyProc) + 1;
}

bool lanes_have_link(uint64 link)
{
	for (Lane *lane = lane_table->lanes; lane < end_of_lanes(); lane++)
		if (pg_atomic_read_u64(&lane->link) == link)
			return true;
	return false;
}

bool lanes_try_claim(Lane *lane)
{
	uint32 holder = pg_atomic_read_u32(&lane->holder);

	if (holder != 0 ||
		!pg_atomic_compare_exchange_u32(&lane->holder, &holder, pg_procno(MyProc) + 1))
		return false;
	pg_atomic_write_u64(&lane->claimed_ms, monotonic_ms());
	return true;
}

/* The first lanes' branches stay in the processor's caches, and the last ones stay idle and exit. */
Lane *lanes_claim(LaneTarget target, bool (*filter)(const Lane *))
{
	for (Lane *lane = lane_table->lanes, *end = end_of_lanes(); lane < end; lane++)
	{
		if (lanes_target_of(lane) != target || (filter != NULL && !filter(lane)) ||
			!lanes_try_claim(lane))
			continue;
		if (lanes_target_of(lane) == target)
			return lane;
		lanes_release(lane);
	}
	return NULL;
}

Lane *lanes_claim_unused(void)
{
	for (;;)
	{
		uint32 end = pg_atomic_read_u32(&lane_table->end);
		Lane *lane = lanes_claim(0, NULL);

		if (lane != NULL || end >= pg_atomic_read_u32(&lane_table->capacity))
			return lane;
		(void) pg_atomic_compare_exchange_u32(&lane_table->end, &end, end + 1);
	}
}

static LaneWaiter *find_first_waiter(LaneTarget target)
{
	LaneWaiter *first = NULL;

	if (target == 0 || pg_atomic_read_u32(&lane_table->waiter_count) == 0)
		return NULL;
	for (LaneWaiter *waiter = lane_table->waiters; waiter < lane_table->waiters + MaxBackends;
		 waiter++)
		if (pg_atomic_read_u64(&waiter->state) == target &&
			(first == NULL || pg_atomic_read_u64(&waiter->rank) < pg_atomic_read_u64(&first->rank)))
			first = waiter;
	return first;
}

static bool pass_to_waiter(Lane *lane)
{
	LaneTarget target = lanes_target_of(lane);
	LaneWaiter *waiter = find_first_waiter(target);

	if (waiter == NULL)
		return false;
	pg_atomic_write_u32(&lane->holder, (uint32) (waiter - lane_table->waiters) + 1);
	pg_atomic_write_u64(&lane->claimed_ms, monotonic_ms());
	if (!pg_atomic_compare_exchange_u64(&waiter->state, &target, lanes_index(lane) + 1))
		return false;
	SetLatch(&ProcGlobal->allProcs[waiter - lane_table->waiters].procLatch);
	return true;
}

/* A session joins the queue before it looks for a free lane, so one side always sees the other. */
void lanes_release(Lane *lane)
{
	pg_atomic_write_u64(&lane->link, 0);
	while (!pass_to_waiter(lane))
	{
		(void) pg_atomic_exchange_u32(&lane->holder, 0);
		if (find_first_waiter(lanes_target_of(lane)) == NULL || !lanes_try_claim(lane))
			return;
	}
}

/* A transaction with branches does not count on one that queues too, perhaps for one of those. */
static bool expects_release(LaneTarget target, bool has_branches, uint64 now_ms)
{
	for (Lane *lane = lane_table->lanes; lane < end_of_lanes(); lane++)
	{
		uint32 holder;

		if (lanes_target_of(lane) != target ||
			now_ms >= pg_atomic_read_u64(&lane->claimed_ms) + STALL_MS)
			continue;
		holder = pg_atomic_read_u32(&lane->holder);
		if (!has_branches || holder == 0 ||
			pg_atomic_read_u64(&lane_table->waiters[holder - 1].state) <= LANES_MAX)
			return true;
	}
	return false;
}

Lane *lanes_await(LaneTarget target, bool has_branches, uint32 wait_event)
{
	LaneWaiter *self = &lane_table->waiters[pg_procno(MyProc)];
	uint64 deadline_ms = monotonic_ms() + QUEUE_MS_MAX;
	uint64 state;
	Lane *lane;

	pg_atomic_write_u64(&self->rank, pg_atomic_fetch_add_u64(&lane_table->arrival_count, 1) +
										 (has_branches ? 0 : RANK_WITHOUT_BRANCHES));
	(void) pg_atomic_fetch_add_u32(&lane_table->waiter_count, 1);
	(void) pg_atomic_exchange_u64(&self->state, target);
	lane = lanes_claim(target, NULL);
	while (lane == NULL && pg_atomic_read_u64(&self->state) == target && !InterruptPending &&
		   monotonic_ms() < deadline_ms && expects_release(target, has_branches, monotonic_ms()))
		latch_wait(QUEUE_POLL_MS, wait_event);
	state = pg_atomic_exchange_u64(&self->state, 0);
	(void) pg_atomic_fetch_sub_u32(&lane_table->waiter_count, 1);
	if (state == target)
		return lane;
	if (lane != NULL)
		lanes_release(lane);
	return &lane_table->lanes[state - 1];
}

/* ---- the branch's node ---- */

static bool is_idle(BranchSlot *slot)
{
	return pg_atomic_read_u32(&slot->assigned) == pg_atomic_read_u32(&slot->finished);
}

bool lanes_begin_link(BranchSlot *slot, const LinkRecord *record, const LinkOpen *open)
{
	uint64 now_ms = monotonic_ms();
	bool begins;

	if (!link_can_serve() || !link_admit(record->value))
		return false;
	SpinLockAcquire(&slot->lock);
	begins = slot->takes_links && slot->lane == open->lane && is_idle(slot) &&
			 record->id > slot->newest_link;
	if (begins)
	{
		slot->link = slot->newest_link = record->id;
		slot->coordinator_pid = open->pid;
		slot->opened_ms = now_ms;
		slot->is_direct = true;
		pg_atomic_write_u32(&slot->canceled, 0);
		(void) pg_atomic_fetch_add_u32(&slot->assigned, 1);
	}
	SpinLockRelease(&slot->lock);
	if (!begins)
		(void) pg_atomic_fetch_sub_u32(&link_shared->open_branches, 1);
	return begins;
}

bool lanes_take_link(BranchSlot *slot, uint64 link)
{
	bool takes;

	SpinLockAcquire(&slot->lock);
	takes = slot->is_direct && slot->link == link;
	if (takes)
		slot->is_direct = false;
	slot->newest_link = Max(slot->newest_link, link);
	SpinLockRelease(&slot->lock);
	return takes;
}

bool lanes_end_link(BranchSlot *slot, uint64 link)
{
	if (!lanes_take_link(slot, link))
		return false;
	(void) pg_atomic_fetch_sub_u32(&link_shared->open_branches, 1);
	(void) pg_atomic_fetch_add_u32(&slot->ended, 1);
	return true;
}

uint64 lanes_direct_link(BranchSlot *slot, uint64 *opened_ms)
{
	uint64 link;

	SpinLockAcquire(&slot->lock);
	link = slot->is_direct ? slot->link : 0;
	*opened_ms = slot->opened_ms;
	SpinLockRelease(&slot->lock);
	return link;
}

void lanes_retire(BranchSlot *slot, bool only_if_idle)
{
	SpinLockAcquire(&slot->lock);
	if (!only_if_idle || is_idle(slot))
		slot->takes_links = false;
	SpinLockRelease(&slot->lock);
}

void lanes_assign(BranchSlot *slot, uint64 lane)
{
	SpinLockAcquire(&slot->lock);
	slot->lane = lane;
	slot->takes_links = lane != 0;
	slot->newest_link = slot->link;
	(void) pg_atomic_fetch_add_u32(&slot->assigned, 1);
	SpinLockRelease(&slot->lock);
}
