/*
 * table_search.c: answers the scans of an index that is set aside from its table (table_search.h).
 *
 * The coordinator has planned the scan without knowing that the index is set aside here. A *search*
 * takes the place of the index access method, so it serves every kind of scan. Each rescan reads the
 * whole table, and sorts the entries that the index would have returned.
 *
 * Invariants:
 * 1. A search never reads the index.
 * 2. It may return rows that fail a condition, so it always asks for a recheck.
 */
#include "table_search.h"

#include "request.h"

#include "state/applier/index_aside.h"
#include "state/applier/index_notes.h"
#include "scale/remote/index_limits.h"
#include "util/rights.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/relscan.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/tidbitmap.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/tuplesort.h"
#include "utils/typcache.h"

/* The coordinator may repeat a request once before it turns to another replica. */
#define DECLINES_MAX 2

typedef struct TableSearch
{
	Relation index;
	RelationData stand_in; /* the scan's copy of the index, with the next field as its routine */
	IndexAmRoutine routine;
	MemoryContext context; /* of the following fields, which a rescan resets */
	MemoryContext row_context;
	List *conditions; /* ScanKey: those that the search evaluates */
	Tuplesortstate *sort;
	TupleTableSlot *entry; /* the index's columns, the distances of ORDER BY, the row's address */
} TableSearch;

/* ---- reading the table ---- */

typedef struct SortKeys
{
	int count;
	AttrNumber *columns;
	Oid *operators;
	Oid *collations;
	bool *nulls_first;
} SortKeys;

static void add_sort_key(SortKeys *keys, int column, Oid less, Oid collation, bool nulls_first)
{
	keys->columns[keys->count] = (AttrNumber) (column + 1);
	keys->operators[keys->count] = less;
	keys->collations[keys->count] = collation;
	keys->nulls_first[keys->count++] = nulls_first;
}

static void begin_sort(IndexScanDesc scan, TableSearch *search)
{
	Relation index = search->index;
	int columns = IndexRelationGetNumberOfAttributes(index);
	int width = columns + scan->numberOfOrderBys + 1;
	TupleDesc desc = CreateTemplateTupleDesc(width);
	SortKeys keys = {0, palloc(width * sizeof(AttrNumber)), palloc(width * sizeof(Oid)),
					 palloc(width * sizeof(Oid)), palloc(width * sizeof(bool))};

	scan->xs_hitupdesc = CreateTemplateTupleDesc(columns);
	for (int i = 0; i < columns; i++)
	{
		AttrNumber number = (AttrNumber) (i + 1);

		TupleDescInitEntry(desc, number, NULL, index_limits_column_type(index, i), -1, 0);
		TupleDescCopyEntry(scan->xs_hitupdesc, number, desc, number);
	}
	for (int i = 0; i < scan->numberOfOrderBys; i++)
	{
		const ScanKeyData *order = &scan->orderByData[i];
		Oid type = get_func_rettype(order->sk_func.fn_oid);

		TupleDescInitEntry(desc, (AttrNumber) (columns + i + 1), NULL, type, -1, 0);
		add_sort_key(&keys, columns + i, lookup_type_cache(type, TYPECACHE_LT_OPR)->lt_opr,
					 order->sk_collation, false);
	}
	for (int i = 0; search->routine.amcanorder && i < IndexRelationGetNumberOfKeyAttributes(index);
		 i++)
	{
		Oid type = index->rd_opcintype[i];
		bool descends = (index->rd_indoption[i] & INDOPTION_DESC) != 0;

		add_sort_key(&keys, i,
					 get_opfamily_member(index->rd_opfamily[i], type, type,
										 descends ? BTGreaterStrategyNumber : BTLessStrategyNumber),
					 index->rd_indcollation[i],
					 (index->rd_indoption[i] & INDOPTION_NULLS_FIRST) != 0);
	}
	TupleDescInitEntry(desc, (AttrNumber) width, NULL, TIDOID, -1, 0);
	add_sort_key(&keys, width - 1, TIDLessOperator, InvalidOid, false);
	search->entry = MakeSingleTupleTableSlot(desc, &TTSOpsMinimalTuple);
	search->sort =
		tuplesort_begin_heap(desc, keys.count, keys.columns, keys.operators, keys.collations,
							 keys.nulls_first, work_mem, NULL, TUPLESORT_RANDOMACCESS);
}

/* The others are left to the recheck, which has the session's settings. */
static List *simple_conditions(IndexScanDesc scan)
{
	List *simple = NIL;

	for (ScanKey key = scan->keyData; key < scan->keyData + scan->numberOfKeys; key++)
		if (key->sk_flags == 0 && key->sk_func.fn_strict &&
			func_volatile(key->sk_func.fn_oid) == PROVOLATILE_IMMUTABLE)
			simple = lappend(simple, key);
	return simple;
}

static Datum call_operator(ScanKey key, const Datum *values, const bool *nulls, bool *is_null)
{
	*is_null = nulls[key->sk_attno - 1] || (key->sk_flags & SK_ISNULL) != 0;
	return *is_null ? BoolGetDatum(false)
					: FunctionCall2Coll(&key->sk_func, key->sk_collation, values[key->sk_attno - 1],
										key->sk_argument);
}

static void add_entry(IndexScanDesc scan, ItemPointer tid, const Datum *values, const bool *nulls)
{
	TableSearch *search = scan->opaque;
	TupleTableSlot *entry = ExecClearTuple(search->entry);
	int at = IndexRelationGetNumberOfAttributes(search->index);

	memcpy(entry->tts_values, values, at * sizeof(Datum));
	memcpy(entry->tts_isnull, nulls, at * sizeof(bool));
	for (int i = 0; i < scan->numberOfOrderBys; i++, at++)
		entry->tts_values[at] =
			call_operator(&scan->orderByData[i], values, nulls, &entry->tts_isnull[at]);
	entry->tts_values[at] = PointerGetDatum(tid);
	entry->tts_isnull[at] = false;
	tuplesort_puttupleslot(search->sort, ExecStoreVirtualTuple(entry));
}

static void visit_row(Relation index, ItemPointer tid, Datum *values, bool *nulls, bool is_alive,
					  void *arg)
{
	TableSearch *search = ((IndexScanDesc) arg)->opaque;
	MemoryContext caller = MemoryContextSwitchTo(search->row_context);
	bool matches = true;
	bool is_null;
	ListCell *cell;

	foreach (cell, search->conditions)
		matches = matches && DatumGetBool(call_operator(lfirst(cell), values, nulls, &is_null));
	if (matches)
		add_entry(arg, tid, values, nulls);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(search->row_context);
}

/* The scan of a concurrent build finds the visible rows, with the addresses that an index has. */
static void read_table(IndexScanDesc scan, TableSearch *search)
{
	MemoryContext caller = MemoryContextSwitchTo(search->context);
	Relation table = table_open(search->index->rd_index->indrelid, AccessShareLock);
	Rights rights = rights_of_role(table->rd_rel->relowner, NULL);
	IndexInfo *info;

	/* A constraint's check must also find uncommitted rows. */
	if (!IsMVCCSnapshot(scan->xs_snapshot))
		index_aside_raise_unusable(search->index);
	index_notes_use_settings(index_notes_read(search->index), table->rd_rel->relowner);
	search->row_context =
		AllocSetContextCreate(search->context, "nodedb searched row", ALLOCSET_DEFAULT_SIZES);
	search->conditions = simple_conditions(scan);
	begin_sort(scan, search);
	info = BuildIndexInfo(search->index);
	info->ii_Concurrent = true;
	(void) table_index_build_scan(table, search->index, info, false, false, visit_row, scan,
								  table_beginscan(table, scan->xs_snapshot, 0, NULL));
	tuplesort_performsort(search->sort);
	rights_back(&rights);
	table_close(table, NoLock);
	MemoryContextSwitchTo(caller);
}

/* ---- the access method's callbacks ---- */

static bool search_next(IndexScanDesc scan, ScanDirection direction)
{
	TableSearch *search = scan->opaque;
	TupleTableSlot *entry;
	MemoryContext caller;

	if (search->sort == NULL)
	{
		read_table(scan, search);
		while (ScanDirectionIsBackward(direction) &&
			   tuplesort_gettupleslot(search->sort, true, false, search->entry, NULL))
			CHECK_FOR_INTERRUPTS();
	}
	entry = search->entry;
	if (!tuplesort_gettupleslot(search->sort, ScanDirectionIsForward(direction), false, entry,
								NULL))
		return false;
	slot_getallattrs(entry);
	scan->xs_heaptid = *(ItemPointer) DatumGetPointer(entry->tts_values[entry->tts_nvalid - 1]);
	scan->xs_recheck = scan->numberOfKeys > 0;
	scan->xs_recheckorderby = false;
	if (!scan->xs_want_itup)
		return true;
	MemoryContextReset(search->row_context);
	caller = MemoryContextSwitchTo(search->row_context);
	scan->xs_hitup = heap_form_tuple(scan->xs_hitupdesc, entry->tts_values, entry->tts_isnull);
	MemoryContextSwitchTo(caller);
	return true;
}

static int64 search_bitmap(IndexScanDesc scan, TIDBitmap *bitmap)
{
	int64 count = 0;

	for (; search_next(scan, ForwardScanDirection); count++)
		tbm_add_tuples(bitmap, &scan->xs_heaptid, 1, true);
	return count;
}

static void forget_rows(TableSearch *search)
{
	if (search->sort != NULL)
		tuplesort_end(search->sort);
	search->sort = NULL;
	MemoryContextReset(search->context);
}

static void search_rescan(IndexScanDesc scan, ScanKey keys, int key_count, ScanKey orderings,
						  int ordering_count)
{
	forget_rows(scan->opaque);
	if (keys != NULL && scan->numberOfKeys > 0)
		memmove(scan->keyData, keys, scan->numberOfKeys * sizeof(ScanKeyData));
	if (orderings != NULL && scan->numberOfOrderBys > 0)
		memmove(scan->orderByData, orderings, scan->numberOfOrderBys * sizeof(ScanKeyData));
}

static void search_end(IndexScanDesc scan)
{
	TableSearch *search = scan->opaque;

	forget_rows(search);
	MemoryContextDelete(search->context);
	scan->indexRelation = search->index;
	pfree(search);
}

/* With its own copy of the index, a search continues unchanged if the index comes back into use. */
static IndexScanDesc begin_scan(Relation index, int key_count, int ordering_count)
{
	IndexScanDesc scan;
	TableSearch *search;

	if (!index_is_set_aside(index))
		return GetIndexAmRoutine(index->rd_amhandler)
			->ambeginscan(index, key_count, ordering_count);
	scan = RelationGetIndexScan(index, key_count, ordering_count);
	search = palloc(sizeof(TableSearch));
	*search = (TableSearch){.index = index, .stand_in = *index, .routine = *index->rd_indam};
	search->context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb table search", ALLOCSET_DEFAULT_SIZES);
	search->routine.amrescan = search_rescan;
	search->routine.amgettuple = search_next;
	search->routine.amgetbitmap = search_bitmap;
	search->routine.amendscan = search_end;
	search->routine.ammarkpos = NULL; /* remote/planner.c plans no marks */
	search->routine.amrestrpos = NULL;
	search->stand_in.rd_indam = &search->routine;
	/* The statistics would keep a pointer to the copy, and the index is not read anyway. */
	search->stand_in.pgstat_enabled = false;
	search->stand_in.pgstat_info = NULL;
	scan->indexRelation = &search->stand_in;
	scan->opaque = search;
	return scan;
}

/* Each index has its own copy of its access method's routine in the relcache. */
void table_search_install(Relation index)
{
	if (index_is_set_aside(index))
		index->rd_indam->ambeginscan = begin_scan;
}

/*
 * All replicas may have set the index aside, so the declines are limited. A transaction that has used
 * this branch's rows may be unable to leave it.
 */
bool table_search_declines(bool is_needed)
{
	static LocalTransactionId lxid = InvalidLocalTransactionId;
	static int declines_left;

	if (lxid != pg_lxid(MyProc))
		declines_left = DECLINES_MAX;
	lxid = pg_lxid(MyProc);
	if (!is_needed || TransactionIdIsValid(GetTopTransactionIdIfAny()))
		declines_left = 0;
	if (declines_left == 0)
		return false;
	declines_left--;
	branch_decline();
	return true;
}
