/*
 * database_sessions.c: finds and ends the sessions that use a database (database_sessions.h).
 *
 * The checks serve the user, and no invariant depends on them. A session can connect just after a
 * check, or be on a node that does not answer. Its node ends it when it applies the command.
 */
#include "database_sessions.h"

#include "activity/backends.h"
#include "internal.h"
#include "shmem.h"
#include "state/worker/workers.h"
#include "util/latch_sleep.h"

#include "commands/dbcommands.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

#include <signal.h>

#define EXIT_WAIT_MS 5000
#define BRIEF_WAIT_MS 50
#define CHECK_POLL_MS 50
#define EXIT_POLL_MS 5

/* Returns 0 unless the process is another one that is connected to the database. */
static int connected_pid(const PGPROC *proc, Oid database)
{
	int pid = proc->pid;

	if (pid == MyProcPid || proc->databaseId != database)
		return 0;
	/* The entry of a process that has exited keeps its PID and database. */
	return BackendPidGetProc(pid) == proc ? pid : 0;
}

bool database_has_workers(Oid database)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		int pid = connected_pid(&ProcGlobal->allProcs[i], database);

		if (pid != 0 && worker_kind_of(pid) != WORKER_NONE)
			return true;
	}
	return false;
}

/* The other sessions of all nodes that answer, as a list of WireBackend. */
static List *find_sessions(Oid database)
{
	const char *name = get_database_name(database);
	List *sessions = name == NULL ? NIL : backends_list((BackendFilter){.database = name}, DEBUG1);
	ListCell *cell;

	foreach (cell, sessions)
	{
		const WireBackend *session = lfirst(cell);
		const char *type = session->backend_type != NULL ? session->backend_type : "";

		if ((session->node == nodedb_shared->self && session->pid == MyProcPid) ||
			worker_kind_named(type) != WORKER_NONE ||
			strcmp(type, GetBackendTypeDesc(B_AUTOVAC_WORKER)) == 0)
			sessions = foreach_delete_current(sessions, cell);
	}
	return sessions;
}

static int report_in_use(const char *name, bool as_template)
{
	errcode(ERRCODE_OBJECT_IN_USE);
	return as_template ? errmsg("source database \"%s\" is being accessed by other users", name)
					   : errmsg("database \"%s\" is being accessed by other users", name);
}

static void check_prepared_transactions(Oid database, bool as_template)
{
	const char *name = get_database_name(database);
	Rights caller;
	int n;

	session_internal_begin(&caller);
	internal_run("SELECT FROM pg_catalog.pg_prepared_xact() WHERE dbid = $1",
				 ARGUMENTS(ARGUMENT_OID(database)));
	n = (int) SPI_processed;
	session_internal_end(&caller);
	if (n > 0)
		ereport(ERROR,
				(report_in_use(name, as_template),
				 errdetail_plural("There is %d prepared transaction using the database.",
								  "There are %d prepared transactions using the database.", n, n)));
}

void database_check_unused(Oid database, bool as_template)
{
	TimestampTz began = GetCurrentTimestamp();
	const char *name = get_database_name(database);
	const WireBackend *example;
	List *sessions;
	int n;

	while ((sessions = find_sessions(database)) != NIL &&
		   !TimestampDifferenceExceeds(began, GetCurrentTimestamp(), EXIT_WAIT_MS))
		latch_sleep(CHECK_POLL_MS, PG_WAIT_EXTENSION);
	check_prepared_transactions(database, as_template);
	if (sessions == NIL)
		return;
	n = list_length(sessions);
	example = llast(sessions);
	ereport(ERROR, (report_in_use(name, as_template),
					errdetail_plural("There is %d other session using the database.",
									 "There are %d other sessions using the database.", n, n),
					errhint("See nodedb.sessions for process %d on node %u.", example->pid,
							example->node)));
}

void database_terminate_sessions(Oid database)
{
	List *sessions = find_sessions(database);
	ListCell *cell;

	check_prepared_transactions(database, false);
	foreach (cell, sessions)
		backends_check_privilege(lfirst(cell), true);
	foreach (cell, sessions)
		(void) backends_signal(lfirst(cell), true, DEBUG1);
}

static bool may_commit(const PGPROC *proc)
{
	NodedbSlot *slot = pg_backend(proc) < 0 ? NULL : &nodedb_slots[pg_backend(proc)];

	return worker_kind_of(proc->pid) != WORKER_NONE ||
		   (slot != NULL && slot->pid == proc->pid &&
			slot_state(pg_atomic_read_u64(&slot->word)) != SLOT_IDLE);
}

/* Returns false if no process is left to wait for. */
static bool signal_processes(Oid database, bool only_committers)
{
	bool any = false;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];
		int pid = connected_pid(proc, database);

		if (pid != 0)
			(void) kill(pid, SIGTERM);
		any |= pid != 0 && (!only_committers || may_commit(proc));
	}
	return any;
}

void database_end_processes(Oid database, bool only_committers)
{
	TimestampTz began = GetCurrentTimestamp();
	long waited_ms = 0;

	while (signal_processes(database, only_committers && waited_ms >= BRIEF_WAIT_MS) &&
		   waited_ms < EXIT_WAIT_MS)
	{
		latch_sleep(EXIT_POLL_MS, PG_WAIT_EXTENSION);
		waited_ms = TimestampDifferenceMilliseconds(began, GetCurrentTimestamp());
	}
}
