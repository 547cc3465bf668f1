/*
 * vacuum_pacer.c: makes VACUUM truncate a table in small steps (vacuum_pacer.h).
 *
 * VACUUM and autovacuum hold ACCESS EXCLUSIVE while they search the end of a table for empty pages
 * and remove them. The search stops within 20 ms if another process waits for the lock. The removal
 * cannot be interrupted, and takes time in proportion to the pages that were found. An applier that
 * arrived late would wait for all of it. The *pacer* therefore waits for the lock from the start.
 * VACUUM then removes the pages that it has found so far, releases the lock and continues. This
 * needs no hook, so it also covers TOAST tables and catalogs.
 *
 * Invariant: the pacer holds no lock while it waits, and nothing depends on it.
 */
#include "vacuum_pacer.h"

#include "state/applier/give_way.h"
#include "state/member/databases.h"
#include "state/worker/workers.h"
#include "util/latch_sleep.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/proc.h"

#define WATCH_MS 20 /* while any VACUUM runs */
#define POLL_MS 5

static bool is_vacuuming(const PGPROC *proc)
{
	return proc->pid != 0 && (proc->statusFlags & PROC_IN_VACUUM) != 0;
}

/* A plain VACUUM needs a transaction ID only to log its ACCESS EXCLUSIVE lock for standbys. */
static bool is_truncating(const PGPROC *proc)
{
	return is_vacuuming(proc) && TransactionIdIsValid(proc->xid);
}

static bool any_process(bool (*matches)(const PGPROC *proc), int pid)
{
	for (int i = 0; i < MaxBackends; i++)
		if (matches(&ProcGlobal->allProcs[i]) && (pid == 0 || ProcGlobal->allProcs[i].pid == pid))
			return true;
	return false;
}

long vacuum_pacer_watch(long at_most_ms)
{
	static BackgroundWorkerHandle *pacer = NULL;

	if (!any_process(is_vacuuming, 0))
		return at_most_ms;
	if (any_process(is_truncating, 0) && give_way_node_serves() && !worker_is_running(&pacer))
		(void) worker_start(WORKER_VACUUM_PACER, DATABASE_ID_HOME, &pacer);
	return Min(at_most_ms, WATCH_MS);
}

static void wait_for_truncations(void)
{
	const LockData *data = GetLockStatusData();

	for (const LockInstanceData *held = data->locks; held < data->locks + data->nelements; held++)
		if (held->locktag.locktag_type == LOCKTAG_RELATION && held->pid != 0 &&
			(held->holdMask & LOCKBIT_ON(AccessExclusiveLock)) != 0 &&
			any_process(is_truncating, held->pid))
		{
			(void) LockAcquire(&held->locktag, AccessShareLock, false, false);
			(void) LockRelease(&held->locktag, AccessShareLock, false);
		}
}

void nodedb_vacuum_pacer_main(Oid database, MemoryContext context)
{
	pgstat_report_activity(STATE_RUNNING, "making VACUUM truncate tables in small steps");
	while (any_process(is_truncating, 0))
	{
		StartTransactionCommand();
		wait_for_truncations();
		CommitTransactionCommand();
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
}
