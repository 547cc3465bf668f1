/*
 * lock_sessions.c: shared memory about backends that hold cluster-wide advisory locks
 * (lock_sessions.h).
 */
#include "lock_sessions.h"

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
	for (int i = 0; i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&lock_sessions->sessions[i].counter, 0);
		pg_atomic_init_u32(&lock_sessions->sessions[i].holds, 0);
		pg_atomic_init_u32(&lock_sessions->sessions[i].lost, 0);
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
