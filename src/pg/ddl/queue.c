/*
 * queue.c: schema changes of one node stand in line, behind the writers that were there before them.
 *
 * A command normally has the cluster's locks on its tables by now (table_locks.c). Without them (older members, for example) its reservation would refuse the writers
 * that are under way, so it waits for those of this node. One schema change waits for another that is open in its database.
 *
 * Invariants:
 * 1. It keeps no lock on a table: an applier never stands behind a schema change that has not reserved anything.
 * 2. Every wait is for a heavyweight lock: lock_timeout, the deadlock detector and the guard's kick-out end it, pg_locks shows it.
 * 3. The lock of the line is held from before the reservation to the end of the (sub)transaction that asked: so is the reservation (session_reserve()).
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "reserve.h"
#include "table_locks.h"

#include "locks/shared.h"
#include "locks/tables.h"
#include "session/commit.h"
#include "shmem.h"
#include "state/member/cluster_version.h"

#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "utils/resowner.h"

/* Commands that PostgreSQL runs beside writers, and that lock nothing but the table itself and its children. */
static bool
beside_writers(AlterTableStmt *stmt)
{
	ListCell   *lc;

	foreach(lc, stmt->cmds)
		switch (lfirst_node(AlterTableCmd, lc)->subtype)
		{
			case AT_ValidateConstraint:
			case AT_SetStatistics:
			case AT_SetOptions:
			case AT_ResetOptions:
			case AT_SetRelOptions:
			case AT_ResetRelOptions:
			case AT_ClusterOn:
			case AT_DropCluster:
				break;
			default:
				return false;
		}
	return AlterTableGetLockLevel(stmt->cmds) <= ShareUpdateExclusiveLock;
}

/* A statistics object affects only plans. */
static bool
is_on_statistics(const Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateStatsStmt:
		case T_AlterStatsStmt:
			return true;
		case T_AlterObjectSchemaStmt:
			return ((const AlterObjectSchemaStmt *) stmt)->objectType == OBJECT_STATISTIC_EXT;
		case T_AlterOwnerStmt:
			return ((const AlterOwnerStmt *) stmt)->objectType == OBJECT_STATISTIC_EXT;
		case T_DropStmt:
			return ((const DropStmt *) stmt)->removeType == OBJECT_STATISTIC_EXT;
		case T_RenameStmt:
			return ((const RenameStmt *) stmt)->renameType == OBJECT_STATISTIC_EXT;
		default:
			return false;
	}
}

LOCKMODE
ddl_lock_mode(Node *stmt)
{
	bool		allows_writes = IsA(stmt, AlterTableStmt) ? beside_writers((AlterTableStmt *) stmt) : IsA(stmt, CommentStmt) || is_on_statistics(stmt);

	return allows_writes ? ShareUpdateExclusiveLock : AccessExclusiveLock;
}

/* PostgreSQL's locks on the parent are weak, those on partitions and on what foreign keys refer to are not. */
static bool
moves_partitions(AlterTableStmt *stmt)
{
	AlterTableType first = linitial_node(AlterTableCmd, stmt->cmds)->subtype;

	return first == AT_AttachPartition || first == AT_DetachPartition;
}

/* Who holds a lock that conflicts with this one is waited for: writers at least, where the reservation would refuse them. */
static LOCKMODE
waits_for(Node *stmt)
{
	if (ddl_lock_mode(stmt) == ShareUpdateExclusiveLock)
		return ShareUpdateExclusiveLock;
	switch (nodeTag(stmt))
	{
		case T_AlterTableStmt:
			return Max(moves_partitions((AlterTableStmt *) stmt) ? ExclusiveLock : ShareLock, AlterTableGetLockLevel(((AlterTableStmt *) stmt)->cmds));
		case T_DropStmt:
		case T_RenameStmt:
		case T_TruncateStmt:
		case T_SecLabelStmt:
		case T_CallStmt:
			return AccessExclusiveLock;
		default:
			return ShareLock;
	}
}

/* Not for background workers: the applier does not lose, and an index build (index_concurrent.c) is waited for by nobody. */
void
ddl_wait_for_holders(Oid relid, LOCKMODE mode)
{
	LOCKTAG		tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	for (VirtualTransactionId *holder = GetLockConflicts(&tag, mode, NULL); VirtualTransactionIdIsValid(*holder); holder++)
	{
		PGPROC	   *proc = pg_holder_of(holder);

		if (proc == NULL || !pg_is_worker(proc))
			(void) VirtualXactLock(*holder, true);
	}
}

static void
wait_for_earlier(const DdlCommand *c, List *relids)
{
	ListCell   *lc;

	foreach(lc, relids)
		if (table_locks_local_mode(lfirst_oid(lc)) < ShareLock)
		{
			LOCKMODE	limit = ddl_relation_lock_mode(c, lfirst_oid(lc));

			/* The applier's lock counts if it stands for another node's TRUNCATE, REFRESH or LOCK TABLE. */
			LockRelationOid(lfirst_oid(lc), Min(limit, RowShareLock));
			UnlockRelationOid(lfirst_oid(lc), Min(limit, RowShareLock));
			ddl_wait_for_holders(lfirst_oid(lc), Min(limit, waits_for(c->stmt)));
		}
}

/* Until all members run 0.7, all databases share one schema lock, and use the home database's line. */
static bool
enter_line(DdlCommand *c, List *relids, bool waits)
{
	LOCKTAG		line;
	ResourceOwner owner = CurrentResourceOwner;
	LockAcquireResult result;

	wait_for_earlier(c, relids);
	SET_LOCKTAG_ADVISORY(line, cluster_runs_0_7() ? MyDatabaseId : nodedb_shared->home_database, 0, 0, LOCK_SCHEMA_QUEUE_FIELD4);
	if (c->confined || !ddl_lacks_schema_lock(c->stmt) || pg_holds_lock(&line, ExclusiveLock))
		return true;
	/* The first in line may be waiting for this transaction's keys. The log lets their owner pass it. */
	if (cluster_runs_0_7() && commit_reserving() != 0)
		return true;
	CurrentResourceOwner = CurTransactionResourceOwner;
	PG_TRY();
	{
		result = LockAcquire(&line, ExclusiveLock, false, true);
		if (result == LOCKACQUIRE_NOT_AVAIL && waits)
			(void) LockAcquire(&line, ExclusiveLock, false, false);
	}
	PG_FINALLY();
	{
		CurrentResourceOwner = owner;
	}
	PG_END_TRY();
	/* Standing in line takes as long as others' transactions do: new writers may have come. */
	if (result == LOCKACQUIRE_NOT_AVAIL && waits)
		wait_for_earlier(c, relids);
	return result != LOCKACQUIRE_NOT_AVAIL || waits;
}

void
ddl_queue(DdlCommand *c, List *relids)
{
	(void) enter_line(c, relids, true);
}

bool
ddl_try_queue(DdlCommand *c, List *relids)
{
	return enter_line(c, relids, false);
}
