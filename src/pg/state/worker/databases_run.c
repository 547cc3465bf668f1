/*
 * databases_run.c: starts and stops workers in other databases, and calls functions there
 * (databases.h).
 */
#include "state/member/databases.h"

#include "background.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "tcop/tcopprot.h"
#include "utils/backend_status.h"
#include "utils/guc.h"
#include "utils/wait_event.h"

#include <signal.h>

#define POLL_MS 5
#define MESSAGE_BYTES 1024

PGDLLEXPORT void nodedb_database_call_main(Datum arg);

/* A call of databases_run(), in a dynamic shared memory segment. */
typedef struct DatabaseCall
{
	void (*function)(void *arg); /* valid in every process, because the library is preloaded */
	bool done;					 /* worker, like the following fields */
	int sqlerrcode;
	char message[MESSAGE_BYTES];
	char detail[MESSAGE_BYTES];
	char hint[MESSAGE_BYTES];
	uint64 arg[FLEXIBLE_ARRAY_MEMBER];
} DatabaseCall;

static DatabaseCall *my_call = NULL;

bool databases_start_worker(Oid database, const char *name, const char *function, const void *extra,
							Size size, BackgroundWorkerHandle **handle)
{
	return background_start_for(ObjectIdGetDatum(database), name, function, extra, size, handle);
}

static emit_log_hook_type previous_log_hook = NULL;
static bool database_is_gone = false;

/* A request can outlive its database. A missing directory is damage, and is still logged. */
static void hide_dropped_database(ErrorData *error)
{
	if (previous_log_hook != NULL)
		previous_log_hook(error);
	if (error->sqlerrcode != ERRCODE_UNDEFINED_DATABASE ||
		(error->detail != NULL && strchr(error->detail, '/') != NULL))
		return;
	error->output_to_server = false;
	database_is_gone = true;
}

/* The postmaster would log any other exit code. */
static void exit_with_success_if_gone(int code, Datum arg)
{
	if (code != 0 && database_is_gone)
		proc_exit(0);
}

static void connect_unless_dropped(Oid database)
{
	on_proc_exit(exit_with_success_if_gone, (Datum) 0);
	previous_log_hook = emit_log_hook;
	emit_log_hook = hide_dropped_database;
	background_connect_by_oid(database);
	emit_log_hook = previous_log_hook;
}

void databases_connect(Oid database)
{
	MemoryContext caller = CurrentMemoryContext;

	if (database == DATABASE_ID_HOME)
		background_connect(nodedb_database);
	else
		connect_unless_dropped(database);
	/* From now on databases_current_id() also works outside a transaction. */
	StartTransactionCommand();
	(void) databases_current_id();
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
}

static void pause_briefly(void)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
					 PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* ---- calling a function ---- */

static void report_to_caller(ErrorData *error)
{
	if (error->elevel < ERROR || my_call == NULL)
		return;
	my_call->sqlerrcode = error->sqlerrcode;
	strlcpy(my_call->message, error->message != NULL ? error->message : "", MESSAGE_BYTES);
	strlcpy(my_call->detail, error->detail != NULL ? error->detail : "", MESSAGE_BYTES);
	strlcpy(my_call->hint, error->hint != NULL ? error->hint : "", MESSAGE_BYTES);
}

static void forget_call(dsm_segment *segment, Datum arg)
{
	my_call = NULL;
}

void nodedb_database_call_main(Datum arg)
{
	dsm_handle handle;
	dsm_segment *segment;

	memcpy(&handle, MyBgworkerEntry->bgw_extra, sizeof(handle));
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	segment = dsm_attach(handle);
	if (segment == NULL)
		proc_exit(0); /* the caller has been canceled */
	my_call = dsm_segment_address(segment);
	on_dsm_detach(segment, forget_call, (Datum) 0);
	emit_log_hook = report_to_caller;
	SetConfigOption("log_min_messages", "warning", PGC_SUSET, PGC_S_OVERRIDE); /* for the hook */
	databases_connect(DatumGetObjectId(arg));
	background_settings();
	SetConfigOption("lock_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	background_begin();
	my_call->function(my_call->arg);
	background_commit();
	my_call->done = true;
	proc_exit(0);
}

static void terminate_worker(int code, Datum arg)
{
	TerminateBackgroundWorker((BackgroundWorkerHandle *) DatumGetPointer(arg));
}

static void raise_call_error(const DatabaseCall *call, Oid database)
{
	if (call->sqlerrcode == 0)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("the worker for database %u exited without a result", database),
						errhint("See the server log.")));
	ereport(ERROR, (errcode(call->sqlerrcode), errmsg_internal("%s", call->message),
					call->detail[0] != '\0' ? errdetail_internal("%s", call->detail) : 0,
					call->hint[0] != '\0' ? errhint("%s", call->hint) : 0));
}

void databases_run(Oid database, void (*function)(void *arg), void *arg, Size size)
{
	dsm_segment *segment = dsm_create(offsetof(DatabaseCall, arg) + size, 0);
	DatabaseCall *call = dsm_segment_address(segment);
	dsm_handle handle = dsm_segment_handle(segment);
	BackgroundWorkerHandle *worker;
	DatabaseCall result;

	*call = (DatabaseCall){.function = function};
	if (size > 0)
		memcpy(call->arg, arg, size);
	while (!databases_start_worker(database, "nodedb database task", "nodedb_database_call_main",
								   &handle, sizeof(handle), &worker))
		pause_briefly();
	PG_ENSURE_ERROR_CLEANUP(terminate_worker, PointerGetDatum(worker));
	{
		(void) WaitForBackgroundWorkerShutdown(worker);
	}
	PG_END_ENSURE_ERROR_CLEANUP(terminate_worker, PointerGetDatum(worker));
	pfree(worker);
	result = *call;
	if (result.done && size > 0)
		memcpy(arg, call->arg, size);
	dsm_detach(segment);
	if (!result.done)
		raise_call_error(&result, database);
}

void databases_run_in_each(void (*function)(void *arg), void *arg, Size size)
{
	List *databases = databases_list();
	ListCell *cell;

	foreach (cell, databases)
		databases_run(lfirst_oid(cell), function, arg, size);
	list_free(databases);
}

/* ---- stopping workers ---- */

/* Returns false if no worker was left. */
static bool signal_workers(Oid database)
{
	bool any = false;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];
		int pid = proc->pid;
		const char *type;

		if (pid == 0 || pid == MyProcPid || proc->databaseId != database ||
			BackendPidGetProc(pid) != proc)
			continue;
		type = GetBackgroundWorkerTypeByPid(pid);
		if (type == NULL || strncmp(type, "nodedb ", strlen("nodedb ")) != 0)
			continue;
		(void) kill(pid, SIGTERM);
		any = true;
	}
	return any;
}

void databases_stop_workers(Oid database)
{
	while (database != databases_home_oid() && signal_workers(database))
		pause_briefly();
}
