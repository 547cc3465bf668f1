/*
 * maintenance.c: limits how long maintenance commands can block the applier.
 *
 * Normally the writers of all nodes wait for VACUUM FULL, CLUSTER and REINDEX
 * (ddl/maintenance_locks.c), or the command gives way (give_way.h). Neither happens if the node is
 * not ready or the cluster's lock was lost. The applier then waits instead, and so do this node's
 * commits and strong reads. After a second, the node reports that it is behind.
 * A command may block the applier for nodedb.maintenance_wait on each table. It is then
 * canceled with an error that explains why. The default is below that of nodedb.commit_timeout, so
 * that waiting clients do not time out first.
 *
 * PostgreSQL itself cancels autovacuum for a process that has waited for deadlock_timeout, and
 * autovacuum's truncation checks for waiters. If a worker still blocks the applier after
 * nodedb.maintenance_wait, as it does to prevent wraparound, the guard cancels it but never
 * terminates it. Autovacuum retries later.
 *
 * A backend announces a maintenance command to the guard in an array in shared memory.
 */
#include "maintenance.h"

#include "apply.h"
#include "hooks.h"

#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "port/atomics.h"
#include "tcop/cmdtag.h"
#include "tcop/utility.h"
#include "utils/guc.h"

typedef struct Maintenance
{
	pg_atomic_uint32 wait;	  /* set by the backend: milliseconds + 1, or 0 outside maintenance */
	pg_atomic_uint32 stopped; /* set by the guard when it cancels the command */
} Maintenance;

static Maintenance *all = NULL;

Size maintenance_shmem_size(void)
{
	return mul_size(MaxBackends, sizeof(Maintenance));
}

void maintenance_shmem_init(void *at, bool found)
{
	all = at;
	for (int i = 0; !found && i < MaxBackends; i++)
	{
		pg_atomic_init_u32(&all[i].wait, 0);
		pg_atomic_init_u32(&all[i].stopped, 0);
	}
}

/* ---- the guard ---- */

int maintenance_wait_for(const PGPROC *proc, int backend)
{
	uint32 wait = pg_atomic_read_u32(&all[backend].wait);

	if (wait != 0)
		return (int) (wait - 1);
	if (proc->statusFlags & PROC_IS_AUTOVACUUM)
		return nodedb_maintenance_wait < 0 ? MAINTENANCE_FOR_EVER : nodedb_maintenance_wait;
	return -1;
}

void maintenance_is_stopped(int backend)
{
	pg_atomic_write_u32(&all[backend].stopped, 1);
}

/* ---- the backend ---- */

static bool is_maintenance(Node *stmt)
{
	return IsA(stmt, VacuumStmt) || IsA(stmt, ClusterStmt) || IsA(stmt, ReindexStmt);
}

pg_noreturn static void raise_stopped(Node *stmt)
{
	const char *what = GetCommandTagName(CreateCommandTag(stmt));

	ereport(
		ERROR,
		(errcode(ERRCODE_QUERY_CANCELED),
		 errmsg("%s was canceled because it blocked changes from other nodes for longer than "
				"nodedb.maintenance_wait",
				what),
		 errdetail("Other nodes wrote to a table that the command had locked on this node only. "
				   "This node cannot apply any changes while it waits for that lock."),
		 errhint("Run the command when the table is not being written to, or increase "
				 "nodedb.maintenance_wait in this session (-1 means no limit) if this node's "
				 "clients can wait that long. REINDEX CONCURRENTLY is also canceled, at once, when "
				 "another node stores the regclass of an index.")));
}

void maintenance_utility(UtilityCall *call)
{
	MemoryContext caller = CurrentMemoryContext;
	Maintenance *mine;

	/* A nested command, such as a replicated REINDEX, must not end the outer one's limit. */
	if (!is_maintenance(call->pstmt->utilityStmt) || apply_active || pg_backend(MyProc) < 0 ||
		pg_atomic_read_u32(&all[pg_backend(MyProc)].wait) != 0)
	{
		utility_next(call);
		return;
	}
	mine = &all[pg_backend(MyProc)];
	pg_atomic_write_u32(&mine->stopped, 0);
	pg_atomic_write_u32(
		&mine->wait,
		(uint32) (nodedb_maintenance_wait < 0 ? MAINTENANCE_FOR_EVER : nodedb_maintenance_wait) +
			1);
	PG_TRY();
	{
		utility_next(call);
	}
	PG_CATCH();
	{
		pg_atomic_write_u32(&mine->wait, 0);
		if (geterrcode() != ERRCODE_QUERY_CANCELED || pg_atomic_read_u32(&mine->stopped) == 0)
			PG_RE_THROW();
		MemoryContextSwitchTo(caller);
		FlushErrorState();
		raise_stopped(call->pstmt->utilityStmt);
	}
	PG_END_TRY();
	pg_atomic_write_u32(&mine->wait, 0);
}
