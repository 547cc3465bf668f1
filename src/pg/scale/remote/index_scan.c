/*
 * index_scan.c: index scans and index insertions for a remote table.
 *
 * Each index has its own copy of its access method's routine in this backend's relcache. PostgreSQL
 * always calls the table's access method before it reads or changes an index, and that call replaces
 * three callbacks. The replacements call the originals whenever the table is local.
 *
 * A branch inserts a row's index entries together with the row, and reports possible duplicates. The
 * executor's insertion here only confirms those, so errors come at the same point as in PostgreSQL.
 *
 * Invariant: a row whose entry the branch has withheld fails its statement, unless it is speculative.
 */
#include "index_limits.h"
#include "insert_batch.h"
#include "only_scan.h"
#include "storage_internal.h"

#include "capture/global_keys.h"
#include "capture/writeset_internal.h"
#include "state/replica/row_storage.h"
#include "stop_event.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relscan.h"
#include "access/stratnum.h"
#include "catalog/pg_am_d.h"
#include "libpq/pqformat.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

typedef struct RemoteFetch
{
	IndexFetchHeapData heap; /* only to be told apart from heap's */
	Cursor *cursor;
	bool empty;
	bool lacks_keys; /* the branch evaluates only some of the conditions */
	HeapTuple row;	 /* that the index scan has just returned */
} RemoteFetch;

typedef struct OriginalRoutine
{
	Oid handler;
	IndexAmRoutine *routine;
} OriginalRoutine;

void (*remote_before_dirty_scan)(IndexScanDesc scan, ScanKey keys, int count) = NULL;

static List *originals; /* in TopMemoryContext */
static bool checking_duplicate;

const IndexAmRoutine *index_original_routine(Relation index)
{
	MemoryContext caller;
	OriginalRoutine *original;
	ListCell *cell;

	foreach (cell, originals)
		if (((OriginalRoutine *) lfirst(cell))->handler == index->rd_amhandler)
			return ((OriginalRoutine *) lfirst(cell))->routine;
	caller = MemoryContextSwitchTo(TopMemoryContext);
	original = palloc(sizeof(OriginalRoutine));
	*original = (OriginalRoutine){index->rd_amhandler, GetIndexAmRoutine(index->rd_amhandler)};
	originals = lappend(originals, original);
	MemoryContextSwitchTo(caller);
	return original->routine;
}

/* ---- scans ---- */

static RemoteFetch *fetch_of(IndexScanDesc scan)
{
	return scan->xs_heapfetch != NULL && remote_owns_fetch(scan->xs_heapfetch)
			   ? (RemoteFetch *) scan->xs_heapfetch
			   : NULL;
}

static void proxy_rescan(IndexScanDesc scan, ScanKey keys, int key_count, ScanKey orderings,
						 int ordering_count)
{
	RemoteFetch *fetch = fetch_of(scan);
	bool is_search = scan->xs_snapshot->snapshot_type == SNAPSHOT_DIRTY && !checking_duplicate;
	HeapTuple row;

	if (is_search && remote_before_dirty_scan != NULL)
		remote_before_dirty_scan(scan, keys, key_count);
	checking_duplicate = false;
	if (fetch == NULL)
	{
		index_original_routine(scan->indexRelation)
			->amrescan(scan, keys, key_count, orderings, ordering_count);
		return;
	}
	if (scan->numberOfOrderBys > 0)
		elog(ERROR, "unexpected ordering operator in a scan of remote index \"%s\"",
			 RelationGetRelationName(scan->indexRelation));
	if (keys != NULL && scan->numberOfKeys > 0)
		memmove(scan->keyData, keys, scan->numberOfKeys * sizeof(ScanKeyData));
	cursor_reset(fetch->cursor);
	(void) request_filter_expires(scan);
	if (is_search && insert_batch_search(scan, &row))
		cursor_start_known(fetch->cursor, row);
}

/* A constraint's scan keeps all its conditions, because their operators must be immutable. */
static void put_conditions(StringInfo out, IndexScanDesc scan, RemoteFetch *fetch)
{
	ScanKey keys = scan->keyData;
	int count = scan->numberOfKeys;

	if (IsMVCCSnapshot(scan->xs_snapshot))
	{
		keys = palloc(count * sizeof(ScanKeyData));
		count = index_limits_portable_keys(scan->indexRelation, scan->keyData, count, keys);
	}
	fetch->lacks_keys = count < scan->numberOfKeys;
	protocol_put_string(out, index_limits_time_zone(keys, count));
	protocol_put_keys(out, scan->indexRelation, keys, count);
}

/* A recheck would evaluate the conditions, which may call functions. */
static bool is_only_scan(IndexScanDesc scan, const RemoteFetch *fetch)
{
	const PlanState *node = only_scan_find();

	return node != NULL && IsA(node, IndexScanState) &&
		   ((const IndexScanState *) node)->iss_ScanDesc == scan && !fetch->lacks_keys &&
		   scan->indexRelation->rd_rel->relam == BTREE_AM_OID;
}

static void begin_request(Request *request, IndexScanDesc scan, RemoteFetch *fetch)
{
	const StringInfoData *filter = request_find_filter(scan);

	request_begin(request, STORAGE_INDEX_SCAN, scan->heapRelation);
	protocol_put_string(&request->bytes,
						index_limits_name(scan->heapRelation, scan->indexRelation));
	put_conditions(&request->bytes, scan, fetch);
	/* The filter must not see a row that one of the missing conditions excludes. */
	request_put_filter(request, fetch->lacks_keys ? NULL : filter);
	cursor_follow_filter(fetch->cursor, fetch->lacks_keys ? NULL : scan);
}

static void start_scan(IndexScanDesc scan, RemoteFetch *fetch, ScanDirection direction)
{
	Request request;

	/* The planner looks for the ends of an index under this snapshot, and can do without them. */
	if (fetch->empty || scan->xs_snapshot->snapshot_type == SNAPSHOT_NON_VACUUMABLE)
	{
		cursor_start(fetch->cursor, NULL, NULL, direction);
		return;
	}
	begin_request(&request, scan, fetch);
	request.is_only = is_only_scan(scan, fetch);
	cursor_start(fetch->cursor, &request, scan->xs_snapshot, direction);
}

ScanStart *index_scan_describe_start(IndexScanDesc scan, ScanDirection direction)
{
	RemoteFetch *fetch = fetch_of(scan);
	ScanStart *start;

	if (fetch == NULL || fetch->empty || cursor_is_started(fetch->cursor))
		return NULL;
	start = palloc(sizeof(ScanStart));
	*start =
		(ScanStart){.cursor = fetch->cursor, .snapshot = scan->xs_snapshot, .direction = direction};
	begin_request(&start->request, scan, fetch);
	MemoryContextSwitchTo(start->request.caller);
	return start;
}

/* An index-only scan is planned only if it needs no column, as for count(*). */
static void provide_null_columns(IndexScanDesc scan)
{
	Datum values[INDEX_MAX_KEYS] = {0};
	bool nulls[INDEX_MAX_KEYS];
	MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(scan));

	memset(nulls, true, sizeof(nulls));
	scan->xs_hitupdesc = RelationGetDescr(scan->indexRelation);
	scan->xs_hitup = heap_form_tuple(scan->xs_hitupdesc, values, nulls);
	MemoryContextSwitchTo(caller);
}

static bool proxy_next(IndexScanDesc scan, ScanDirection direction)
{
	RemoteFetch *fetch = fetch_of(scan);

	if (fetch == NULL)
		return index_original_routine(scan->indexRelation)->amgettuple(scan, direction);
	if (!cursor_is_started(fetch->cursor))
		start_scan(scan, fetch, direction);
	fetch->row = cursor_next(fetch->cursor, direction, &scan->xs_recheck);
	if (fetch->row == NULL)
		return false;
	scan->xs_recheck |= fetch->lacks_keys;
	scan->xs_heaptid = fetch->row->t_self;
	if (scan->xs_want_itup && scan->xs_hitup == NULL)
		provide_null_columns(scan);
	return true;
}

/* ---- insertions ---- */

void index_init_equality_key(ScanKey key, Relation index, int column, Datum value, bool isnull)
{
	Oid type = index->rd_opcintype[column];
	Oid equality =
		get_opfamily_member(index->rd_opfamily[column], type, type, BTEqualStrategyNumber);

	ScanKeyEntryInitialize(key, isnull ? SK_ISNULL | SK_SEARCHNULL : 0, (AttrNumber) (column + 1),
						   BTEqualStrategyNumber, InvalidOid, index->rd_indcollation[column],
						   get_opcode(equality), value);
}

bool index_is_checked_at_once(Relation index)
{
	return index->rd_index->indisunique && index->rd_index->indimmediate &&
		   index->rd_index->indisvalid && index->rd_rel->relam == BTREE_AM_OID;
}

static bool can_conflict(Relation index, const bool *nulls)
{
	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index); i++)
		if (nulls[i])
			return index->rd_index->indnullsnotdistinct;
	return true;
}

/* Whether at least so many rows have the values. The branch waits for writers. */
static bool has_rows(Relation rel, Relation index, const Datum *values, const bool *nulls,
					 int count)
{
	int key_count = IndexRelationGetNumberOfKeyAttributes(index);
	ScanKeyData keys[INDEX_MAX_KEYS];
	TupleTableSlot *slot;
	SnapshotData dirty;
	IndexScanDesc scan;
	int found = 0;

	if (!can_conflict(index, nulls))
		return false;
	for (int i = 0; i < key_count; i++)
		index_init_equality_key(&keys[i], index, i, values[i], nulls[i]);
	InitDirtySnapshot(dirty);
	slot = table_slot_create(rel, NULL);
	scan = pg_index_beginscan(rel, index, &dirty, key_count);
	checking_duplicate = true;
	index_rescan(scan, keys, key_count, NULL, 0);
	while (found < count && index_getnext_slot(scan, ForwardScanDirection, slot))
		found++;
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	return found == count;
}

bool index_has_duplicate(Relation rel, Relation index, const Datum *values, const bool *nulls,
						 EntryState entry)
{
	STOP_EVENT("remote-duplicate");
	/* A stored entry is one of those that the scan finds. */
	if (entry != ENTRY_WITHHELD)
		return has_rows(rel, index, values, nulls, 2);
	if (has_rows(rel, index, values, nulls, 1))
		return true;
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to concurrent update"),
					errdetail("A row with the same key in index \"%s\" has just been changed.",
							  RelationGetRelationName(index)),
					errhint("Retry the transaction.")));
}

bool index_fetch_by_value(Relation rel, Oid index_oid, const Datum *values, const bool *nulls,
						  TupleTableSlot *row)
{
	Relation index = index_open(index_oid, AccessShareLock);
	int width = IndexRelationGetNumberOfKeyAttributes(index);
	IndexScanDesc scan = pg_index_beginscan(rel, index, SnapshotSelf, width);
	ScanKeyData keys[INDEX_MAX_KEYS];
	bool found;

	for (int i = 0; i < width; i++)
		index_init_equality_key(&keys[i], index, i, values[i], nulls[i]);
	index_rescan(scan, keys, width, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, row);
	index_endscan(scan);
	index_close(index, NoLock);
	return found;
}

void index_raise_duplicate(Relation rel, Relation index, Datum *values, bool *nulls)
{
	char *key = BuildIndexValueDescription(index, values, nulls);

	ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
					errmsg("duplicate key value violates unique constraint \"%s\"",
						   RelationGetRelationName(index)),
					key != NULL ? errdetail("Key %s already exists.", key) : 0,
					errtableconstraint(rel, RelationGetRelationName(index))));
}

static bool proxy_insert(Relation index, Datum *values, bool *nulls, ItemPointer tid, Relation rel,
						 IndexUniqueCheck check, bool unchanged, struct IndexInfo *info)
{
	bool is_speculative = false;
	EntryState entry;

	if (!row_storage_is_remote(rel))
		return index_original_routine(index)->aminsert(index, values, nulls, tid, rel, check,
													   unchanged, info);
	if (check == UNIQUE_CHECK_NO || remote_is_empty())
		return true;
	entry = check == UNIQUE_CHECK_EXISTING ? ENTRY_DOUBTFUL
										   : conflicts_take(index, tid, &is_speculative);
	if (entry == ENTRY_UNIQUE)
		return true;
	/* The executor removes a speculative row. Any other caller might keep it without its entry. */
	if (check == UNIQUE_CHECK_PARTIAL && (entry == ENTRY_DOUBTFUL || is_speculative))
		return false;
	if (index_has_duplicate(rel, index, values, nulls, entry))
		index_raise_duplicate(rel, index, values, nulls);
	return true;
}

void index_proxies_install(Relation rel)
{
	List *indexes = RelationGetIndexList(rel);
	ListCell *cell;

	foreach (cell, indexes)
	{
		Relation index = RelationIdGetRelation(lfirst_oid(cell));

		if (!RelationIsValid(index))
			continue;
		index->rd_indam->aminsert = proxy_insert;
		index->rd_indam->amrescan = proxy_rescan;
		if (index->rd_indam->amgettuple != NULL)
			index->rd_indam->amgettuple = proxy_next;
		RelationClose(index);
	}
	list_free(indexes);
}

/* ---- the table's side of an index scan ---- */

static IndexFetchTableData *fetch_begin(Relation rel)
{
	RemoteFetch *fetch = palloc0(sizeof(RemoteFetch));

	index_proxies_install(rel);
	fetch->heap.xs_base.rel = rel;
	fetch->heap.xs_cbuf = REMOTE_FETCH_BUFFER;
	fetch->cursor = cursor_create(rel);
	fetch->empty = remote_is_empty();
	return &fetch->heap.xs_base;
}

static void fetch_reset(IndexFetchTableData *base)
{
	((RemoteFetch *) base)->row = NULL;
}

static void fetch_end(IndexFetchTableData *base)
{
	cursor_destroy(((RemoteFetch *) base)->cursor);
	pfree(base);
}

static bool fetch_tuple(IndexFetchTableData *base, ItemPointer tid, Snapshot snapshot,
						TupleTableSlot *slot, bool *call_again, bool *all_dead)
{
	const RemoteFetch *fetch = (RemoteFetch *) base;

	*call_again = false;
	if (all_dead != NULL)
		*all_dead = false;
	/* The branch has already waited for the row's writers. */
	if (snapshot->snapshot_type == SNAPSHOT_DIRTY)
	{
		snapshot->xmin = InvalidTransactionId;
		snapshot->xmax = InvalidTransactionId;
		snapshot->speculativeToken = 0;
	}
	if (fetch->row != NULL)
	{
		remote_store_row(fetch->row, slot);
		return true;
	}
	/* Without an index scan, this is the recheck of a deferred constraint. */
	if (!fetch_row(base->rel, STORAGE_FETCH_CHAIN, tid, snapshot, slot))
		return false;
	*tid = slot->tts_tid;
	index_proxies_install(base->rel);
	return true;
}

void index_scan_install(TableAmRoutine *routine)
{
	routine->index_fetch_begin = fetch_begin;
	routine->index_fetch_reset = fetch_reset;
	routine->index_fetch_end = fetch_end;
	routine->index_fetch_tuple = fetch_tuple;
}
