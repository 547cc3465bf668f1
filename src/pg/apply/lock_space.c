/*
 * lock_space.c: makes room when a full lock table blocks the applier.
 *
 * In PostgreSQL, a session that fills the lock table makes other sessions fail. In a cluster it
 * also stops the applier, and with it all strong reads on this node. So a session that holds most
 * of the table is aborted, as if it held a lock that the applier needs. If that does not help, the
 * session is terminated, because session-level locks survive an abort.
 *
 * Bulk appliers give way first, because their transactions come later in the commit order.
 *
 * An entry can also need more locks than this server has room for, if its origin has a larger lock
 * table. Only a configuration change helps then, and the server log names the setting.
 *
 * Invariants:
 * 1. A committing transaction is never signaled. It is about to release its locks.
 * 2. The applier has released its own locks before the table is examined.
 */
#include "lock_space.h"

#include "bulk.h"
#include "kick.h"
#include "util/hash_table.h"

#include "access/twophase.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

#include <signal.h>

#define TERMINATE_MS 2000
#define LOG_INTERVAL_MS 30000

typedef struct Holder
{
	int pid;
	uint32 locks;
} Holder;

/* PostgreSQL's nominal size. A few more locks may fit into spare shared memory. */
static uint32 lock_table_capacity(void)
{
	return (uint32) max_locks_per_xact * (uint32) (MaxBackends + max_prepared_xacts);
}

/* Find the process with the most locks (pid 0 if there is none). Sets *all to the total. */
static Holder find_largest_holder(uint32 *all)
{
	LockData *data = GetLockStatusData();
	HTAB *holders = hash_table_create("nodedb lock holders", 64, sizeof(int), sizeof(Holder),
									  CurrentMemoryContext);
	Holder most = {0, 0};

	*all = 0;
	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *l = &data->locks[i];
		bool found;
		Holder *holder;

		if (l->fastpath)
			continue;
		holder = hash_search(holders, &l->pid, HASH_ENTER, &found);
		holder->locks = found ? holder->locks + 1 : 1;
		(*all)++;
		if (holder->locks > most.locks)
			most = *holder;
	}
	hash_destroy(holders);
	return most;
}

/* Returns false if the holder is not a client session that can be aborted. */
static bool end_holder(const Holder *holder)
{
	static int logged_pid = 0;
	static TimestampTz logged_at = 0;
	PGPROC *proc = holder->pid != 0 ? BackendPidGetProc(holder->pid) : NULL;
	TimestampTz now = GetCurrentTimestamp();

	if (proc == NULL || pg_is_worker(proc) || pg_backend(proc) < 0)
		return false;
	if (logged_pid != holder->pid)
	{
		logged_pid = holder->pid;
		logged_at = now;
		ereport(LOG, (errmsg("nodedb: terminating process %d because it fills the lock table and "
							 "replicated changes must be applied",
							 holder->pid),
					  errdetail("The process holds %u locks, and the lock table has room for "
								"about %u.",
								holder->locks, lock_table_capacity()),
					  errhint("Increase max_locks_per_transaction if sessions need this many "
							  "locks.")));
	}
	(void) kick_out(proc, "It held the largest number of locks on this server.",
					TimestampDifferenceExceeds(logged_at, now, TERMINATE_MS));
	return true;
}

static void roll_back_bulk_appliers(void)
{
	for (int i = 0; i < bulk_count(); i++)
	{
		int pid = nodedb_bulks[i].pid;

		if (pid != 0 && pg_atomic_read_u32(&nodedb_bulks[i].state) == BULK_OPEN)
			kill(pid, SIGINT);
	}
}

void lock_space_make(void)
{
	static TimestampTz logged_at = 0;
	uint32 all;
	Holder most = find_largest_holder(&all);

	roll_back_bulk_appliers();
	if (most.locks > all / 2 && most.locks > lock_table_capacity() / 2 && end_holder(&most))
		return;
	if (!TimestampDifferenceExceeds(logged_at, GetCurrentTimestamp(), LOG_INTERVAL_MS))
		return;
	logged_at = GetCurrentTimestamp();
	ereport(LOG,
			(errmsg("nodedb: replicated changes need more locks than this server has room for"),
			 errdetail("The lock table has room for about %u locks, and other processes hold %u. "
					   "This node cannot apply changes until there is room; the other nodes "
					   "continue.",
					   lock_table_capacity(), all),
			 errhint("Set max_locks_per_transaction as high as on the other nodes, and to at "
					 "least twice its current value (%d). Then restart this server.",
					 max_locks_per_xact)));
}
