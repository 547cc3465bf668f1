/*
 * lock_space.c: the lock table of this server is full, and the applier cannot go on.
 *
 * In plain PostgreSQL a session that takes all locks harms others while it has them. Here the
 * applier is one of the others, and with it every reader of this node who wants to see what is
 * committed elsewhere. So whoever has most of the table to himself is ended, as the guard ends who
 * holds a lock in the applier's way: his transaction first, then his connection, for locks of the
 * session survive the transaction.
 *
 * It may also be that one entry needs more locks than this server has room for, where its origin
 * had more. Nothing but a setting helps then, and the log says which.
 *
 * Invariants:
 * 1. Nobody is signalled who is committing: his locks are about to go (README.md, invariant 3).
 * 2. Locks of the applier's own are gone before the table is looked at.
 */
#include "lock_space.h"

#include "kick.h"

#include "access/twophase.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/hsearch.h"
#include "utils/timestamp.h"

#define TERMINATE_MS 2000
#define TELL_EVERY_MS 30000

typedef struct Holder
{
	int pid;
	uint32 locks;
} Holder;

/* As PostgreSQL counts it; a little more may fit, by what other tables leave. */
static uint32 capacity(void)
{
	return (uint32) max_locks_per_xact * (uint32) (MaxBackends + max_prepared_xacts);
}

/* Who has most of the locks in the table; pid 0: nobody has any. */
static Holder greatest(uint32 *all)
{
	LockData *data = GetLockStatusData();
	HASHCTL ctl = {
		.keysize = sizeof(int), .entrysize = sizeof(Holder), .hcxt = CurrentMemoryContext};
	HTAB *holders =
		hash_create("nodedb lock holders", 64, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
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

/* False: it is nobody who could be ended. */
static bool end_holder(const Holder *holder)
{
	static int told_pid = 0;
	static TimestampTz told_at = 0;
	PGPROC *proc = holder->pid != 0 ? BackendPidGetProc(holder->pid) : NULL;
	TimestampTz now = GetCurrentTimestamp();

	if (proc == NULL || pg_is_worker(proc) || pg_backend(proc) < 0)
		return false;
	if (told_pid != holder->pid)
	{
		told_pid = holder->pid;
		told_at = now;
		ereport(LOG, (errmsg("nodedb: terminating process %d because it fills the lock table and "
							 "replicated changes must be applied",
							 holder->pid),
					  errdetail("The process holds %u locks, and the lock table has room for "
								"about %u.",
								holder->locks, capacity()),
					  errhint("Increase max_locks_per_transaction if sessions need this many "
							  "locks.")));
	}
	(void) kick_out(proc, "It held the largest number of locks on this server.",
					TimestampDifferenceExceeds(told_at, now, TERMINATE_MS));
	return true;
}

void lock_space_make(void)
{
	static TimestampTz told_at = 0;
	uint32 all;
	Holder most = greatest(&all);

	if (most.locks > all / 2 && most.locks > capacity() / 2 && end_holder(&most))
		return;
	if (!TimestampDifferenceExceeds(told_at, GetCurrentTimestamp(), TELL_EVERY_MS))
		return;
	told_at = GetCurrentTimestamp();
	ereport(LOG,
			(errmsg("nodedb: replicated changes need more locks than this server has room for"),
			 errdetail("The lock table has room for about %u locks, and other processes hold %u. "
					   "This node cannot apply changes until there is room; the other nodes "
					   "continue.",
					   capacity(), all),
			 errhint("Set max_locks_per_transaction as high as on the other nodes, and to at "
					 "least twice its current value (%d). Then restart this server.",
					 max_locks_per_xact)));
}
