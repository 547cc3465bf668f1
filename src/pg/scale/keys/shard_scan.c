/*
 * shard_scan.c: searches the index of one local shard for many values (search.h).
 *
 * The index is scanned under SnapshotAny, and each version is then tested against an MVCC snapshot.
 * An MVCC scan would count as a read of a SERIALIZABLE transaction, and a dirty one can miss a row that
 * is updated concurrently.
 */
#include "search.h"

#include "scale/remote/index_limits.h"
#include "scale/remote/storage_internal.h"

#include "access/nbtree.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define MERGED_VALUES_MIN 8
#define FUTILE_SEEKS_MAX 8 /* in a row, after which the remaining values are looked up one by one */

typedef struct ShardScan
{
	SoughtValues *sought;
	Relation index;
	IndexScanDesc scan;
	Snapshot snapshot;
	TupleTableSlot *row; /* NULL until an entry is found */
	int position;
	StringInfo pairs;
} ShardScan;

void shard_scan_put_pair(StringInfo pairs, uint32 value, int position)
{
	pq_sendint32(pairs, value);
	pq_sendint32(pairs, position);
}

bool shard_scan_is_too_new(Oid relid, Snapshot snapshot)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	TransactionId writer;

	if (!HeapTupleIsValid(row))
		return true;
	writer = HeapTupleHeaderGetXmin(row->t_data);
	ReleaseSysCache(row);
	return XidInMVCCSnapshot(writer, snapshot);
}

/* ---- the values ---- */

static int compare_values(Relation index, Datum a, Datum b)
{
	return DatumGetInt32(FunctionCall2Coll(index_getprocinfo(index, 1, BTORDER_PROC),
										   index->rd_indcollation[0], a, b));
}

static int compare_numbers(const void *a, const void *b, void *arg)
{
	const ShardScan *s = arg;

	return compare_values(s->index, s->sought->values[*(const int *) a],
						  s->sought->values[*(const int *) b]);
}

void shard_scan_decode(SoughtValues *sought, Relation index)
{
	int width = IndexRelationGetNumberOfKeyAttributes(index);
	TupleDesc columns = CreateTemplateTupleDesc(width);
	RowCodec codec;

	for (int i = 0; i < width; i++)
		TupleDescInitEntry(columns, (AttrNumber) (i + 1), NULL, index_limits_column_type(index, i),
						   -1, 0);
	codec = row_codec_begin_format(row_codec_describe(columns, CurrentMemoryContext), columns);
	sought->values = palloc(sizeof(Datum) * width * sought->count);
	sought->nulls = palloc(sizeof(bool) * width * sought->count);
	for (int at = 0; at < width * sought->count; at += width)
		row_codec_get(&codec, &sought->bytes, &sought->values[at], &sought->nulls[at]);
	row_codec_end(&codec);
	sought->keys = palloc(sizeof(ScanKeyData) * width);
	for (int i = 0; i < width; i++)
		index_init_equality_key(&sought->keys[i], index, i, (Datum) 0, false);
	/* An index on type name stores another type. */
	if (width > 1 || sought->count < MERGED_VALUES_MIN || index->rd_index->indnullsnotdistinct ||
		TupleDescAttr(columns, 0)->attlen != TupleDescAttr(RelationGetDescr(index), 0)->attlen)
		return;
	sought->order = palloc(sizeof(int) * sought->count);
	for (int i = 0; i < sought->count; i++)
		sought->order[i] = i;
	qsort_arg(sought->order, sought->count, sizeof(int), compare_numbers,
			  &(ShardScan){sought, index});
}

/* ---- scanning ---- */

static bool entry_has_visible_row(ShardScan *s)
{
	if (s->row == NULL)
		s->row = table_slot_create(s->scan->heapRelation, NULL);
	while (index_fetch_heap(s->scan, s->row))
	{
		if (table_tuple_satisfies_snapshot(s->scan->heapRelation, s->row, s->snapshot))
			return true;
		if (!s->scan->xs_heap_continue)
			break;
	}
	return false;
}

static Datum sorted_value(const ShardScan *s, int rank)
{
	return s->sought->values[s->sought->order[rank]];
}

static int first_rank_from(const ShardScan *s, int low, Datum value)
{
	for (int high = s->sought->count; low < high;)
	{
		int middle = low + (high - low) / 2;

		if (compare_values(s->index, sorted_value(s, middle), value) < 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

/* Reads entries until one is not sought. Returns the rank of the first value after that entry. */
static int merge_adjacent_entries(ShardScan *s, int rank)
{
	bool descends = (s->index->rd_indoption[0] & INDOPTION_DESC) != 0;

	while (index_getnext_tid(s->scan, descends ? BackwardScanDirection : ForwardScanDirection))
	{
		bool isnull;
		Datum stored = index_getattr(s->scan->xs_itup, 1, s->scan->xs_itupdesc, &isnull);
		int end;

		CHECK_FOR_INTERRUPTS();
		end = rank = first_rank_from(s, rank, stored);
		while (end < s->sought->count &&
			   compare_values(s->index, sorted_value(s, end), stored) == 0)
			end++;
		if (end == rank)
			return rank;
		if (entry_has_visible_row(s))
			for (int i = rank; i < end; i++)
				shard_scan_put_pair(s->pairs, s->sought->order[i], s->position);
	}
	return s->sought->count;
}

/* A run of serial numbers takes one descent for each shard. Returns how many values are done. */
static int merge_values(ShardScan *s)
{
	Oid type = s->index->rd_opcintype[0];
	Oid at_least =
		get_opfamily_member(s->index->rd_opfamily[0], type, type, BTGreaterEqualStrategyNumber);
	ScanKeyData key;
	int rank = 0;

	if (!OidIsValid(at_least))
		return 0;
	ScanKeyEntryInitialize(&key, 0, 1, BTGreaterEqualStrategyNumber, InvalidOid,
						   s->index->rd_indcollation[0], get_opcode(at_least), (Datum) 0);
	s->scan->xs_want_itup = true;
	for (int futile = 0; rank < s->sought->count && futile < FUTILE_SEEKS_MAX;)
	{
		int first = rank;

		key.sk_argument = sorted_value(s, rank);
		index_rescan(s->scan, &key, 1, NULL, 0);
		rank = merge_adjacent_entries(s, rank);
		futile = rank - first > 2 ? 0 : futile + 1;
	}
	return rank;
}

static void look_up_value(ShardScan *s, int number)
{
	int width = s->scan->numberOfKeys;
	ScanKey keys = s->sought->keys;

	CHECK_FOR_INTERRUPTS();
	for (int i = 0; i < width; i++)
	{
		keys[i].sk_argument = s->sought->values[number * width + i];
		keys[i].sk_flags = s->sought->nulls[number * width + i] ? SK_ISNULL | SK_SEARCHNULL : 0;
	}
	index_rescan(s->scan, keys, width, NULL, 0);
	while (index_getnext_tid(s->scan, ForwardScanDirection) != NULL)
		if (entry_has_visible_row(s))
		{
			shard_scan_put_pair(s->pairs, number, s->position);
			if (s->index->rd_index->indisunique)
				return;
		}
}

void shard_scan(SoughtValues *sought, Relation shard, Relation index, Snapshot snapshot,
				int position, StringInfo pairs)
{
	ShardScan s = {.sought = sought, .index = index, .position = position, .pairs = pairs};

	/* A snapshot from before the index became unique can show duplicates. */
	if (snapshot != NULL &&
		(XidInMVCCSnapshot(HeapTupleHeaderGetXmin(index->rd_indextuple->t_data), snapshot) ||
		 shard_scan_is_too_new(RelationGetRelid(shard), snapshot) ||
		 shard_scan_is_too_new(RelationGetRelid(index), snapshot)))
	{
		shard_scan_put_pair(pairs, KEY_SEARCH_SKIPPED, position);
		return;
	}
	if (sought->values == NULL)
		shard_scan_decode(sought, index);
	PushCopiedSnapshot(snapshot != NULL ? snapshot : GetLatestSnapshot());
	s.snapshot = GetActiveSnapshot();
	if (snapshot == NULL)
		s.snapshot->curcid = InvalidCommandId; /* shows the changes of the running command too */
	/* This tells read_before_index_scan() that an upsert need not wait for the shard's group. */
	HOLD_INTERRUPTS();
	s.scan =
		pg_index_beginscan(shard, index, SnapshotAny, IndexRelationGetNumberOfKeyAttributes(index));
	RESUME_INTERRUPTS();
	for (int i = sought->order != NULL ? merge_values(&s) : 0; i < sought->count; i++)
		look_up_value(&s, sought->order != NULL ? sought->order[i] : i);
	index_endscan(s.scan);
	if (s.row != NULL)
		ExecDropSingleTupleTableSlot(s.row);
	PopActiveSnapshot();
}
