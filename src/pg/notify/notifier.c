/*
 * notifier.c: the process that delivers other nodes' notifications to this node's listeners
 * (notifications.h). Each database has its own.
 *
 * It uses one local transaction for each remote transaction. PostgreSQL drops duplicate
 * notifications within a transaction, and two remote transactions may send the same one.
 */
#include "nodedb.h"

#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "state/commit/notifications.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "commands/async.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

#define RETRY_MS 1000

/* Send one transaction's notifications. Returns 0, or the SQLSTATE of the error. */
static int send_notifications(const char *all, Size size, MemoryContext context)
{
	volatile int error = 0;

	PG_TRY();
	{
		StartTransactionCommand();
		for (Size at = 0; at < size;)
		{
			const char *channel = all + at;
			const char *payload = channel + strlen(channel) + 1;

			Async_Notify(channel, payload);
			at = payload + strlen(payload) + 1 - all;
		}
		CommitTransactionCommand();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = geterrcode();
		EmitErrorReport();
		FlushErrorState();
		HOLD_INTERRUPTS();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	return error;
}

/* This also frees the pages that all listeners have read, which a failed commit does not. */
static bool queue_is_full(void)
{
	return DatumGetFloat8(DirectFunctionCall1(pg_notification_queue_usage, (Datum) 0)) >
		   NOTIFICATIONS_QUEUE_FULL;
}

void nodedb_notifier_main(Oid database, MemoryContext context)
{
	/* The notifier's transactions must not be replicated. */
	apply_active = true;
	/* Its exit ends the listeners' sessions, which a cancel must not do. */
	pqsignal(SIGINT, SIG_IGN);
	if (database != DATABASE_ID_HOME)
		database_worker_attach(WORKER_NOTIFIER, database);
	MemoryContextSwitchTo(context);
	(void) database_worker_take_requests();
	if (!notifications_attach())
	{
		(void) database_worker_pause(true, false);
		proc_exit(0);
	}
	for (;;)
	{
		Size size;
		const char *all;
		int error;

		CHECK_FOR_INTERRUPTS();
		background_reload_config();
		MemoryContextReset(context);
		(void) database_worker_take_requests();
		all = notifications_read(&size);
		if (all == NULL)
		{
			pgstat_report_activity(STATE_IDLE, NULL);
			background_sleep(database_worker_pause(true, false));
			continue;
		}
		error = send_notifications(all, size, context);
		if (error == 0)
		{
			notifications_sent();
			(void) database_worker_pause(false, false);
			continue;
		}
		notifications_delayed();
		if (error == ERRCODE_PROGRAM_LIMIT_EXCEEDED && queue_is_full())
			(void) notifications_end_slowest();
		background_sleep(RETRY_MS);
	}
}
