/*
 * apply_fit.c: tries both compression methods where the origin's is unknown (apply_fit.h).
 *
 * A replica normally compresses as the origin does (capture/compressed.h). That is not enough for
 * an update that was HOT on the origin and is not here, because the row's index entries may date
 * from a session with the other method. The rows of a repair carry no method at all.
 *
 * Invariant: an index rejects an entry that is too large before it stores it, so a second attempt
 * creates no duplicate. GIN may have stored the row's other keys, but it merges equal postings.
 */
#include "apply_fit.h"

#include "capture/compressed.h"
#include "capture/writeset_internal.h"
#include "util/subtransaction.h"

#include "access/heaptoast.h"

bool apply_fit_wanted = false;

typedef struct IndexEntry
{
	ResultRelInfo rel; /* has one index */
	TupleTableSlot *slot;
	EState *estate;
	bool update;
	bool summaries;
	List *doubtful;
} IndexEntry;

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

static void insert_entry(void *arg)
{
	IndexEntry *entry = arg;

	entry->doubtful =
		list_concat(entry->doubtful, pg_index_entries(&entry->rel, entry->slot, entry->estate,
													  entry->update, entry->summaries));
}

static bool is_too_large(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED;
}

List *apply_fit_index_entries(ResultRelInfo *rel, TupleTableSlot *slot, EState *estate, bool update,
							  bool summaries)
{
	WireMethod other =
		compressed_default_method() == WIRE_METHOD_LZ4 ? WIRE_METHOD_PGLZ : WIRE_METHOD_LZ4;
	IndexEntry entry = {*rel, slot, estate, update, summaries, NIL};

	entry.rel.ri_NumIndices = 1;
	for (int i = 0; i < rel->ri_NumIndices; i++)
	{
		int level;

		entry.rel.ri_IndexRelationDescs = &rel->ri_IndexRelationDescs[i];
		entry.rel.ri_IndexRelationInfo = &rel->ri_IndexRelationInfo[i];
		if (subtransaction_try(insert_entry, is_too_large, &entry))
			continue;
		level = compressed_use_default_method(other);
		insert_entry(&entry);
		value_settings_end(level);
	}
	return entry.doubtful;
}
