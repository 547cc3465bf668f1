/*
 * early_chunks.c: the shared state of each backend's early chunks (early_chunks.h).
 */
#include "early_chunks.h"

#include "miscadmin.h"
#include "storage/shmem.h"

EarlyChunks *early_chunks;

Size early_chunks_shmem_size(void)
{
	return mul_size(MaxBackends, sizeof(EarlyChunks));
}

void early_chunks_shmem_init(void *at, bool found)
{
	early_chunks = at;
	for (int i = 0; !found && i < MaxBackends; i++)
	{
		early_chunks[i] = (EarlyChunks){0};
		SpinLockInit(&early_chunks[i].lock);
	}
}

EarlyChunks early_chunks_read(uint32 slot)
{
	EarlyChunks copy;

	SpinLockAcquire(&early_chunks[slot].lock);
	copy = early_chunks[slot];
	SpinLockRelease(&early_chunks[slot].lock);
	return copy;
}

bool early_chunks_change(uint32 slot, uint64 counter, EarlyState from, EarlyState to)
{
	EarlyChunks *shared = &early_chunks[slot];
	bool changes;

	SpinLockAcquire(&shared->lock);
	changes = shared->counter == counter && shared->state == from;
	if (changes)
		shared->state = to;
	SpinLockRelease(&shared->lock);
	return changes;
}
