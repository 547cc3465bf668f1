/*
 * background.c: starts background workers and runs their transactions (background.h).
 */
#include "background.h"

#include "database_workers.h"
#include "internal.h"
#include "util/rights.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/latch.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define LOCK_TIMEOUT_MS "10"
#define STATISTICS_DELAY_MS 1000

static bool had_conflict = false;

static BackgroundWorker describe_worker(const char *name, const char *library, const char *function,
										bool connects)
{
	BackgroundWorker worker = {.bgw_flags = BGWORKER_SHMEM_ACCESS,
							   .bgw_start_time = BgWorkerStart_RecoveryFinished,
							   .bgw_restart_time = BGW_NEVER_RESTART};

	if (connects)
		worker.bgw_flags |= BGWORKER_BACKEND_DATABASE_CONNECTION;
	strlcpy(worker.bgw_name, name, BGW_MAXLEN);
	strlcpy(worker.bgw_type, name, BGW_MAXLEN);
	strlcpy(worker.bgw_library_name, library, BGW_MAXLEN);
	strlcpy(worker.bgw_function_name, function, BGW_MAXLEN);
	return worker;
}

void background_register(const char *name, const char *library, const char *function, bool connects)
{
	BackgroundWorker worker = describe_worker(name, library, function, connects);

	worker.bgw_restart_time = 1;
	RegisterBackgroundWorker(&worker);
}

static bool start_worker(BackgroundWorker *worker, BackgroundWorkerHandle **handle)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	bool started;

	if (handle != NULL)
		*handle = NULL;
	started = RegisterDynamicBackgroundWorker(worker, handle);
	MemoryContextSwitchTo(old);
	if (!started)
		database_workers_free_slots();
	return started;
}

bool background_start(const char *name, const char *function, BackgroundWorkerHandle **handle)
{
	BackgroundWorker worker = describe_worker(name, "nodedb", function, true);

	return start_worker(&worker, handle);
}

bool background_start_with(const char *name, const char *function, const void *extra, Size size,
						   BackgroundWorkerHandle **handle)
{
	return background_start_for((Datum) 0, name, function, extra, size, handle);
}

bool background_start_for(Datum arg, const char *name, const char *function, const void *extra,
						  Size size, BackgroundWorkerHandle **handle)
{
	BackgroundWorker worker = describe_worker(name, "nodedb", function, true);

	if (size > 0)
		memcpy(worker.bgw_extra, extra, size);
	worker.bgw_main_arg = arg;
	worker.bgw_notify_pid = MyProcPid;
	return start_worker(&worker, handle);
}

/* The database's owner can store any of these with ALTER DATABASE ... SET. */
static void override_stored_settings(void)
{
	SetConfigOption("role", "none", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_read_only", "off", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("exit_on_error", "off", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("max_parallel_workers_per_gather", "0", PGC_SUSET, PGC_S_OVERRIDE);
	/* The stored path stays the reset value, which extension scripts such as PostGIS's read. */
	SetConfigOption("search_path", RIGHTS_OWN_PATH, PGC_SUSET, PGC_S_SESSION);
}

void background_connect(const char *database)
{
	pg_connect_worker(database);
	/*
	 * Without a database, the indexes of shared catalogs can be opened only from the relation cache
	 * file, which is missing between its invalidation and the next login.
	 */
	if (database == NULL && !criticalSharedRelcachesBuilt)
		IgnoreSystemIndexes = true;
	override_stored_settings();
}

void background_connect_by_oid(Oid database)
{
	if (GetConfigOption("transaction_timeout", true, false) != NULL)
		SetConfigOption("transaction_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, BGWORKER_BYPASS_ALLOWCONN);
	override_stored_settings();
}

void background_settings(void)
{
	static const char *const settings[][2] = {
		{"synchronous_commit", "off"},
		{"statement_timeout", "0"},
		{"lock_timeout", LOCK_TIMEOUT_MS},
		{"idle_in_transaction_session_timeout", "0"},
		{"default_transaction_isolation", "read committed"},
		{"session_replication_role", "origin"},
		{"row_security", "off"},
		{"nodedb.read_consistency", "local"},
	};

	for (int i = 0; i < lengthof(settings); i++)
		SetConfigOption(settings[i][0], settings[i][1], PGC_SUSET, PGC_S_OVERRIDE);
}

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
