/*
 * crossing.c: transactions that hold locks on several nodes (crossing.h).
 *
 * Invariants:
 * 1. Only what is younger ends, so of two that meet never both.
 * 2. Who is told to end is told by a cancel; the number of its transaction says that it is meant.
 */
#include "branch/crossing.h"

#include "shmem.h"

#include <signal.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#define ROW_LOCK 0x4e44 /* as pg_locks.objsubid; 1 and 2 are advisory locks of users */
#define BLOCKERS_MAX 256

typedef struct Crossing
{
	pg_atomic_uint64 born;	 /* 0: its transaction has locks on no other node */
	pg_atomic_uint32 doomed; /* the transaction that has to end, by its local number */
} Crossing;

static Crossing *crossings = NULL; /* by the number of the backend */

Size crossing_shmem_size(void)
{
	return mul_size(MaxBackends, sizeof(Crossing));
}

void crossing_shmem_init(void *at, bool found)
{
	crossings = at;
	for (int i = 0; !found && i < MaxBackends; i++)
	{
		pg_atomic_init_u64(&crossings[i].born, 0);
		pg_atomic_init_u32(&crossings[i].doomed, InvalidLocalTransactionId);
	}
}

static Crossing *mine(void)
{
	return &crossings[pg_backend(MyProc)];
}

uint64 crossing_born(void)
{
	return (uint64) GetCurrentTransactionStartTimestamp() << 12 |
		   ((nodedb_shared->self * 257 + MyProcPid) & 0xfff);
}

void crossing_begin(uint64 born)
{
	pg_atomic_write_u64(&mine()->born, born);
}

void crossing_end(void)
{
	if (crossings != NULL && MyProc != NULL)
		pg_atomic_write_u64(&mine()->born, 0);
}

bool crossing_lock_row(uint64 hash, LockTupleMode mode, bool waits)
{
	static const LOCKMODE modes[] = {[LockTupleKeyShare] = AccessShareLock,
									 [LockTupleShare] = RowShareLock,
									 [LockTupleNoKeyExclusive] = ExclusiveLock,
									 [LockTupleExclusive] = AccessExclusiveLock};
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (hash >> 32), (uint32) hash, ROW_LOCK);
	return LockAcquire(&tag, modes[mode], false, !waits) != LOCKACQUIRE_NOT_AVAIL;
}

/* ---- who waits for us ---- */

/* Does that process wait for this one, by whatever way? */
static bool waits_for_me(int pid)
{
	int found[BLOCKERS_MAX] = {pid};
	int n = 1;

	for (int i = 0; i < n; i++)
	{
		ArrayType *blockers =
			DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(found[i])));
		const int *pids = (const int *) ARR_DATA_PTR(blockers);

		for (int k = 0; k < ArrayGetNItems(ARR_NDIM(blockers), ARR_DIMS(blockers)); k++)
		{
			bool known = false;

			if (pids[k] == MyProcPid)
				return true;
			for (int j = 0; j < n; j++)
				known |= found[j] == pids[k];
			if (!known && pids[k] != 0 && n < BLOCKERS_MAX)
				found[n++] = pids[k];
		}
		pfree(blockers);
	}
	return false;
}

static bool has_waited(PGPROC *proc, TimestampTz now)
{
	TimestampTz since = (TimestampTz) pg_atomic_read_u64(&proc->waitStart);

	return proc->waitLock != NULL && since != 0 &&
		   TimestampDifferenceExceeds(since, now, DeadlockTimeout);
}

bool crossing_is_awaited(void)
{
	TimestampTz now = GetCurrentTimestamp();

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		PGPROC *proc = &ProcGlobal->allProcs[i];

		if (proc->pid != 0 && has_waited(proc, now) && waits_for_me(proc->pid))
			return true;
	}
	return false;
}

void crossing_end_younger(void)
{
	uint64 born = pg_atomic_read_u64(&mine()->born);
	TimestampTz now = GetCurrentTimestamp();

	for (uint32 i = 0; born != 0 && i < ProcGlobal->allProcCount; i++)
	{
		PGPROC *proc = &ProcGlobal->allProcs[i];
		int backend = pg_backend(proc);
		int pid = proc->pid;
		LocalTransactionId lxid = pg_lxid(proc);

		if (pid == 0 || proc == MyProc || backend < 0 || backend >= MaxBackends ||
			pg_atomic_read_u64(&crossings[backend].born) <= born || !has_waited(proc, now) ||
			!waits_for_me(pid) || proc->pid != pid || pg_lxid(proc) != lxid ||
			proc->waitLock == NULL)
			continue;
		pg_atomic_write_u32(&crossings[backend].doomed, lxid);
		(void) kill(pid, SIGINT);
	}
}

/* ---- who has to end ---- */

#define DEADLOCK "deadlock detected"
#define DEADLOCK_DETAIL "This transaction waited for an older one, which waits on another node."
#define DEADLOCK_HINT "Run it again."

static emit_log_hook_type prev_emit_log = NULL;

static bool is_deadlock(int code)
{
	return code == ERRCODE_QUERY_CANCELED && crossings != NULL && MyProc != NULL &&
		   pg_backend(MyProc) >= 0 && pg_lxid(MyProc) != InvalidLocalTransactionId &&
		   pg_atomic_read_u32(&mine()->doomed) == pg_lxid(MyProc);
}

static void name_deadlock(void *arg)
{
	if (!is_deadlock(geterrcode()))
		return;
	errcode(ERRCODE_T_R_DEADLOCK_DETECTED);
	errmsg(DEADLOCK);
	errdetail(DEADLOCK_DETAIL);
	errhint(DEADLOCK_HINT);
}

/* Of a wait that nobody watched, which no handler of errors has caught. */
static void emit_log(ErrorData *error)
{
	if (error->elevel == ERROR && is_deadlock(error->sqlerrcode))
	{
		error->sqlerrcode = ERRCODE_T_R_DEADLOCK_DETECTED;
		error->message = pstrdup(DEADLOCK);
		error->detail = pstrdup(DEADLOCK_DETAIL);
		error->hint = pstrdup(DEADLOCK_HINT);
	}
	if (prev_emit_log != NULL)
		prev_emit_log(error);
}

void crossing_init(void)
{
	prev_emit_log = emit_log_hook;
	emit_log_hook = emit_log;
}

void crossing_watch(ErrorContextCallback *context)
{
	context->callback = name_deadlock;
	context->arg = NULL;
	context->previous = error_context_stack;
	error_context_stack = context;
}

void crossing_watch_end(ErrorContextCallback *context)
{
	error_context_stack = context->previous;
}
