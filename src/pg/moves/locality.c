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
 */
#include "moves_internal.h"

#include "apply/kick.h"
#include "databases.h"
#include "held_rows.h"
#include "shared/whole_node.h"
#include "stop_event.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define REMEMBERED_TABLES 32
#define WAITS_PER_ATTEMPT 3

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

static void abort_holders(const LOCKTAG *tag)
{
	for (VirtualTransactionId *holder = GetLockConflicts(tag, AccessExclusiveLock, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
	{
		PGPROC *proc = pg_holder_of(holder);

		if (proc != NULL && proc != nodedb_replaying_applier() &&
			pg_lxid(proc) == holder->localTransactionId)
			(void) kick_out(proc, "This node's replica of the table is out of date.", false);
	}
}

static void stop_sharing_locks(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		(void) pg_atomic_exchange_u32(&move_shared->switcher, 0);
}

static void lock_tables(const List *tags, int wait_ms, bool urgent)
{
	static bool has_callback = false;
	TimestampTz end =
		TimestampTzPlusMilliseconds(GetCurrentTimestamp(), (int64) WAITS_PER_ATTEMPT * wait_ms);
	ListCell *cell;

	if (!has_callback)
		RegisterXactCallback(stop_sharing_locks, NULL);
	has_callback = true;
	pg_atomic_write_u32(&move_shared->switcher, pg_procno(MyProc) + 1);
	foreach (cell, tags)
	{
		long left_ms = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		if (urgent)
			abort_holders(lfirst(cell));
		if (moves__try_lock(lfirst(cell), AccessExclusiveLock, (int) Max(1, Min(wait_ms, left_ms))))
			continue;
		remember_busy_table(lfirst(cell));
		moves__raise_busy();
	}
	STOP_EVENT("move-switch");
}

static bool close_schema_gate(int wait_ms)
{
	LOCKTAG gate = held_rows_schema_gate();

	return moves__try_lock(&gate, ExclusiveLock, wait_ms);
}

void moves__make_remote(MoveTask *task, MovePhase phase, bool urgent)
{
	uint32 marked_count;

	/* A schema change may itself be waiting until the driver learns that the rows are gone. */
	if (!close_schema_gate(task->lock_wait_ms) && !urgent)
		moves__raise_busy();
	if (phase == MOVE_LOADING)
	{
		List *databases = databases_list();
		ListCell *cell;

		task->run = moves__mark_tables;
		foreach (cell, databases)
			moves__run_task(lfirst_oid(cell), task);
	}
	lock_tables(list_all_tables(task, &marked_count), task->lock_wait_ms, urgent);
	whole_node_drop_slots(task->group);
	move_state_store(task->group, phase, task->attempt);
	CacheInvalidateRelcacheAll();
}

bool moves__make_local(MoveTask *task)
{
	uint32 marked_count;
	List *tags;

	if (!close_schema_gate(task->lock_wait_ms))
		moves__raise_busy();
	tags = list_all_tables(task, &marked_count);
	if (marked_count < (uint32) list_length(tags))
		return false;
	lock_tables(tags, task->lock_wait_ms, false);
	moves__record_watermark(task->group, nodedb_watermark(task->group));
	moves__record_voided_entries(task->group, nodedb_watermark(task->group));
	move_state_store(task->group, MOVE_READY, 0);
	CacheInvalidateRelcacheAll();
	return true;
}
