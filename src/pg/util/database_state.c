/*
 * database_state.c: shared memory of which each database has its own instance (database_state.h).
 *
 * Invariant: at most one instance names a database, and it keeps that database while it has users.
 */
#include "database_state.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/ipc.h"
#include "storage/spin.h"

typedef struct Owner
{
	Oid database;
	int users;
} Owner;

/* The instances follow the owners, in the same order. */
typedef struct DatabaseStatesShared
{
	slock_t lock; /* protects the rest */
	int used;	  /* no instance at or above this one was ever used */
	Owner owners[FLEXIBLE_ARRAY_MEMBER];
} DatabaseStatesShared;

static Size header_size(void)
{
	return MAXALIGN(offsetof(DatabaseStatesShared, owners) + sizeof(Owner) * MaxBackends);
}

static char *instance(const DatabaseStates *states, int index)
{
	return (char *) states->shared + header_size() + MAXALIGN(states->size) * index;
}

Size database_states_size(const DatabaseStates *states)
{
	return header_size() + MAXALIGN(states->size) * MaxBackends;
}

void database_states_init(DatabaseStates *states, void *at, bool found)
{
	states->shared = at;
	if (found)
		return;
	memset(at, 0, header_size());
	SpinLockInit(&states->shared->lock);
}

static void release_instance(int code, Datum arg)
{
	DatabaseStates *states = (DatabaseStates *) DatumGetPointer(arg);
	Size index = ((char *) states->mine - instance(states, 0)) / MAXALIGN(states->size);

	SpinLockAcquire(&states->shared->lock);
	states->shared->owners[index].users--;
	SpinLockRelease(&states->shared->lock);
}

/* Call this with the lock held. */
static int find_instance(const DatabaseStates *states)
{
	DatabaseStatesShared *shared = states->shared;
	int unused = -1;

	for (int i = 0; i < shared->used; i++)
	{
		if (shared->owners[i].database == MyDatabaseId)
			return i;
		if (shared->owners[i].users == 0)
			unused = i;
	}
	if (shared->used < MaxBackends)
		unused = shared->used++;
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): each process uses at most one entry */
	shared->owners[unused].database = MyDatabaseId;
	memset(instance(states, unused), 0, states->size);
	if (states->init != NULL)
		states->init(instance(states, unused));
	return unused;
}

void *database_state(DatabaseStates *states)
{
	int index;

	if (likely(states->mine != NULL))
		return states->mine;
	SpinLockAcquire(&states->shared->lock);
	index = find_instance(states);
	states->shared->owners[index].users++;
	SpinLockRelease(&states->shared->lock);
	states->mine = instance(states, index);
	on_shmem_exit(release_instance, PointerGetDatum(states));
	return states->mine;
}

uint32 database_states_sum(const DatabaseStates *states, Size offset)
{
	DatabaseStatesShared *shared = states->shared;
	uint32 sum = 0;

	SpinLockAcquire(&shared->lock);
	for (int i = 0; i < shared->used; i++)
		if (shared->owners[i].users > 0)
			sum += pg_atomic_read_u32((pg_atomic_uint32 *) (instance(states, i) + offset));
	SpinLockRelease(&shared->lock);
	return sum;
}
