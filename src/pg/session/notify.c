/*
 * notify.c: keeps PostgreSQL's NOTIFY lock from stalling the node's commits.
 *
 * After the pre-commit callbacks, PostgreSQL takes a server-wide lock for notifications and holds
 * it until the commit ends. A replicated transaction reaches that lock during its turn in commit
 * order, so a wait there stalls all commits on the node, including the applier's. How long the lock
 * is held depends on the holder:
 *
 * - A replicated commit holds it briefly. It waits for no standby, and flushes only if it wrote to
 *   node-local tables.
 * - A node-local transaction holds it until it is durable, including on a synchronous standby.
 * - A schema change holds it until the other nodes have applied the change, which may depend on
 *   this node's applier.
 *
 * Invariant: no transaction reaches PostgreSQL's lock in its turn while a slow holder has it. A
 * separate lock, taken before anything is proposed, ensures this. Replicated commits take it in
 * share mode, so they can wait for certification concurrently.
 */
#include "notify.h"

#include "util/lock_tags.h"
#include "state/commit/notifications.h"

#include "catalog/pg_database.h"
#include "commands/async.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

/* PostgreSQL reveals this only through an error at PREPARE. */
bool notify_is_pending(void)
{
	MemoryContext context = CurrentMemoryContext;
	bool exits_on_error = ExitOnAnyError;
	volatile bool found = false;

	ExitOnAnyError = false;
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
	ExitOnAnyError = exits_on_error;
	return found;
}

/* Check now, because after the proposal an error could no longer undo the commit. */
static void check_queue(void)
{
	if (DatumGetFloat8(DirectFunctionCall1(pg_notification_queue_usage, (Datum) 0)) >
		NOTIFICATIONS_QUEUE_FULL)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("too many notifications in the NOTIFY queue"),
						errhint("Check pg_stat_activity for a listening session that has a "
								"long-running transaction.")));
}

static bool sends = false; /* the committing transaction has notifications */

void notify_in_turn(void)
{
	if (sends)
		notifications_settle();
	sends = false;
}

void notify_wait(NotifyWay way)
{
	sends = false;
	if (!notify_is_pending())
		return;
	check_queue();
	sends = way == NOTIFY_IN_TURN;
	LockSharedObject(DatabaseRelationId, InvalidOid, SUBOBJECT_NOTIFY,
					 way == NOTIFY_IN_TURN ? ShareLock : AccessExclusiveLock);
	/* PostgreSQL's lock is free now. Take it early, so that it cannot fail later. */
	if (way == NOTIFY_ALONE)
		LockSharedObject(DatabaseRelationId, InvalidOid, 0, AccessExclusiveLock);
}
