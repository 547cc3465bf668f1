/*
 * notify.c: notifications, and commits that wait for the cluster.
 *
 * Behind all callbacks of pre-commit PostgreSQL takes a lock of the whole server for notifications,
 * and keeps it until the commit is over. So a transaction comes to it with its turn. Whoever has to
 * wait there holds up all commits of the node, and the applier. That may be short:
 *
 *   commits in their turn    keep it for a moment: they wait for no standby, nor for a disk unless
 *                            they wrote local tables, and the next one comes when they are visible
 *   transactions that are    keep it until they are durable, on a synchronous standby, too
 *   not in the log
 *   schema changes           keep it until other nodes show them, which may need this node's applier
 *
 * Invariant: nobody comes to PostgreSQL's lock in his turn while one of the others has it. A lock of
 * our own sees to it, which is taken before anything is proposed: shared by the first kind, so that
 * they wait for their verdicts together.
 */
#include "notify.h"

#include "shared/notifications.h"

#include "catalog/pg_database.h"
#include "commands/async.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

/* PostgreSQL's own is DatabaseRelationId, 0, 0. */
#define SUBOBJECT 1

/* LISTEN and UNLISTEN count, too. PostgreSQL tells it to PREPARE TRANSACTION alone, by an error. */
static bool has_notifications(void)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool found = false;

	PG_TRY();
	{
		AtPrepare_Notify();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		found = true;
	}
	PG_END_TRY();
	return found;
}

/* Here it is an error without effect; behind the proposal the transaction would be committed. */
static void check_queue(void)
{
	if (DatumGetFloat8(DirectFunctionCall1(pg_notification_queue_usage, (Datum) 0)) >
		NOTIFICATIONS_QUEUE_FULL)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("too many notifications in the NOTIFY queue"),
						errhint("Check pg_stat_activity for a listening session that has a "
								"long-running transaction.")));
}

static bool sends = false; /* the transaction that is about to commit in its turn */

void notify_in_turn(void)
{
	if (sends)
		notifications_settle();
	sends = false;
}

void notify_wait(NotifyWay way)
{
	sends = false;
	if (!has_notifications())
		return;
	check_queue();
	sends = way == NOTIFY_IN_TURN;
	LockSharedObject(DatabaseRelationId, InvalidOid, SUBOBJECT,
					 way == NOTIFY_IN_TURN ? ShareLock : AccessExclusiveLock);
	/* Free by now: so nothing is left of it that could fail. */
	if (way == NOTIFY_ALONE)
		LockSharedObject(DatabaseRelationId, InvalidOid, 0, AccessExclusiveLock);
}
