/*
 * notifier.c: the process that tells this node's listeners what other nodes' transactions notify
 * (shared/notifications.h). It runs from the node's first LISTEN on.
 *
 * Each of theirs is one of its own: PostgreSQL drops equal notifications of one transaction, and two
 * transactions may say the same.
 */
#include "notify/notify.h"

#include "shared/background.h"
#include "shared/notifications.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "commands/async.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#define IDLE_MS 60000
#define RETRY_MS 1000

PGDLLEXPORT void nodedb_notifier_main(Datum arg);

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

void nodedb_notifier_main(Datum arg)
{
	MemoryContext context;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	background_connect(nodedb_database);
	background_settings();
	/* A schema change that notifies holds PostgreSQL's queue lock until other nodes show it. */
	SetConfigOption("lock_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	/* Its transactions are none of a session's: nothing of them goes into the log. */
	apply_active = true;
	context = AllocSetContextCreate(TopMemoryContext, "nodedb notifier", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(context);
	if (!notifications_attach())
		proc_exit(0);
	for (;;)
	{
		Size size;
		const char *all;
		int error;

		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(context);
		all = notifications_read(&size);
		if (all == NULL)
		{
			pgstat_report_activity(STATE_IDLE, NULL);
			background_sleep(IDLE_MS);
			continue;
		}
		error = send_notifications(all, size, context);
		if (error == 0)
		{
			notifications_sent();
			continue;
		}
		notifications_delayed();
		if (error == ERRCODE_PROGRAM_LIMIT_EXCEEDED && queue_is_full())
			(void) notifications_end_slowest();
		background_sleep(RETRY_MS);
	}
}
