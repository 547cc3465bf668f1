/*
 * table_scan.c: sequential, TID range and sample scans of a remote table.
 *
 * The request is sent at the first row, so a scan that is pruned or never run costs nothing.
 */
#include "storage_internal.h"

#include "access/tsmapi.h"
#include "libpq/pqformat.h"
#include "nodes/execnodes.h"
#include "utils/snapmgr.h"

typedef struct RemoteScan
{
	TableScanDescData base;
	Cursor *cursor;
	bool empty;
	bool has_range;
	ItemPointerData first;
	ItemPointerData last;

	/* A sample scan reads each sampled page as a range. */
	BlockNumber page_count; /* InvalidBlockNumber: not known yet */
	BlockNumber page;		/* InvalidBlockNumber: before the first */
	OffsetNumber max_offset;
} RemoteScan;

pg_noreturn static void raise_unsupported(Relation rel, const char *kind)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot run a %s on table \"%s\", which is stored on other nodes", kind,
						   RelationGetRelationName(rel)),
					errhint("Use a node that has a replica of the table. See nodedb.shards.")));
}

static TableScanDesc scan_begin(Relation rel, Snapshot snapshot, int key_count, ScanKey keys,
								ParallelTableScanDesc parallel, uint32 flags)
{
	RemoteScan *scan = palloc0(sizeof(RemoteScan));

	scan->empty = remote_is_empty();
	/* The planner chooses none of these (planner.c), but C code may. */
	if ((flags & SO_TYPE_BITMAPSCAN) && !remote_scans_are_only_explained)
		raise_unsupported(rel, "bitmap scan");
	if (!scan->empty && parallel != NULL)
		raise_unsupported(rel, "parallel scan");
	if (!scan->empty && key_count > 0)
		raise_unsupported(rel, "scan with keys");
	scan->base.rs_rd = rel;
	scan->base.rs_snapshot = snapshot;
	scan->base.rs_flags = flags | REMOTE_SCAN_FLAG;
	scan->cursor = cursor_create(rel);
	scan->page_count = InvalidBlockNumber;
	scan->page = InvalidBlockNumber;
	return &scan->base;
}

static void scan_end(TableScanDesc base)
{
	cursor_destroy(((RemoteScan *) base)->cursor);
	if (base->rs_flags & SO_TEMP_SNAPSHOT)
		UnregisterSnapshot(base->rs_snapshot);
	pfree(base);
}

static void scan_rescan(TableScanDesc base, ScanKey keys, bool set_params, bool allow_strategy,
						bool allow_sync, bool allow_page_mode)
{
	RemoteScan *scan = (RemoteScan *) base;

	scan->page = InvalidBlockNumber;
	if (!request_filter_expires(base) && IsMVCCSnapshot(base->rs_snapshot))
		cursor_rewind(scan->cursor);
	else
		cursor_reset(scan->cursor);
}

static void scan_set_range(TableScanDesc base, ItemPointer first, ItemPointer last)
{
	RemoteScan *scan = (RemoteScan *) base;

	cursor_reset(scan->cursor);
	scan->has_range = true;
	scan->first = *first;
	scan->last = *last;
}

static void begin_request(Request *request, RemoteScan *scan)
{
	const StringInfoData *filter = request_find_filter(&scan->base);

	request_begin(request, STORAGE_SCAN, scan->base.rs_rd);
	pq_sendbyte(&request->bytes, scan->has_range);
	protocol_put_tid(&request->bytes, &scan->first);
	protocol_put_tid(&request->bytes, &scan->last);
	request_put_filter(request, filter);
	cursor_follow_filter(scan->cursor, &scan->base);
}

ScanStart *table_scan_describe_start(TableScanDesc base)
{
	RemoteScan *scan = (RemoteScan *) base;
	ScanStart *start;

	if (!remote_owns_scan(base) || scan->empty || cursor_is_started(scan->cursor))
		return NULL;
	start = palloc(sizeof(ScanStart));
	*start = (ScanStart){
		.cursor = scan->cursor, .snapshot = base->rs_snapshot, .direction = ForwardScanDirection};
	begin_request(&start->request, scan);
	MemoryContextSwitchTo(start->request.caller);
	return start;
}

static HeapTuple next_row(RemoteScan *scan, ScanDirection direction)
{
	Request request;
	bool recheck;

	if (!cursor_is_started(scan->cursor))
	{
		if (!scan->empty)
			begin_request(&request, scan);
		cursor_start(scan->cursor, scan->empty ? NULL : &request, scan->base.rs_snapshot,
					 direction);
	}
	return cursor_next(scan->cursor, direction, &recheck);
}

static bool store_or_clear(HeapTuple row, TupleTableSlot *slot)
{
	if (row == NULL)
		ExecClearTuple(slot);
	else
		remote_store_row(row, slot);
	return row != NULL;
}

static bool scan_next(TableScanDesc base, ScanDirection direction, TupleTableSlot *slot)
{
	/* The branch waits for the row's writers. A subscription reads these fields, and would loop. */
	if (base->rs_snapshot != NULL && base->rs_snapshot->snapshot_type == SNAPSHOT_DIRTY)
		base->rs_snapshot->xmin = base->rs_snapshot->xmax = InvalidTransactionId;
	return store_or_clear(next_row((RemoteScan *) base, direction), slot);
}

/* ---- TABLESAMPLE ---- */

static BlockNumber count_pages(Relation rel)
{
	Request request;
	BlockNumber pages;

	request_begin(&request, STORAGE_SIZE, rel);
	request_put_snapshot(&request, GetActiveSnapshot());
	pages = pq_getmsgint(request_send(&request, false), 4);
	request_end(&request);
	return pages;
}

static bool sample_next_page(TableScanDesc base, SampleScanState *state)
{
	RemoteScan *scan = (RemoteScan *) base;
	ItemPointerData first;
	ItemPointerData last;
	HeapTuple row;

	if (scan->page_count == InvalidBlockNumber)
		scan->page_count = scan->empty ? 0 : count_pages(base->rs_rd);
	if (scan->page_count == 0)
		return false;
	if (state->tsmroutine->NextSampleBlock != NULL)
		scan->page = state->tsmroutine->NextSampleBlock(state, scan->page_count);
	else
		scan->page = scan->page == InvalidBlockNumber ? 0 : scan->page + 1;
	if (scan->page >= scan->page_count)
		return false;
	ItemPointerSet(&first, scan->page, FirstOffsetNumber);
	ItemPointerSet(&last, scan->page, MaxOffsetNumber);
	scan_set_range(base, &first, &last);
	scan->max_offset = InvalidOffsetNumber;
	while ((row = next_row(scan, ForwardScanDirection)) != NULL)
		scan->max_offset = ItemPointerGetOffsetNumber(&row->t_self);
	return true;
}

/* A page's rows arrive in one batch, so a search from its start needs no request. */
static HeapTuple find_offset(RemoteScan *scan, OffsetNumber offset)
{
	HeapTuple row;

	cursor_rewind(scan->cursor);
	while ((row = next_row(scan, ForwardScanDirection)) != NULL)
		if (ItemPointerGetOffsetNumber(&row->t_self) == offset)
			break;
	return row;
}

static bool sample_next_row(TableScanDesc base, SampleScanState *state, TupleTableSlot *slot)
{
	RemoteScan *scan = (RemoteScan *) base;
	HeapTuple row = NULL;

	while (row == NULL)
	{
		OffsetNumber offset =
			state->tsmroutine->NextSampleTuple(state, scan->page, scan->max_offset);

		if (!OffsetNumberIsValid(offset))
			break;
		row = find_offset(scan, offset);
	}
	return store_or_clear(row, slot);
}

void table_scan_install(TableAmRoutine *routine)
{
	routine->scan_begin = scan_begin;
	routine->scan_end = scan_end;
	routine->scan_rescan = scan_rescan;
	routine->scan_getnextslot = scan_next;
	routine->scan_set_tidrange = scan_set_range;
	routine->scan_getnextslot_tidrange = scan_next;
	routine->scan_sample_next_block = sample_next_page;
	routine->scan_sample_next_tuple = sample_next_row;
}
