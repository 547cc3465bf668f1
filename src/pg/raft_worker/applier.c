/*
 * applier.c: when the raft worker wakes the applier.
 *
 * A batch costs the applier a wake-up, a transaction and the opening of its tables, however few
 * rows it has. So on a node where no session commits or waits to read, batches are APPLY_LAG_MS
 * apart. After a pause the first ticket is applied at once.
 *
 * Invariant: no ticket waits longer than that for its wake-up, and none at all behind a session's
 * request.
 */
#include "worker.h"

#define AWAITED_MS 100 /* behind a request of a session: its answer, and its next one, may come */

static bool has_work = false;
static bool asked = false;
static bool awaited = false; /* as of the last turn */
static uint64 awaited_until = 0;
static uint64 woken_at = 0; /* while nobody waited */

static void wake(void)
{
	has_work = false;
	nodedb_wake(&nodedb_shared->applier_latch);
}

void applier_has_work(void)
{
	has_work = true;
	if (asked || awaited)
		wake();
}

void applier_is_awaited(void)
{
	asked = true;
	if (has_work)
		wake();
}

uint64 applier_turn(uint64 now_ms)
{
	if (asked)
		awaited_until = now_ms + AWAITED_MS;
	asked = false;
	awaited = now_ms < awaited_until;
	if (!has_work)
		return 0;
	if (now_ms < woken_at + APPLY_LAG_MS)
		return woken_at + APPLY_LAG_MS;
	woken_at = now_ms;
	wake();
	return 0;
}
