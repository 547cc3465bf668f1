/*
 * shown.c: asks the raft worker for the cluster's lock waits (shown.h).
 *
 * Invariant: the result has no wait that ended before the call began.
 */
#include "shown.h"

#include "wait.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

static void await_collection(void)
{
	uint32 number = pg_atomic_add_fetch_u32(&lock_shared->show_asked, 1);
	TimestampTz began = GetCurrentTimestamp();

	nodedb_wake(&nodedb_shared->raft_latch);
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	while ((int32) (pg_atomic_read_u32(&lock_shared->show_done) - number) < 0)
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
							errmsg("could not collect the cluster's lock waits within %d ms",
								   nodedb_commit_timeout),
							errhint("See nodedb.status().")));
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, 100,
										   wait_events[WAIT_LOCK_LEADER]);
	}
	ConditionVariableCancelSleep();
}

ShownWait *lock_shown_waits(uint32 *count)
{
	ShownWait *shown = palloc(sizeof(lock_shared->shown));

	*count = 0;
	if (!lock_shared_enabled())
		return shown;
	await_collection();
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	*count = lock_shared->shown_count;
	memcpy(shown, lock_shared->shown, *count * sizeof(ShownWait));
	LWLockRelease(nodedb_shared->status_lock);
	return shown;
}

bool lock_shown_leads_to_own_lock(const ShownWait *shown, uint32 count, uint32 first)
{
	List *reached = list_make1_int((int) first);

	for (int i = 0; i < list_length(reached); i++)
	{
		const ShownWait *edge = &shown[list_nth_int(reached, i)];

		if (edge->wait.kind == LOCK_WAIT_ADVISORY && edge->blocker_node == nodedb_shared->self &&
			edge->blocker_pid == (uint32) MyProcPid)
			return true;
		for (uint32 next = 0; next < count; next++)
			if (shown[next].wait.node == edge->blocker_node &&
				shown[next].wait.pid == edge->blocker_pid)
				reached = list_append_unique_int(reached, (int) next);
	}
	return false;
}

bool lock_shown_blocks_others(void)
{
	uint32 count;
	ShownWait *shown = lock_shown_waits(&count);
	bool blocks = false;

	for (uint32 i = 0; i < count; i++)
		blocks |= shown[i].blocker_node == nodedb_shared->self &&
				  shown[i].blocker_pid == (uint32) MyProcPid;
	pfree(shown);
	return blocks;
}
