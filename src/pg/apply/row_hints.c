/*
 * row_hints.c: suggests where a row of a table without a key may be, to avoid a scan for each row.
 *
 * The origin may have found its rows through any index, and has them in another physical order. A
 * search tries the page of the previous row, and then the table's indexes. Once the searches have
 * cost as much as several scans, one more scan builds a map from hashes of rows to their positions.
 *
 * Invariants:
 * 1. The caller tests every suggested row, and scans if none passes. A hint may therefore be
 *    outdated or missing, and nothing here waits for a transaction.
 * 2. A map gets only the rows that this process adds. It is replaced when searches have become
 *    expensive again.
 * 3. A map is no larger than shared_buffers. It then covers the rows from the previous match on.
 */
#include "row_hints.h"

#include "state/applier/index_aside.h"

#include "access/hash.h"
#include "access/heapam.h"
#include "access/nbtree.h"
#include "access/relation.h"
#include "catalog/pg_am_d.h"
#include "catalog/pg_language_d.h"
#include "catalog/pg_proc.h"
#include "common/hashfn.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define SMALL_TABLE_PAGES 2	   /* these are simply scanned */
#define PAGES_PER_SEARCH 16	   /* what a search may read without counting as expensive */
#define SCANS_PER_MAP 8		   /* roughly the cost of building a map */
#define FIRST_INDEX_ENTRIES 8  /* read from each index in the first round */
#define INDEX_ENTRIES_GROWTH 8 /* from one round to the next */
#define ROWS_PER_BUCKET 4	   /* in a full map */

/* A member of a bucket's chain. Rows are numbered from 1, so 0 ends a chain. */
typedef struct MappedRow
{
	uint32 hash;
	uint32 next;
	ItemPointerData tid;
} MappedRow;

typedef struct RowMap
{
	uint32 count;
	uint32 capacity;
	uint32 *buckets;
	MappedRow rows[FLEXIBLE_ARRAY_MEMBER];
} RowMap;

typedef struct RowHints
{
	BlockNumber pages; /* of the table, when a search last asked */
	BlockNumber toast_pages;
	MemoryContext work;	 /* for hashing one row */
	bool has_found;		 /* the table's `near` is the page of an earlier row */
	bool indexes_failed; /* none of them was selective enough */
	int64 search_start;	 /* pages_read() when the present search began */
	int64 wasted_pages;	 /* by the searches since the map was built */
	RowMap *map;		 /* or NULL */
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

/* A function in another language may need the origin's search path. */
static bool is_compiled(Oid function)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Oid language;

	if (row == NULL)
		return false;
	language = ((Form_pg_proc) GETSTRUCT(row))->prolang;
	ReleaseSysCache(row);
	return language == INTERNALlanguageId || language == ClanguageId;
}

/* Fill the keys for as many leading columns as possible, and return their number. */
static int make_keys(const Search *search, Relation index, ScanKey keys)
{
	ApplyTable *table = search->table;
	bool is_btree = index->rd_rel->relam == BTREE_AM_OID;
	StrategyNumber equal = is_btree ? BTEqualStrategyNumber : HTEqualStrategyNumber;
	int count = 0;

	if (!is_btree && index->rd_rel->relam != HASH_AM_OID)
		return 0;
	for (; count < IndexRelationGetNumberOfKeyAttributes(index); count++)
	{
		Oid type = index->rd_opcintype[count];
		Oid equality =
			get_opcode(get_opfamily_member(index->rd_opfamily[count], type, type, equal));
		uint64 c = 0;
		const WireValue *value;

		while (c < table->n_columns &&
			   table->columns[c].column.attnum != index->rd_index->indkey.values[count])
			c++;
		if (c == table->n_columns || !is_compiled(equality) ||
			!is_compiled(
				index_getprocid(index, count + 1, is_btree ? BTORDER_PROC : HASHSTANDARD_PROC)))
			break;
		value = &search->image[c];
		if (value->form == VALUE_NULL && is_btree)
			ScanKeyEntryInitialize(&keys[count], SK_ISNULL | SK_SEARCHNULL, count + 1,
								   InvalidStrategy, InvalidOid, InvalidOid, InvalidOid, (Datum) 0);
		else if (value->form == VALUE_RAW || (value->form == VALUE_PARTS && type == ANYENUMOID))
			ScanKeyEntryInitialize(
				&keys[count], 0, count + 1, equal, InvalidOid, index->rd_indcollation[count],
				equality,
				value_decode(&table->columns[c].column.type, value->form, value->data, value->len));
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
		found = index->rd_index->indisvalid && !index_is_set_aside(index) &&
				find_in_index(search, index, limit, has_more);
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
	return hash_combine(hash, hash_bytes((const unsigned char *) data, (int) len));
}

/* An image from an older release may have other forms, and is then not found in the map. */
static uint32 hash_image(const ApplyTable *table, const WireValue *image)
{
	uint32 hash = 0;

	for (uint64 c = 0; c < table->n_columns; c++)
		hash = add_to_hash(hash, image[c].data, image[c].form == VALUE_NULL ? 0 : image[c].len);
	return hash;
}

static uint32 hash_row(ApplyTable *table, TupleTableSlot *row)
{
	uint32 hash = 0;

	slot_getallattrs(row);
	for (uint64 c = 0; c < table->n_columns; c++)
	{
		Column *column = &table->columns[c].column;
		char scratch[sizeof(Datum)];
		const char *data = NULL;
		Size len = 0;

		if (!row->tts_isnull[column->attnum - 1])
			(void) value_encode_binary(&column->type, row->tts_values[column->attnum - 1],
									   VALUE_FOR_PEER, scratch, &data, &len);
		hash = add_to_hash(hash, data, len);
	}
	return hash;
}

static uint32 *bucket_of(const RowMap *map, uint32 hash)
{
	return &map->buckets[hash % (map->capacity / ROWS_PER_BUCKET)];
}

/* Returns false if the map is full. */
static bool add_to_map(ApplyTable *table, RowMap *map, TupleTableSlot *row)
{
	MemoryContext caller;
	uint32 hash;

	if (map->count + 1 == map->capacity)
		return false;
	caller = MemoryContextSwitchTo(table->hints->work);
	hash = hash_row(table, row);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(table->hints->work);
	map->rows[++map->count] = (MappedRow){hash, *bucket_of(map, hash), row->tts_tid};
	*bucket_of(map, hash) = map->count;
	return true;
}

/* Returns NULL without memory. The part of the allocation that stays unused takes none. */
static RowMap *create_map(const ApplyTable *table, BlockNumber pages)
{
	/* Each row that is updated needs a second entry. */
	Size wanted = 2 * (Size) pages * MaxHeapTuplesPerPage;
	uint32 capacity = Min(Min(wanted, (Size) NBuffers * BLCKSZ / sizeof(MappedRow)), PG_INT32_MAX);
	Size bucket_bytes = capacity / ROWS_PER_BUCKET * sizeof(uint32);
	RowMap *map = MemoryContextAllocExtended(
		table->cx, sizeof(RowMap) + capacity * sizeof(MappedRow) + bucket_bytes,
		MCXT_ALLOC_HUGE | MCXT_ALLOC_NO_OOM);

	if (map != NULL)
		*map = (RowMap){.capacity = capacity,
						.buckets = memset(&map->rows[capacity], 0, bucket_bytes)};
	return map;
}

static void build_map(ApplyTable *table, RowHints *hints)
{
	TableScanDesc scan = begin_scan(table, InvalidBlockNumber);

	if (hints->map != NULL)
		pfree(hints->map);
	else if (hints->work == NULL)
		hints->work = AllocSetContextCreate(table->cx, "nodedb row hash", ALLOCSET_DEFAULT_SIZES);
	hints->map = create_map(table, hints->pages);
	hints->wasted_pages = 0;
	while (hints->map != NULL && table_scan_getnextslot(scan, ForwardScanDirection, table->found) &&
		   add_to_map(table, hints->map, table->found))
		CHECK_FOR_INTERRUPTS();
	table_endscan(scan);
}

/* This unlinks the rows that are gone, or each search among equal rows would pass them again. */
static bool find_in_map(const Search *search, RowMap *map)
{
	ApplyTable *table = search->table;
	uint32 hash = hash_image(table, search->image);

	for (uint32 *link = bucket_of(map, hash); *link != 0;)
	{
		MappedRow *row = &map->rows[*link];

		if (row->hash == hash && !GetHeapamTableAmRoutine()->tuple_fetch_row_version(
									 table->rel, &row->tid, &table->dirty, table->found))
			*link = row->next;
		else if (row->hash == hash && search->accepts(search->arg))
			return true;
		else
			link = &row->next;
	}
	return false;
}

/* Hashing reads all long values, which a search may never need. */
static bool is_map_worthwhile(const ApplyTable *table, RowHints *hints)
{
	Oid toast = table->rel->rd_rel->reltoastrelid;
	int64 cost = (int64) hints->pages * SCANS_PER_MAP;

	if (hints->wasted_pages > cost + hints->toast_pages && OidIsValid(toast))
	{
		Relation rel = relation_open(toast, AccessShareLock);

		hints->toast_pages = RelationGetNumberOfBlocks(rel);
		relation_close(rel, AccessShareLock);
	}
	return hints->wasted_pages > cost + hints->toast_pages;
}

/* ---- searches ---- */

/* Whether the caller's own search, by a unique index, meets only one row. */
static bool has_unique_key(const Search *search)
{
	const ApplyTable *table = search->table;

	for (int i = 0; table->scan != NULL && i < table->n_keys; i++)
		if (search->image[table->key_columns[i]].form == VALUE_NULL)
			return false;
	return table->scan != NULL;
}

static bool find_with_hints(const Search *search, RowHints *hints)
{
	if (hints->map != NULL && find_in_map(search, hints->map))
		return true;
	if (has_unique_key(search))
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
	if (hints->pages > SMALL_TABLE_PAGES && is_map_worthwhile(table, hints))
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

void row_hints_note_stored(ApplyTable *table, TupleTableSlot *row)
{
	if (table->hints != NULL && table->hints->map != NULL)
		(void) add_to_map(table, table->hints->map, row);
}
