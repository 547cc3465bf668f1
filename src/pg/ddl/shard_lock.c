/*
 * shard_lock.c: takes this node's locks for sharding a table (shard_lock.h).
 *
 * The cluster's locks already block the writers (shard_cluster_lock.c). If they still admit readers,
 * this step blocks those too, at the origin and in each replay.
 *
 * Invariants:
 * 1. A transaction that has read one of the tables and waits to write fails with 40001
 *    (locks/upgrade.h), so it can neither fail the command nor starve it.
 * 2. The command backs off before a reader of several tables would find a deadlock, and then begins
 *    with the table that was busy. It thereby learns the order in which readers lock them.
 * 3. Apart from that one, partitions follow all other tables, as they do in a query.
 */
#include "shard_lock.h"

#include "ddl.h"
#include "ddl_internal.h"

#include "locks/upgrade.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"

#define ATTEMPTS_MAX 100 /* after these, the command waits as PostgreSQL does */
#define DEADLOCKS_MAX 10 /* likewise, because a retry may not end the cycle, and writers wait */
#define BACK_OFF_AFTER_MS 200
#define QUICK_ATTEMPTS 6
#define QUICK_BACK_OFF_AFTER_MS 40

typedef struct Locks
{
	List *own;	  /* the table, its shards and its ancestors */
	List *tables; /* those, and the tables that foreign keys connect them with */
	LOCKMODE connected_mode;
	Oid busy; /* the table at which the last attempt has ended */
	bool is_quick;
	bool backs_off;
	bool deadlocked; /* the last attempt has ended with a deadlock */
} Locks;

static LOCKMODE mode_of(const Locks *locks, Oid relid)
{
	return list_member_oid(locks->own, relid) ? AccessExclusiveLock : locks->connected_mode;
}

static List *move_partitions_last(const List *tables)
{
	List *roots = NIL;
	List *partitions = NIL;
	ListCell *cell;

	foreach (cell, tables)
		if (get_rel_relispartition(lfirst_oid(cell)))
			partitions = lappend_oid(partitions, lfirst_oid(cell));
		else
			roots = lappend_oid(roots, lfirst_oid(cell));
	return list_concat(roots, partitions);
}

/* This assigns LockTimeout, because a worker's lock_timeout overrides the session's level. */
static void lock_in_order(Locks *locks)
{
	ListCell *cell;

	foreach (cell, locks->tables)
	{
		Oid relid = lfirst_oid(cell);

		/* A replay that holds nothing yet stays in the queue, where the guard sees it. */
		if (locks->backs_off && (!apply_active || foreach_current_index(cell) > 0))
			LockTimeout = locks->is_quick ? QUICK_BACK_OFF_AFTER_MS : BACK_OFF_AFTER_MS;
		lock_upgrade_fail_writers(relid, mode_of(locks, relid), locks->tables);
		locks->busy = relid;
		LockRelationOid(relid, mode_of(locks, relid));
	}
}

static void lock_tables(void *arg)
{
	Locks *locks = arg;
	int timeout_ms = LockTimeout;

	PG_TRY();
	{
		lock_in_order(locks);
	}
	PG_FINALLY();
	{
		LockTimeout = timeout_ms;
	}
	PG_END_TRY();
}

static void wait_for_holders(void *arg)
{
	const Locks *locks = arg;
	ListCell *cell;

	foreach (cell, locks->tables)
	{
		Oid relid = lfirst_oid(cell);

		lock_upgrade_fail_writers(relid, mode_of(locks, relid), locks->tables);
		ddl_wait_for_holders(relid, mode_of(locks, relid));
	}
}

static bool is_deadlock(void *arg, const ErrorData *error)
{
	Locks *locks = arg;

	locks->deadlocked = error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
	return locks->deadlocked;
}

static bool ends_only_attempt(void *arg, const ErrorData *error)
{
	const Locks *locks = arg;
	/* A replay waits for its first table under the origin's lock_timeout. */
	bool is_users_timeout = apply_active && locks->busy == linitial_oid(locks->tables);

	return is_deadlock(arg, error) || (locks->backs_off && !is_users_timeout &&
									   error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE);
}

static void lock_with_retries(void *arg)
{
	Locks *locks = arg;
	int deadlocks = 0;
	ListCell *cell;

	for (int attempts = 0; attempts < ATTEMPTS_MAX && deadlocks < DEADLOCKS_MAX; attempts++)
	{
		locks->is_quick = attempts < QUICK_ATTEMPTS;
		if (subtransaction_try(lock_tables, ends_only_attempt, locks))
			return;
		locks->tables = move_partitions_last(list_delete_oid(locks->tables, locks->busy));
		locks->tables = lcons_oid(locks->busy, locks->tables);
		if (!locks->deadlocked && (locks->is_quick || apply_active))
			continue;
		if (!locks->deadlocked && subtransaction_try(wait_for_holders, is_deadlock, locks))
			continue;
		deadlocks++;
		foreach (cell, locks->tables)
			lock_upgrade_fail_waiters(lfirst_oid(cell), mode_of(locks, lfirst_oid(cell)));
	}
	locks->backs_off = false;
	lock_tables(locks);
}

static Oid find_visible_parent(Oid partition)
{
	SysScanDesc scan = catalog_scan_by_oid(InheritsRelationId, InheritsRelidSeqnoIndexId,
										   Anum_pg_inherits_inhrelid, partition);
	HeapTuple row = systable_getnext(scan);
	Oid parent = InvalidOid;

	if (row != NULL && !TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data)))
		parent = ((Form_pg_inherits) GETSTRUCT(row))->inhparent;
	catalog_scan_end(scan);
	return parent;
}

List *ddl_shards_visible_ancestors(Oid relid)
{
	Oid parent = get_rel_relispartition(relid) ? find_visible_parent(relid) : InvalidOid;

	return OidIsValid(parent) ? lcons_oid(parent, ddl_shards_visible_ancestors(parent)) : NIL;
}

List *ddl_shards_own_tables(Oid relid)
{
	return list_concat(find_all_inheritors(relid, NoLock, NULL),
					   ddl_shards_visible_ancestors(relid));
}

bool ddl_shards_drops_foreign_keys(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE;
}

void ddl_shards_lock(Oid relid)
{
	Locks locks = {.own = ddl_shards_own_tables(relid),
				   .tables = ddl_sharding_locks(relid),
				   .connected_mode = ddl_shards_drops_foreign_keys(relid) ? AccessExclusiveLock
																		  : ShareRowExclusiveLock};

	locks.backs_off = (!apply_active || apply_prepares) && list_length(locks.tables) > 1;
	locks.tables = move_partitions_last(list_concat_unique_oid(locks.tables, locks.own));
	lock_upgrade_run(lock_with_retries, &locks);
}

void ddl_shards_lock_before_emptying(Oid relid)
{
	Oid table = shard_tree_is_shard(relid) ? shard_tree_parent(relid) : relid;

	if (lock_upgrade_is_announced(table))
		ddl_shards_lock(table);
}
