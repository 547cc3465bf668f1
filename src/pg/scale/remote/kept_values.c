/*
 * kept_values.c: finds an update's unchanged values, and restores them in the branch (kept_values.h).
 *
 * The list has ascending 16-bit positions among the columns that are not dropped. They begin at 1,
 * and a 0 ends the list.
 */
#include "kept_values.h"

#include "row_codec.h"

#include "util/planted_bugs.h"

#include "access/detoast.h"
#include "access/heapam.h"
#include "libpq/pqformat.h"
#include "storage/bufmgr.h"
#include "utils/datum.h"
#include "utils/snapmgr.h"

static bool is_kept(const TupleTableSlot *row, HeapTuple old, TupleDesc desc, int i)
{
	Datum value = row->tts_values[i];
	Datum old_value;
	bool was_null;

	if (TupleDescAttr(desc, i)->attlen != -1 || row->tts_isnull[i] ||
		VARSIZE_ANY(DatumGetPointer(value)) <= TOAST_POINTER_SIZE)
		return false;
	old_value = heap_getattr(old, i + 1, desc, &was_null);
	return !was_null && (datumIsEqual(old_value, value, false, -1) ||
						 remote_bug == REMOTE_BUG_CHANGED_VALUE_KEPT);
}

void kept_values_put_row(StringInfo out, Relation rel, TupleTableSlot *row, HeapTuple old)
{
	RowCodec codec = row_codec_begin(rel);
	bool nulls[MaxHeapAttributeNumber];
	uint16 positions[MaxHeapAttributeNumber];
	int count = 0;

	slot_getallattrs(row);
	memcpy(nulls, row->tts_isnull, codec.desc->natts * sizeof(bool));
	for (int i = 0, position = 0; old != NULL && i < codec.desc->natts; i++)
	{
		if (TupleDescAttr(codec.desc, i)->attisdropped)
			continue;
		position++;
		if (!is_kept(row, old, codec.desc, i))
			continue;
		nulls[i] = true;
		positions[count++] = (uint16) position;
	}
	row_codec_put_values(&codec, out, row->tts_values, nulls);
	row_codec_end(&codec);
	for (int i = 0; i < count; i++)
		pq_sendint16(out, positions[i]);
	pq_sendint16(out, 0);
}

static HeapTuple copy_version(Relation rel, ItemPointer tid)
{
	HeapTupleData stored = {.t_self = *tid};
	HeapTuple copy;
	Buffer buffer;

	if (!ItemPointerIsValid(tid) || !heap_fetch(rel, SnapshotAny, &stored, &buffer, false))
		elog(ERROR, "the old version of a row of \"%s\" has vanished",
			 RelationGetRelationName(rel));
	copy = heap_copytuple(&stored);
	ReleaseBuffer(buffer);
	return copy;
}

void kept_values_restore(StringInfo request, Relation rel, ItemPointer old_tid, TupleTableSlot *row)
{
	TupleDesc desc = RelationGetDescr(rel);
	int wanted = request->cursor < request->len ? (int) pq_getmsgint(request, 2) : 0;
	HeapTuple old;

	if (wanted == 0)
		return;
	old = copy_version(rel, old_tid);
	for (int i = 0, position = 0; wanted != 0; i++)
	{
		if (i == desc->natts)
			row_codec_raise_mismatch();
		if (TupleDescAttr(desc, i)->attisdropped || ++position != wanted)
			continue;
		row->tts_values[i] = heap_getattr(old, i + 1, desc, &row->tts_isnull[i]);
		wanted = (int) pq_getmsgint(request, 2);
	}
}
