/*
 * dispatch.c: passes callbacks to heap or to the remote access method (row_storage.h).
 *
 * Invariant: a scan stays with the access method that began it.
 */
#include "dispatch.h"

#include "shard_tree.h"
#include "state/applier/index_aside.h"

#include "access/heapam.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "utils/snapmgr.h"

static inline const TableAmRoutine *of_scan(TableScanDesc scan)
{
	return unlikely(remote_owns_scan(scan)) ? row_storage_remote : tableam_heap;
}

static inline const TableAmRoutine *of_fetch(const IndexFetchTableData *fetch)
{
	return unlikely(remote_owns_fetch(fetch)) ? row_storage_remote : tableam_heap;
}

static void scan_end(TableScanDesc scan)
{
	of_scan(scan)->scan_end(scan);
}

static void scan_rescan(TableScanDesc scan, ScanKey keys, bool set_params, bool allow_strategy,
						bool allow_sync, bool allow_page_mode)
{
	of_scan(scan)->scan_rescan(scan, keys, set_params, allow_strategy, allow_sync, allow_page_mode);
}

static bool scan_next(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot)
{
	return of_scan(scan)->scan_getnextslot(scan, direction, slot);
}

static void scan_set_range(TableScanDesc scan, ItemPointer first, ItemPointer last)
{
	of_scan(scan)->scan_set_tidrange(scan, first, last);
}

static bool scan_next_in_range(TableScanDesc scan, ScanDirection direction, TupleTableSlot *slot)
{
	return of_scan(scan)->scan_getnextslot_tidrange(scan, direction, slot);
}

static bool sample_next_page(TableScanDesc scan, struct SampleScanState *state)
{
	return of_scan(scan)->scan_sample_next_block(scan, state);
}

static bool sample_next_row(TableScanDesc scan, struct SampleScanState *state, TupleTableSlot *slot)
{
	return of_scan(scan)->scan_sample_next_tuple(scan, state, slot);
}

static bool tid_is_valid(TableScanDesc scan, ItemPointer tid)
{
	return of_scan(scan)->tuple_tid_valid(scan, tid);
}

/* WHERE CURRENT OF cannot follow a row to another shard, and would take it for deleted. */
static void refuse_moved_row(Relation rel, ItemPointer tid, Snapshot snapshot)
{
	HeapTupleData row = {.t_self = *tid};
	TableScanDesc scan;
	Buffer buffer;
	bool has_moved;
	bool is_own;

	if (heap_fetch(rel, snapshot, &row, &buffer, false))
	{
		ReleaseBuffer(buffer);
		return;
	}
	scan = table_beginscan_tid(rel, SnapshotAny);
	heap_get_latest_tid(scan, &row.t_self);
	table_endscan(scan);
	if (!heap_fetch(rel, SnapshotAny, &row, &buffer, false))
		return;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	has_moved = HeapTupleHeaderIndicatesMovedPartitions(row.t_data);
	is_own =
		has_moved && TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(row.t_data));
	UnlockReleaseBuffer(buffer);
	if (has_moved && shard_tree_is_shard(RelationGetRelid(rel)))
		ereport(
			ERROR,
			(errcode(is_own ? ERRCODE_FEATURE_NOT_SUPPORTED : ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("the cursor's row has moved to another shard of table \"%s\"",
					shard_tree_application_name(RelationGetRelid(rel))),
			 errdetail("WHERE CURRENT OF cannot follow a change of the distribution column."),
			 errhint("Select the row by its key.")));
}

static void get_latest_tid(TableScanDesc scan, ItemPointer tid)
{
	of_scan(scan)->tuple_get_latest_tid(scan, tid);
	/* For a remote shard, the branch does this. */
	if (!remote_owns_scan(scan) && scan->rs_rd->rd_rel->relispartition &&
		IsMVCCSnapshot(scan->rs_snapshot))
		refuse_moved_row(scan->rs_rd, tid, scan->rs_snapshot);
}

static void fetch_reset(IndexFetchTableData *fetch)
{
	of_fetch(fetch)->index_fetch_reset(fetch);
}

static void fetch_end(IndexFetchTableData *fetch)
{
	of_fetch(fetch)->index_fetch_end(fetch);
}

static bool satisfies_snapshot(Relation rel, TupleTableSlot *slot, Snapshot snapshot)
{
	return row_storage_of(rel)->tuple_satisfies_snapshot(rel, slot, snapshot);
}

static void estimate_size(Relation rel, int32 *widths, BlockNumber *pages, double *tuples,
						  double *all_visible)
{
	row_storage_of(rel)->relation_estimate_size(rel, widths, pages, tuples, all_visible);
}

/* CLUSTER and VACUUM FULL rewrite this node's files only. */
static void copy_for_cluster(Relation from, Relation to, Relation index, bool sort,
							 TransactionId oldest_xmin, TransactionId *xid_cutoff,
							 MultiXactId *multi_cutoff, double *kept, double *removed,
							 double *recently_dead)
{
	/* A scan of an incomplete index would lose rows. A sort does not read the index. */
	if (index != NULL && !sort)
		index_aside_check_read(index);
	row_storage_physical++;
	PG_TRY();
	{
		tableam_heap->relation_copy_for_cluster(from, to, index, sort, oldest_xmin, xid_cutoff,
												multi_cutoff, kept, removed, recently_dead);
	}
	PG_FINALLY();
	{
		row_storage_physical--;
	}
	PG_END_TRY();
}

void dispatch_install(TableAmRoutine *routine)
{
	routine->scan_end = scan_end;
	routine->scan_rescan = scan_rescan;
	routine->scan_getnextslot = scan_next;
	routine->scan_set_tidrange = scan_set_range;
	routine->scan_getnextslot_tidrange = scan_next_in_range;
	routine->scan_sample_next_block = sample_next_page;
	routine->scan_sample_next_tuple = sample_next_row;
	routine->tuple_tid_valid = tid_is_valid;
	routine->tuple_get_latest_tid = get_latest_tid;
	routine->index_fetch_reset = fetch_reset;
	routine->index_fetch_end = fetch_end;
	routine->tuple_satisfies_snapshot = satisfies_snapshot;
	routine->relation_estimate_size = estimate_size;
	routine->relation_copy_for_cluster = copy_for_cluster;
}
