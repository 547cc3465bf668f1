/*
 * guard.c: the background worker that keeps the applier free and follows durability. It has shared memory only, no database.
 *
 * Kick-out (docs/internals/rules.md, rule 8): while the applier, or the bulk applier that has its turn, waits for a lock, whoever holds it is looked at every few milliseconds:
 *   holder of an earlier ticket            left alone: it commits in its turn; demoted when a ticket still earlier was handed over to the applier
 *   certified, with a later ticket         demoted at once, and logged: a gap in "certified entries never block each other"
 *   proposed, no verdict yet               most likely it has lost, for this very conflict: after JUDGE_MS the raft worker looks, and tells it so without waiting for the log
 *                                          (requests_judge()); else given DEMOTE_MS, then demoted
 *   not proposed, has touched a distributed table   doomed: 40001; told again until the lock is gone; after TERMINATE_MS its connection is ended
 *   only reads (blocks a schema change)    given READER_GRACE_MS, then the same
 *   VACUUM, CLUSTER, REINDEX, autovacuum   given nodedb.maintenance_wait, then the same, but that autovacuum is never terminated (maintenance.c)
 *   waits for the same lock, ahead in the queue, in a mode that the applier's must wait for   given READER_GRACE_MS, then the same: whom it waits for
 *                                          may itself wait for its turn behind the applier, a ring that no deadlock check sees
 *   waits for a synchronous standby        left alone: cancelled, PostgreSQL would answer COMMIT to what no standby has. The log says so every ALARM_MS
 *   a prepared transaction                 has no process: likewise
 *   still there ALARM_MS after that        nothing can be done from here: the log says so every ALARM_MS, until somebody ends the process
 *
 * Durability: effects up to a watermark are durable once WAL is flushed up to a position taken after the watermark was read.
 */
#include "bulk.h"
#include "bulk_yield.h"
#include "eviction.h"
#include "kick.h"
#include "lending.h"
#include "lock_space.h"
#include "maintenance.h"
#include "vacuum_pacer.h"
#include "visits.h"
#include "walwriter.h"

#include "capture/value_objects.h"
#include "state/applier/aside_list.h"
#include "state/applier/give_way.h"
#include "util/activity.h"
#include "util/monotonic.h"
#include "state/worker/background.h"
#include "shmem.h"
#include "wait.h"
#include "wait_graph.h"

#include "access/twophase.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "replication/syncrep.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/procarray.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define POLL_MS 5
#define APPLYING_MS 25			/* between polls while the applier works and nothing blocks it */
#define IDLE_MS 100
#define REBUILD_GRACE_MS 100
#define ATTENTIVE_POLLS 20		/* at POLL_MS, after a blocked applier or a wakeup */
#define APPLYING_POLLS 8		/* after the applier's last work seen: being woken for each entry would cost more than looking */
#define JUDGE_MS 20
#define DEMOTE_MS 1000
#define READER_GRACE_MS 2000
#define TERMINATE_MS 2000
#define FORCE_FLUSH_MS 5000
#define ALARM_MS 5000

/* ---- kick-out ---- */

/* Say that a process survives everything, once per ALARM_MS. */
static void
alarm_about(int pid, LocalTransactionId lxid, long unheard_ms)
{
	static int	told_pid = 0;
	static LocalTransactionId told_lxid = InvalidLocalTransactionId;
	static long told_ms = 0;

	if (told_pid != pid || told_lxid != lxid)
	{
		told_pid = pid;
		told_lxid = lxid;
		told_ms = 0;
	}
	if (unheard_ms < told_ms + ALARM_MS)
		return;
	told_ms = unheard_ms;
	ereport(LOG,
			(errmsg("nodedb: process %d is not responding and keeps this node from applying the log", pid),
			 errdetail("The process holds a lock that committed changes from another node need. It was asked to terminate %ld ms ago.", unheard_ms),
			 errhint("The other nodes continue. Terminate the process. SIGKILL restarts this server, but loses no committed data.")));
}

/* Of somebody whom nothing can be told: is it time to say so, first after ALARM_MS? */
static bool
is_alarm_due(int pid, LocalTransactionId lxid)
{
	static int	told_pid = -1;
	static LocalTransactionId told_lxid = InvalidLocalTransactionId;
	static TimestampTz since;
	TimestampTz now = GetCurrentTimestamp();
	bool		same = told_pid == pid && told_lxid == lxid;

	if (same && !TimestampDifferenceExceeds(since, now, ALARM_MS))
		return false;
	told_pid = pid;
	told_lxid = lxid;
	since = now;
	return same;
}

static void
alarm_about_standby(int pid, LocalTransactionId lxid)
{
	if (is_alarm_due(pid, lxid))
		ereport(LOG,
				(errmsg("nodedb: process %d waits for a synchronous standby and keeps this node from applying the log", pid),
				 errdetail("The process holds a lock that committed changes from another node need. It is not canceled, because its client would "
						   "assume that the standby has the commit."),
				 errhint("The other nodes continue. Restart the standby, or change synchronous_standby_names.")));
}

static void
alarm_about_prepared(const LockInstanceData *l)
{
	VirtualTransactionId vxid = pg_lock_vxid(l);
	bool		more;

	if (is_alarm_due(0, vxid.localTransactionId))
		ereport(LOG,
				(errmsg("nodedb: prepared transaction %u keeps this node from applying the log", TwoPhaseGetXidByVirtualXID(vxid, &more)),
				 errdetail("The transaction holds a lock that committed changes from another node need."),
				 errhint("The other nodes continue. Find the transaction's name and database in pg_prepared_xacts, and run COMMIT PREPARED or ROLLBACK "
						 "PREPARED in that database.")));
}

/* For the error that the doomed transaction ends with: what the applier waits to change, which its lock is on. */
static void
note_table(NodedbSlot *slot)
{
	SpinLockAcquire(&nodedb_shared->applying_lock);
	strlcpy(slot->kicked_schema, nodedb_shared->applying_schema, NAMEDATALEN);
	strlcpy(slot->kicked_table, nodedb_shared->applying_table, NAMEDATALEN);
	SpinLockRelease(&nodedb_shared->applying_lock);
}

/*
 * Was a ticket before the applier's handed over to it? Then it has to come first, but the applier waits for a lock of somebody whose ticket lies between,
 * who waits for the turnstile: nobody but us can end that (test/spin, BUG_ORPHAN_WAITS).
 */
static bool
orphan_at_turn(void)
{
	NodedbShared *s = nodedb_shared;
	uint64		turn = pg_atomic_read_u64(&s->turn);

	return turn < pg_atomic_read_u64(&s->applier_ticket) && turn < pg_atomic_read_u64(&s->tickets_end) &&
		pg_atomic_read_u32(&nodedb_tickets[turn % TICKETS].owner) == TICKET_APPLIER;
}

static void
report_demotion(int pid, uint64 ticket, const LockInstanceData *wanted)
{
	const char *waiter = GetBackgroundWorkerTypeByPid(wanted->pid);
	StringInfoData lock;

	initStringInfo(&lock);
	DescribeLockTag(&lock, &wanted->locktag);
	ereport(LOG,
			(errmsg("nodedb: process %d, certified with ticket " UINT64_FORMAT ", blocks ticket " UINT64_FORMAT " and is demoted",
					pid, ticket, pg_atomic_read_u64(&nodedb_shared->turn)),
			 errdetail("Certified transactions should never block each other, but this one held a lock that is not a certification key. "
					   "Process %d (%s) waits for %s on %s.", wanted->pid, waiter != NULL ? waiter : "exited",
					   GetLockmodeName(wanted->locktag.locktag_lockmethodid, wanted->waitLockMode), lock.data),
			 errhint("Please report this as a bug in nodedb.")));
}

/* REINDEX CONCURRENTLY keeps this lock to its end, which may take hours (ddl/index_references.h). */
static bool
is_lock_of_rebuild(const LOCKTAG *tag)
{
	return tag->locktag_type == LOCKTAG_OBJECT && tag->locktag_field2 == value_objects_index_lock().locktag_field2;
}

static void
kick(int pid, int backend, const LockInstanceData *wanted, bool holds_write_lock)
{
	NodedbSlot *slot = &nodedb_slots[backend];
	PGPROC	   *proc = BackendPidGetProc(pid);
	TimestampTz now = GetCurrentTimestamp();
	uint64		word = pg_atomic_read_u64(&slot->word);
	SlotState	state = slot_state(word);
	LocalTransactionId lxid;
	long		since;
	bool		first;
	bool		judge = false;
	bool		demote = false;
	bool		told = false;
	bool		newly_told = false;
	int			maintenance;
	long		grace = holds_write_lock ? 0 : READER_GRACE_MS;

	if (proc == NULL || (lxid = pg_lxid(proc)) == InvalidLocalTransactionId)
		return;
	if (proc->syncRepState == SYNC_REP_WAITING)
	{
		alarm_about_standby(pid, lxid);
		return;
	}
	maintenance = maintenance_wait_for(proc, backend);
	if (maintenance == MAINTENANCE_FOR_EVER)
		return;
	if (maintenance >= 0 && is_lock_of_rebuild(&wanted->locktag))
		maintenance = Min(maintenance, REBUILD_GRACE_MS);
	if (maintenance >= 0)
		grace = maintenance;

	if (slot->pid == pid && state == SLOT_GRANTED && (slot->kind == ENTRY_TXN || slot->kind == ENTRY_MARKER))
	{
		if (slot->ticket < pg_atomic_read_u64(&nodedb_shared->turn) + 1)
			return;
		if (slot->demoted_request != word >> 8 &&
			(slot->ticket > pg_atomic_read_u64(&nodedb_shared->applier_ticket) || orphan_at_turn()))
		{
			bool		later = slot->ticket > pg_atomic_read_u64(&nodedb_shared->applier_ticket);

			slot->demoted_request = word >> 8;
			pg_atomic_fetch_add_u64(&nodedb_shared->demoted, 1);
			if (later && slot->committing && !aside_list_is_locking())	/* a fence changes nothing, but its backend may hold what it likes */
				report_demotion(pid, slot->ticket, wanted);
			SetLatch(&proc->procLatch);
		}
		return;
	}

	SpinLockAcquire(&slot->kick_lock);
	/* It has ended since: what is told now would meet the next transaction, which may be the same statement once more. */
	if (*(volatile LocalTransactionId *) &pg_lxid(proc) != lxid)
	{
		SpinLockRelease(&slot->kick_lock);
		return;
	}
	/* Time begins anew when it proposes: however long it stood in the way before, its verdict is on its way now. */
	first = slot->kicked_pid != pid || slot->kicks == 0 || slot->kicked_lxid != lxid || slot->kicked_committing != slot->committing;
	if (first)
	{
		slot->kicked_at = now;
		slot->kicked_committing = slot->committing;
		slot->kicked_pid = pid;
		slot->told = false;
		slot->judge_after = JUDGE_MS;
		slot->kicked_lxid = lxid;
	}
	slot->kicks = first ? 1 : slot->kicks + 1;
	since = TimestampDifferenceMilliseconds(slot->kicked_at, now);
	if (slot->pid == pid && slot->committing)
	{
		judge = since >= slot->judge_after;
		demote = since >= DEMOTE_MS;
	}
	else if (!first && since >= grace)
	{
		/* Not at first sight: the list of blockers may be older than this transaction, whose predecessor in the backend it then names. */
		if (slot->pid == pid && slot->lxid == lxid)
		{
			if (slot->doomed_lxid != lxid)
				note_table(slot);
			slot->doomed_lxid = lxid;
		}
		/* Under the lock: session_enter_commit() relies on no signal coming later. */
		if (maintenance >= 0)
			maintenance_is_stopped(backend);
		kill(pid, since >= grace + TERMINATE_MS && !(proc->statusFlags & PROC_IS_AUTOVACUUM) ? SIGTERM : SIGINT);
		told = true;
		newly_told = !slot->told;
		slot->told = true;
	}
	SpinLockRelease(&slot->kick_lock);

	if (judge && !demote && state == SLOT_TAKEN)
	{
		slot->judge_request = word >> 8;
		slot->judge_after *= 2;	/* it decodes all of the entry's keys */
		pg_write_barrier();
		pg_atomic_write_u32(&nodedb_shared->judge, 1);
		nodedb_wake(&nodedb_shared->raft_latch);
	}
	if (demote && slot->demoted_request != word >> 8 && (state == SLOT_SUBMITTED || state == SLOT_TAKEN))
	{
		slot->demoted_request = word >> 8;
		pg_atomic_fetch_add_u64(&nodedb_shared->demoted, 1);
		SetLatch(&proc->procLatch);
	}
	if (!told)
		return;
	if (newly_told)
		pg_atomic_fetch_add_u64(&nodedb_shared->kicked, 1);
	alarm_about(pid, lxid, since - TERMINATE_MS - grace);
	if (since < grace + TERMINATE_MS)	/* see kick_out() */
		kick_wake_idle(proc);
}

/* Does pid stand in the queue ahead of the blocked process? */
static bool
waits_ahead(const BlockedProcsData *blocked, const BlockedProcData *b, int pid)
{
	for (int i = 0; i < b->num_waiters; i++)
		if (blocked->waiter_pids[b->first_waiter + i] == pid)
			return true;
	return false;
}

/* Its chores may wait for a schema change's reservation, and must not make that schema change the victim of a deadlock. */
static bool
is_at_chore(PGPROC *proc)
{
	return worker_kind_of(proc->pid) == WORKER_LEASES && !nodedb_slots[pg_backend(proc)].committing;
}

/* Find the lock that the applier, or the bulk applier that has its turn, waits for, and the processes that block it. A bulk applier that only `prepares` waits for clients as its origin does. Returns whether it waits. */
static bool
free_applier(int applier, bool prepares)
{
	PGPROC	   *proc = applier ? BackendPidGetProc(applier) : NULL;
	BlockedProcsData *blocked;
	uint32		tries_before;
	uint32		tries_after;

	if (proc == NULL || proc->waitLock == NULL || pg_backend(proc) < 0)
		return false;
	/*
	 * Abort nobody if the applier only tries to lock a table for another node (visits.c): that wait times out by itself. The count shows
	 * a wait that ended while the locks were read.
	 */
	(void) visits_is_trying(proc, &tries_before);
	blocked = GetBlockerStatusData(applier);
	if (visits_is_trying(proc, &tries_after) || tries_after != tries_before)
		return true;
	for (int i = 0; i < blocked->nprocs; i++)
	{
		BlockedProcData *b = &blocked->procs[i];
		LockInstanceData *wanted = NULL;

		for (int j = 0; j < b->num_locks; j++)
		{
			LockInstanceData *l = &blocked->locks[b->first_lock + j];

			if (l->pid == b->pid && l->waitLockMode != NoLock)
				wanted = l;
		}
		/* Held while a page is added, by certified backends too when they write their ledger row: it ends before its transaction, by itself. */
		if (wanted != NULL && wanted->locktag.locktag_type == LOCKTAG_RELATION_EXTEND)
			continue;
		if (wanted != NULL && b->pid == applier && !prepares && lending_pass_queue(proc, &wanted->locktag))
			continue;
		for (int j = 0; wanted != NULL && j < b->num_locks; j++)
		{
			LockInstanceData *l = &blocked->locks[b->first_lock + j];
			PGPROC	   *other;
			bool		holds = false;
			bool		ahead;

			if (l->pid == b->pid)
				continue;
			for (LOCKMODE m = 1; m <= MaxLockMode; m++)
				if ((l->holdMask & LOCKBIT_ON(m)) && DoLockModesConflict(m, wanted->waitLockMode))
					holds = true;
			if (holds && l->pid == 0)
				alarm_about_prepared(l);
			ahead = l->waitLockMode != NoLock && DoLockModesConflict(l->waitLockMode, wanted->waitLockMode) && waits_ahead(blocked, b, l->pid);
			other = holds || ahead ? BackendPidGetProc(l->pid) : NULL;
			/* A parallel worker's transaction is its leader's. */
			if (other != NULL && other->lockGroupLeader != NULL)
				other = other->lockGroupLeader;
			if (other == NULL || pg_backend(other) < 0 || (prepares && !is_at_chore(other) && !is_lock_of_rebuild(&wanted->locktag)))
				continue;
			kick(other->pid, pg_backend(other), wanted,
				 holds && (l->locktag.locktag_type != LOCKTAG_RELATION || (l->holdMask & ~(LOCKBIT_ON(AccessShareLock) | LOCKBIT_ON(RowShareLock))) != 0));
		}
	}
	return true;
}

/* Returns whether any of them waits for a lock. */
static bool
free_appliers(bool busy)
{
	PGPROC	   *applier = busy ? nodedb_replaying_applier() : NULL;
	bool		blocked = applier != NULL && applier->waitLock != NULL && free_applier(applier->pid, false);

	for (int i = 0; i < bulk_count(); i++)
	{
		uint32		state = pg_atomic_read_u32(&nodedb_bulks[i].state);

		if (busy && state == BULK_TURN)
			blocked |= free_applier(nodedb_bulks[i].pid, false);
		else if (state == BULK_OPEN && nodedb_bulks[i].prepares)
			(void) free_applier(nodedb_bulks[i].pid, true);
	}
	return blocked;
}

/* ---- durability ---- */

static struct
{
	bool		waiting;
	XLogRecPtr	lsn;
	TimestampTz since;
	uint64	   *watermarks;
} durable;

static void
follow_durability(void)
{
	uint32		n = pg_atomic_read_u32(&nodedb_shared->n_groups);

	if (durable.waiting)
	{
		if (GetFlushRecPtr(NULL) < durable.lsn)
		{
			if (!TimestampDifferenceExceeds(durable.since, GetCurrentTimestamp(), FORCE_FLUSH_MS))
				return;
			XLogFlush(durable.lsn);
		}
		for (uint32 g = 0; g < n; g++)
			pg_atomic_write_u64(&nodedb_groups[g].durable, durable.watermarks[g]);
		durable.waiting = false;
	}
	for (uint32 g = 0; g < n; g++)
	{
		durable.watermarks[g] = nodedb_watermark(g);
		if (durable.watermarks[g] != pg_atomic_read_u64(&nodedb_groups[g].durable))
			durable.waiting = true;
	}
	if (durable.waiting)
	{
		/* Sampled after the watermarks: every commit that moved them has its record before this position. */
		pg_memory_barrier();
		durable.lsn = GetXLogInsertRecPtr();
		/* Behind a page's last record it points behind the next page's header, which is not there to be flushed yet. */
		if (durable.lsn % XLOG_BLCKSZ <= SizeOfXLogLongPHD)
			durable.lsn -= durable.lsn % XLOG_BLCKSZ;
		durable.since = GetCurrentTimestamp();
	}
}

static void
at_exit(int code, Datum arg)
{
	walwriter_leave();
	nodedb_shared->guard_latch = NULL;
	pg_atomic_write_u32(&nodedb_shared->guard_asleep, 0);
}

/* These checks read every process's state, so the applier's work alone does not bring them forward. Returns the time until the next ones. */
static long
watch_processes(bool is_urgent)
{
	static uint64 due_ms = 0;
	uint64		now_ms = monotonic_ms();

	if (is_urgent || now_ms >= due_ms)
		due_ms = now_ms + vacuum_pacer_watch(wait_graph_serve(IDLE_MS));
	return (long) (due_ms - now_ms);
}

void
nodedb_guard_main(Oid database, MemoryContext context)
{
	int			attentive = 0;
	int			applying = 0;
	uint64		applied = 0;

	worker_claim_or_exit(&nodedb_shared->guard_pid);
	before_shmem_exit(at_exit, (Datum) 0);
	nodedb_shared->guard_latch = MyLatch;
	activity_begin();
	pgstat_report_activity(STATE_RUNNING, "watching for sessions that block the applier, and tracking WAL flushes");
	/* Process life. */
	durable.watermarks = MemoryContextAllocZero(TopMemoryContext, sizeof(uint64) * nodedb_shared->max_groups);
	MemoryContextSwitchTo(context);

	while (!ShutdownRequestPending)
	{
		bool		sleep;
		long		idle_ms;
		long		poll_ms;
		bool		busy = pg_atomic_read_u64(&nodedb_shared->applier_ticket) != 0;

		background_reload_config();
		MemoryContextReset(context);
		if (busy || applied != pg_atomic_read_u64(&nodedb_shared->commits_applied))
			applying = APPLYING_POLLS;
		applied = pg_atomic_read_u64(&nodedb_shared->commits_applied);
		if (free_appliers(busy))
			attentive = ATTENTIVE_POLLS;
		follow_durability();
		walwriter_mind();
		bulk_yield_watch();
		lock_space_watch();
		if (give_way_watch())
			attentive = ATTENTIVE_POLLS;
		if (eviction_watch())
			attentive = ATTENTIVE_POLLS;
		idle_ms = watch_processes(attentive > 0);
		poll_ms = attentive > 0 ? POLL_MS : APPLYING_MS;
		sleep = attentive == 0 && applying == 0;
		if (sleep)
		{
			pg_atomic_write_u32(&nodedb_shared->guard_asleep, 1);
			pg_memory_barrier();
			sleep = pg_atomic_read_u64(&nodedb_shared->applier_ticket) == 0;
		}
		else if (attentive > 0)
			attentive--;
		else
			applying--;
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, sleep ? idle_ms : Min(idle_ms, poll_ms), wait_events[WAIT_GUARD]) & WL_LATCH_SET)
		{
			attentive = ATTENTIVE_POLLS;
			ResetLatch(MyLatch);
		}
		pg_atomic_write_u32(&nodedb_shared->guard_asleep, 0);
		CHECK_FOR_INTERRUPTS();
	}
}
