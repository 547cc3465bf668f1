/*
 * upgrade.c: ends the deadlocks that a command causes by strengthening its table locks (upgrade.h).
 *
 * PostgreSQL fails the process that closes a cycle, which can be the command or the transaction.
 * The command therefore fails the transactions that are already waiting before it queues. Those
 * that come later fail by themselves.
 *
 * That does not reach a transaction that holds the table through a branch and waits on another node.
 * So the command's cluster locks tell all nodes about it (TABLE_LOCK_UPGRADE), and the cluster's
 * deadlock detector chooses another victim (apply/wait_graph.c).
 *
 * Invariants:
 * 1. Only a client's transaction is failed, and only in the wait in which it was seen.
 * 2. A slot's mark names a process ID, so it means nothing once that process has exited.
 * 3. Only a transaction that holds one of the command's tables gets 40001 instead of 40P01.
 */
#include "upgrade.h"

#include "tables.h"
#include "waiting.h"

#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "shmem.h"

#include "miscadmin.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"

#define VICTIM_MESSAGE "could not serialize access due to a concurrent change of a table's shards"
#define VICTIM_DETAIL "This transaction and the sharding of a table were waiting for each other."
#define VICTIM_HINT "Retry the transaction."

static void mark_slot(int pid, Oid table)
{
	LockSlot *slot = &lock_slots[pg_backend(MyProc)];

	SpinLockAcquire(&slot->lock);
	slot->upgrading_pid = pid;
	slot->upgrading_table = table;
	SpinLockRelease(&slot->lock);
}

void lock_upgrade_run(void (*run)(void *arg), void *arg)
{
	mark_slot(MyProcPid, InvalidOid);
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		mark_slot(0, InvalidOid);
	}
	PG_END_TRY();
}

bool lock_upgrade_is_announced(Oid relid)
{
	SharedVisit visit;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (lock_shared_visit(i, &visit) && visit.note.upgrades && visit.state == VISIT_ACTIVE &&
			visit.note.database == databases_current_id() && visit.relid == relid)
			return true;
	return false;
}

bool lock_upgrade_excludes_readers(const char *schema, const char *table)
{
	SharedVisit visit;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (lock_shared_visit(i, &visit) && visit.note.upgrades && visit.state != VISIT_LEFT &&
			visit.spec.mode == KEY_REL_ACCESS_EXCLUSIVE &&
			visit.note.database == databases_current_id() &&
			strcmp(visit.note.schema, schema) == 0 && strcmp(visit.note.name, table) == 0)
			return true;
	return false;
}

/* ---- choosing victims ---- */

/* Returns 0 if the process is not waiting for a lock. */
static uint64 current_wait_id(PGPROC *proc)
{
	LockSlot *slot = &lock_slots[pg_backend(proc)];
	uint64 id;

	SpinLockAcquire(&slot->lock);
	id = slot->wait_pid == proc->pid ? slot->wait.id : 0;
	SpinLockRelease(&slot->lock);
	return id != 0 ? id : pg_atomic_read_u64(&proc->waitStart);
}

/* This reads without a lock. If the wait has changed meanwhile, its ID no longer matches. */
static bool waits_to_write(PGPROC *proc, const List *tables)
{
	const LOCK *lock = *(LOCK *volatile *) &proc->waitLock;

	return lock != NULL && lock->tag.locktag_type == LOCKTAG_RELATION &&
		   proc->waitLockMode > AccessShareLock &&
		   list_member_oid(tables, lock->tag.locktag_field2);
}

/* With NIL for the tables, every wait counts. */
static void fail_holders(Oid relid, LOCKMODE mode, const List *tables)
{
	LOCKTAG tag;

	mark_slot(MyProcPid, relid);
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	for (VirtualTransactionId *holder = GetLockConflicts(&tag, mode, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
	{
		PGPROC *proc = pg_holder_of(holder);
		uint64 wait_id;

		if (proc == NULL || pg_is_worker(proc) || pg_backend(proc) < 0)
			continue;
		wait_id = current_wait_id(proc);
		pg_read_barrier();
		if (wait_id != 0 && pg_lxid(proc) == holder->localTransactionId &&
			(tables == NIL || waits_to_write(proc, tables)))
			lock_waiting_interrupt(proc, wait_id, LOCKS_VICTIM);
	}
}

void lock_upgrade_fail_writers(Oid relid, LOCKMODE mode, const List *tables)
{
	fail_holders(relid, mode, tables);
}

void lock_upgrade_fail_waiters(Oid relid, LOCKMODE mode)
{
	fail_holders(relid, mode, NIL);
}

/* ---- in the victim ---- */

/* Sets *table to the table whose holders the process waits for, which may be InvalidOid. */
static bool is_upgrading(PGPROC *proc, Oid *table)
{
	int number = pg_backend(proc);
	bool marked;

	if (proc->pid == 0 || proc->databaseId != MyDatabaseId || number < 0 || number >= MaxBackends)
		return false;
	SpinLockAcquire(&lock_slots[number].lock);
	marked = lock_slots[number].upgrading_pid == proc->pid;
	*table = lock_slots[number].upgrading_table;
	SpinLockRelease(&lock_slots[number].lock);
	return marked;
}

/* While a member runs 0.6 no lock has the mark of an upgrade, and `unmarked_too` accepts them all. */
static bool holds_visited_table(bool unmarked_too)
{
	SharedVisit visit;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (lock_shared_visit(i, &visit) && (visit.note.upgrades || unmarked_too) &&
			visit.state != VISIT_LEFT && visit.note.database == databases_current_id() &&
			(visit.id.node != nodedb_shared->self ||
			 locks_owner_pid(visit.id.owner) != (uint32) MyProcPid) &&
			table_locks_local_mode(visit.relid) != NoLock)
			return true;
	return false;
}

/* The command may be waiting on another node, or outside lock_upgrade_run(). */
static bool holds_table_of_upgrade(void)
{
	bool runs_here = false;
	Oid table;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		if (!is_upgrading(&ProcGlobal->allProcs[i], &table))
			continue;
		if (OidIsValid(table) && table_locks_local_mode(table) != NoLock)
			return true;
		runs_here = true;
	}
	return holds_visited_table(runs_here && !cluster_runs_0_7());
}

void lock_upgrade_explain(ErrorData *edata)
{
	if (edata->sqlerrcode != ERRCODE_T_R_DEADLOCK_DETECTED || !holds_table_of_upgrade())
		return;
	edata->sqlerrcode = ERRCODE_T_R_SERIALIZATION_FAILURE;
	edata->message = MemoryContextStrdup(edata->assoc_context, VICTIM_MESSAGE);
	edata->detail = MemoryContextStrdup(edata->assoc_context, VICTIM_DETAIL);
	edata->hint = MemoryContextStrdup(edata->assoc_context, VICTIM_HINT);
}
