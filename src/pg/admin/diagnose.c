/*
 * diagnose.c: the states that diagnose.h speaks of, one function each, and their order.
 *
 * Invariant: a function reads shared memory only, and says what is known, not what is likely: people
 * who read this at night do what it says.
 */
#include "diagnose.h"

#include "voided.h"
#include "views.h"

#include "replication/syncrep.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

/* True: it holds, and all of *t is set. */
typedef bool (*TroubleTest)(Trouble *t);

static MemberState member_state(void)
{
	return (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
}

static bool quarantined(Trouble *t)
{
	if (member_state() != MEMBER_QUARANTINED)
		return false;
	t->state = psprintf("QUARANTINED (%s)", member_state_reason());
	t->clients =
		"Writes and strong reads fail on this node. Local reads return stale data. The other nodes "
		"continue.";
	t->remedy = "Direct clients to the other nodes. To replace this node's tables with a copy from "
				"another node, run on this node: SELECT nodedb.rebuild()";
	return true;
}

static bool cannot_apply(Trouble *t)
{
	if (member_state() != MEMBER_RUNNING || nodedb_strikes->stands_at[0] == '\0')
		return false;
	t->state = psprintf("APPLIES NOTHING (%s)", nodedb_strikes->stands_at);
	t->clients =
		"Strong reads and writes on this node wait or fail. The other nodes continue, unless "
		"they report the same state.";
	t->remedy =
		psprintf("%s If most nodes can apply the entry, this node is quarantined; if most "
				 "cannot, the cluster continues without the entry. If no decision is reached, "
				 "start the nodes that are down, or remove them with nodedb.remove_node().",
				 nodedb_strikes->remedy[0] != '\0'
					 ? nodedb_strikes->remedy
					 : "Compare this node's functions, libraries and node-local objects with "
					   "those of another node, and fix the cause of the error.");
	return true;
}

/* For so long the applier may wait for a lock before anybody reads of it. */
#define HELD_UP_MS 5000

/* Whom neither the guard nor the applier can tell anything: it waits for the applier's lock. */
static bool held_up(Trouble *t)
{
	PGPROC *applier = BackendPidGetProc(nodedb_shared->applier_pid);
	ArrayType *pids;
	char *who = NULL;

	if (nodedb_shared->applier_pid == 0 || applier == NULL || applier->waitLock == NULL ||
		!TimestampDifferenceExceeds((TimestampTz) pg_atomic_read_u64(&applier->waitStart),
									GetCurrentTimestamp(), HELD_UP_MS))
		return false;
	pids = DatumGetArrayTypeP(
		DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(nodedb_shared->applier_pid)));
	for (int i = 0; who == NULL && i < ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)); i++)
	{
		int pid = ((int32 *) ARR_DATA_PTR(pids))[i];
		PGPROC *holder = pid == 0 ? NULL : BackendPidGetProc(pid);

		if (pid == 0)
		{
			who = "a prepared transaction";
			t->remedy = "Run COMMIT PREPARED or ROLLBACK PREPARED in the transaction's database. "
						"To find it, run: SELECT gid, database, prepared FROM "
						"pg_catalog.pg_prepared_xacts.";
		}
		else if (holder != NULL && holder->syncRepState == SYNC_REP_WAITING)
		{
			who = psprintf("process %d, which waits for a synchronous standby,", pid);
			t->remedy = "Restart the standby, or remove it from synchronous_standby_names.";
		}
	}
	if (who == NULL)
		return false;
	t->state = psprintf("APPLIES NOTHING (%s holds a lock that it needs)", who);
	t->clients = "Strong reads and writes on this node wait or fail. The other nodes continue.";
	return true;
}

static bool failed(Trouble *t)
{
	if (member_state() != MEMBER_FAILED)
		return false;
	t->state = psprintf("FAILED (%s)", member_state_reason());
	t->clients =
		"Writes and strong reads fail on this node. Local reads return stale data. The other nodes "
		"continue.";
	t->remedy = psprintf(
		"Fix the reported problem and restart this server. If log entries were lost, because of "
		"damage or because the disk was reverted to an earlier state, run SELECT "
		"nodedb.remove_node(%u) on another node, and join as a new node from a new data "
		"directory.",
		nodedb_shared->self);
	return true;
}

/* The worst first. */
static const TroubleTest tests[] = {quarantined, failed, cannot_apply, held_up};

int diagnose_list(Trouble *out)
{
	int n = 0;

	for (int i = 0; i < (int) lengthof(tests) && n < TROUBLES_MAX; i++)
		n += tests[i](&out[n]);
	return n;
}
