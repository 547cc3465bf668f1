/*
 * workers.c: the only code that registers background workers, and their entry point (workers.h).
 *
 * A row names its functions as text, so this file links to no module and loads a library only in
 * the workers that need it.
 */
#include "workers.h"

#include "background.h"
#include "database_workers.h"
#include "hooks.h"
#include "libraries.h"
#include "state/member/databases.h"
#include "worker_settings.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"

#define ENTRY_POINT "nodedb_worker_main"
#define RESTART_SECONDS 1
#define MEMBER_POLL_MS 200

PGDLLEXPORT void nodedb_worker_main(Datum arg);

const WorkerRow worker_rows[WORKER_KINDS] = {
#define WORKER(kind, name, function, ...) [WORKER_##kind] = {name, #function, __VA_ARGS__},
#include "worker_list.h"
};

static WorkerKind own_kind = WORKER_NONE;

/* ---- starting ---- */

static BackgroundWorker describe_worker(WorkerKind kind, Oid database)
{
	BackgroundWorker worker = {.bgw_flags = BGWORKER_SHMEM_ACCESS,
							   .bgw_start_time = BgWorkerStart_RecoveryFinished,
							   .bgw_restart_time = BGW_NEVER_RESTART,
							   .bgw_library_name = "nodedb",
							   .bgw_function_name = ENTRY_POINT,
							   .bgw_main_arg = ObjectIdGetDatum(database)};

	if (worker_rows[kind].connection != CONNECT_NONE)
		worker.bgw_flags |= BGWORKER_BACKEND_DATABASE_CONNECTION;
	strlcpy(worker.bgw_name, worker_rows[kind].name, BGW_MAXLEN);
	strlcpy(worker.bgw_type, worker_rows[kind].name, BGW_MAXLEN);
	return worker;
}

void worker_register(WorkerKind kind)
{
	BackgroundWorker worker = describe_worker(kind, DATABASE_ID_HOME);

	/* While pg_upgrade reads a server, the node must neither vote nor change its tables. */
	if (IsBinaryUpgrade)
		return;
	if (worker_rows[kind].restart != RESTART_NEVER)
		worker.bgw_restart_time = RESTART_SECONDS;
	if (worker_rows[kind].restart == RESTART_BEFORE_RECOVERY)
		worker.bgw_start_time = BgWorkerStart_PostmasterStart;
	RegisterBackgroundWorker(&worker);
}

/* After a crash, the postmaster would restart such a worker, and its starter would add a second. */
bool worker_start_with(WorkerKind kind, Oid database, const void *extra, Size size,
					   BackgroundWorkerHandle **handle)
{
	BackgroundWorker worker = describe_worker(kind, database);
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	bool started;

	if (size > 0)
		memcpy(worker.bgw_extra, extra, size);
	if (OidIsValid(MyDatabaseId))
		worker.bgw_notify_pid = MyProcPid;
	if (handle != NULL)
		*handle = NULL;
	started = RegisterDynamicBackgroundWorker(&worker, handle);
	MemoryContextSwitchTo(caller);
	if (!started)
		database_workers_free_slots();
	return started;
}

/* ---- finding ---- */

bool worker_is_running(BackgroundWorkerHandle **handle)
{
	pid_t pid;

	if (*handle != NULL && GetBackgroundWorkerPid(*handle, &pid) == BGWH_STOPPED)
	{
		pfree(*handle);
		*handle = NULL;
	}
	return *handle != NULL;
}

WorkerKind worker_kind_named(const char *name)
{
	for (int kind = WORKER_NONE + 1; name != NULL && kind < WORKER_KINDS; kind++)
		if (strcmp(name, worker_rows[kind].name) == 0)
			return (WorkerKind) kind;
	return WORKER_NONE;
}

WorkerKind worker_kind_of(int pid)
{
	return worker_kind_named(GetBackgroundWorkerTypeByPid(pid));
}

WorkerKind worker_own_kind(void)
{
	return own_kind;
}

bool worker_is_connected(WorkerKind kind)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];
		int pid = proc->pid;

		if (pid != 0 && proc->databaseId == MyDatabaseId && worker_kind_of(pid) == kind)
			return true;
	}
	return false;
}

/* ---- exiting ---- */

static bool may_lack_database = false;
static bool is_quiet = false;

/* A request can outlive its database. A missing directory is damage, and is still logged. */
void worker_emit_log(ErrorData *error)
{
	bool is_dropped = may_lack_database && error->sqlerrcode == ERRCODE_UNDEFINED_DATABASE &&
					  (error->detail == NULL || strchr(error->detail, '/') == NULL);

	is_quiet |= is_dropped;
	if (is_dropped || (is_quiet && error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN))
		error->output_to_server = false;
}

/* The postmaster would log any other exit code. */
static void exit_with_success_if_quiet(int code, Datum arg)
{
	if (code != 0 && is_quiet)
		proc_exit(0);
}

static void release_claim(int code, Datum pid)
{
	worker_leave((int *) DatumGetPointer(pid));
}

void worker_claim_or_exit(int *pid)
{
	if (!worker_claim(pid))
		proc_exit(0);
	before_shmem_exit(release_claim, PointerGetDatum(pid));
}

/* ---- the entry point ---- */

dsm_segment *worker_attach_segment(void)
{
	dsm_handle handle;
	dsm_segment *segment;

	memcpy(&handle, MyBgworkerEntry->bgw_extra, sizeof(handle));
	segment = dsm_attach(handle);
	if (segment == NULL)
		proc_exit(0);
	return segment;
}

/* A node that is not running has nothing to do, and its errors would fill the server log. */
void worker_await_membership(void)
{
	while (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		background_sleep(MEMBER_POLL_MS);
}

static void connect_worker(WorkerConnection connection, Oid database)
{
	if (connection == CONNECT_SHARED)
	{
		BackgroundWorkerInitializeConnection(NULL, NULL, 0);
		/*
		 * The indexes of shared catalogs can be opened only from the relation cache file, which is
		 * missing between its invalidation and the next login.
		 */
		IgnoreSystemIndexes |= !criticalSharedRelcachesBuilt;
		return;
	}
	may_lack_database = connection == CONNECT_GIVEN && database != DATABASE_ID_HOME;
	if (may_lack_database)
		BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, BGWORKER_BYPASS_ALLOWCONN);
	else
		BackgroundWorkerInitializeConnection(nodedb_database, NULL, 0);
	may_lack_database = false;
	/* From now on databases_current_id() also works outside a transaction. */
	StartTransactionCommand();
	(void) databases_current_id();
	CommitTransactionCommand();
}

void worker_set_up(const WorkerRow *row, Oid database)
{
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, row->polls_shutdown ? SignalHandlerForShutdownRequest : die);
	BackgroundWorkerUnblockSignals();
	if (row->awaits_membership)
		worker_await_membership();
	if (row->connection == CONNECT_NONE)
		return;
	is_quiet = row->exits_quietly;
	on_proc_exit(exit_with_success_if_quiet, (Datum) 0);
	worker_settings_before_connection(row);
	connect_worker(row->connection, database);
	worker_settings_after_connection(row);
	MemoryContextSwitchTo(TopMemoryContext);
}

static void *find_function(const WorkerRow *row, const char *name)
{
	return load_external_function(row->library != NULL ? libraries_path(row->library) : "nodedb",
								  name, true, NULL);
}

void nodedb_worker_main(Datum arg)
{
	const WorkerRow *row;
	WorkerMain *run;

	own_kind = worker_kind_named(MyBgworkerEntry->bgw_type);
	row = &worker_rows[own_kind];
	run = (WorkerMain *) find_function(row, row->function);
	if (row->prepare != NULL)
		((void (*)(void)) find_function(row, row->prepare))();
	worker_set_up(row, DatumGetObjectId(arg));
	run(DatumGetObjectId(arg),
		AllocSetContextCreateInternal(TopMemoryContext, row->name, ALLOCSET_DEFAULT_SIZES));
}
