/*
 * ended.c: waits for the applier to release the table locks of ended transactions (ended.h).
 *
 * A client can learn that a transaction has ended before the other nodes have unlocked its tables.
 * Weak modes are locked on their own node only, so LOCK TABLE NOWAIT would fail because of a
 * transaction that no longer exists.
 *
 * Invariants:
 * 1. The leader answers a NOWAIT request only after it has released the locks of every acknowledged
 *    commit, and its messages arrive in order. So once there is any answer, the visits of ended
 *    transactions are marked as left on this node.
 * 2. Nothing is sent unless this node knows of a conflicting request.
 */
#include "ended.h"

#include "acquire.h"
#include "events.h"

#include "capture/writeset.h"
#include "state/member/databases.h"
#include "shmem.h"
#include "util/latch_sleep.h"
#include "util/subtransaction.h"
#include "wait.h"

#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

#define POLL_MS 1

static void pause_briefly(void)
{
	latch_wait(POLL_MS, wait_events[WAIT_LOCK_LEADER]);
	check_applying();
	CHECK_FOR_INTERRUPTS();
}

/* Returns false, so that the rollback of its subtransaction withdraws the request. */
static bool await_answer(void *arg)
{
	TimestampTz began = GetCurrentTimestamp();
	uint32 number = lock_owner_ask(LOCKS_TABLE_GROUP, arg, false);
	LockReply reply;

	lock_events_wake_worker();
	while (!lock_events_reply(lock_owner_id(), number, &reply) || reply.result == LOCKS_ASKING)
	{
		lock_acquire_check_leader(began);
		pause_briefly();
	}
	return false;
}

static void ask_leader(const SharedVisit *visit, LOCKMODE mode)
{
	LockSpec spec = {
		.table = visit->spec.table, .mode = lock_shared_key_mode(mode), .flags = LOCKS_NOWAIT};

	lock_events_slot()->note = visit->note;
	(void) subtransaction_keep_if(await_answer, &spec);
}

static bool is_being_released(uint32 position, const SharedVisit *seen)
{
	SharedVisit now;

	return lock_shared_visit(position, &now) && now.state == VISIT_LEFT &&
		   now.id.node == seen->id.node && now.id.owner == seen->id.owner &&
		   now.id.number == seen->id.number;
}

static bool is_in_the_way(const SharedVisit *visit, Oid relid, LOCKMODE mode)
{
	return visit->id.node != nodedb_shared->self &&
		   visit->note.database == databases_current_id() && OidIsValid(visit->relid) &&
		   (visit->relid == relid || !OidIsValid(relid)) &&
		   DoLockModesConflict(lock_shared_table_mode(visit->spec.mode), mode);
}

static bool is_queued_for(uint32 position, SharedVisit *visit, uint64 table, LOCKMODE mode)
{
	return lock_shared_visit(position, visit) && visit->state == VISIT_INACTIVE &&
		   visit->spec.table == table &&
		   DoLockModesConflict(lock_shared_table_mode(visit->spec.mode), mode);
}

bool table_locks_has_waiter(Oid relid, LOCKMODE mode)
{
	SharedVisit visit;
	char *name = get_rel_name(relid);
	char *schema = get_namespace_name(get_rel_namespace(relid));
	uint64 table;

	if (lock_owner_policy() == LOCK_POLICY_NONE || name == NULL || schema == NULL)
		return false;
	table = writeset_relation_hash(schema, name);
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		if (!is_queued_for(i, &visit, table, mode))
			continue;
		ask_leader(&visit, mode);
		if (is_queued_for(i, &visit, table, mode))
			return true;
	}
	return false;
}

void table_locks_await_ended(Oid relid, LOCKMODE mode)
{
	TimestampTz began = GetCurrentTimestamp();
	SharedVisit visit;

	if (lock_owner_policy() == LOCK_POLICY_NONE)
		return;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		if (!lock_shared_visit(i, &visit) || !is_in_the_way(&visit, relid, mode))
			continue;
		if (visit.state != VISIT_LEFT)
			ask_leader(&visit, mode);
		while (is_being_released(i, &visit) &&
			   !TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			pause_briefly();
	}
}
