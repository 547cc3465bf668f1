/*
 * applier.c: decides when the raft worker wakes the applier.
 *
 * Each batch costs the applier a wakeup, a transaction and opening its tables, however few rows it
 * has. So on a node where no session is committing or waiting to read, batches are a tick apart,
 * or APPLY_LAG_MS with a replication factor, where other nodes' sessions use these rows too.
 * After an idle period, the first ticket is applied immediately.
 *
 * Invariant: no ticket waits longer than that for its wakeup, and no ticket waits at all
 * after a session has made a request.
 */
#include "worker.h"

#include "state/replica/replicas.h"
#include "state/worker/database_workers.h"

#define AWAITED_MS 100 /* time after a session's request in which the applier is woken at once */

static bool has_work = false;
static bool asked = false;
static bool awaited = false; /* as of the last loop iteration */
static uint64 awaited_until = 0;
static uint64 woken_at = 0; /* the last wakeup for which no session was waiting */

static void wake_applier(void)
{
	has_work = false;
	database_workers_wake_next_applier();
}

void applier_has_work(void)
{
	has_work = true;
	if (asked || awaited)
		wake_applier();
}

void applier_is_awaited(void)
{
	asked = true;
	if (has_work)
		wake_applier();
}

uint64 applier_turn(uint64 now_ms)
{
	uint64 lag_ms = replicas_are_partial() ? APPLY_LAG_MS : TICK_MS;

	if (asked)
		awaited_until = now_ms + AWAITED_MS;
	asked = false;
	awaited = now_ms < awaited_until;
	if (!has_work)
		return 0;
	if (now_ms < woken_at + lag_ms)
		return woken_at + lag_ms;
	woken_at = now_ms;
	wake_applier();
	return 0;
}
