/*
 * standby.c: makes a worker of PostgreSQL or pg_cron wait until its node is the runner (standby.h).
 *
 * These workers call no hook between transactions. The wait therefore happens at the commit of the
 * read-only transaction in which a worker connects. It completes that commit itself, and afterward
 * starts an empty transaction for the interrupted caller to commit.
 *
 * Invariant: a worker holds no lock, snapshot or transaction while it sleeps here.
 */
#include "standby.h"

#include "internal.h"
#include "state/member/postmaster_status.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define POLL_MS 250

typedef struct Wait
{
	bool (*step)(void);
	bool is_over;
} Wait;

bool standby_is_worker(const char *function)
{
	return MyBgworkerEntry != NULL && strcmp(MyBgworkerEntry->bgw_function_name, function) == 0;
}

static void run_step(void *arg)
{
	Wait *wait = arg;

	XactReadOnly = false;
	wait->is_over = wait->step();
}

void standby_wait(bool (*step)(void))
{
	ProcessingMode mode = GetProcessingMode();
	Wait wait = {step};
	MemoryContext caller;
	MemoryContext context;

	CommitTransactionCommand();
	caller = CurrentMemoryContext;
	context = AllocSetContextCreate(caller, "nodedb standby", ALLOCSET_SMALL_SIZES);
	SetProcessingMode(NormalProcessing);
	/* Otherwise a long table copy would conflict with the progress of the other workers. */
	SetConfigOption("default_transaction_isolation", "read committed", PGC_SUSET, PGC_S_OVERRIDE);
	while (!background_try_queries(run_step, &wait, context) || !wait.is_over)
	{
		/* pg_cron 1.4 only notes a SIGTERM that has arrived before this wait. */
		if (postmaster_status_read() == POSTMASTER_STOPPING)
			proc_exit(1);
		pgstat_report_activity(STATE_IDLE, "waiting to take over (see nodedb.runners)");
		MemoryContextReset(context);
		background_sleep(POLL_MS);
	}
	pgstat_report_activity(STATE_IDLE, "");
	SetProcessingMode(mode);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
	StartTransactionCommand();
}

void standby_run_queries(void (*run)(void *arg), void *arg)
{
	XactReadOnly = false;
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(run, arg);
	PopActiveSnapshot();
}

void standby_restart(const char *reason)
{
	ereport(LOG, (errmsg("nodedb: %s will restart because %s", MyBgworkerEntry->bgw_name, reason)));
	proc_exit(1);
}
