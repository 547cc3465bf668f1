/*
 * blockers.c: finds the long transactions that the switch would have to wait for (online.h).
 *
 * All later statements on the table would queue behind the switch. So each builder reports such a
 * transaction, and the switch does not begin until no node has one.
 *
 * Invariant: overlapping transactions cannot postpone the switch for ever. Those that begin more
 * than nodedb.commit_timeout after the first report are ignored. A short gap between them does not
 * restart that time, because the gaps of all nodes may never coincide.
 */
#include "online.h"

#include "state/worker/workers.h"

#include "catalog/pg_inherits.h"
#include "pgstat.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

#include <signal.h>

#define SHORT_GAP_MS 5000

static TimestampTz last_blocked; /* when this builder last saw a long transaction */

static List *list_holders(Oid relid)
{
	bool is_sharded = get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE;
	const LockData *locks = GetLockStatusData();
	List *tables =
		list_union_oid(ddl_sharding_locks(relid), find_all_inheritors(relid, NoLock, NULL));
	List *pids = NIL;

	for (int i = 0; i < locks->nelements; i++)
	{
		const LockInstanceData *lock = &locks->locks[i];
		Oid table = lock->locktag.locktag_field2;
		LOCKMASK harmless = is_sharded || table == relid ? 0 : LOCKBIT_ON(AccessShareLock);

		if (lock->locktag.locktag_type == LOCKTAG_RELATION &&
			lock->locktag.locktag_field1 == MyDatabaseId && (lock->holdMask & ~harmless) != 0 &&
			list_member_oid(tables, table))
			pids = list_append_unique_int(pids, lock->pid);
	}
	return pids;
}

/* PostgreSQL would do the same, but only after the switch has waited for deadlock_timeout. */
static bool cancel_autovacuum(int pid)
{
	const PGPROC *proc = BackendPidGetProc(pid);

	return proc == NULL ||
		   ((proc->statusFlags & PROC_VACUUM_FOR_WRAPAROUND) == 0 && kill(pid, SIGINT) == 0);
}

/* A branch is reported as its coordinator, by that node. nodedb's other workers give way. */
static bool keeps_its_locks(const PgBackendStatus *backend)
{
	WorkerKind kind = worker_kind_of(backend->st_procpid);

	if (backend->st_backendType == B_AUTOVAC_WORKER)
		return !cancel_autovacuum(backend->st_procpid);
	return kind == WORKER_NONE || kind == WORKER_STATISTICS;
}

int ddl_shards_find_blocker(Oid relid, TimestampTz *blocked_since)
{
	List *holders = list_holders(relid);
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz since = *blocked_since != 0 ? *blocked_since : now;
	int blocker = 0;

	if (TimestampDifferenceExceeds(last_blocked, now, SHORT_GAP_MS))
		*blocked_since = 0;
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *backend = pg_backend_status(i);
		TimestampTz began = backend->st_xact_start_timestamp;

		if (!list_member_int(holders, backend->st_procpid) || !keeps_its_locks(backend) ||
			began == 0 || !TimestampDifferenceExceeds(began, now, DeadlockTimeout / 2))
			continue;
		*blocked_since = since;
		last_blocked = now;
		if (!TimestampDifferenceExceeds(since, began, nodedb_commit_timeout))
			blocker = backend->st_procpid;
	}
	return blocker;
}
