/*
 * scan.c: reads: heap does them; what a SERIALIZABLE transaction read is noted (capture/readset.h).
 *
 * Invariants:
 * 1. A scan that the executor does not vouch for (tableam_scan_cover) counts as a read of the whole table. One of a bitmap is begun when the executor makes its plan
 *    ready, so it counts from its first page on; what it found out from the bitmap alone is the executor's to note.
 * 2. Only reads under an MVCC snapshot count: the others (uniqueness checks, building an index) see what is there, committed or not, and are
 *    protected by what their caller locks. The one exception is the row that ON CONFLICT DO NOTHING found: it is looked at again here.
 */
#include "tableam.h"

#include "access/htup_details.h"
#include "access/heapam.h"
#include "access/xact.h"
#include "capture/readset.h"
#include "state/member/damage.h"
#include "state/replica/fetched_rows.h"
#include "state/replica/move_state.h"
#include "state/replica/resharded.h"
#include "ddl/trust_checks.h"
#include "state/applier/index_aside.h"
#include "replication/logicalworker.h"
#include "locks/on_conflict.h"
#include "locks/rows.h"
#include "session/read.h"
#include "stop_event.h"
#include "utils/snapmgr.h"

TableScanDesc tableam_scan_begin(Relation rel, Snapshot snapshot, int nkeys, struct ScanKeyData *key, ParallelTableScanDesc parallel, uint32 flags)
{
	if (!(flags & SO_TYPE_ANALYZE))
		damage_check_access(rel);
	move_state_check_standby(rel);
	resharded_check(RelationGetRelid(rel), snapshot);
	if (unlikely(IsolationIsSerializable()) && !(flags & (SO_TYPE_ANALYZE | SO_TYPE_BITMAPSCAN)) && snapshot != NULL && IsMVCCSnapshot(snapshot) &&
		(tableam_scan_cover.relid != RelationGetRelid(rel) || tableam_scan_cover.only_index) && readset_wanted(rel))
		readset_relation(rel);
	if (unlikely(trust_checks_adds_partition) && parallel == NULL && row_storage_of(rel) == tableam_heap && trust_checks_is_validation(rel, snapshot, flags))
	{
		TableScanDesc empty = tableam_heap->scan_begin(rel, snapshot, nkeys, key, NULL, flags & ~SO_ALLOW_SYNC);

		heap_setscanlimits(empty, 0, 0);
		return empty;
	}
	return (flags & SO_TYPE_ANALYZE ? tableam_heap : row_storage_of(rel))->scan_begin(rel, snapshot, nkeys, key, parallel, flags);
}

/* Before the first page. */
static void note_bitmap_scan(TableScanDesc scan)
{
	if (unlikely(IsolationIsSerializable()) && scan->rs_snapshot != NULL && IsMVCCSnapshot(scan->rs_snapshot) &&
		tableam_scan_cover.relid != RelationGetRelid(scan->rs_rd) && readset_wanted(scan->rs_rd))
		readset_relation(scan->rs_rd);
}

/* Up to 17, where the pages are told one by one. */
bool tableam_scan_bitmap_next_block(TableScanDesc scan, struct TBMIterateResult *page)
{
	note_bitmap_scan(scan);
	return pg_bitmap_next_block(tableam_heap, scan, page);
}

bool tableam_scan_bitmap_next_tuple(PG_BITMAP_PARAMETERS)
{
	bool		found;

	note_bitmap_scan(scan);
	found = tableam_heap->scan_bitmap_next_tuple(PG_BITMAP_ARGUMENTS);
	if (unlikely(IsolationIsSerializable()) && found && tableam_scan_cover.rows && tableam_scan_cover.relid == RelationGetRelid(scan->rs_rd) &&
		readset_wanted(scan->rs_rd))
		readset_row(scan->rs_rd, slot);
	return found;
}

/*
 * A SERIALIZABLE transaction that has looked for a key and not seen it must not be told that it exists. PostgreSQL
 * raises 40001 there too, but it does not know what a transaction of another node has read.
 */
static void check_duplicate_is_visible(Relation rel, TupleTableSlot *slot, Snapshot dirty)
{
	HeapTupleHeader row = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;
	TransactionId xmin = HeapTupleHeaderGetXmin(row);

	if (TransactionIdIsValid(dirty->xmin) || TransactionIdIsValid(dirty->xmax) || !readset_has_table(RelationGetRelid(rel)) ||
		TransactionIdIsCurrentTransactionId(xmin))
		return;
	if (row_storage_is_remote(rel) ? table_tuple_satisfies_snapshot(rel, slot, GetTransactionSnapshot()) : !XidInMVCCSnapshot(xmin, GetTransactionSnapshot()))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to read/write dependencies among transactions"),
			 errdetail("A concurrent transaction has written a row of \"%s\" with a conflicting key.", RelationGetRelationName(rel)),
			 errhint("The transaction might succeed if retried.")));
}

struct IndexFetchTableData *tableam_index_fetch_begin(Relation rel)
{
	damage_check_access(rel);
	move_state_check_standby(rel);
	/* A subscription finds its rows without the planner, and skips a change whose row it misses. */
	if (unlikely(IsLogicalWorker()))
		index_aside_check_write(rel);
	read_before_index_scan(rel);
	on_conflict_watch_indexes(rel);
	read_duplicate_begin_scan();
	return row_storage_of(rel)->index_fetch_begin(rel);
}

bool tableam_index_fetch_tuple(struct IndexFetchTableData *scan, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot, bool *call_again,
							   bool *all_dead)
{
	ItemPointerData root = *tid;
	bool		found;

	if (unlikely(nodedb_stop_at[0] != '\0') && snapshot->snapshot_type == SNAPSHOT_DIRTY)
		stop_event_wait("dirty-fetch");
	found = (remote_owns_fetch(scan) ? row_storage_remote : tableam_heap)->index_fetch_tuple(scan, tid, snapshot, slot, call_again, all_dead);
	if (found && snapshot->snapshot_type == SNAPSHOT_DIRTY)
	{
		read_duplicate_found(scan->rel, &root, &slot->tts_tid);
		row_locks_value_found();
		if (unlikely(IsolationIsSerializable()) && readset_wanted(scan->rel))
			check_duplicate_is_visible(scan->rel, slot, snapshot);
		if (row_storage_hides_writers)
			snapshot->xmin = snapshot->xmax = InvalidTransactionId;
	}
	if (unlikely(IsolationIsSerializable()) && IsMVCCSnapshot(snapshot) && readset_wanted(scan->rel))
	{
		if (tableam_scan_cover.relid != RelationGetRelid(scan->rel))
			readset_relation(scan->rel);
		else if (found && tableam_scan_cover.rows)
			readset_row(scan->rel, slot);
	}
	return found;
}

bool tableam_tuple_fetch_row_version(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot)
{
	bool		found;

	damage_check_access(rel);
	found = row_storage_of(rel)->tuple_fetch_row_version(rel, tid, snapshot, slot);
	fetched_rows[0] = fetched_rows[1];
	fetched_rows[1] = (FetchedRow) {RelationGetRelid(rel), slot->tts_tid};
	if (found && TTS_IS_BUFFERTUPLE(slot))
		fetched_rows[1].transactions = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data->t_choice.t_heap;
	if (unlikely(IsolationIsSerializable()) && found && readset_wanted(rel))
		readset_row(rel, slot);
	return found;
}
