/*
 * apply_fit.c: makes a received row fit in a page (apply_fit.h).
 *
 * A replica normally compresses as the origin does (capture/compressed.h), but the rows of a repair
 * carry no method. apply_index.c does the same for index entries.
 *
 * Invariant: a column's storage differs from the catalogs only during one call of heap.
 */
#include "apply_fit.h"

#include "capture/compressed.h"
#include "capture/writeset_internal.h"

#include "access/detoast.h"
#include "access/heaptoast.h"
#include "access/xact.h"
#include "utils/lsyscache.h"

/* The plain columns that heap may toast for the moment. */
typedef struct ToastedColumns
{
	TupleDesc desc;
	List *positions;
} ToastedColumns;

bool apply_fit_wanted = false;

static Size stored_bytes(Datum value)
{
	return VARSIZE_ANY(DatumGetPointer(value));
}

void apply_fit_values(TupleTableSlot *slot)
{
	for (int i = 0; i < slot->tts_tupleDescriptor->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(slot->tts_tupleDescriptor, i);
		Datum pglz;
		Datum lz4;

		if (slot->tts_isnull[i] || column->attlen != -1 ||
			column->attstorage == TYPSTORAGE_EXTERNAL ||
			stored_bytes(slot->tts_values[i]) <= TOAST_TUPLE_THRESHOLD)
			continue;
		pglz = compressed_again(column, slot->tts_values[i], WIRE_METHOD_PGLZ);
		lz4 = compressed_again(column, slot->tts_values[i], WIRE_METHOD_LZ4);
		slot->tts_values[i] = stored_bytes(lz4) < stored_bytes(pglz) ? lz4 : pglz;
	}
}

static bool is_set_to_plain(Form_pg_attribute column)
{
	return column->attlen == -1 && column->attstorage == TYPSTORAGE_PLAIN &&
		   !column->attisdropped && TypeIsToastable(column->atttypid);
}

bool apply_fit_needs_toast(TupleTableSlot *slot)
{
	TupleDesc desc = slot->tts_tupleDescriptor;
	Size bytes = MAXALIGN(SizeofHeapTupleHeader + BITMAPLEN(desc->natts));
	bool has_plain = false;

	for (int i = 0; i < desc->natts && !has_plain; i++)
		has_plain = is_set_to_plain(TupleDescAttr(desc, i));
	if (!has_plain)
		return false;
	slot_getallattrs(slot);
	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);
		Datum value = slot->tts_values[i];

		if (slot->tts_isnull[i])
			continue;
		bytes = att_align_nominal(bytes, column->attalign);
		if (column->attlen != -1)
			bytes = att_addlength_datum(bytes, column->attlen, value);
		else if (column->attstorage != TYPSTORAGE_PLAIN)
			bytes += Min(stored_bytes(value), MAXALIGN(TOAST_POINTER_SIZE));
		else if (VARATT_IS_EXTERNAL(DatumGetPointer(value)))
			bytes += toast_raw_datum_size(value); /* heap expands it, unless an update keeps it */
		else
			bytes += stored_bytes(value);
	}
	return bytes > MaxHeapTupleSize;
}

static void set_storage(const ToastedColumns *columns, char storage)
{
	ListCell *cell;

	foreach (cell, columns->positions)
	{
		TupleDescAttr(columns->desc, lfirst_int(cell))->attstorage = storage;
		pg_attribute_changed(columns->desc, lfirst_int(cell));
	}
}

/* Heap takes the storage from the relation's cache entry, and has no option that overrides it. */
static ToastedColumns begin_toasting(Relation rel)
{
	ToastedColumns columns = {RelationGetDescr(rel), NIL};

	for (int i = 0; i < columns.desc->natts; i++)
		if (is_set_to_plain(TupleDescAttr(columns.desc, i)))
			columns.positions = lappend_int(columns.positions, i);
	PinTupleDesc(columns.desc);
	set_storage(&columns, TYPSTORAGE_EXTENDED);
	return columns;
}

static void end_toasting(const ToastedColumns *columns)
{
	set_storage(columns, TYPSTORAGE_PLAIN);
	list_free(columns->positions);
	ReleaseTupleDesc(columns->desc);
}

/* Inserts the row if `old` is NULL. */
static TM_Result store_row(Relation rel, ItemPointer old, TupleTableSlot *slot, int options,
						   LockTupleMode *mode, TU_UpdateIndexes *update_indexes)
{
	const TableAmRoutine *heap = GetHeapamTableAmRoutine();
	TM_FailureData failure;

	if (old != NULL)
		return heap->tuple_update(rel, old, slot, GetCurrentCommandId(true), InvalidSnapshot,
								  InvalidSnapshot, true, &failure, mode, update_indexes);
	heap->tuple_insert(rel, slot, GetCurrentCommandId(true), options, NULL);
	return TM_Ok;
}

static TM_Result store_fitted(Relation rel, ItemPointer old, TupleTableSlot *slot, int options,
							  LockTupleMode *mode, TU_UpdateIndexes *update_indexes)
{
	ToastedColumns columns;
	volatile TM_Result result;

	if (!apply_fit_needs_toast(slot))
		return store_row(rel, old, slot, options, mode, update_indexes);
	columns = begin_toasting(rel);
	PG_TRY();
	{
		result = store_row(rel, old, slot, options, mode, update_indexes);
	}
	PG_FINALLY();
	{
		end_toasting(&columns);
	}
	PG_END_TRY();
	return result;
}

void apply_fit_insert(Relation rel, TupleTableSlot *slot, int options)
{
	(void) store_fitted(rel, NULL, slot, options, NULL, NULL);
}

TM_Result apply_fit_update(Relation rel, ItemPointer old, TupleTableSlot *slot, LockTupleMode *mode,
						   TU_UpdateIndexes *update_indexes)
{
	return store_fitted(rel, old, slot, 0, mode, update_indexes);
}
