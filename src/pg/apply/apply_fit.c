/*
 * apply_fit.c: tries both compression methods where the origin's is unknown (apply_fit.h).
 *
 * A replica normally compresses as the origin does (capture/compressed.h), but the rows of a repair
 * carry no method. apply_index.c does the same for index entries.
 */
#include "apply_fit.h"

#include "capture/compressed.h"
#include "capture/writeset_internal.h"

#include "access/heaptoast.h"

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
