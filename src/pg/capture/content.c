/*
 * content.c: row digests (see content.h), computed from the replicated form of each value.
 */
#include "capture/content.h"

#include "writeset_internal.h"

#include "libpq/pqformat.h"
#include "utils/memutils.h"

struct ContentRow
{
	TupleDesc desc;
	MemoryContext context; /* reset after each row */
	ValueType types[FLEXIBLE_ARRAY_MEMBER];
};

int content_settings_begin(void)
{
	return value_settings_begin(TEXT_ALL);
}

void content_settings_end(int level)
{
	value_settings_end(level);
}

ContentRow *content_begin(TupleDesc desc)
{
	ContentRow *row = palloc0(offsetof(ContentRow, types) + desc->natts * sizeof(ValueType));

	row->desc = desc;
	row->context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb content", ALLOCSET_DEFAULT_SIZES);
	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped)
			value_type_init(&row->types[i], TupleDescAttr(desc, i)->atttypid, CurrentMemoryContext);
	return row;
}

uint64 content_digest(ContentRow *row, TupleTableSlot *slot, uint64 *bytes)
{
	MemoryContext old = MemoryContextSwitchTo(row->context);
	uint64 digest = 0;

	slot_getallattrs(slot);
	for (int i = 0; i < row->desc->natts; i++)
	{
		char scratch[8];
		const char *data = "null";
		Size len = 0;

		if (TupleDescAttr(row->desc, i)->attisdropped)
			continue;
		if (!slot->tts_isnull[i])
			value_view(&row->types[i], slot->tts_values[i], scratch, &data, &len);
		/* NULL must differ from an empty string. */
		digest = nd_checksum(data, len, digest + slot->tts_isnull[i]);
		*bytes += len;
	}
	MemoryContextSwitchTo(old);
	MemoryContextReset(row->context);
	return digest;
}

void content_append(ContentRow *row, TupleTableSlot *slot, StringInfo out)
{
	MemoryContext old = MemoryContextSwitchTo(row->context);
	StringInfoData values;

	initStringInfo(&values);
	slot_getallattrs(slot);
	for (int i = 0; i < row->desc->natts; i++)
	{
		char scratch[8];
		const char *data;
		Size len;

		if (TupleDescAttr(row->desc, i)->attisdropped)
			continue;
		if (slot->tts_isnull[i])
		{
			pq_sendint32(&values, CONTENT_NULL_LENGTH);
			continue;
		}
		value_view(&row->types[i], slot->tts_values[i], scratch, &data, &len);
		pq_sendint32(&values, (uint32) len);
		pq_sendbytes(&values, data, (int) len);
	}
	pq_sendint32(out, (uint32) values.len);
	pq_sendbytes(out, values.data, values.len);
	MemoryContextSwitchTo(old);
	MemoryContextReset(row->context);
}

void content_end(ContentRow *row)
{
	MemoryContextDelete(row->context);
	pfree(row);
}
