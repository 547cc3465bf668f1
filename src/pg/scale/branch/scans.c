/*
 * scans.c: a branch's table and index scans, which return their rows in batches.
 *
 * Invariants:
 * 1. A scan under a dirty snapshot waits for the writers of the rows that it finds, because their
 *    transaction IDs mean nothing to the coordinator. It returns all rows at once.
 * 2. It does not wait for a writer that keeps a unique value, which may later need the coordinator's
 *    lock on that value. It skips uncommitted versions only after it has returned the committed one,
 *    so it cannot miss the row if the writer commits meanwhile.
 */
#include "cursors.h"
#include "failover.h"
#include "request.h"
#include "scan_filter.h"
#include "table_search.h"
#include "unique_search.h"

#include "scale/remote/index_limits.h"
#include "scale/remote/storage_internal.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relscan.h"
#include "access/table.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgtime.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define BATCH_BYTES (256 * 1024)
/* A batch that has a row ends after so many rejected rows for each wanted one, for LIMIT's sake. */
#define REJECTED_ROWS_FACTOR 32

typedef struct BranchScan
{
	BranchCursor cursor;
	Relation rel;
	Relation index; /* NULL for a table scan */
	Snapshot snapshot;
	TupleTableSlot *slot;
	TableScanDesc table_scan;
	bool has_range;
	bool one_page;
	IndexScanDesc index_scan;
	ScanKey keys;
	int key_count;
	ScanFilter *filter; /* or NULL; such a scan keeps its direction */
	bool is_filtering;
	pg_tz *time_zone; /* the coordinator's, if the keys depend on it */
} BranchScan;

/* ---- opening ---- */

static void take_snapshot(BranchScan *scan, StringInfo request)
{
	Snapshot snapshot = storage_get_snapshot(request);

	scan->snapshot = IsMVCCSnapshot(snapshot) ? RegisterSnapshot(snapshot) : snapshot;
}

static pg_tz *get_time_zone(StringInfo request)
{
	const char *name = pq_getmsgrawstring(request);
	pg_tz *zone;

	if (name[0] == '\0')
		return NULL;
	zone = pg_tzset(name);
	if (zone == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("time zone \"%s\" is not known on the node that stores the table", name),
				 errhint("Install the same time zone data on all nodes.")));
	return zone;
}

static void begin_index_scan(BranchScan *scan, const char *name, StringInfo request)
{
	scan->index = index_limits_open(scan->rel, name);
	table_search_install(scan->index);
	scan->cursor.relations = lappend(scan->cursor.relations, scan->index);
	scan->time_zone = get_time_zone(request);
	scan->keys = protocol_get_keys(request, &scan->key_count);
	scan->filter = scan_filter_read(request, scan->rel);
	take_snapshot(scan, request);
	scan->index_scan = pg_index_beginscan(scan->rel, scan->index, scan->snapshot, scan->key_count);
	index_rescan(scan->index_scan, scan->keys, scan->key_count, NULL, 0);
}

static void begin_table_scan(BranchScan *scan, StringInfo request)
{
	ItemPointerData first;
	ItemPointerData last;

	scan->has_range = pq_getmsgbyte(request);
	if (scan->has_range)
		branch_failover_check_range();
	first = protocol_get_tid(request);
	last = protocol_get_tid(request);
	scan->one_page = scan->has_range && ItemPointerGetBlockNumberNoCheck(&first) ==
											ItemPointerGetBlockNumberNoCheck(&last);
	scan->filter = scan_filter_read(request, scan->rel);
	take_snapshot(scan, request);
	scan->table_scan = scan->has_range
						   ? table_beginscan_tidrange(scan->rel, scan->snapshot, &first, &last)
						   : table_beginscan_strat(scan->rel, scan->snapshot, 0, NULL, true, false);
}

/* ---- rows ---- */

/* The setting itself stays, because the rows are encoded under fixed settings in between. */
static bool next_row_in_time_zone(BranchScan *scan, ScanDirection direction)
{
	pg_tz *own = session_timezone;
	volatile bool found = false;

	session_timezone = scan->time_zone;
	PG_TRY();
	{
		found = index_getnext_slot(scan->index_scan, direction, scan->slot);
	}
	PG_FINALLY();
	{
		session_timezone = own;
	}
	PG_END_TRY();
	return found;
}

static bool next_row(BranchScan *scan, ScanDirection direction)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->cursor.context);
	bool found;

	CHECK_FOR_INTERRUPTS();
	if (scan->time_zone != NULL)
		found = next_row_in_time_zone(scan, direction);
	else if (scan->index_scan != NULL)
		found = index_getnext_slot(scan->index_scan, direction, scan->slot);
	else if (scan->has_range)
		found = table_scan_getnextslot_tidrange(scan->table_scan, direction, scan->slot);
	else
		found = table_scan_getnextslot(scan->table_scan, direction, scan->slot);
	MemoryContextSwitchTo(caller);
	return found;
}

static bool passes_filter(BranchScan *scan)
{
	bool passes;

	scan->is_filtering = true;
	passes = scan->filter == NULL || scan_filter_passes(scan->filter, scan->slot);
	scan->is_filtering = false;
	return passes;
}

static bool needs_recheck(const BranchScan *scan)
{
	return scan->index_scan != NULL && scan->index_scan->xs_recheck;
}

/*
 * Move to the next row that passes the filter. Returns BATCH_MORE instead once `patience` rows have
 * been rejected, unless the batch `is_empty`.
 */
static BatchMark next_wanted_row(BranchScan *scan, ScanDirection direction, int64 *patience,
								 bool is_empty)
{
	while (next_row(scan, direction))
	{
		/* The filter must not see a row that the index's conditions may exclude. */
		if (needs_recheck(scan))
			return BATCH_ROW_RECHECK;
		if (passes_filter(scan))
			return BATCH_ROW;
		if (--*patience <= 0 && !is_empty)
			return BATCH_MORE;
	}
	return BATCH_END;
}

static bool searches_unique_value(const BranchScan *scan)
{
	return scan->snapshot->snapshot_type == SNAPSHOT_DIRTY && scan->index != NULL &&
		   index_is_checked_at_once(scan->index);
}

/* Whether a running transaction has replaced the committed row, and its unique value still has one. */
static bool is_kept_by_writer(const BranchScan *scan)
{
	return searches_unique_value(scan) && !TransactionIdIsValid(scan->snapshot->xmin) &&
		   TransactionIdIsValid(scan->snapshot->xmax) &&
		   unique_search_versions(scan->rel, scan->index, scan->keys, scan->key_count).has_added;
}

static void start_again(BranchScan *scan)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->cursor.context);

	if (scan->index_scan != NULL)
		index_rescan(scan->index_scan, scan->keys, scan->key_count, NULL, 0);
	else
		table_rescan(scan->table_scan, NULL);
	MemoryContextSwitchTo(caller);
}

static void put_row(BranchScan *scan, BatchMark mark, RowCodec *codec, StringInfo reply)
{
	pq_sendbyte(reply, mark);
	row_codec_put(codec, reply, scan->slot);
	storage_put_version(reply, scan->slot);
}

/* Returns true if the scan has passed its last row. */
static bool put_rows(BranchScan *scan, ScanDirection direction, int limit, StringInfo reply)
{
	bool unlimited = scan->one_page || scan->snapshot->snapshot_type == SNAPSHOT_DIRTY;
	MemoryContext row_context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb row", ALLOCSET_DEFAULT_SIZES);
	RowCodec codec = row_codec_begin(scan->rel);
	MemoryContext caller = MemoryContextSwitchTo(row_context);
	int start = reply->len;
	int64 patience = (int64) limit * REJECTED_ROWS_FACTOR;
	BatchMark mark = BATCH_MORE;
	UniqueSearch search = unique_search_begin();
	bool has_kept_row = false;

	for (int count = 0; unlimited || (count < limit && reply->len < BATCH_BYTES); count++)
	{
		/* Rows are encoded under fixed settings, and filtered under the session's. */
		if (scan->filter != NULL)
			row_codec_end(&codec);
		mark = next_wanted_row(scan, direction, &patience, reply->len == start);
		if (scan->filter != NULL)
			codec = row_codec_begin_format(codec.format, codec.desc);
		if (mark == BATCH_END && reply->len == start && searches_unique_value(scan) &&
			unique_search_must_repeat(&search))
		{
			start_again(scan);
			continue;
		}
		if (mark >= BATCH_MORE)
			break;
		if (has_kept_row && TransactionIdIsValid(scan->snapshot->xmin))
			continue;
		if (is_kept_by_writer(scan))
			has_kept_row = true;
		else if (scan->snapshot->snapshot_type == SNAPSHOT_DIRTY &&
				 unique_search_await_writer(scan->rel, &scan->slot->tts_tid, scan->snapshot))
		{
			start_again(scan);
			has_kept_row = false;
			reply->len = start;
			continue;
		}
		put_row(scan, mark, &codec, reply);
		MemoryContextReset(row_context);
	}
	MemoryContextSwitchTo(caller);
	row_codec_end(&codec);
	pq_sendbyte(reply, mark == BATCH_END ? BATCH_END : BATCH_MORE);
	return mark == BATCH_END;
}

typedef struct Batch
{
	BranchScan *scan;
	ScanDirection direction;
	int limit;
	StringInfo reply;
	bool is_last;
} Batch;

static void fill_batch(void *arg)
{
	Batch *batch = arg;

	batch->is_last = put_rows(batch->scan, batch->direction, batch->limit, batch->reply);
}

/*
 * Like put_rows(). If the filter fails on a row, the scan returns that row and drops the filter. The
 * coordinator then raises the error itself, unless its statement stops before that row.
 */
static bool put_batch(BranchScan *scan, ScanDirection direction, int limit, StringInfo reply)
{
	Batch batch = {scan, direction, limit, reply};
	StringInfo error;
	RowCodec codec;

	if (scan->filter == NULL)
		return put_rows(scan, direction, limit, reply);
	error = cursors_read_ahead(&scan->cursor, fill_batch, &batch);
	if (error == NULL)
		return batch.is_last;
	if (!scan->is_filtering)
		ThrowErrorData(protocol_get_error(error));
	scan->filter = NULL;
	codec = row_codec_begin(scan->rel);
	put_row(scan, BATCH_ROW, &codec, reply);
	row_codec_end(&codec);
	pq_sendbyte(reply, BATCH_MORE);
	return false;
}

static ScanDirection get_direction(StringInfo request)
{
	return pq_getmsgbyte(request) ? BackwardScanDirection : ForwardScanDirection;
}

void scans_open(StorageOp op, Relation rel, StringInfo request, StringInfo reply)
{
	const char *index_name = op == STORAGE_INDEX_SCAN ? pq_getmsgrawstring(request) : NULL;
	ResourceOwner caller_owner = CurrentResourceOwner;
	BranchScan *scan;
	MemoryContext caller;
	ScanDirection direction;
	int number_at = reply->len;
	bool complete;

	if (table_search_declines(index_name != NULL && index_limits_is_set_aside(rel, index_name)))
		return;
	scan = cursors_create(sizeof(BranchScan));
	caller = MemoryContextSwitchTo(scan->cursor.context);
	CurrentResourceOwner = scan->cursor.owner;
	scan->rel = table_open(RelationGetRelid(rel), AccessShareLock);
	scan->cursor.relations = list_make1(scan->rel);
	scan->slot = table_slot_create(rel, NULL);
	if (index_name != NULL)
		begin_index_scan(scan, index_name, request);
	else
		begin_table_scan(scan, request);
	MemoryContextSwitchTo(caller);
	direction = get_direction(request);
	pq_sendint32(reply, scan->cursor.number);
	complete = put_batch(scan, direction, (int) pq_getmsgint(request, 4), reply);
	CurrentResourceOwner = caller_owner;
	if (!complete)
		return;
	memset(reply->data + number_at, 0, sizeof(uint32));
	cursors_close(scan->cursor.number);
}

static void replace_filter(BranchScan *scan, StringInfo request)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->cursor.context);

	scan->filter = scan_filter_read(request, scan->rel);
	MemoryContextSwitchTo(caller);
}

void scans_continue(StringInfo request, StringInfo reply)
{
	BranchScan *scan = cursors_find((int) pq_getmsgint(request, 4));
	uint32 skip = pq_getmsgint(request, 4);
	ScanDirection direction = get_direction(request);
	int limit = (int) pq_getmsgint(request, 4);
	ResourceOwner caller_owner = CurrentResourceOwner;

	if (scan->filter != NULL)
		(void) scan_filter_apply_settings(scan->filter);
	CurrentResourceOwner = scan->cursor.owner;
	if (request->cursor < request->len)
		replace_filter(scan, request);
	for (; skip > 0; skip--)
		(void) next_row(scan, direction);
	(void) put_batch(scan, direction, limit, reply);
	CurrentResourceOwner = caller_owner;
}
