/*
 * give_way.c: cancels node-local work that is in the way of the commit order (give_way.h).
 *
 * Invariants:
 * 1. The guard signals a backend once for each attempt, and the backend consumes that signal before
 *    give_way_try() returns. So it never cancels other work.
 * 2. Only the backend resets its state, and only the guard changes RUNNING to CANCELED.
 */
#include "give_way.h"

#include "shmem.h"
#include "state/member/serving.h"
#include "state/replica/move_state.h"
#include "state/worker/workers.h"

#include "miscadmin.h"
#include "replication/syncrep.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include <signal.h>

/* Rebuilding a catalog of ordinary size takes less, so that it succeeds under any load. */
#define PATIENCE_MS 100
/* The signal can seem lost, because a wait for a synchronous standby consumes it. */
#define SIGNAL_WAIT_MS 1000

typedef enum AttemptState
{
	ATTEMPT_NONE,
	ATTEMPT_RUNNING,
	ATTEMPT_CANCELED
} AttemptState;

static pg_atomic_uint32 *attempts = NULL; /* an AttemptState for each backend */

Size give_way_shmem_size(void)
{
	return mul_size(MaxBackends, sizeof(pg_atomic_uint32));
}

void give_way_shmem_init(void *at, bool found)
{
	attempts = at;
	for (int i = 0; !found && i < MaxBackends; i++)
		pg_atomic_init_u32(&attempts[i], ATTEMPT_NONE);
}

/* ---- the backend ---- */

bool give_way_node_serves(void)
{
	Serving serving = serving_check();

	return serving.ready || serving.reason == SERVING_BEHIND;
}

/* Returns true if the guard has canceled the attempt. */
static bool end_attempt(void)
{
	return pg_atomic_exchange_u32(&attempts[pg_backend(MyProc)], ATTEMPT_NONE) == ATTEMPT_CANCELED;
}

static void end_attempt_at_exit(int code, Datum arg)
{
	(void) end_attempt();
}

static void consume_signal(void)
{
	for (int ms = 0; !QueryCancelPending && ms < SIGNAL_WAIT_MS; ms++)
		pg_usleep(1000);
	QueryCancelPending = false;
}

bool give_way_try(void (*run)(void *arg), void *arg)
{
	static bool ends_at_exit = false;
	MemoryContext caller = CurrentMemoryContext;
	volatile bool succeeded = false;

	if (pg_backend(MyProc) < 0 || pg_atomic_read_u32(&attempts[pg_backend(MyProc)]) != ATTEMPT_NONE)
	{
		run(arg); /* an enclosing attempt covers it */
		return true;
	}
	if (!ends_at_exit)
		on_shmem_exit(end_attempt_at_exit, (Datum) 0);
	ends_at_exit = true;
	pg_atomic_write_u32(&attempts[pg_backend(MyProc)], ATTEMPT_RUNNING);
	nodedb_wake(&nodedb_shared->guard_latch);
	PG_TRY();
	{
		run(arg);
		succeeded = true;
	}
	PG_CATCH();
	{
		if (!end_attempt() || geterrcode() != ERRCODE_QUERY_CANCELED)
			PG_RE_THROW();
		MemoryContextSwitchTo(caller);
		FlushErrorState();
	}
	PG_END_TRY();
	if (succeeded && end_attempt())
		consume_signal();
	return succeeded;
}

/* ---- the guard ---- */

/* This also recognizes an applier that is still connecting. */
static bool delays_commits(const PGPROC *proc)
{
	WorkerKind kind = worker_kind_of(proc->pid);

	return kind == WORKER_APPLIER || kind == WORKER_BULK_APPLIER ||
		   (kind == WORKER_DATABASE_TASK && move_any_is_urgent()) ||
		   (pg_backend(proc) >= 0 && nodedb_slots[pg_backend(proc)].pid == proc->pid &&
			slot_state(pg_atomic_read_u64(&nodedb_slots[pg_backend(proc)].word)) == SLOT_GRANTED);
}

static bool has_waited_too_long(PGPROC *proc, TimestampTz now)
{
	TimestampTz since = (TimestampTz) pg_atomic_read_u64(&proc->waitStart);

	return proc->waitLock != NULL && since != 0 &&
		   TimestampDifferenceExceeds(since, now, PATIENCE_MS) && delays_commits(proc);
}

static void cancel_attempt(int pid)
{
	PGPROC *proc = BackendPidGetProc(pid);
	uint32 running = ATTEMPT_RUNNING;

	if (proc != NULL && pg_backend(proc) >= 0 && proc->syncRepState != SYNC_REP_WAITING &&
		pg_atomic_compare_exchange_u32(&attempts[pg_backend(proc)], &running, ATTEMPT_CANCELED))
		kill(pid, SIGINT);
}

static void cancel_blockers(int pid)
{
	ArrayType *pids = DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(pid)));

	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)); i++)
		cancel_attempt(((int32 *) ARR_DATA_PTR(pids))[i]);
}

static bool any_attempt_runs(void)
{
	for (int i = 0; i < MaxBackends; i++)
		if (pg_atomic_read_u32(&attempts[i]) == ATTEMPT_RUNNING)
			return true;
	return false;
}

bool give_way_watch(void)
{
	TimestampTz now;

	if (!any_attempt_runs())
		return false;
	now = GetCurrentTimestamp();
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (has_waited_too_long(&ProcGlobal->allProcs[i], now))
			cancel_blockers(ProcGlobal->allProcs[i].pid);
	return true;
}
