/*
 * state.c: records that an adoption or a departure is unfinished.
 *
 * The record is a file in the data directory, because the raft worker cannot read tables. Shared
 * memory mirrors it (adoption_state.h).
 *
 * Invariants:
 * 1. The file is durable before the first object changes, and is removed after the last one has.
 * 2. While it exists, no server can join (raft_worker/adopt.c).
 * 3. If both files exist, the server is leaving. A user can abandon an adoption in that way.
 */
#include "operate/adoption/adoption_internal.h"

#include "util/lock_tags.h"
#include "state/member/databases.h"
#include "state/worker/background.h"

#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_database.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/lock.h"
#include "utils/timestamp.h"

#define POLL_MS 10

static void check_caller(const char *function)
{
	if (!superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("must be superuser to call %s", function)));
	if (RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("recovery is in progress"),
						errhint("Call %s on the primary server.", function)));
	PreventCommandIfReadOnly(function);
	if (!databases_current_is_home())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("%s must be called in database \"%s\"", function, nodedb_database),
						errhint("Connect to that database, or change nodedb.database and restart "
								"the server.")));
	/* The workers would wait for this transaction's locks, and a rollback would undo nothing. */
	if (IsTransactionBlock() || IsSubTransaction() ||
		TransactionIdIsValid(GetTopTransactionIdIfAny()))
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("%s cannot run inside a transaction block", function),
						errhint("Send the call as a statement of its own.")));
}

void state_lock(const char *function)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);
	LOCKTAG tag;

	check_caller(function);
	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, MyDatabaseId, SUBOBJECT_ADOPTION);
	if (LockAcquire(&tag, ExclusiveLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("another session is adopting this server or leaving the cluster"),
						errhint("Try again when it has finished.")));
	while ((nodedb_shared->raft_latch == NULL || adoption_member_state() == MEMBER_STARTING) &&
		   GetCurrentTimestamp() < end)
		background_sleep(POLL_MS);
	if (nodedb_shared->raft_latch == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("nodedb's raft worker is not running"), errhint("See the server log.")));
}

static void remove_file(const char *path)
{
	if (access(path, F_OK) == 0)
		(void) durable_unlink(path, ERROR);
}

void state_begin(AdoptionPhase phase, List *local)
{
	const char *path = phase == ADOPTION_ADOPTING ? ADOPTING_FILE : LEAVING_FILE;
	char *temporary = psprintf("%s.tmp", path);
	FILE *file = AllocateFile(temporary, "w");
	bool written = file != NULL;
	ListCell *cell;

	foreach (cell, local)
		written = written && fprintf(file, "%u\n", lfirst_oid(cell)) > 0;
	if (!written || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", temporary)));
	(void) durable_rename(temporary, path, ERROR);
	pg_atomic_write_u32(&adoption_shared->phase, phase);
	pg_atomic_write_u32(&adoption_shared->commits_locally, 1);
	pg_memory_barrier();
}

List *state_local_databases(void)
{
	List *local = NIL;
	FILE *file;
	char line[32];

	if (adoption_phase() != ADOPTION_ADOPTING)
		return NIL;
	file = AllocateFile(ADOPTING_FILE, "r");
	if (file == NULL)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read file \"%s\": %m", ADOPTING_FILE)));
	while (fgets(line, sizeof(line), file) != NULL)
		local = lappend_oid(local, atooid(line));
	FreeFile(file);
	return local;
}

void state_finish(void)
{
	pg_atomic_write_u32(&adoption_shared->commits_locally, 0);
	remove_file(ADOPTING_FILE);
	remove_file(LEAVING_FILE);
	pg_atomic_write_u32(&adoption_shared->phase, ADOPTION_NONE);
}

static void wait_for_answer(void)
{
	while (adoption_request() != ADOPTION_REQUEST_NONE)
	{
		nodedb_wake(&nodedb_shared->raft_latch);
		background_sleep(POLL_MS);
	}
	pg_read_barrier();
}

void state_ask_raft_worker(AdoptionRequest request)
{
	wait_for_answer(); /* to the request of a call that was canceled */
	pg_atomic_write_u32(&adoption_shared->request, request);
	wait_for_answer();
	if (adoption_shared->answer != ND_OK)
		ereport(ERROR, (errcode(nodedb_sqlstate(adoption_shared->answer)),
						errmsg("could not %s the replicated log: %s",
							   request == ADOPTION_REQUEST_ABANDON ? "apply" : "remove",
							   nd_status_text(adoption_shared->answer)),
						errhint("See nodedb.status(). Fix the cause, and repeat the call.")));
}
