/*
 * subtransaction.c: internal subtransactions, as PL/pgSQL uses them (subtransaction.h).
 *
 * Invariant: the function runs in the caller's memory context, so its results outlive a rollback.
 */
#include "subtransaction.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/resowner.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

typedef struct Work
{
	void (*run)(void *arg);
	bool (*decide)(void *arg); /* instead of `run` */
	bool (*expected)(void *arg, const ErrorData *error);
	void *arg;
} Work;

static bool do_work(const Work *work)
{
	if (work->run != NULL)
		work->run(work->arg);
	return work->decide == NULL || work->decide(work->arg);
}

static bool run_in_subtransaction(const Work *work)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData *volatile unexpected = NULL;
	volatile bool keep = false;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		keep = do_work(work);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		if (work->expected != NULL && work->expected(work->arg, error))
			FreeErrorData(error);
		else
			unexpected = error;
	}
	PG_END_TRY();
	if (keep)
		ReleaseCurrentSubTransaction();
	else
		RollbackAndReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	if (unexpected != NULL)
		ReThrowError(unexpected);
	return keep;
}

bool subtransaction_try(void (*run)(void *arg), bool (*expected)(void *arg, const ErrorData *error),
						void *arg)
{
	return run_in_subtransaction(&(Work){.run = run, .expected = expected, .arg = arg});
}

bool subtransaction_keep_if(bool (*run)(void *arg), void *arg)
{
	return run_in_subtransaction(&(Work){.decide = run, .arg = arg});
}

/* ---- a time limit ---- */

#define STALL_MS 3000

typedef struct BriefRun
{
	void (*run)(void *arg);
	bool (*expected)(void *arg, const ErrorData *error);
	void *arg;
} BriefRun;

static TimeoutId stall_timeout = MAX_TIMEOUTS;
static volatile sig_atomic_t has_progressed;
static volatile sig_atomic_t has_stalled;

void subtransaction_note_progress(void)
{
	has_progressed = true;
}

/* A signal handler. */
static void cancel_if_stalled(void)
{
	if (!has_progressed)
		has_stalled = QueryCancelPending = InterruptPending = true;
	has_progressed = false;
}

static void run_under_timer(void *arg)
{
	const BriefRun *brief = arg;

	has_progressed = has_stalled = false;
	enable_timeout_every(stall_timeout,
						 TimestampTzPlusMilliseconds(GetCurrentTimestamp(), STALL_MS), STALL_MS);
	PG_TRY();
	{
		brief->run(brief->arg);
	}
	PG_FINALLY();
	{
		disable_timeout(stall_timeout, false);
		if (has_stalled)
			QueryCancelPending = false;
	}
	PG_END_TRY();
}

static bool is_stall_or_expected(void *arg, const ErrorData *error)
{
	const BriefRun *brief = arg;

	return (has_stalled && error->sqlerrcode == ERRCODE_QUERY_CANCELED) ||
		   brief->expected(brief->arg, error);
}

bool subtransaction_try_briefly(void (*run)(void *arg),
								bool (*expected)(void *arg, const ErrorData *error), void *arg)
{
	if (stall_timeout == MAX_TIMEOUTS)
		stall_timeout = RegisterTimeout(USER_TIMEOUT, cancel_if_stalled);
	return subtransaction_try(run_under_timer, is_stall_or_expected,
							  &(BriefRun){run, expected, arg});
}

bool subtransaction_is_lock_failure(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		   error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}
