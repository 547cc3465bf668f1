/*
 * capture.c: captures notifications, and starts the notifier on LISTEN.
 *
 * Each notification goes to PostgreSQL, which delivers it to this node's listeners at commit, and
 * into the transaction's log entry for the other nodes. PostgreSQL's function runs first, so a
 * notification that it rejects never enters the log.
 */
#include "capture.h"

#include "nodedb.h"

#include "hooks.h"
#include "state/commit/notifications.h"
#include "transaction_end.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "shmem.h"

#include "capture/writeset.h"
#include "session/session.h"
#include "state/member/disk_space.h"

#include "access/xact.h"
#include "commands/async.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

static bool listening = false;	 /* notifications_listen() was called */
static bool unlistening = false; /* this transaction's commit ends all listening */

/* Notifications stay node-local while a member's release is too old to read them. */
static bool is_cluster_wide(void)
{
	return nodedb_notify == REACH_CLUSTER && nodedb_shared != NULL && !apply_active &&
		   session_in_replicated_database() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		   pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ENTRY]) >= ENTRY_FORMAT_LOCKS;
}

static void capture_notification(const char *channel, const char *payload)
{
	if (!is_cluster_wide())
		return;
	session_before_utility();
	disk_space_check_message();
	writeset_notification(channel, payload);
}

void notify_send(const char *channel, const char *payload)
{
	Async_Notify(channel, payload);
	capture_notification(channel, payload != NULL ? payload : "");
}

Datum notify_call(PG_FUNCTION_ARGS)
{
	const char *channel = PG_ARGISNULL(0) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(0));
	const char *payload = PG_ARGISNULL(1) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(1));

	notify_send(channel, payload);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(nodedb_pg_notify);
Datum nodedb_pg_notify(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_PG_NOTIFY);
	return notify_call(fcinfo);
}

/* Connection poolers do this before they give a session to the next client. */
static bool stops_listening(const Node *stmt)
{
	return (IsA(stmt, UnlistenStmt) && ((const UnlistenStmt *) stmt)->conditionname == NULL) ||
		   (IsA(stmt, DiscardStmt) && ((const DiscardStmt *) stmt)->target == DISCARD_ALL);
}

void notify_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;

	if (IsA(stmt, ListenStmt) && is_cluster_wide())
	{
		listening = true;
		unlistening = false;
		notifications_listen();
	}
	utility_next(call);
	/* Under a savepoint the statement could still be rolled back. */
	if (listening && stops_listening(stmt) && !IsSubTransaction())
		unlistening = true;
	if (IsA(stmt, NotifyStmt))
	{
		NotifyStmt *notify = (NotifyStmt *) stmt;

		capture_notification(notify->conditionname, notify->payload != NULL ? notify->payload : "");
	}
}

void notify_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT && unlistening)
	{
		notifications_unlisten();
		listening = false;
	}
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		unlistening = false;
}
