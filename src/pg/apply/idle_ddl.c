/*
 * idle_ddl.c: rolls back an idle transaction that blocks the schema changes of other sessions.
 *
 * In PostgreSQL, a schema change blocks only sessions that need the same objects. In a cluster, all
 * schema changes wait in one queue, so an unprivileged role with a forgotten "BEGIN; ALTER ROLE me
 * ..." could block them on every node. While another session waits, a client may therefore stay
 * idle for only half of nodedb.commit_timeout. Its transaction is then rolled back, so that the
 * waiter proceeds before it times out. Superusers are exempt.
 *
 * Invariants:
 * 1. A transaction that is running a statement is never rolled back. It may be loading a table.
 * 2. A transaction may stay idle indefinitely while no other session waits.
 */
#include "idle_ddl.h"
#include "kick.h"

#include "ddl/ddl_internal.h"
#include "ddl/queue.h"
#include "placement.h"
#include "shmem.h"

#include "pgstat.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "utils/backend_status.h"
#include "utils/timestamp.h"

#define CHECK_INTERVAL_MS 100

/*
 * Whether a RESERVE with the global key is waiting, from any node. Shared memory shows only some
 * keys of a large reservation, so such a reservation is assumed to include it.
 */
static bool waits_in_log(void)
{
	bool waits = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_reservations && !waits; i++)
	{
		const NodedbReservation *r = &nodedb_shared->reservations[i];

		if (r->group != PLACEMENT_DEFAULT || r->since != 0)
			continue;
		waits = r->n_relations == SHOWN_RELATIONS;
		for (uint32 k = 0; k < r->n_relations; k++)
			waits |= r->relations[k] == ddl_global_key();
	}
	LWLockRelease(nodedb_shared->status_lock);
	return waits;
}

/* When the session became idle in its transaction. 0 if it is not, or track_activities is off. */
static TimestampTz idle_since(int pid)
{
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *status = pg_backend_status(i);

		if (status != NULL && status->st_procpid == pid)
			return status->st_state == STATE_IDLEINTRANSACTION ? status->st_state_start_timestamp
															   : 0;
	}
	return 0;
}

void idle_ddl_watch(void)
{
	static TimestampTz checked_at = 0;
	static LocalTransactionId logged = InvalidLocalTransactionId;
	int applier = nodedb_shared->applier_pgprocno;
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz since;
	VirtualTransactionId *holder;
	PGPROC *proc;
	LOCKTAG tag;

	if (applier < 0 || !TimestampDifferenceExceeds(checked_at, now, CHECK_INTERVAL_MS))
		return;
	checked_at = now;
	tag = ddl_queue_tag_of_ordinary(ProcGlobal->allProcs[applier].databaseId);
	holder = GetLockConflicts(&tag, ExclusiveLock, NULL);
	tag = ddl_queue_tag(ProcGlobal->allProcs[applier].databaseId);
	/* LockWaiterCount() includes the holder. */
	if (!VirtualTransactionIdIsValid(*holder) || (LockWaiterCount(&tag) <= 1 && !waits_in_log()))
		return;
	proc = pg_holder_of(holder);
	since = proc == NULL ? 0 : idle_since(proc->pid);
	if (since == 0 || !TimestampDifferenceExceeds(since, now, nodedb_commit_timeout / 2) ||
		!kick_out(proc, "It was idle too long while others waited to change the schema.", false) ||
		logged == holder->localTransactionId)
		return;
	logged = holder->localTransactionId;
	ereport(LOG, (errmsg("nodedb: rolling back the transaction of process %d: it changed the "
						 "schema and is idle while other sessions wait to change the schema",
						 proc->pid)));
}
