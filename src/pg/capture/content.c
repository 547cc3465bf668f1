/*
 * content.c: row digests (see content.h), computed from the replicated form of each value.
 */
#include "capture/content.h"

#include "state/member/cluster_version.h"

#include "libpq/pqformat.h"
#include "utils/memutils.h"

#define NULL_LENGTH PG_UINT32_MAX
#define BINARY_LENGTH_FLAG 0x80000000U

struct ContentRow
{
	bool is_binary; /* the values are in rows format 2 */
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

	row->is_binary = cluster_runs_0_7();
	row->desc = desc;
	row->context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb content", ALLOCSET_DEFAULT_SIZES);
	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped)
			value_type_init(&row->types[i], TupleDescAttr(desc, i)->atttypid, CurrentMemoryContext);
	return row;
}

bool content_is_binary(const ContentRow *row)
{
	return row->is_binary;
}

static void encode_column(ContentRow *row, int at, Datum value, char *scratch, const char **data,
						  Size *len)
{
	if (row->is_binary)
		(void) value_encode_binary(&row->types[at], value, VALUE_FOR_PEER, scratch, data, len);
	else
		(void) value_encode_former(&row->types[at], value, scratch, data, len);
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
			encode_column(row, i, slot->tts_values[i], scratch, &data, &len);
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
			pq_sendint32(&values, NULL_LENGTH);
			continue;
		}
		encode_column(row, i, slot->tts_values[i], scratch, &data, &len);
		pq_sendint32(&values, (uint32) len | (row->is_binary ? BINARY_LENGTH_FLAG : 0));
		pq_sendbytes(&values, data, (int) len);
	}
	pq_sendint32(out, (uint32) values.len);
	pq_sendbytes(out, values.data, values.len);
	MemoryContextSwitchTo(old);
	MemoryContextReset(row->context);
}

ValueForm content_read_value(StringInfo values, const ValueType *type, const char **data, Size *len)
{
	uint32 length = pq_getmsgint(values, sizeof(uint32));

	if (length == NULL_LENGTH)
		return VALUE_NULL;
	*len = length & ~BINARY_LENGTH_FLAG;
	*data = pq_getmsgbytes(values, (int) *len);
	return (length & BINARY_LENGTH_FLAG) ? type->binary_form : type->form;
}

void content_end(ContentRow *row)
{
	MemoryContextDelete(row->context);
	pfree(row);
}
