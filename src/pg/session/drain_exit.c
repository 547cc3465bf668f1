/*
 * drain_exit.c: ends a busy session between two transactions while its node is drained.
 *
 * The raft worker terminates the sessions that it finds idle (raft_worker/drain.c), but it never
 * finds those that start their next transaction at once. Such a session ends itself.
 *
 * Invariant: a session ends only at the first statement of a transaction, and only if that
 * transaction belongs to a new message. So the client knows the outcome of all earlier transactions.
 */
#include "nodedb.h"

#include "hooks.h"
#include "state/member/databases.h"
#include "state/member/health.h"
#include "shmem.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "miscadmin.h"

/* The arrival time of the message that ended the last transaction, or 0 once the next one runs. */
static TimestampTz ending_message_time = 0;

/* This is repeated after the login, because a session may be older than its database's adoption. */
static void count_as_client(void)
{
	if (MyProcPort != NULL && OidIsValid(MyDatabaseId) && pg_backend(MyProc) >= 0 &&
		nodedb_slots[pg_backend(MyProc)].client_pid != MyProcPid &&
		databases_current_is_replicated())
		nodedb_slots[pg_backend(MyProc)].client_pid = MyProcPid;
}

void drain_exit_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT && IsInitProcessingMode())
		count_as_client();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		ending_message_time = GetCurrentStatementStartTimestamp();
}

static bool must_leave(void)
{
	return pg_atomic_read_u32(&nodedb_health->drain_refuses) && MyBackendType == B_BACKEND &&
		   MyStartTimestamp <= (TimestampTz) pg_atomic_read_u64(&nodedb_health->drain_cutoff) &&
		   MyProcPid != (int) pg_atomic_read_u32(&nodedb_health->drain_caller) &&
		   databases_current_is_replicated();
}

static void exit_if_drained(void)
{
	bool is_new_message;

	/* The ROLLBACK of a failed transaction block still belongs to that transaction. */
	if (ending_message_time == 0 || !IsTransactionState())
		return;
	is_new_message = ending_message_time != GetCurrentStatementStartTimestamp();
	ending_message_time = 0;
	count_as_client();
	if (is_new_message && must_leave())
		ereport(FATAL, (errcode(ERRCODE_ADMIN_SHUTDOWN),
						errmsg("terminating connection due to administrator command"),
						errdetail("This node is drained. The statement was not run."),
						errhint("Connect to another node.")));
}

void drain_exit_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	exit_if_drained();
	executor_next(query, call);
}

void drain_exit_utility(UtilityCall *call)
{
	exit_if_drained();
	utility_next(call);
}
