/*
 * stall_watch.c: finds a process that is stopped or hung, and that the node has to wait for.
 *
 * The guard ends a process that is in the applier's way, but a stopped process ignores the signals.
 * A long transaction looks the same from outside, so the suspects are woken regularly. A process
 * that then uses no CPU time is stalled.
 *
 * Invariants:
 * 1. A process that works, sleeps or waits for a lock is never reported.
 * 2. Nothing is examined while the applier advances, no bulk applier has a transaction, and no other
 *    node waits for a table lock here.
 */
#include "stall_watch.h"

#include "lock_host.h"
#include "prepare.h"

#include "bulk.h"
#include "state/member/serving.h"

#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

#define SAMPLE_MS 500
#define STALLED_MS 5000

typedef struct Suspect
{
	int pid; /* 0: none */
	uint64 used_ns;
	uint64 advanced_ms;
} Suspect;

static bool is_stalled(Suspect *suspect, int pid, uint64 now_ms)
{
	PGPROC *proc = BackendPidGetProc(pid);
	uint64 used_ns = proc != NULL ? prepare_progress_cpu_ns(pid) : 0;

	if (pid != suspect->pid || used_ns != suspect->used_ns || used_ns == 0)
		*suspect = (Suspect){pid, used_ns, now_ms};
	if (proc != NULL)
		SetLatch(&proc->procLatch);
	return now_ms - suspect->advanced_ms >= Max(STALLED_MS, serving_patience_ms());
}

/* A prepared transaction has the process ID 0. */
static List *list_blockers(const PGPROC *waiter)
{
	List *blockers = NIL;
	ArrayType *pids;

	if (waiter->waitLock == NULL)
		return NIL;
	pids = DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(waiter->pid)));
	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)); i++)
		blockers = lappend_int(blockers, ((int32 *) ARR_DATA_PTR(pids))[i]);
	return blockers;
}

static bool blocks_any_process(int pid)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (list_member_int(list_blockers(&ProcGlobal->allProcs[i]), pid))
			return true;
	return false;
}

/* The process that must apply the ticket, or the one that it waits for. Returns 0 if there is none. */
static int find_process_at_turn(uint64 turn)
{
	const NodedbTicket *ticket = &nodedb_tickets[turn % TICKETS];
	int bulk = ticket->bulk;
	PGPROC *proc = bulk != 0 ? BackendPidGetProc(nodedb_bulks[bulk - 1].pid) : NULL;
	List *blockers;

	if (proc == NULL)
		proc = nodedb_replaying_applier();
	if (proc == NULL)
		proc = BackendPidGetProc(nodedb_shared->applier_pid);
	if (proc == NULL)
		return 0;
	blockers = list_blockers(proc);
	return blockers != NIL ? linitial_int(blockers) : proc->pid;
}

/* Watches one applier at a time, and turns to the next when that one has shown a sign of life. */
static int find_stalled_locker(uint64 now_ms)
{
	static Suspect locker;
	int pid = locker.pid;

	if (pid != 0 && lock_visits_awaited_applier(pid) == pid)
	{
		if (is_stalled(&locker, pid, now_ms))
			return pid;
		if (locker.advanced_ms != now_ms)
			return 0;
	}
	pid = lock_visits_awaited_applier(pid + 1);
	(void) is_stalled(&locker, pid != 0 ? pid : lock_visits_awaited_applier(0), now_ms);
	return 0;
}

int stall_watch_find(void)
{
	static Suspect at_turn;
	static Suspect *bulks = NULL;
	static uint64 sampled_ms = 0;
	static uint64 sampled_turn = 0;
	static int stalled = 0;
	uint64 now_ms = serving_clock_ms();
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	bool stands = turn == sampled_turn && turn < pg_atomic_read_u64(&nodedb_shared->tickets_end);

	if (now_ms < sampled_ms + SAMPLE_MS)
		return stalled;
	if (bulks == NULL) /* for the life of the process */
		bulks = MemoryContextAllocZero(TopMemoryContext, bulk_count() * sizeof(Suspect));
	sampled_ms = now_ms;
	sampled_turn = turn;
	stalled = find_stalled_locker(now_ms);
	for (int i = 0; i < bulk_count(); i++)
	{
		BulkState state = (BulkState) pg_atomic_read_u32(&nodedb_bulks[i].state);
		int pid = state != BULK_FREE && state != BULK_FAILED ? nodedb_bulks[i].pid : 0;

		if (is_stalled(&bulks[i], pid, now_ms) && blocks_any_process(pid))
			stalled = pid;
	}
	if (is_stalled(&at_turn, stands ? find_process_at_turn(turn) : 0, now_ms))
		stalled = at_turn.pid;
	return stalled;
}
