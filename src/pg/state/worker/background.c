/*
 * background.c: runs the transactions of background workers (background.h).
 */
#include "background.h"

#include "internal.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/latch.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define STATISTICS_DELAY_MS 1000

static bool had_conflict = false;

void background_reload_config(void)
{
	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
}

/*
 * PostgreSQL limits the rate of reports by the time at which the last transaction ended. A report
 * that it has postponed would therefore wait for the next transaction, however late that comes.
 */
void background_report_statistics(void)
{
	if (pgstat_report_stat(false) > 0 &&
		TimestampDifferenceExceeds(GetCurrentTransactionStopTimestamp(), GetCurrentTimestamp(),
								   STATISTICS_DELAY_MS))
		(void) pgstat_report_stat(true);
}

void background_begin(void)
{
	background_reload_config();
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
}

void background_commit(void)
{
	PopActiveSnapshot();
	CommitTransactionCommand();
}

bool background_try(bool (*what)(void *arg), void *arg, MemoryContext context)
{
	volatile bool done = false;

	PG_TRY();
	{
		done = what(arg);
		had_conflict = false;
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		had_conflict = ERRCODE_TO_CATEGORY(geterrcode()) == ERRCODE_TRANSACTION_ROLLBACK;
		if (!had_conflict)
			EmitErrorReport();
		FlushErrorState();
		AbortCurrentTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	return done;
}

bool background_had_conflict(void)
{
	return had_conflict;
}

typedef struct Queries
{
	void (*run)(void *arg);
	void *arg;
} Queries;

static bool in_transaction(void *arg)
{
	const Queries *queries = arg;

	background_begin();
	session_internal(queries->run, queries->arg);
	background_commit();
	return true;
}

bool background_try_queries(void (*run)(void *arg), void *arg, MemoryContext context)
{
	return background_try(in_transaction, &(Queries){run, arg}, context);
}

void background_sleep(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms,
					 PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	background_reload_config();
}
