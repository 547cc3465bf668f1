/*
 * databases_run.c: calls functions in other databases, and stops the workers there (databases.h).
 */
#include "state/worker/databases_run.h"

#include "background.h"
#include "hooks.h"
#include "stop_event.h"
#include "worker_session.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/extension.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/backend_status.h"
#include "utils/syscache.h"

#include <signal.h>

#define POLL_MS 5
#define MESSAGE_BYTES 1024

PGDLLEXPORT void nodedb_database_call_prepare(void);

/* A call of databases_run(), in a dynamic shared memory segment. */
typedef struct DatabaseCall
{
	void (*function)(void *arg); /* valid in every process, because the library is preloaded */
	Size session_at; /* the offset from `arg` of the caller's description, which may be empty */
	Size detail_at;	 /* likewise, of the detail of the error */
	Size detail_size;
	bool done; /* worker, like the following fields */
	int sqlerrcode;
	char message[16 * MESSAGE_BYTES]; /* may list tables */
	char hint[MESSAGE_BYTES];
	uint64 arg[FLEXIBLE_ARRAY_MEMBER];
} DatabaseCall;

static DatabaseCall *my_call = NULL;

/* ---- calling a function ---- */

static void store_text(char *to, const char *from, Size size)
{
	if (from == NULL)
		from = "";
	strlcpy(to, from, pg_mbcliplen(from, (int) strlen(from), (int) size - 1) + 1);
}

void databases_run_emit_log(ErrorData *error)
{
	/* The caller also gets the last warning of an extension script. */
	if (error->elevel < (creating_extension ? WARNING : ERROR) || my_call == NULL)
		return;
	my_call->sqlerrcode = error->sqlerrcode;
	store_text(my_call->message, error->message, sizeof(my_call->message));
	store_text((char *) my_call->arg + my_call->detail_at, error->detail, my_call->detail_size);
	store_text(my_call->hint, error->hint, sizeof(my_call->hint));
}

static void forget_call(dsm_segment *segment, Datum arg)
{
	my_call = NULL;
}

void nodedb_database_call_prepare(void)
{
	dsm_segment *segment = worker_attach_segment();

	my_call = dsm_segment_address(segment);
	on_dsm_detach(segment, forget_call, (Datum) 0);
}

void nodedb_database_call_main(Oid database, MemoryContext context)
{
	const char *session = (const char *) my_call->arg + my_call->session_at;

	if (session[0] != '\0')
	{
		background_begin();
		worker_session_adopt(session);
		background_commit();
	}
	background_begin();
	my_call->function(my_call->arg);
	background_commit();
	my_call->done = true;
}

void databases_call_as_caller(void (*run)(void *arg), void *arg)
{
	worker_session_call((const char *) my_call->arg + my_call->session_at, run, arg);
}

static void terminate_worker(int code, Datum arg)
{
	TerminateBackgroundWorker((BackgroundWorkerHandle *) DatumGetPointer(arg));
}

static void report_result(const DatabaseCall *call, const char *detail, Oid database)
{
	if (call->sqlerrcode == 0)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("the worker for database %u exited without a result", database),
						errhint("See the server log.")));
	ereport(call->done ? WARNING : ERROR,
			(errcode(call->sqlerrcode), errmsg_internal("%s", call->message),
			 detail[0] != '\0' ? errdetail_internal("%s", detail) : 0,
			 call->hint[0] != '\0' ? errhint("%s", call->hint) : 0));
}

/* Waits for a DROP DATABASE in progress. A replicated one at first only hides the database. */
static bool is_dropped(Oid database)
{
	MemoryContext caller = CurrentMemoryContext;
	bool begins = !IsTransactionState();
	HeapTuple row;
	bool exists;

	if (begins)
		StartTransactionCommand();
	LockSharedObject(DatabaseRelationId, database, 0, AccessShareLock);
	row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(database));
	exists = row != NULL && (((Form_pg_database) GETSTRUCT(row))->datallowconn ||
							 databases_is_replicated(database));
	UnlockSharedObject(DatabaseRelationId, database, 0, AccessShareLock);
	if (begins)
		CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
	return !exists;
}

/* Returns false only if `may_be_dropped`. */
static bool call_in_worker(WorkerKind kind, Oid database, void (*function)(void *arg), void *arg,
						   Size size, Size detail_size, void (*started)(pid_t pid),
						   bool may_be_dropped)
{
	const char *session = worker_own_kind() == WORKER_NONE ? worker_session_describe(true) : "";
	Size detail_at = size + strlen(session) + 1;
	dsm_segment *segment = dsm_create(offsetof(DatabaseCall, arg) + detail_at + detail_size, 0);
	DatabaseCall *call = dsm_segment_address(segment);
	dsm_handle handle = dsm_segment_handle(segment);
	BackgroundWorkerHandle *worker;
	DatabaseCall result;
	char *detail;
	bool is_gone;

	*call = (DatabaseCall){.function = function,
						   .session_at = size,
						   .detail_at = detail_at,
						   .detail_size = detail_size};
	((char *) call->arg)[detail_at] = '\0';
	memcpy((char *) call->arg + size, session, strlen(session) + 1);
	if (size > 0)
		memcpy(call->arg, arg, size);
	while (!worker_start_with(kind, database, &handle, sizeof(handle), &worker))
		background_sleep(POLL_MS);
	PG_ENSURE_ERROR_CLEANUP(terminate_worker, PointerGetDatum(worker));
	{
		pid_t pid;

		if (started != NULL && WaitForBackgroundWorkerStartup(worker, &pid) == BGWH_STARTED)
			started(pid);
		/* A caller without a database is not notified. */
		while (!OidIsValid(MyDatabaseId) && GetBackgroundWorkerPid(worker, &pid) != BGWH_STOPPED)
			background_sleep(POLL_MS);
		(void) WaitForBackgroundWorkerShutdown(worker);
	}
	PG_END_ENSURE_ERROR_CLEANUP(terminate_worker, PointerGetDatum(worker));
	pfree(worker);
	result = *call;
	detail = pstrdup((char *) call->arg + detail_at);
	if (result.done && size > 0)
		memcpy(arg, call->arg, size);
	dsm_detach(segment);
	is_gone = !result.done && may_be_dropped && is_dropped(database);
	if (!is_gone && (!result.done || ERRCODE_TO_CATEGORY(result.sqlerrcode) == ERRCODE_WARNING))
		report_result(&result, detail, database);
	pfree(detail);
	return !is_gone;
}

bool databases_run_unless_dropped(WorkerKind kind, Oid database, void (*function)(void *arg),
								  void *arg, Size size)
{
	STOP_EVENT("database-may-be-dropped");
	return call_in_worker(kind, database, function, arg, size, MESSAGE_BYTES, NULL, true);
}

void databases_run_as(WorkerKind kind, Oid database, void (*function)(void *arg), void *arg,
					  Size size)
{
	(void) call_in_worker(kind, database, function, arg, size, MESSAGE_BYTES, NULL, false);
}

void databases_run_watched(Oid database, void (*function)(void *arg), void *arg, Size size,
						   void (*started)(pid_t pid))
{
	(void) call_in_worker(WORKER_DATABASE_TASK, database, function, arg, size, MESSAGE_BYTES,
						  started, false);
}

void databases_run_with_detail(Oid database, void (*function)(void *arg), void *arg, Size size,
							   Size detail_size)
{
	(void) call_in_worker(WORKER_DATABASE_TASK, database, function, arg, size, detail_size, NULL,
						  false);
}

void databases_run(Oid database, void (*function)(void *arg), void *arg, Size size)
{
	databases_run_as(WORKER_DATABASE_TASK, database, function, arg, size);
}

void databases_run_in_each(void (*function)(void *arg), void *arg, Size size)
{
	List *databases = databases_list();
	ListCell *cell;

	foreach (cell, databases)
		(void) databases_run_unless_dropped(WORKER_DATABASE_TASK, lfirst_oid(cell), function, arg,
											size);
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
		WorkerKind kind;

		if (pid == 0 || pid == MyProcPid || proc->databaseId != database ||
			BackendPidGetProc(pid) != proc || (kind = worker_kind_of(pid)) == WORKER_NONE ||
			(database == databases_home_oid() && worker_rows[kind].restart != RESTART_NEVER))
			continue;
		(void) kill(pid, SIGTERM);
		any = true;
	}
	return any;
}

void databases_stop_home_workers(void)
{
	while (signal_workers(databases_home_oid()))
		background_sleep(POLL_MS);
}

void databases_stop_workers(Oid database)
{
	while (database != databases_home_oid() && signal_workers(database))
		background_sleep(POLL_MS);
}
