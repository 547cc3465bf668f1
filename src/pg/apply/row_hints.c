/*
 * row_hints.c: suggests where a row of a table without a key may be, to avoid a scan for each row.
 *
 * The origin may have found its rows through any index, and has them in another physical order. A
 * search tries the page of the previous row, and then the table's B-trees. Once the searches have
 * cost as much as several scans, one more scan builds a map from hashes of rows to their positions.
 *
 * Invariants:
 * 1. The caller tests every suggested row, and scans if none passes. A hint may therefore be
 *    outdated or missing, and nothing here waits for a transaction.
 * 2. A map is not maintained. It is replaced when searches have become expensive again.
 * 3. A map is no larger than shared_buffers. It then covers the rows from the previous match on.
 */
#include "row_hints.h"

#include "state/applier/index_aside.h"

#include "access/detoast.h"
#include "access/heapam.h"
#include "access/relation.h"
#include "access/transam.h"
#include "catalog/pg_am_d.h"
#include "common/hashfn.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define SMALL_TABLE_PAGES 2	   /* these are simply scanned */
#define PAGES_PER_SEARCH 16	   /* what a search may read without counting as expensive */
#define SCANS_PER_MAP 8		   /* roughly the cost of building a map */
#define FIRST_INDEX_ENTRIES 8  /* read from each index in the first round */
#define INDEX_ENTRIES_GROWTH 8 /* from one round to the next */
#define HASHED_BYTES_MAX 8192  /* of a longer value, only the length is hashed */

/* The map is sorted by hash. Among equal hashes, the rows that are known to be gone come first. */
typedef struct MappedRow
{
	uint32 hash;
	ItemPointerData tid;
	bool is_gone;
} MappedRow;

typedef struct RowHints
{
	BlockNumber pages;	 /* of the table, when a search last asked */
	bool has_found;		 /* the table's `near` is the page of an earlier row */
	bool indexes_failed; /* none of them was selective enough */
	int64 search_start;	 /* pages_read() when the present search began */
	int64 wasted_pages;	 /* by the searches since the map was built */
	MappedRow *map;		 /* or NULL */
	Size mapped_rows;
} RowHints;

typedef struct Search
{
	ApplyTable *table;
	const WireValue *image;
	RowTest accepts;
	void *arg;
} Search;

static int64 pages_read(void)
{
	return pgBufferUsage.shared_blks_hit + pgBufferUsage.shared_blks_read;
}

static TableScanDesc begin_scan(ApplyTable *table, BlockNumber pages)
{
	TableScanDesc scan = table_beginscan_strat(table->rel, &table->dirty, 0, NULL, true, false);

	heap_setscanlimits(scan, table->near, pages);
	return scan;
}

static bool find_nearby(const Search *search)
{
	TableScanDesc scan = begin_scan(search->table, SMALL_TABLE_PAGES);
	bool found = false;

	while (!found && table_scan_getnextslot(scan, ForwardScanDirection, search->table->found))
		found = search->accepts(search->arg);
	table_endscan(scan);
	return found;
}

/* ---- indexes ---- */

/* Fill the keys for the leading columns that need no user-defined code, and return their number. */
static int make_keys(const Search *search, Relation index, ScanKey keys)
{
	ApplyTable *table = search->table;
	int count = 0;

	for (; count < IndexRelationGetNumberOfKeyAttributes(index); count++)
	{
		Oid family = index->rd_opfamily[count];
		Oid type = index->rd_opcintype[count];
		uint64 c = 0;
		const WireValue *value;

		while (c < table->n_columns &&
			   table->columns[c].column.attnum != index->rd_index->indkey.values[count])
			c++;
		if (c == table->n_columns || family >= FirstNormalObjectId)
			break;
		value = &search->image[c];
		if (value->form == VALUE_NULL)
			ScanKeyEntryInitialize(&keys[count], SK_ISNULL | SK_SEARCHNULL, count + 1,
								   InvalidStrategy, InvalidOid, InvalidOid, InvalidOid, (Datum) 0);
		else if (value->form == VALUE_RAW)
			ScanKeyEntryInitialize(
				&keys[count], 0, count + 1, BTEqualStrategyNumber, InvalidOid,
				index->rd_indcollation[count],
				get_opcode(get_opfamily_member(family, type, type, BTEqualStrategyNumber)),
				value_decode(&table->columns[c].column.type, VALUE_RAW, value->data, value->len));
		else
			break;
	}
	return count;
}

static bool next_entry(const ApplyTable *table, IndexScanDesc scan)
{
	bool found;

	apply_index_use(INDEX_USE_SEARCH, table->rel, scan->indexRelation);
	found = index_getnext_tid(scan, ForwardScanDirection) != NULL;
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
	return found;
}

/* Sets *has_more if the index has more matching entries than `limit`. */
static bool find_in_index(const Search *search, Relation index, int64 limit, bool *has_more)
{
	ApplyTable *table = search->table;
	ScanKeyData keys[INDEX_MAX_KEYS];
	int count = make_keys(search, index, keys);
	IndexScanDesc scan;
	bool found = false;

	if (count == 0)
		return false;
	scan = pg_index_beginscan(table->rel, index, &table->dirty, count);
	index_rescan(scan, keys, count, NULL, 0);
	for (; !found && limit > 0 && next_entry(table, scan); limit--)
		while (!found && index_fetch_heap(scan, table->found))
		{
			found = search->accepts(search->arg);
			if (!scan->xs_heap_continue)
				break;
		}
	index_endscan(scan);
	*has_more |= limit == 0;
	return found;
}

static bool try_index(const Search *search, Oid oid, int64 limit, bool *has_more)
{
	Relation index;
	bool found = false;

	if (!ConditionalLockRelationOid(oid, AccessShareLock))
		return false;
	index = try_relation_open(oid, NoLock);
	if (index != NULL)
	{
		found = index->rd_rel->relam == BTREE_AM_OID && index->rd_index->indisvalid &&
				!index_is_set_aside(index) && find_in_index(search, index, limit, has_more);
		relation_close(index, NoLock);
	}
	UnlockRelationOid(oid, AccessShareLock);
	return found;
}

/* Read more of each index in each round, so that the most selective one bounds the cost. */
static bool find_in_indexes(const Search *search, RowHints *hints)
{
	List *indexes = RelationGetIndexList(search->table->rel);
	bool has_more = true;
	ListCell *cell;

	for (int64 limit = FIRST_INDEX_ENTRIES; has_more; limit *= INDEX_ENTRIES_GROWTH)
	{
		has_more = false;
		foreach (cell, indexes)
			if (try_index(search, lfirst_oid(cell), limit, &has_more))
				return true;
		if (has_more && limit >= hints->pages)
		{
			hints->indexes_failed = true;
			break;
		}
	}
	return false;
}

/* ---- the map ---- */

static uint32 add_to_hash(uint32 hash, const char *data, Size len)
{
	return hash_combine(hash, len > HASHED_BYTES_MAX
								  ? hash_bytes_uint32(len)
								  : hash_bytes((const unsigned char *) data, (int) len));
}

/* An image from an older release may have other forms, and is then not found in the map. */
static uint32 hash_image(const ApplyTable *table, const WireValue *image)
{
	uint32 hash = 0;

	for (uint64 c = 0; c < table->n_columns; c++)
		hash = add_to_hash(hash, image[c].data, image[c].form == VALUE_NULL ? 0 : image[c].len);
	return hash;
}

static uint32 hash_found_row(ApplyTable *table)
{
	uint32 hash = 0;

	slot_getallattrs(table->found);
	for (uint64 c = 0; c < table->n_columns; c++)
	{
		Column *column = &table->columns[c].column;
		Datum value = table->found->tts_values[column->attnum - 1];
		char scratch[sizeof(Datum)];
		const char *data = NULL;
		Size len = 0;

		if (!table->found->tts_isnull[column->attnum - 1])
		{
			if (column->type.len == -1 && column->type.binary_form == VALUE_RAW)
				len = toast_raw_datum_size(value) - VARHDRSZ;
			if (len <= HASHED_BYTES_MAX)
				(void) value_encode_binary(&column->type, value, VALUE_FOR_PEER, scratch, &data,
										   &len);
		}
		hash = add_to_hash(hash, data, len);
	}
	return hash;
}

#define ST_SORT sort_map
#define ST_ELEMENT_TYPE MappedRow
#define ST_COMPARE(a, b) (((a)->hash > (b)->hash) - ((a)->hash < (b)->hash))
#define ST_CHECK_FOR_INTERRUPTS
#define ST_SCOPE static
#define ST_DEFINE
#include "lib/sort_template.h"

static void build_map(ApplyTable *table, RowHints *hints)
{
	/* The pages of this allocation that stay unused take no memory. */
	Size capacity = Min((Size) hints->pages * MaxHeapTuplesPerPage,
						(Size) NBuffers * BLCKSZ / sizeof(MappedRow));
	MemoryContext work =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb row hash", ALLOCSET_DEFAULT_SIZES);
	TableScanDesc scan = begin_scan(table, InvalidBlockNumber);

	if (hints->map != NULL)
		pfree(hints->map);
	hints->map = MemoryContextAllocExtended(table->cx, capacity * sizeof(MappedRow),
											MCXT_ALLOC_HUGE | MCXT_ALLOC_NO_OOM);
	hints->mapped_rows = 0;
	hints->wasted_pages = 0;
	while (hints->map != NULL && hints->mapped_rows < capacity &&
		   table_scan_getnextslot(scan, ForwardScanDirection, table->found))
	{
		MemoryContext caller = MemoryContextSwitchTo(work);

		hints->map[hints->mapped_rows++] =
			(MappedRow){.hash = hash_found_row(table), .tid = table->found->tts_tid};
		MemoryContextSwitchTo(caller);
		MemoryContextReset(work);
	}
	table_endscan(scan);
	MemoryContextDelete(work);
	sort_map(hints->map, hints->mapped_rows);
}

/* The position of the first row with this hash that is not known to be gone, if there is one. */
static Size seek_in_map(const RowHints *hints, uint32 hash)
{
	Size low = 0;
	Size high = hints->mapped_rows;

	while (low < high)
	{
		Size middle = low + (high - low) / 2;
		const MappedRow *row = &hints->map[middle];

		if (row->hash < hash || (row->hash == hash && row->is_gone))
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

static bool find_in_map(const Search *search, RowHints *hints)
{
	ApplyTable *table = search->table;
	uint32 hash = hash_image(table, search->image);
	Size first = seek_in_map(hints, hash);

	for (Size i = first; i < hints->mapped_rows && hints->map[i].hash == hash; i++)
		if (!GetHeapamTableAmRoutine()->tuple_fetch_row_version(table->rel, &hints->map[i].tid,
																&table->dirty, table->found))
		{
			hints->map[i].tid = hints->map[first].tid;
			hints->map[first++].is_gone = true;
		}
		else if (search->accepts(search->arg))
			return true;
	return false;
}

/* ---- searches ---- */

static bool find_with_hints(const Search *search, RowHints *hints)
{
	if (hints->map != NULL && find_in_map(search, hints))
		return true;
	/* The caller's unique index is better than these, unless its columns are null. */
	if (search->table->scan != NULL)
		return false;
	return (hints->has_found && find_nearby(search)) ||
		   (!hints->indexes_failed && find_in_indexes(search, hints));
}

bool row_hints_find(ApplyTable *table, const WireValue *image, RowTest accepts, void *arg)
{
	RowHints *hints = table->hints;

	if (hints == NULL)
		hints = table->hints = MemoryContextAllocZero(table->cx, sizeof(RowHints));
	if (hints->pages <= SMALL_TABLE_PAGES || hints->wasted_pages > hints->pages)
		hints->pages = RelationGetNumberOfBlocks(table->rel);
	if (hints->pages > SMALL_TABLE_PAGES &&
		hints->wasted_pages > (int64) hints->pages * SCANS_PER_MAP)
		build_map(table, hints);
	hints->search_start = pages_read();
	return hints->pages > SMALL_TABLE_PAGES &&
		   find_with_hints(&(Search){table, image, accepts, arg}, hints);
}

void row_hints_note_found(ApplyTable *table, BlockNumber block)
{
	RowHints *hints = table->hints;

	table->near = block;
	hints->has_found = true;
	hints->wasted_pages += Max(pages_read() - hints->search_start - PAGES_PER_SEARCH, 0);
}
