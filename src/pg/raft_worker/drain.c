/*
 * drain.c: moves the clients of a drained node to other nodes.
 *
 * New sessions are refused (session/start.c), so a client with several hosts tries the next one.
 * Existing sessions are terminated between two transactions with SQLSTATE 57P01, as at a server
 * shutdown, and unconditionally after nodedb.drain_timeout. Sessions that connect during the drain
 * and accept stale reads, such as monitoring and administrators, are not terminated.
 */
#include "changes.h"
#include "worker.h"

#include "util/drain.h"
#include "health.h"
#include "node/change.h"

#include <signal.h>

#include "pgstat.h"
#include "storage/proc.h"
#include "utils/backend_status.h"
#include "utils/timestamp.h"

/* Take the database from the applier, which runs as long as the node does. */
static Oid replicated_database(void)
{
	int applier = nodedb_shared->applier_pgprocno;

	return applier < 0 ? InvalidOid : ProcGlobal->allProcs[applier].databaseId;
}

/* Whether the client with this PID is connected to another replicated database. */
static bool in_marked_database(int pid)
{
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (nodedb_slots[i].client_pid == pid)
			return true;
	return false;
}

/* The count is only informational, so it is taken without a lock. */
static uint32 count_clients(void)
{
	Oid database = replicated_database();
	uint32 n = 0;

	for (uint32 i = 0; OidIsValid(database) && i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *p = &ProcGlobal->allProcs[i];

		n += p->procLatch.owner_pid != 0 && !pg_is_worker(p) && OidIsValid(p->databaseId) &&
			 (p->databaseId == database || in_marked_database(p->pid)) &&
			 (p->statusFlags & PROC_IS_AUTOVACUUM) == 0;
	}
	return n;
}

/* Terminate sessions that started before `since`, and return how many of them still exist. */
static uint32 end_sessions(TimestampTz since)
{
	Oid database = replicated_database();
	int caller = (int) pg_atomic_read_u32(&nodedb_health->drain_caller);
	bool all = nodedb_drain_timeout >= 0 &&
			   TimestampDifferenceExceeds(since, GetCurrentTimestamp(), nodedb_drain_timeout);
	uint32 n = 0;

	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *b = pg_backend_status(i);

		if (b->st_backendType != B_BACKEND ||
			(b->st_databaseid != database && !in_marked_database(b->st_procpid)) ||
			b->st_proc_start_timestamp > since || b->st_procpid == caller)
			continue;
		n++;
		if (b->st_state == STATE_IDLE || all)
			(void) kill(b->st_procpid, SIGTERM);
	}
	return n;
}

uint32 drain_turn(void)
{
	static TimestampTz since = 0;
	static uint32 left = 0;
	bool drained = node_drained(rw.node);
	uint32 before = left;

	if (drained != (pg_atomic_read_u32(&nodedb_health->drained) != 0))
	{
		since = GetCurrentTimestamp();
		left = before = UINT32_MAX;
		pg_atomic_write_u32(&nodedb_health->drained, drained);
		if (drained)
			ereport(LOG,
					(errmsg("nodedb: this node is drained: it hands over its leadership, "
							"and its clients move to other nodes"),
					 errhint("To return the node to service, run SELECT nodedb.resume_node(%u).",
							 nodedb_shared->self)));
		else
			ereport(LOG, (errmsg("nodedb: this node is no longer drained")));
	}
	if (!drained)
		return count_clients();
	left = end_sessions(since);
	if (left == 0 && before > 0)
		ereport(LOG, (errmsg("nodedb: all clients of this drained node have disconnected")));
	return left;
}
