/*
 * lock_sessions.c: shared memory about backends that hold cluster-wide advisory locks
 * (lock_sessions.h).
 */
#include "lock_sessions.h"

#include <signal.h>

#include "shmem.h"

#include "miscadmin.h"

LockSessions *lock_sessions = NULL;

static bool known = false; /* this backend has had a session */

Size lock_sessions_shmem_size(void)
{
	return add_size(offsetof(LockSessions, sessions),
					mul_size(MaxBackends, sizeof(lock_sessions->sessions[0])));
}

void lock_sessions_shmem_init(void *at, bool found)
{
	lock_sessions = at;
	if (found)
		return;
	lock_sessions->n_shown = lock_sessions->n_all = 0;
	pg_atomic_init_u32(&lock_sessions->node_is_sick, 0);
	for (int i = 0; i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&lock_sessions->sessions[i].counter, 0);
		pg_atomic_init_u32(&lock_sessions->sessions[i].holds, 0);
		pg_atomic_init_u32(&lock_sessions->sessions[i].lost, 0);
		lock_sessions->sessions[i].acquisition = ACQUISITION_NONE;
	}
}

void lock_sessions_set(uint64 counter, bool holds)
{
	uint32 slot = nodedb_my_slot() - nodedb_slots;

	if (!known)
		pg_atomic_write_u32(&lock_sessions->sessions[slot].lost, 0);
	known = true;
	pg_atomic_write_u32(&lock_sessions->sessions[slot].holds, holds);
	pg_atomic_write_u64(&lock_sessions->sessions[slot].counter, counter);
	pg_memory_barrier();
}

bool lock_sessions_holds(void)
{
	return known &&
		   pg_atomic_read_u32(&lock_sessions->sessions[nodedb_my_slot() - nodedb_slots].holds) != 0;
}

bool lock_sessions_lost(void)
{
	return known &&
		   pg_atomic_read_u32(&lock_sessions->sessions[nodedb_my_slot() - nodedb_slots].lost) != 0;
}

static LockAcquisition exchange_acquisition(LockAcquisition acquisition, uint64 key)
{
	NodedbSlot *own = nodedb_my_slot();
	uint32 slot = own - nodedb_slots;
	LockAcquisition before;

	SpinLockAcquire(&own->kick_lock);
	before = lock_sessions->sessions[slot].acquisition;
	lock_sessions->sessions[slot].acquisition = acquisition;
	lock_sessions->sessions[slot].wanted_key = key;
	SpinLockRelease(&own->kick_lock);
	return before;
}

void lock_sessions_begin_acquisition(uint64 key)
{
	(void) exchange_acquisition(ACQUISITION_RUNNING, key);
}

bool lock_sessions_end_acquisition(void)
{
	return exchange_acquisition(ACQUISITION_NONE, 0) == ACQUISITION_INTERRUPTED;
}

/* The signal is sent under the lock, so that it cannot hit a later statement. */
bool lock_sessions_interrupt(uint32 slot, uint64 key)
{
	LockAcquisition *acquisition = &lock_sessions->sessions[slot].acquisition;
	bool is_acquiring;

	SpinLockAcquire(&nodedb_slots[slot].kick_lock);
	is_acquiring =
		*acquisition != ACQUISITION_NONE && lock_sessions->sessions[slot].wanted_key == key;
	if (is_acquiring && *acquisition == ACQUISITION_RUNNING)
	{
		*acquisition = ACQUISITION_INTERRUPTED;
		kill(nodedb_slots[slot].pid, SIGINT);
	}
	SpinLockRelease(&nodedb_slots[slot].kick_lock);
	return is_acquiring;
}
