/*
 * page_marks.c: reads and writes nodedb.page_marks (page_marks.h).
 */
#include "page_marks.h"

#include "read.h"

#include "internal.h"
#include "state/applier/stuck.h"
#include "state/member/databases.h"
#include "state/member/disk_space.h"
#include "state/member/serving.h"
#include "state/replica/size_notes.h"
#include "state/worker/database_workers.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "access/heapam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "executor/tuptable.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define WAIT_US 2000000
#define POLL_MS 2

/* The columns of nodedb.page_marks. */
enum
{
	MARK_NODE_ID = 1,
	MARK_RUN,
	MARK_TIMELINE,
	MARK_EPOCH
};

/* ---- reading ---- */

static Oid marks_table(void)
{
	return get_relname_relid("page_marks", nodedb_schema_oid());
}

static Datum read_column(TupleTableSlot *row, int column)
{
	bool is_null;

	return slot_getattr(row, column, &is_null);
}

static TransactionId read_xmin(TupleTableSlot *row)
{
	return HeapTupleHeaderGetRawXmin(ExecFetchSlotHeapTuple(row, false, NULL)->t_data);
}

static PageMark *read_mark(TupleTableSlot *row)
{
	PageMark *mark = palloc(sizeof(PageMark));

	*mark = (PageMark){.node = DatumGetUInt32(read_column(row, MARK_NODE_ID)),
					   .run = DatumGetInt64(read_column(row, MARK_RUN)),
					   .timeline = DatumGetUInt32(read_column(row, MARK_TIMELINE)),
					   .epoch = DatumGetInt64(read_column(row, MARK_EPOCH)),
					   .xmin = read_xmin(row)};
	return mark;
}

/* This bypasses the transaction's snapshot and waits for no other node. */
List *page_marks_list(void)
{
	Oid relid = marks_table();
	List *marks = NIL;
	Relation table;
	TableScanDesc scan;
	TupleTableSlot *row;

	if (!OidIsValid(relid) || (table = try_table_open(relid, AccessShareLock)) == NULL)
		return NIL;
	scan = heap_beginscan(table, SnapshotSelf, 0, NULL, NULL, SO_TYPE_SEQSCAN);
	row = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsBufferHeapTuple);
	while (heap_getnextslot(scan, ForwardScanDirection, row))
		marks = lappend(marks, read_mark(row));
	ExecDropSingleTupleTableSlot(row);
	heap_endscan(scan);
	table_close(table, AccessShareLock);
	return marks;
}

static bool has_own_mark(int64 epoch)
{
	List *marks = page_marks_list();
	const ListCell *cell;
	bool is_found = false;

	foreach (cell, marks)
	{
		const PageMark *mark = lfirst(cell);

		is_found |= mark->node == nodedb_shared->self && mark->run == size_notes_run() &&
					mark->epoch >= epoch;
	}
	list_free_deep(marks);
	return is_found;
}

/* ---- marking (invariant 2) ---- */

static SizeNoteKey request_key(void)
{
	return (SizeNoteKey){MyDatabaseId, SIZE_NOTE_UNMARKED};
}

/* Returns the open request, whose time is 0 if there is none or the mark has been written. */
static SizeNote review_request(void)
{
	SizeNote request = size_notes_get(request_key());

	if (request.time_us == 0 || !has_own_mark(request.stamp))
		return request;
	size_notes_remove(request_key(), request);
	return (SizeNote){0};
}

static bool can_commit(void)
{
	return serving_reason_is_healthy(serving_check().reason);
}

static bool is_strong_read(void)
{
	return nodedb_read_consistency >= READ_STRONG && !stuck_now() && !RecoveryInProgress() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE;
}

/* A commit that begins during the statement is concurrent with it, so one wait is enough. */
void page_marks_await_group(uint32 group)
{
	static LocalTransactionId transaction;
	static TimestampTz statement;
	static Bitmapset *awaited; /* in the memory of that transaction */
	MemoryContext caller;

	if (transaction != pg_lxid(MyProc) || statement != GetCurrentStatementStartTimestamp())
		awaited = NULL;
	if (bms_is_member((int) group, awaited) || !OidIsValid(marks_table()) || !is_strong_read())
		return;
	read_know(group);
	caller = MemoryContextSwitchTo(TopTransactionContext);
	awaited = bms_add_member(awaited, (int) group);
	MemoryContextSwitchTo(caller);
	transaction = pg_lxid(MyProc);
	statement = GetCurrentStatementStartTimestamp();
}

static void await_mark(int64 epoch)
{
	uint64 end_us = monotonic_us() + (uint64) nodedb_commit_timeout * 1000;

	while (!has_own_mark(epoch))
	{
		if (monotonic_us() >= end_us)
			ereport(ERROR,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("could not record within %d ms that a client reads table sizes on "
							"this node",
							nodedb_commit_timeout),
					 errdetail("Other nodes need that record to check loops over page ranges."),
					 errhint("Wait, use another node, or turn nodedb.check_page_ranges off "
							 "if the size is not the bound of such a loop.")));
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
}

void page_marks_require(int64 epoch, bool may_fail)
{
	SizeNote request;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING || has_own_mark(epoch) ||
		!OidIsValid(marks_table()))
		return;
	size_notes_merge(request_key(), monotonic_us(), epoch);
	disk_space_open_reserve(); /* the worker may be waiting for a full log in another commit */
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
	if (may_fail && is_strong_read())
		await_mark(epoch);
	/* The time runs from the first request, so a node that cannot write delays reads only once. */
	while ((request = review_request()).time_us != 0 && can_commit() &&
		   monotonic_us() < request.value + WAIT_US)
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
}

static void write_mark(void *unused)
{
	int64 epoch = size_notes_get(request_key()).stamp;
	const Argument *mark =
		ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self), ARGUMENT_INT8(size_notes_run()),
				  ARGUMENT_INT4((int32) GetWALInsertionTimeLine()),
				  ARGUMENT_INT8(Max(epoch, GetCurrentTimestamp())));

	disk_space_open_reserve();
	/* A node's epochs increase even if its clock goes back. */
	internal_run("INSERT INTO nodedb.page_marks SELECT $1, $2, $3, greatest($4, max(epoch) + 1)"
				 " FROM nodedb.page_marks WHERE node_id = $1"
				 " ON CONFLICT (node_id, run) DO UPDATE SET epoch = excluded.epoch",
				 mark);
	/* Of the runs that have ended, the one that covers most stands for all. */
	internal_run("DELETE FROM nodedb.page_marks m USING nodedb.page_marks kept"
				 " WHERE (m.node_id, kept.node_id) = ($1, $1) AND $2 NOT IN (m.run, kept.run)"
				 " AND m.timeline = kept.timeline AND m.epoch < kept.epoch",
				 mark);
}

/* A request ends only when its mark is visible, because this transaction may still fail. */
bool page_marks_write(void)
{
	if (review_request().time_us == 0 || !OidIsValid(marks_table()))
		return true;
	if (can_commit())
		session_internal(write_mark, NULL);
	return false;
}
