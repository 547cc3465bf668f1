/*
 * shard_cluster_lock.c: takes the cluster's table locks for sharding a table (shard_cluster_lock.h).
 *
 * Sharding locks a table and those that foreign keys connect it with, which transactions use in any
 * order. It therefore makes attempts, and releases all its locks when one fails.
 *
 * The first attempts also exclude the readers, as ALTER TABLE does, and fail no transaction. A steady
 * load can defeat them all. The later attempts exclude only the writers, which is easier. shard_lock.c
 * then adds the readers, and fails those that wait to write.
 *
 * Invariants:
 * 1. While it excludes readers, the command is the victim of every deadlock, and only retries.
 * 2. If its transaction blocks the writers of a table already, the command waits without giving way,
 *    and does not exclude readers.
 * 3. It also admits readers in a transaction block, which can last long after the command, and
 *    while a member runs 0.6, whose builders would not release their locks.
 */
#include "shard_cluster_lock.h"

#include "ddl.h"
#include "shard_lock.h"
#include "table_locks.h"

#include "locks/tables.h"
#include "locks/upgrade.h"
#include "state/member/cluster_version.h"
#include "util/lock_attempts.h"
#include "util/subtransaction.h"

/* The number of rounds that exclude readers. */
#define READER_ROUNDS 8

typedef struct Locking
{
	const DdlCommand *command;
	List *first; /* the table and the connected ones, which are locked before their children */
	LOCKMODE first_mode;
	List *own; /* the table, its shards and its ancestors */
	bool excludes_readers;
	bool excludes_all_readers; /* of the connected tables too */
	LockAttempts attempts;
	List *blocked;	 /* tables whose writers an earlier command of the transaction blocks */
	Oid last_asked;	 /* the table at which an attempt has ended */
	bool deadlocked; /* it has ended with a deadlock */
	int failed_rounds;
	bool any;
} Locking;

/* ---- one attempt ---- */

static LOCKMODE final_mode(const Locking *locking, Oid relid)
{
	LOCKMODE mode = ddl_relation_lock_mode(locking->command, relid);

	if (locking->excludes_readers &&
		(locking->excludes_all_readers || list_member_oid(locking->own, relid)))
		return mode;
	return Min(mode, ExclusiveLock);
}

static LOCKMODE initial_mode(const Locking *locking, Oid relid)
{
	if (locking->first_mode == ExclusiveLock ||
		(locking->excludes_readers && list_member_oid(locking->own, relid)))
		return final_mode(locking, relid);
	return locking->first_mode;
}

/*
 * An attempt must outlast the open transactions, so its timeouts grow. Once the command holds a
 * table, a long wait can make a writer the victim of a deadlock, so that timeout grows far slower.
 */
static void set_attempt_timeout(const Locking *locking, bool holds_a_table)
{
	int rounds_per_step = holds_a_table ? 8 : 1;

	if (locking->blocked == NIL)
		lock_attempts_limit(&locking->attempts,
							lock_attempt_ms() * (1 + locking->failed_rounds / rounds_per_step));
}

static void acquire(Locking *locking, Oid relid, LOCKMODE mode)
{
	TableLockWait wait = locking->excludes_readers ? TABLE_LOCK_SHARD : TABLE_LOCK_UPGRADE;

	locking->last_asked = relid;
	/* To give up an attempt would not help a holder of the table that waits for an earlier lock. */
	if (locking->blocked != NIL)
	{
		lock_upgrade_fail_writers(relid, mode, locking->blocked);
		wait = TABLE_LOCK_INSIST;
	}
	locking->any |= table_locks_acquire(relid, mode, wait);
}

static void lock_in_order(void *arg)
{
	Locking *locking = arg;
	ListCell *cell;

	foreach (cell, locking->first)
	{
		set_attempt_timeout(locking, foreach_current_index(cell) > 0);
		acquire(locking, lfirst_oid(cell), initial_mode(locking, lfirst_oid(cell)));
	}
	foreach (cell, locking->command->as_named)
		acquire(locking, lfirst_oid(cell), final_mode(locking, lfirst_oid(cell)));
}

static void lock_as_upgrade(void *arg)
{
	lock_upgrade_run(lock_in_order, arg);
}

static bool is_deadlock(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}

/* ---- long transactions ---- */

static bool lock_politely_and_release(void *relid)
{
	(void) table_locks_acquire(*(Oid *) relid, AccessExclusiveLock, TABLE_LOCK_POLITE);
	return false;
}

/*
 * All clients would queue behind an attempt that waits for a dump. If builders have prepared the
 * table, they have waited for such transactions already, and this lock would cancel their copies.
 */
static void await_long_transactions(const Locking *locking, const List *tables)
{
	ListCell *cell;

	foreach (cell, ddl_switch_is_prepared() ? NIL : tables)
		if (ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER &&
			final_mode(locking, lfirst_oid(cell)) == AccessExclusiveLock)
			(void) subtransaction_keep_if(lock_politely_and_release, &lfirst_oid(cell));
}

/* ---- a table without foreign keys ---- */

/* Its shards are locked in the order in which queries lock them, so deadlocks are rare. */
static void lock_single_table(Locking *locking, const List *tables)
{
	await_long_transactions(locking, tables);
	for (int round = 0; locking->excludes_readers && round < READER_ROUNDS; round++)
		if (subtransaction_try(lock_in_order, is_deadlock, locking))
			return;
	locking->excludes_readers = false;
	lock_in_order(locking);
}

/* ---- several tables ---- */

static bool is_attempt_timeout(void *arg, const ErrorData *error)
{
	return lock_attempts_may_retry(&((Locking *) arg)->attempts, error);
}

static bool ends_only_attempt(void *arg, const ErrorData *error)
{
	Locking *locking = arg;

	locking->deadlocked = is_deadlock(arg, error);
	return locking->deadlocked || is_attempt_timeout(arg, error);
}

static bool lock_last_asked(void *arg)
{
	(void) table_locks_acquire(((Locking *) arg)->last_asked, ExclusiveLock, TABLE_LOCK_UPGRADE);
	return false;
}

static void await_last_asked(void *arg)
{
	(void) subtransaction_keep_if(lock_last_asked, arg);
}

static void move_busy_table_to_front(Locking *locking)
{
	Oid busy = locking->last_asked;

	if (list_member_oid(locking->first, busy))
		locking->first = lcons_oid(busy, list_delete_oid(locking->first, busy));
}

static bool try_to_lock_all(Locking *locking, LOCKMODE first_mode)
{
	bool upgrades = first_mode != ExclusiveLock || locking->blocked != NIL;

	locking->first_mode = first_mode;
	if (subtransaction_try(upgrades ? lock_as_upgrade : lock_in_order, ends_only_attempt, locking))
		return true;
	/* The order approaches the one in which transactions use the tables. */
	if (locking->excludes_readers)
		move_busy_table_to_front(locking);
	/* A deadlock without the attempt's locks would recur forever, so it fails the command. */
	else if (locking->deadlocked)
		(void) subtransaction_try(await_last_asked, is_attempt_timeout, locking);
	return false;
}

/*
 * A round tries two methods, because each can starve. Taking the final mode at once lets a
 * transaction go from SELECT FOR UPDATE to UPDATE, but blocks the foreign key checks of the writers
 * that the command waits for next. Taking SHARE ROW EXCLUSIVE first does the opposite.
 */
static bool try_round(Locking *locking)
{
	return try_to_lock_all(locking, ExclusiveLock) ||
		   try_to_lock_all(locking, ShareRowExclusiveLock);
}

/* The first attempts time out before deadlock_timeout, so no client becomes a deadlock's victim. */
static void lock_in_rounds(Locking *locking)
{
	for (; locking->excludes_readers && locking->failed_rounds < READER_ROUNDS;
		 locking->failed_rounds++)
	{
		/* Only the session's own timeout limits this wait. */
		lock_attempts_limit(&locking->attempts, locking->attempts.timeout_ms);
		await_long_transactions(locking, locking->first);
		if (try_round(locking))
			return;
	}
	locking->excludes_readers = false;
	for (locking->failed_rounds = 0; !try_round(locking); locking->failed_rounds++)
	{
		Oid first = linitial_oid(locking->first);

		locking->first = lappend_oid(list_delete_first(locking->first), first);
	}
}

/* It begins with the referenced tables, as cascades do. */
static void lock_several_tables(Locking *locking, const List *tables)
{
	ListCell *cell;

	foreach (cell, tables)
		if (ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER &&
			!list_member_oid(locking->command->only_referenced, lfirst_oid(cell)))
			locking->first = lcons_oid(lfirst_oid(cell), locking->first);
	locking->attempts = lock_attempts_begin();
	PG_TRY();
	{
		lock_in_rounds(locking);
	}
	PG_FINALLY();
	{
		lock_attempts_restore(&locking->attempts);
	}
	PG_END_TRY();
}

static List *list_blocked_tables(const DdlCommand *c)
{
	List *blocked = NIL;
	ListCell *cell;

	foreach (cell, c->relations)
		if (table_locks_local_mode(lfirst_oid(cell)) >= ShareLock)
			blocked = lappend_oid(blocked, lfirst_oid(cell));
	return blocked;
}

bool shard_cluster_lock(const DdlCommand *c)
{
	Oid relid = ddl_sharded_table((CallStmt *) c->stmt);
	List *tables = ddl_sharding_tables((CallStmt *) c->stmt);
	List *blocked = list_blocked_tables(c);
	Locking locking = {.command = c};

	locking.excludes_readers =
		tables != NIL && blocked == NIL && !c->in_block && cluster_runs_0_7();
	if (locking.excludes_readers)
	{
		locking.own = ddl_shards_own_tables(relid);
		locking.excludes_all_readers = ddl_shards_drops_foreign_keys(relid);
	}
	if (list_length(tables) > 1)
	{
		locking.blocked = blocked;
		lock_several_tables(&locking, tables);
	}
	else
		lock_single_table(&locking, tables);
	return locking.any;
}
