/*
 * events.c: a backend's ring of lock events, and the replies in its slot (events.h).
 *
 * Invariant: an event needs no wake-up unless something waits for it. The raft worker empties all
 * rings before it takes proposals and before it returns a grant.
 */
#include "events.h"

#include "shmem.h"
#include "wait.h"
#include "util/latch_sleep.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/pmsignal.h"
#include "utils/timestamp.h"

/* A release normally takes one round trip. The limit is for a leader that has stopped. */
#define RELEASE_WAIT_MS 250
#define RING_FULL_PAUSE_US 50

static int slot_number(void)
{
	return (int) (nodedb_my_slot() - nodedb_slots);
}

LockSlot *lock_events_slot(void)
{
	return &lock_slots[slot_number()];
}

void lock_events_wake_worker(void)
{
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* Returns false if no raft worker will ever make room. */
static bool make_room(LockSlot *slot)
{
	uint32 end = pg_atomic_read_u32(&slot->event_end);

	if (end - pg_atomic_read_u32(&slot->event_begin) == LOCK_EVENTS / 2)
		lock_events_wake_worker();
	while (end - pg_atomic_read_u32(&slot->event_begin) == LOCK_EVENTS)
	{
		if (nodedb_shared->raft_latch == NULL || !PostmasterIsAlive())
			return false;
		lock_events_wake_worker();
		pg_usleep(RING_FULL_PAUSE_US);
	}
	return true;
}

/* Under the slot's spinlock. */
static void append_event(LockSlot *slot, const LockEvent *event)
{
	uint32 end = pg_atomic_read_u32(&slot->event_end);

	slot->events[end % LOCK_EVENTS] = *event;
	pg_atomic_write_u32(&slot->event_end, end + 1);
}

static void mark_pending(void)
{
	int number = slot_number();

	pg_atomic_fetch_or_u32(&lock_shared->pending[number / 32], (uint32) 1 << (number % 32));
}

void lock_events_push(const LockEvent *event)
{
	LockSlot *slot = lock_events_slot();

	if (!make_room(slot))
		return;
	SpinLockAcquire(&slot->lock);
	append_event(slot, event);
	SpinLockRelease(&slot->lock);
	mark_pending();
}

static bool grant_covers(LockGrant *grant, const LockEvent *event)
{
	if (pg_atomic_read_u32(&grant->usable) == 0)
		return false;
	pg_read_barrier();
	return grant->table == event->spec.table && grant->mode == event->spec.mode &&
		   grant->group == event->group &&
		   grant->grantee == locks_grantee(&event->spec, event->owner) &&
		   !(grant->filtered && locks_filter_has(&grant->filter, event->spec.key));
}

bool lock_events_has_grant(uint64 table, uint8 mode)
{
	LockGrant *grants = lock_shared_grants(table, mode);

	for (int i = 0; i < LOCK_GRANT_WAYS; i++)
		if (pg_atomic_read_u32(&grants[i].usable) != 0 && grants[i].table == table &&
			grants[i].mode == mode)
			return true;
	return false;
}

bool lock_events_push_granted(const LockEvent *event, uint64 *index)
{
	LockSlot *slot = lock_events_slot();
	LockGrant *grants = lock_shared_grants(event->spec.table, event->spec.mode);
	bool covered = false;

	if (!make_room(slot))
		return false;
	SpinLockAcquire(&slot->lock);
	for (int i = 0; i < LOCK_GRANT_WAYS && !covered; i++)
	{
		covered = grant_covers(&grants[i], event);
		if (!covered)
			continue;
		pg_read_barrier();
		*index = pg_atomic_read_u64(&grants[i].index);
		append_event(slot, event);
	}
	SpinLockRelease(&slot->lock);
	if (covered)
		mark_pending();
	return covered;
}

bool lock_events_reply(LockOwnerId owner, uint32 number, LockReply *reply)
{
	LockSlot *slot = lock_events_slot();

	SpinLockAcquire(&slot->lock);
	*reply = slot->reply;
	SpinLockRelease(&slot->lock);
	return reply->owner == owner && reply->number == number;
}

uint64 lock_events_new_token(void)
{
	return (uint64) (slot_number() + 1) << 32 |
		   pg_atomic_add_fetch_u32(&lock_shared->owner_serial, 1);
}

void lock_events_await_released(uint64 token, uint32 count)
{
	LockSlot *slot = lock_events_slot();
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), RELEASE_WAIT_MS);

	for (;;)
	{
		long left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);
		bool confirmed;

		SpinLockAcquire(&slot->lock);
		confirmed = slot->released_token == token && slot->released_count >= count;
		SpinLockRelease(&slot->lock);
		if (confirmed || left <= 0 || ProcDiePending)
			break;
		latch_wait(left, wait_events[WAIT_LOCK_LEADER]);
	}
	SetLatch(MyLatch); /* something else may have set it meanwhile */
}
