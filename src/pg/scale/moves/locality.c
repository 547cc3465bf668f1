/*
 * locality.c: makes a data group local or remote for this node's sessions.
 *
 * The mover locks the group's tables in all replicated databases. A lock tag names its database, so
 * one process can hold them all. The schema gate keeps the list of tables from changing.
 *
 * Invariants:
 * 1. The new phase is published, and all relation caches are invalidated, before a lock is released.
 * 2. Sessions wait for a bounded time. After that the attempt fails, and releases its locks.
 * 3. The replaying applier does not wait at all (apply/lending.c). It may change rows during the
 *    switch, because it holds the same tables before and after it, or the tables are emptied later.
 * 4. The mover does not wait for transactions that can only be waiting for it. If no other replica
 *    can serve the group, it aborts them.
 * 5. Overlapping transactions cannot keep a group under-replicated for ever (moves__is_starved()).
 * 6. An urgent switch shares the locks that the applier holds for other nodes. Those last until their
 *    transaction is applied, which can need this group to be gone, or to be back. For the same reason,
 *    a group that no other replica serves does not wait for the prepared schema changes.
 */
#include "moves_internal.h"

#include "apply/eviction.h"
#include "apply/lock_space.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "node/recovery/recovery.h"
#include "state/replica/replica_status.h"
#include "state/replica/whole_node.h"
#include "shmem.h"
#include "stop_event.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define REMEMBERED_TABLES 32
#define WAITS_PER_ATTEMPT 3
#define UNSERVED_MS 200 /* a backend that waits for a replica says so much more often */
#define RETURNING "The table's data group is returning to service on this node."

/*
 * The tables that were busy in earlier attempts, the latest first. Locking those first converges on
 * the order in which the application locks them, so that it does not deadlock with the mover.
 */
static LOCKTAG busy_tables[REMEMBERED_TABLES];
static int busy_count = 0;

static bool is_same_tag(const LOCKTAG *a, const LOCKTAG *b)
{
	return memcmp(a, b, sizeof(LOCKTAG)) == 0;
}

static void remember_busy_table(const LOCKTAG *tag)
{
	int at = 0;

	while (at < busy_count && !is_same_tag(&busy_tables[at], tag))
		at++;
	if (at == busy_count && busy_count < REMEMBERED_TABLES)
		busy_count++;
	memmove(&busy_tables[1], &busy_tables[0], Min(at, busy_count - 1) * sizeof(LOCKTAG));
	busy_tables[0] = *tag;
}

static int busy_rank(const ListCell *cell)
{
	int at = 0;

	while (at < busy_count && !is_same_tag(&busy_tables[at], lfirst(cell)))
		at++;
	return at;
}

static int compare_busy_ranks(const ListCell *a, const ListCell *b)
{
	return busy_rank(a) - busy_rank(b);
}

/* Returns the lock tags of the group's tables in all databases. */
static List *list_all_tables(MoveTask *task, uint32 *marked_count)
{
	List *databases = databases_list();
	List *tags = NIL;
	ListCell *cell;

	*marked_count = 0;
	task->run = moves__list_tables;
	foreach (cell, databases)
		do
		{
			moves__run_task(lfirst_oid(cell), task);
			*marked_count += task->marked_count;
			for (uint32 i = 0; i < task->count; i++)
			{
				LOCKTAG *tag = palloc(sizeof(LOCKTAG));

				SET_LOCKTAG_RELATION(*tag, lfirst_oid(cell), task->relids[i]);
				tags = lappend(tags, tag);
			}
		} while (!task->done);
	list_sort(tags, compare_busy_ranks);
	return tags;
}

/* ---- starvation ---- */

static bool lacks_replicas(NdGroupId group)
{
	bool lacks;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	lacks = replica_status_is_under_replicated(group);
	LWLockRelease(nodedb_shared->status_lock);
	return lacks;
}

static void note_first_holders(MoveStarvation *starvation, NdGroupId group)
{
	uint32 marked_count;
	ListCell *cell;

	foreach (cell, list_all_tables(&(MoveTask){.group = group, .lock_wait_ms = LockTimeout},
								   &marked_count))
	{
		const VirtualTransactionId *holder =
			GetLockConflicts(lfirst(cell), AccessExclusiveLock, NULL);
		/* The list outlasts the attempt's transaction. */
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		for (; VirtualTransactionIdIsValid(*holder); holder++)
			starvation->holders = lappend(starvation->holders,
										  memcpy(palloc(sizeof(*holder)), holder, sizeof(*holder)));
		MemoryContextSwitchTo(caller);
	}
	starvation->since = GetCurrentTimestamp();
}

void moves__forget_starvation(MoveStarvation *starvation)
{
	list_free_deep(starvation->holders);
	*starvation = (MoveStarvation){0};
}

bool moves__is_starved(MoveStarvation *starvation, NdGroupId group)
{
	ListCell *cell;

	if (!lacks_replicas(group))
	{
		moves__forget_starvation(starvation);
		return false;
	}
	if (starvation->since == 0)
		note_first_holders(starvation, group);
	foreach (cell, starvation->holders)
		if (!VirtualXactLock(*(VirtualTransactionId *) lfirst(cell), false))
			return false;
	return TimestampDifferenceExceeds(starvation->since, GetCurrentTimestamp(),
									  nodedb_commit_timeout);
}

/* ---- the switch ---- */

static bool is_switcher = false; /* this transaction has set move_shared->switcher */

void locality_at_xact(XactEvent event)
{
	if (!is_switcher || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT))
		return;
	is_switcher = false;
	pg_atomic_write_u32(&move_shared->switch_is_urgent, false);
	(void) pg_atomic_exchange_u32(&move_shared->switcher, 0);
}

/* Each attempt would fill the lock table again, and fail other sessions' statements meanwhile. */
static void refuse_repeated_overflow(const MoveTask *task, int table_count)
{
	if (task->last_sqlerrcode == ERRCODE_OUT_OF_MEMORY &&
		(uint32) table_count > lock_space_capacity())
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY),
						errmsg("the group has %d tables, but the lock table holds only %u locks; "
							   "raise max_locks_per_transaction and restart this node",
							   table_count, lock_space_capacity())));
}

/* Unless `abort_reason` is NULL, the transactions that hold a lock fail with that detail. */
static void lock_tables(const MoveTask *task, const List *tags, bool urgent,
						const char *abort_reason)
{
	int wait_ms = task->lock_wait_ms;
	TimestampTz end =
		TimestampTzPlusMilliseconds(GetCurrentTimestamp(), (int64) WAITS_PER_ATTEMPT * wait_ms);
	ListCell *cell;

	refuse_repeated_overflow(task, list_length(tags));
	is_switcher = true;
	pg_atomic_write_u32(&move_shared->switch_is_urgent, urgent);
	pg_atomic_write_u32(&move_shared->switcher, pg_procno(MyProc) + 1);
	foreach (cell, tags)
	{
		long left_ms = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		if (abort_reason != NULL)
			eviction_abort_holders(lfirst(cell), abort_reason);
		if (moves__try_table_lock(task, lfirst(cell), (int) Max(1, Min(wait_ms, left_ms))))
			continue;
		remember_busy_table(lfirst(cell));
		moves__raise_busy(lfirst(cell));
	}
	STOP_EVENT("move-switch");
}

static bool close_schema_gate(int wait_ms)
{
	LOCKTAG gate = held_rows_schema_gate();

	return moves__try_lock(&gate, ExclusiveLock, wait_ms);
}

/*
 * A starting node has only sessions that asked for local reads, and it is not ready before the switch
 * (raft_worker/reads.c). So they may finish, unless they delay the start for too long.
 */
static bool lets_readers_finish(void)
{
	static TimestampTz since = 0;

	if (since == 0)
		since = GetCurrentTimestamp();
	return !pg_atomic_read_u32(&nodedb_shared->caught_up) &&
		   !TimestampDifferenceExceeds(since, GetCurrentTimestamp(), nodedb_commit_timeout);
}

static bool is_blocking(NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	return all.rows_blocking;
}

void moves__make_remote(MoveTask *task, MovePhase phase, bool urgent)
{
	uint32 marked_count;

	if (!urgent)
		moves__await_blocker(task, NULL);
	/* A schema change may itself be waiting until the driver learns that the rows are gone. */
	if (!close_schema_gate(task->lock_wait_ms) && !urgent)
		moves__raise_busy(NULL);
	if (phase == MOVE_LOADING)
	{
		List *databases = databases_list();
		ListCell *cell;

		task->run = moves__mark_tables;
		foreach (cell, databases)
			moves__run_task(lfirst_oid(cell), task);
	}
	lock_tables(task, list_all_tables(task, &marked_count), urgent,
				urgent && !lets_readers_finish()
					? "This node's replica of the table is out of date."
					: NULL);
	/* The group may have a majority again. Making it local once more would abort transactions. */
	if (phase == MOVE_LOADING && !is_blocking(task->group))
		moves__raise_busy(NULL);
	whole_node_drop_slots(task->group);
	move_state_store(task->group, phase, task->attempt);
	CacheInvalidateRelcacheAll();
}

/*
 * Whether this node's sessions can use the group on another node. A replica that a recovery has
 * evicted keeps its rows until the survivor is ready, but is not wanted, and the group has no leader.
 */
static bool is_served_elsewhere(NdGroupId group)
{
	TimestampTz unserved_at = pg_atomic_read_u64(&move_shared->groups[group].unserved_at);
	NodeGroupReplicas all;
	bool has_leader;

	if (!TimestampDifferenceExceeds(unserved_at, GetCurrentTimestamp(), UNSERVED_MS))
		return false;
	replicas_get(group, &all);
	has_leader = all.leader != 0 && all.leader != RECOVERY_AWAITED_NODE;
	for (uint32 i = 0; i < all.count; i++)
	{
		const NodeReplica *replica = &all.replicas[i];

		if (replica->state == REPLICA_READY && replica->connected &&
			(replica->wanted || has_leader))
			return true;
	}
	return false;
}

bool moves__make_local(MoveTask *task)
{
	LOCKTAG gate = held_rows_schema_gate();
	uint32 marked_count;
	List *tags;
	bool urgent;

	if (is_served_elsewhere(task->group))
		moves__await_blocker(task, NULL);
	else if (task->last_sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
		eviction_abort_holders(&gate, RETURNING);
	if (!close_schema_gate(task->lock_wait_ms))
		moves__raise_busy(NULL);
	tags = list_all_tables(task, &marked_count);
	if (marked_count < (uint32) list_length(tags))
		return false;
	urgent = !is_served_elsewhere(task->group);
	lock_tables(task, tags, urgent, urgent ? RETURNING : NULL);
	moves__record_watermark(task->group, nodedb_watermark(task->group));
	moves__record_voided_entries(task->group, nodedb_watermark(task->group));
	move_state_store(task->group, MOVE_READY, 0);
	CacheInvalidateRelcacheAll();
	return true;
}
