/*
 * progress.c: the settings for node copies, and the progress that nodedb.copies shows.
 */
#include "operate/copy/copy.h"

#include "state/replica/automatic_moves.h"
#include "shmem.h"

CopyShared *copy_shared = NULL;

Size copy_shmem_size(void)
{
	return MAXALIGN(sizeof(CopyShared));
}

void copy_shmem_init(void *at, bool found)
{
	copy_shared = at;
	if (found)
		return;
	memset(copy_shared, 0, sizeof(*copy_shared));
	SpinLockInit(&copy_shared->lock);
	pg_atomic_init_u32(&copy_shared->seed_state, COPY_SEED_NONE);
	pg_atomic_init_u32(&copy_shared->in_state, COPY_IN_NONE);
	pg_atomic_init_u32(&copy_shared->wanted, 0);
	copy_shared->receiver_pgprocno = -1;
}

void copy_begin(CopyProgress *p, NdNodeId peer, CopyStep step)
{
	TimestampTz now = GetCurrentTimestamp();

	SpinLockAcquire(&copy_shared->lock);
	/* The previous attempt's error stays visible until another error replaces it. */
	p->peer = peer;
	p->step = step;
	p->bytes = p->total = 0;
	p->began = now;
	p->ended = 0;
	SpinLockRelease(&copy_shared->lock);
}

void copy_step(CopyProgress *p, CopyStep step)
{
	SpinLockAcquire(&copy_shared->lock);
	p->step = step;
	SpinLockRelease(&copy_shared->lock);
}

void copy_moved(CopyProgress *p, uint64 bytes, uint64 total)
{
	SpinLockAcquire(&copy_shared->lock);
	p->bytes += bytes;
	if (total > p->total)
		p->total = total;
	SpinLockRelease(&copy_shared->lock);
}

void copy_trouble(CopyProgress *p, const char *fmt, ...)
{
	char text[sizeof(p->error)];
	va_list args;

	va_start(args, fmt);
	vsnprintf(text, sizeof(text), fmt, args);
	va_end(args);
	SpinLockAcquire(&copy_shared->lock);
	memcpy(p->error, text, sizeof(text));
	SpinLockRelease(&copy_shared->lock);
}

void copy_end(CopyProgress *p, CopyStep step)
{
	TimestampTz now = GetCurrentTimestamp();

	SpinLockAcquire(&copy_shared->lock);
	p->step = step;
	p->ended = now;
	SpinLockRelease(&copy_shared->lock);
}
