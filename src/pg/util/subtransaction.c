/*
 * subtransaction.c: internal subtransactions, as PL/pgSQL uses them (subtransaction.h).
 *
 * Invariant: the function runs in the caller's memory context, so its results outlive a rollback.
 */
#include "subtransaction.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/resowner.h"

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
	bool exits_on_error = ExitOnAnyError; /* which would prevent the catching */
	ErrorData *volatile unexpected = NULL;
	volatile bool keep = false;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	ExitOnAnyError = false;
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
	ExitOnAnyError = ExitOnAnyError || exits_on_error;
	if (unexpected != NULL && ExitOnAnyError)
		ThrowErrorData(unexpected); /* as FATAL */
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

bool subtransaction_is_lock_failure(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		   error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}
