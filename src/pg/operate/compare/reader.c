/*
 * reader.c: the process "nodedb reader", which reads ranges on each node.
 *
 * At turn n the reader takes a snapshot. That snapshot shows the row of nodedb.comparison from step
 * n - 1, which names the range to read. The reader keeps its result until a later step brings the
 * coordinator's result for the same range (step.c).
 *
 * Invariants:
 * 1. The snapshot shows exactly the log entries before the turn, and the table is locked before
 *    commits continue, so no schema change can intervene. If the reader cannot get both in time, it
 *    misses the range.
 * 2. The reader is aborted in favor of a schema change on the table, and then misses the range.
 * 3. At a roll call it reports only ranges whose differences are already committed.
 */
#include "operate/compare/compare.h"

#include "state/member/databases.h"
#include "state/worker/background.h"
#include "operate/compare/vote.h"
#include "state/replica/replicas.h"
#include "shmem.h"

#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

#define IDLE_MS 60000
#define ROUND_OVER_MS 5000 /* outside the home database, which may be one of many */
#define KEPT 4

typedef struct Kept
{
	MemoryContext context; /* of the range */
	CompareFinding found;
} Kept;

static Kept kept[KEPT];
static MemoryContext loop_context;
static uint64 seen; /* the last turn */
/* Range numbers since the last roll call. A ring, because there are no roll calls before 0.5. */
static uint64 compared[STRETCH_RANGES];
static uint64 n_compared;
static bool round_is_over; /* as of the last turn */

/* ---- the row ---- */

Datum reader_copy_bound(TupleTableSlot *slot, int column, bool *has)
{
	bool isnull;
	Datum value = slot_getattr(slot, column, &isnull);

	*has = !isnull;
	return isnull ? (Datum) 0 : PointerGetDatum(DatumGetArrayTypePCopy(value));
}

/* Read the row of nodedb.comparison. Returns false if it names no range to read. */
static bool read_row(Kept *k)
{
	Relation rel =
		table_open(get_relname_relid("comparison", nodedb_schema_oid()), AccessShareLock);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	bool named;

	round_is_over = !table_scan_getnextslot(scan, ForwardScanDirection, slot) ||
					slot_attisnull(slot, COLUMN_SCHEMA);
	named = !round_is_over && step_kind(slot) == STEP_NEXT;
	if (named)
	{
		MemoryContext old = MemoryContextSwitchTo(k->context);
		CompareFinding *found = &k->found;
		CompareRange *range = &found->range;
		bool isnull;

		found->content.number = DatumGetInt64(slot_getattr(slot, COLUMN_NUMBER, &isnull));
		found->round = DatumGetInt64(slot_getattr(slot, COLUMN_ROUND, &isnull));
		found->asked_by = DatumGetInt32(slot_getattr(slot, COLUMN_ASKED_BY, &isnull));
		strlcpy(range->schema, TextDatumGetCString(slot_getattr(slot, COLUMN_SCHEMA, &isnull)),
				NAMEDATALEN);
		strlcpy(range->table, TextDatumGetCString(slot_getattr(slot, COLUMN_TABLE, &isnull)),
				NAMEDATALEN);
		range->after = reader_copy_bound(slot, COLUMN_AFTER, &range->has_after);
		range->up_to = reader_copy_bound(slot, COLUMN_UP_TO, &range->has_up_to);
		MemoryContextSwitchTo(old);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(rel, AccessShareLock);
	return named;
}

/* ---- one range ---- */

Relation reader_claim_turn(uint64 turn, const CompareRange *range)
{
	Oid relid = range_try_lock_table(range);
	Relation rel = OidIsValid(relid) ? try_relation_open(relid, NoLock) : NULL;

	/* The process that waits for the snapshot writes 0 before it lets commits continue. */
	if (rel == NULL || pg_atomic_read_u64(&compare_state()->turn) != turn)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not take the snapshot for the comparison in "
							   "time")));
	pg_atomic_write_u64(&compare_state()->taken, turn);
	return rel;
}

static void read_range(uint64 turn)
{
	CompareState *s = compare_state();
	Kept *k = &kept[turn % KEPT];
	const CompareRange *range = &k->found.range;
	Relation rel;

	MemoryContextReset(k->context);
	k->found = (CompareFinding){0};
	background_begin();
	if (!read_row(k))
	{
		pg_atomic_write_u64(&s->taken, turn);
		background_commit();
		return;
	}
	rel = reader_claim_turn(turn, range);
	if (replicas_table_is_remote(rel))
	{
		k->found.is_remote = true;
		table_close(rel, AccessShareLock);
		background_commit();
		/* A coordinator on this node must not wait for a result. */
		pg_atomic_write_u64(&s->missed_turn, turn);
		return;
	}
	pgstat_report_activity(
		STATE_RUNNING, psprintf("comparing %s.%s with other nodes", range->schema, range->table));
	range_read(rel, range, &k->found.content);
	table_close(rel, AccessShareLock);
	background_commit();
	(void) background_try(key_check_continue, &k->found, loop_context);
	SpinLockAcquire(&s->lock);
	s->read = k->found.content;
	SpinLockRelease(&s->lock);
	pg_atomic_fetch_add_u64(&compare_shared->ranges, 1);
}

/* ---- the coordinator's results ---- */

static void compare_with(const CompareContent *told)
{
	for (int i = 0; i < KEPT; i++)
	{
		const CompareFinding *found = &kept[i].found;

		if (found->content.number != told->number)
			continue;
		/* The range then counts as missed, and is read again. */
		if (!found->is_remote && found->damage == NULL &&
			((found->content.rows ^ told->rows) & COMPARE_ROWS_BINARY) != 0)
			continue;
		if (!found->is_remote && (found->damage != NULL || found->content.rows != told->rows ||
								  found->content.digest != told->digest))
			findings_difference(found, told->rows, loop_context);
		compared[n_compared++ % STRETCH_RANGES] = told->number;
	}
}

/* Compare the coordinator's result and answer a roll call. Returns false if neither is pending. */
static bool handle_step_report(void)
{
	CompareTold told;

	SpinLockAcquire(&compare_state()->lock);
	told = compare_state()->told;
	compare_state()->told = (CompareTold){0};
	SpinLockRelease(&compare_state()->lock);
	if (told.content.number != 0)
		compare_with(&told.content);
	if (told.roll_call != 0)
	{
		findings_answer(told.roll_call, compared, (int) Min(n_compared, STRETCH_RANGES),
						loop_context);
		n_compared = 0;
	}
	return told.content.number != 0 || told.roll_call != 0;
}

/* ---- the process ---- */

static void record_read_failure(Kept *k, const ErrorData *edata)
{
	if (findings_is_damage(edata))
		k->found.damage = MemoryContextStrdup(k->context, edata->message);
	else
	{
		k->found.content.number = 0;
		pg_atomic_fetch_add_u64(&compare_shared->missed, 1);
	}
}

static void take_turn(uint64 turn)
{
	PG_TRY();
	{
		read_range(turn);
	}
	PG_CATCH();
	{
		ErrorData *edata;

		MemoryContextSwitchTo(loop_context);
		edata = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction();
		record_read_failure(&kept[turn % KEPT], edata);
		pg_atomic_write_u64(&compare_state()->missed_turn, turn);
	}
	PG_END_TRY();
	MemoryContextSwitchTo(loop_context);
}

static void at_exit(int code, Datum arg)
{
	compare_state()->reader = NULL;
}

void nodedb_compare_reader_main(Oid database, MemoryContext context)
{
	CompareState *s = compare_state();
	bool woken = true;

	worker_claim_or_exit(&s->reader_pid);
	before_shmem_exit(at_exit, (Datum) 0);
	loop_context = context;
	for (int i = 0; i < KEPT; i++)
		kept[i].context =
			AllocSetContextCreate(TopMemoryContext, "nodedb range", ALLOCSET_SMALL_SIZES);
	s->reader = MyLatch;
	while (woken)
	{
		uint64 turn = pg_atomic_read_u64(&s->turn);

		pg_atomic_write_u32(&s->reader_is_busy, 0);
		MemoryContextSwitchTo(loop_context);
		MemoryContextReset(loop_context);
		CHECK_FOR_INTERRUPTS();
		if (turn != 0 && turn != seen)
		{
			seen = turn;
			if ((turn & VOTE_TURN) == 0)
				take_turn(turn);
			else
			{
				vote_answer(turn, loop_context);
				continue; /* its commit may have consumed the next turn's wake-up */
			}
		}
		/* A commit may consume the wake-up for the next turn, so check again. */
		if (handle_step_report())
			continue;
		pgstat_report_activity(STATE_IDLE, NULL);
		woken = (WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						   round_is_over && !databases_current_is_home() ? ROUND_OVER_MS : IDLE_MS,
						   PG_WAIT_EXTENSION) &
				 WL_LATCH_SET) != 0;
		ResetLatch(MyLatch);
	}
}
