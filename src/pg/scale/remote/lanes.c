/*
 * lanes.c: claims lanes, and hands a branch back and forth between its lane and the relay (lanes.h).
 */
#include "lanes.h"

#include "shmem.h"
#include "util/monotonic.h"

#define LANE_CLAIMED PG_UINT64_MAX /* until its link has an ID */

LanePeer *lane_peers = NULL;

Size lanes_shmem_size(void)
{
	return RAFT_MEMBERS_MAX * sizeof(LanePeer);
}

void lanes_shmem_init(void *at, bool found)
{
	lane_peers = at;
	for (LanePeer *peer = lane_peers; !found && peer < lane_peers + RAFT_MEMBERS_MAX; peer++)
	{
		pg_atomic_init_u32(&peer->node, 0);
		pg_atomic_init_u32(&peer->stream_epoch, 0);
		pg_atomic_init_u32(&peer->channel_epoch, 0);
		pg_atomic_init_u64(&peer->retry_ms, 0);
		for (int lane = 0; lane <= LANES_MAX; lane++)
			pg_atomic_init_u64(&peer->lanes[lane], 0);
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

uint64 lanes_claim(LanePeer *peer, int lane)
{
	uint64 id = 0;

	if (!pg_atomic_compare_exchange_u64(&peer->lanes[lane], &id, LANE_CLAIMED))
		return 0;
	id = link_new_id();
	pg_atomic_write_u64(&peer->lanes[lane], id);
	return id;
}

void lanes_release(LanePeer *peer, int lane)
{
	(void) pg_atomic_exchange_u64(&peer->lanes[lane], 0);
}

bool lanes_have_link(NdNodeId node, uint64 link)
{
	LanePeer *peer = lanes_find_peer(node);

	for (int lane = 1; peer != NULL && lane <= LANES_MAX; lane++)
		if (pg_atomic_read_u64(&peer->lanes[lane]) == link)
			return true;
	return false;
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

	if (pg_atomic_read_u32(&link_shared->pool_is_full) != 0 || !link_can_serve() ||
		!link_admit(record->value))
		return false;
	SpinLockAcquire(&slot->lock);
	begins = slot->lane != 0 && is_idle(slot) && record->id > slot->newest_link;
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

bool lanes_revoke(BranchSlot *slot)
{
	bool revokes;

	SpinLockAcquire(&slot->lock);
	revokes = is_idle(slot);
	if (revokes)
		slot->lane = 0;
	SpinLockRelease(&slot->lock);
	return revokes;
}

void lanes_assign(BranchSlot *slot, uint16 lane)
{
	SpinLockAcquire(&slot->lock);
	slot->lane = lane;
	slot->newest_link = slot->link;
	(void) pg_atomic_fetch_add_u32(&slot->assigned, 1);
	SpinLockRelease(&slot->lock);
}
