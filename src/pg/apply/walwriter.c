/*
 * walwriter.c: wakes PostgreSQL's WAL writer only when it has something to flush.
 *
 * Commits that carry a ticket do not wait for the WAL flush. Before PostgreSQL 17, every such
 * commit wakes the WAL writer while a page is waiting to be flushed. The writer flushes only once
 * per wal_writer_delay or wal_writer_flush_after, so most wake-ups waste a signal and two context
 * switches. The guard therefore replaces the writer's published latch with one that is always set,
 * and wakes the writer itself by the rule of PostgreSQL 17.
 *
 * Invariants:
 * 1. A commit is flushed within three times wal_writer_delay, as PostgreSQL promises. The writer
 *    checks once per delay, and the guard wakes it if it is hibernating.
 * 2. Without a guard, PostgreSQL's behavior is unchanged. If the guard is killed, the server
 *    restarts and reinitializes shared memory.
 */
#include "nodedb.h"

#include "walwriter.h"

#include "access/xlog.h"
#include "postmaster/walwriter.h"
#include "storage/latch.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "utils/timestamp.h"

static Latch *writer = NULL;
/* This latch outlives the guard, because a committing backend may have just read its address. */
static Latch *always_set = NULL;

/* Allocates from PostgreSQL's spare shared memory. */
static void make_always_set(void)
{
	bool found;

	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	always_set = ShmemInitStruct("nodedb latch that is set", sizeof(Latch), &found);
	if (!found)
		InitSharedLatch(always_set);
	always_set->is_set = true;
	LWLockRelease(AddinShmemInitLock);
}

void walwriter_leave(void)
{
	Latch **published = pg_walwriter_latch();

	if (writer != NULL && *published == always_set)
		*published = writer;
	writer = NULL;
}

void walwriter_mind(void)
{
	static TimestampTz woken_at = 0;
	static XLogRecPtr woken_for = 0;
	XLogRecPtr end = GetXLogInsertRecPtr();
	XLogRecPtr flushed = GetFlushRecPtr(NULL);
	Latch **published = pg_walwriter_latch();
	TimestampTz now;

	if (published == NULL)
		return;
	/* With this setting, every commit must be flushed at once. */
	if (WalWriterFlushAfter == 0)
	{
		walwriter_leave();
		return;
	}
	if (always_set == NULL)
		make_always_set();
	/* A WAL writer publishes its latch when it starts, and it may have been restarted. */
	if (*published != always_set)
	{
		writer = *published;
		*published = always_set;
	}
	if (writer == NULL || end == woken_for || end <= flushed)
		return;
	now = GetCurrentTimestamp();
	if (!TimestampDifferenceExceeds(woken_at, now, WalWriterDelay) &&
		end - flushed < (uint64) WalWriterFlushAfter * XLOG_BLCKSZ)
		return;
	woken_at = now;
	woken_for = end;
	SetLatch(writer);
}
