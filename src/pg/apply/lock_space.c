/*
 * lock_space.c: makes room when a full lock table blocks the applier.
 *
 * In PostgreSQL, a session that fills the lock table makes other sessions fail. In a cluster it
 * also stops the applier, and with it all strong reads on this node. So if sessions that exceed
 * their share hold much of the table, the largest is aborted, as if it held a lock that the applier
 * needs. If that does not help, it is terminated, because session-level locks survive an abort.
 *
 * The applier asks for room after it has failed. But a worker needs locks even to connect, so the
 * guard, which needs none, also tests the table whenever the commit order stands still.
 *
 * Bulk appliers give way first, because their transactions come later in the commit order.
 *
 * An entry can also need more locks than this server has room for, if its origin has a larger lock
 * table. Only a configuration change helps then, and the server log names the setting.
 *
 * Invariants:
 * 1. A committing transaction is never signaled. It is demoted if it waits for an earlier ticket.
 * 2. The applier's own locks never count against a session.
 */
#include "lock_space.h"

#include "bulk.h"
#include "kick.h"
#include "shmem.h"
#include "state/worker/workers.h"
#include "util/hash_table.h"

#include "access/twophase.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

#include <signal.h>

#define TERMINATE_MS 2000
#define EPISODE_GAP_MS 5000 /* after so long without a call, the table has filled again */
#define LOG_INTERVAL_MS 30000
#define STALL_MS 1000
#define PROBE_LOCKS 16 /* enough for a worker to connect and to begin a transaction */

typedef struct Holder
{
	int pid;
	uint32 locks;
} Holder;

uint32 lock_space_capacity(void)
{
	return (uint32) max_locks_per_xact * (uint32) (MaxBackends + max_prepared_xacts);
}

static PGPROC *find_abortable(int pid)
{
	PGPROC *proc = pid != 0 ? BackendPidGetProc(pid) : NULL;
	WorkerKind kind = proc != NULL ? worker_kind_of(pid) : WORKER_NONE;

	if (proc == NULL || pg_backend(proc) < 0)
		return NULL;
	return kind == WORKER_NONE || kind == WORKER_BRANCH ? proc : NULL;
}

/* A parallel worker's locks count as its leader's. Sets *all to the total. */
static HTAB *count_locks(uint32 *all)
{
	LockData *data = GetLockStatusData();
	HTAB *holders = hash_table_create("nodedb lock holders", 64, sizeof(int), sizeof(Holder),
									  CurrentMemoryContext);

	*all = 0;
	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *l = &data->locks[i];
		bool found;
		Holder *holder;

		if (l->fastpath)
			continue;
		holder = hash_search(holders, &l->leaderPid, HASH_ENTER, &found);
		holder->locks = found ? holder->locks + 1 : 1;
		(*all)++;
	}
	return holders;
}

/* Returns pid 0 if the sessions are not the cause. Sets *all to the number of all locks. */
static Holder find_victim(uint32 *all)
{
	HTAB *holders = count_locks(all);
	HASH_SEQ_STATUS scan;
	Holder most = {0, 0};
	uint32 candidates_locks = 0;

	hash_seq_init(&scan, holders);
	for (Holder *holder; (holder = hash_seq_search(&scan)) != NULL;)
	{
		if (holder->locks <= (uint32) max_locks_per_xact || find_abortable(holder->pid) == NULL)
			continue;
		candidates_locks += holder->locks;
		if (holder->locks > most.locks)
			most = *holder;
	}
	hash_destroy(holders);
	return candidates_locks > lock_space_capacity() / 4 ? most : (Holder){0, 0};
}

/* The applier then replays the transaction at its turn. */
static void demote_if_waiting(PGPROC *proc)
{
	NodedbSlot *slot = &nodedb_slots[pg_backend(proc)];
	uint64 word = pg_atomic_read_u64(&slot->word);

	pg_read_barrier();
	if (slot_state(word) != SLOT_GRANTED ||
		(slot->kind != ENTRY_TXN && slot->kind != ENTRY_MARKER) ||
		slot->ticket <= pg_atomic_read_u64(&nodedb_shared->turn) ||
		slot->demoted_request == word >> 8)
		return;
	slot->demoted_request = word >> 8;
	pg_atomic_fetch_add_u64(&nodedb_shared->demoted, 1);
	SetLatch(&proc->procLatch);
}

/* Returns false if there is no such process. */
static bool end_holder(const Holder *holder)
{
	static int logged_pid = 0;
	static TimestampTz logged_at = 0;
	static TimestampTz called_at = 0;
	PGPROC *proc = find_abortable(holder->pid);
	TimestampTz now = GetCurrentTimestamp();

	if (proc == NULL)
		return false;
	if (TimestampDifferenceExceeds(called_at, now, EPISODE_GAP_MS))
		logged_pid = 0;
	called_at = now;
	if (logged_pid != holder->pid)
	{
		logged_pid = holder->pid;
		logged_at = now;
		ereport(LOG, (errmsg("nodedb: terminating process %d because it fills the lock table and "
							 "replicated changes must be applied",
							 holder->pid),
					  errdetail("The process holds %u locks, and the lock table has room for "
								"about %u.",
								holder->locks, lock_space_capacity()),
					  errhint("Increase max_locks_per_transaction if sessions need this many "
							  "locks.")));
	}
	if (!kick_out(proc, "It held the largest number of locks on this server.",
				  TimestampDifferenceExceeds(logged_at, now, TERMINATE_MS)))
		demote_if_waiting(proc);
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
	Holder most = find_victim(&all);

	roll_back_bulk_appliers();
	if (end_holder(&most))
		return;
	if (!TimestampDifferenceExceeds(logged_at, GetCurrentTimestamp(), LOG_INTERVAL_MS))
		return;
	logged_at = GetCurrentTimestamp();
	ereport(LOG,
			(errmsg("nodedb: replicated changes need more locks than this server has room for"),
			 errdetail("The lock table has room for about %u locks, and other processes hold %u. "
					   "This node cannot apply changes until there is room; the other nodes "
					   "continue.",
					   lock_space_capacity(), all),
			 errhint("Set max_locks_per_transaction as high as on the other nodes, and to at "
					 "least twice its current value (%d). Then restart this server.",
					 max_locks_per_xact)));
}

/* ---- the guard ---- */

static LOCKTAG probe_tag(int number)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, InvalidOid, (Oid) number, 0);
	return tag;
}

/* The table grows into spare shared memory, so only an attempt shows whether it is full. */
static bool has_room(void)
{
	MemoryContext context = CurrentMemoryContext;
	volatile int taken = 0;

	PG_TRY();
	{
		for (; taken < PROBE_LOCKS; taken++)
		{
			LOCKTAG tag = probe_tag(taken);

			(void) LockAcquire(&tag, AccessShareLock, true, false);
		}
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
	}
	PG_END_TRY();
	for (int i = 0; i < taken; i++)
	{
		LOCKTAG tag = probe_tag(i);

		(void) LockRelease(&tag, AccessShareLock, true);
	}
	return taken == PROBE_LOCKS;
}

void lock_space_watch(void)
{
	static uint64 ticket = 0; /* that was at the turnstile; 0 if none was open */
	static TimestampTz since;
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	TimestampTz now;

	if (turn >= pg_atomic_read_u64(&nodedb_shared->tickets_end))
	{
		ticket = 0;
		return;
	}
	now = GetCurrentTimestamp();
	if (turn != ticket)
		since = now;
	ticket = turn;
	if (!TimestampDifferenceExceeds(since, now, STALL_MS))
		return;
	since = now;
	if (!has_room())
		lock_space_make();
}
