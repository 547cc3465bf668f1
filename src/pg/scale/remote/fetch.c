/*
 * fetch.c: reads single rows of a remote table by tuple ID.
 *
 * An UPDATE or DELETE asks for the row that its scan has just returned several times: for the
 * executor, for the cluster lock and for the write set. The values of a version never change, so the
 * last few versions are kept here, whatever their size. Older ones may be in the row cache.
 *
 * Invariant: a kept version is used only within one remote_tid_epoch(), and only for SnapshotAny, or
 * for SnapshotSelf if it is the transaction's own and has not been replaced.
 */
#include "row_cache.h"
#include "storage_internal.h"
#include "trigger_rows.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define RECENT_ROWS 8

static struct
{
	HeapTuple rows[RECENT_ROWS]; /* a ring, in TopTransactionContext */
	uint32 count;				 /* ever added */
	uint64 epoch;
} recent;

static void check_epoch(void)
{
	if (recent.epoch == remote_tid_epoch())
		return;
	memset(&recent, 0, sizeof(recent));
	recent.epoch = remote_tid_epoch();
}

void fetch_remember(HeapTuple row)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	HeapTuple copy = heap_copytuple(row);
	HeapTuple *place;

	MemoryContextSwitchTo(caller);
	check_epoch();
	place = &recent.rows[recent.count++ % RECENT_ROWS];
	if (*place != NULL)
		heap_freetuple(*place);
	*place = copy;
}

HeapTuple fetch_find_recent(Relation rel, ItemPointer tid)
{
	check_epoch();
	for (uint32 age = 1; age <= RECENT_ROWS; age++)
	{
		HeapTuple row = recent.rows[(recent.count - age) % RECENT_ROWS];

		if (row != NULL && row->t_tableOid == RelationGetRelid(rel) &&
			ItemPointerEquals(&row->t_self, tid))
			return row;
	}
	return NULL;
}

List *fetch_recent_rows(void)
{
	List *rows = NIL;

	check_epoch();
	for (int i = 0; i < RECENT_ROWS; i++)
		if (recent.rows[i] != NULL)
			rows = lappend(rows, recent.rows[i]);
	return rows;
}

void fetch_note_replaced(Relation rel, ItemPointer tid, CommandId command)
{
	HeapTuple row = fetch_find_recent(rel, tid);

	if (row != NULL)
		HeapTupleHeaderSetXmax(row->t_data, GetCurrentTransactionId());
	row_cache_note_replaced(rel, tid, command);
}

static HeapTuple find_known_row(Relation rel, ItemPointer tid, Snapshot snapshot)
{
	HeapTuple row;

	if (snapshot->snapshot_type != SNAPSHOT_ANY &&
		(snapshot->snapshot_type != SNAPSHOT_SELF || !row_cache_is_own_and_live(rel, tid)))
		return NULL;
	row = fetch_find_recent(rel, tid);
	if (row != NULL || (row = row_cache_find(rel, tid)) == NULL)
		return row;
	fetch_remember(row);
	return fetch_find_recent(rel, tid);
}

/* Returns a kept version, or NULL. STORAGE_FETCH_CHAIN follows HOT updates, as an index does. */
static HeapTuple ask_row(Relation rel, StorageOp op, ItemPointer tid, Snapshot snapshot)
{
	Request request;
	StringInfo reply;
	HeapTuple row = NULL;

	if (remote_is_empty())
		return NULL;
	if (op == STORAGE_FETCH && (row = find_known_row(rel, tid, snapshot)) != NULL)
		return row;
	request_begin(&request, op, rel);
	protocol_put_tid(&request.bytes, tid);
	request_put_snapshot(&request, snapshot);
	/* The statement may change the row later, and has no scan that would keep the place. */
	reply = request_send(&request, CheckRelationLockedByMe(rel, RowShareLock, true));
	if (pq_getmsgbyte(reply))
	{
		row = reply_get_only_row(reply, rel);
		fetch_remember(row);
		row = fetch_find_recent(rel, &row->t_self);
	}
	request_end(&request);
	return row;
}

bool fetch_row(Relation rel, StorageOp op, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot)
{
	HeapTuple row = ask_row(rel, op, tid, snapshot);

	if (row != NULL)
		remote_store_row(row, slot);
	return row != NULL;
}

HeapTuple remote_row_version(Relation rel, ItemPointer tid)
{
	HeapTuple row = ask_row(rel, STORAGE_FETCH, tid, SnapshotAny);

	return row == NULL ? NULL : heap_copytuple(row);
}

/* Returns whether the version that was found is visible. */
static bool find_latest(Relation rel, ItemPointer tid, Snapshot snapshot)
{
	Request request;
	StringInfo reply;
	bool visible;

	if (remote_is_empty())
		return false;
	request_begin(&request, STORAGE_FIND_LATEST, rel);
	protocol_put_tid(&request.bytes, tid);
	request_put_snapshot(&request, snapshot);
	reply = request_send(&request, false);
	visible = pq_getmsgbyte(reply);
	if (visible)
	{
		HeapTuple row = reply_get_only_row(reply, rel);

		fetch_remember(row);
		*tid = row->t_self;
	}
	request_end(&request);
	return visible;
}

bool remote_row_find_latest(Relation rel, ItemPointer tid)
{
	return find_latest(rel, tid, SnapshotSelf);
}

/* ---- callbacks ---- */

static bool fetch_row_version(Relation rel, ItemPointer tid, Snapshot snapshot,
							  TupleTableSlot *slot)
{
	ItemPointerData version = *tid;

	if (snapshot->snapshot_type == SNAPSHOT_ANY && trigger_rows_is_placeholder(tid))
		version = trigger_rows_resolve(rel, tid);
	return fetch_row(rel, STORAGE_FETCH, &version, snapshot, slot);
}

static bool tid_is_valid(TableScanDesc scan, ItemPointer tid)
{
	return ItemPointerIsValid(tid);
}

static void get_latest_tid(TableScanDesc scan, ItemPointer tid)
{
	(void) find_latest(scan->rs_rd, tid, scan->rs_snapshot);
}

static bool satisfies_snapshot(Relation rel, TupleTableSlot *slot, Snapshot snapshot)
{
	return ask_row(rel, STORAGE_FETCH, &slot->tts_tid, snapshot) != NULL;
}

void fetch_install(TableAmRoutine *routine)
{
	routine->tuple_fetch_row_version = fetch_row_version;
	routine->tuple_tid_valid = tid_is_valid;
	routine->tuple_get_latest_tid = get_latest_tid;
	routine->tuple_satisfies_snapshot = satisfies_snapshot;
}
