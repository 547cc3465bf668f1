/*
 * prepare_progress.c: tells a bulk applier that is stalled from one that is working (prepare.h).
 *
 * A command can run for hours in code that reports nothing, so progress is measured as CPU time. A
 * process that is stopped, or that waits for a hung disk directly or behind another process, uses
 * none. A process that sleeps on purpose is woken, so it uses some unless it is stalled too.
 *
 * Invariants:
 * 1. A wait for a session's lock counts as progress, because it would delay a single server too. So
 *    does a wait for another preparation. A wait for any other applier does not, and neither does a
 *    wait for a lock that is held only during I/O.
 * 2. A wrong verdict only leaves the node out of one preparation.
 */
#include "prepare.h"
#include "state/worker/workers.h"

#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#include <time.h>

#define SAMPLE_MS 500
#define LOCKED_FROM_MS 1000
#define WAIT_CLASS_MASK 0xFF000000U

uint64 prepare_progress_cpu_ns(int pid)
{
	clockid_t clock;
	struct timespec used;

	if (pid == 0 || clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0)
		return 0;
	return (uint64) used.tv_sec * 1000000000 + (uint64) used.tv_nsec;
}

static bool is_preparing(int pid)
{
	for (NodedbBulk *b = nodedb_bulks; b < nodedb_bulks + bulk_count(); b++)
		if (b->pid == pid && pg_atomic_read_u32(&b->state) == BULK_OPEN)
			return b->prepares;
	return false;
}

static bool is_applier(int pid)
{
	WorkerKind kind = worker_kind_of(pid);

	return kind == WORKER_APPLIER || (kind == WORKER_BULK_APPLIER && !is_preparing(pid));
}

static bool is_locked(PGPROC *proc)
{
	TimestampTz since = (TimestampTz) pg_atomic_read_u64(&proc->waitStart);

	return proc->waitLock != NULL && since != 0 &&
		   TimestampDifferenceExceeds(since, GetCurrentTimestamp(), LOCKED_FROM_MS);
}

static bool waits_for_session(int pid)
{
	ArrayType *pids = DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(pid)));
	bool found = false;

	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)); i++)
		found |= !is_applier(((int32 *) ARR_DATA_PTR(pids))[i]);
	pfree(pids);
	return found;
}

/* Returns the process's CPU time, and makes sure that it grows if the process sleeps on purpose. */
static uint64 probe_process(PGPROC *proc)
{
	uint32 event = *(volatile uint32 *) &proc->wait_event_info;
	uint64 used_ns = prepare_progress_cpu_ns(proc->pid);

	if ((event & WAIT_CLASS_MASK) == PG_WAIT_TIMEOUT ||
		((event & WAIT_CLASS_MASK) == PG_WAIT_LOCK &&
		 event != (PG_WAIT_LOCK | LOCKTAG_RELATION_EXTEND) && waits_for_session(proc->pid)))
		SetLatch(&proc->procLatch);
	return used_ns;
}

uint64 prepare_progress_idle_ms(PrepareProgress *progress, const NodedbBulk *bulk, uint64 now_ms)
{
	PGPROC *leader;
	uint64 used_ns = 0;

	if (now_ms < progress->sampled_ms + SAMPLE_MS)
		return progress->sampled_ms - progress->advanced_ms;
	leader = BackendPidGetProc(bulk->pid);
	/* The other members of its lock group are the workers of a parallel index build. */
	for (uint32 i = 0; leader != NULL && i < ProcGlobal->allProcCount; i++)
		if (&ProcGlobal->allProcs[i] == leader || ProcGlobal->allProcs[i].lockGroupLeader == leader)
			used_ns += probe_process(&ProcGlobal->allProcs[i]);
	/* It uses CPU time while it polls for another process in bulk.c. */
	if (used_ns != progress->used_ns &&
		(leader == NULL || leader->wait_event_info != PG_WAIT_EXTENSION))
		progress->advanced_ms = now_ms;
	progress->used_ns = used_ns;
	progress->is_locked = leader != NULL && is_locked(leader);
	progress->sampled_ms = now_ms;
	return now_ms - progress->advanced_ms;
}
