/*
 * idle_ddl.c: a transaction has changed the schema, its client does nothing, and others wait.
 *
 * In plain PostgreSQL they would go on, unless they need its very objects. In a cluster all schema
 * changes stand in one line: one forgotten "BEGIN; ALTER ROLE me ...", by a role without a right
 * to anything of others, would keep everybody from changing anything, on all nodes. So a client
 * has half of nodedb.commit_timeout to go on while somebody waits; then his transaction is rolled
 * back, and who waits gets his turn before he gives up. Superusers are asked to know what they do.
 *
 * Invariants:
 * 1. A transaction that works is left alone, however long it takes: it may be loading a table.
 * 2. While nobody waits one may stay open for ever.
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

#define LOOK_EVERY_MS 100

/* A RESERVE of another node, or of this one, with the global key. Of many keys only some are known. */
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

/* Since when its client has sent nothing; 0: it is working, or nobody knows (track_activities). */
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
	static TimestampTz looked = 0;
	static LocalTransactionId told = InvalidLocalTransactionId;
	int applier = nodedb_shared->applier_pgprocno;
	TimestampTz now = GetCurrentTimestamp();
	TimestampTz since;
	VirtualTransactionId *holder;
	PGPROC *proc;
	LOCKTAG tag;

	if (applier < 0 || !TimestampDifferenceExceeds(looked, now, LOOK_EVERY_MS))
		return;
	looked = now;
	tag = ddl_queue_tag_of_ordinary(ProcGlobal->allProcs[applier].databaseId);
	holder = GetLockConflicts(&tag, ExclusiveLock, NULL);
	tag = ddl_queue_tag(ProcGlobal->allProcs[applier].databaseId);
	/* PostgreSQL's count of waiters has the holder among them. */
	if (!VirtualTransactionIdIsValid(*holder) || (LockWaiterCount(&tag) <= 1 && !waits_in_log()))
		return;
	proc = pg_holder_of(holder);
	since = proc == NULL ? 0 : idle_since(proc->pid);
	if (since == 0 || !TimestampDifferenceExceeds(since, now, nodedb_commit_timeout / 2) ||
		!kick_out(proc, "It was idle too long while others waited to change the schema.", false) ||
		told == holder->localTransactionId)
		return;
	told = holder->localTransactionId;
	ereport(LOG, (errmsg("nodedb: rolling back the transaction of process %d: it changed the "
						 "schema and is idle while other sessions wait to change the schema",
						 proc->pid)));
}
