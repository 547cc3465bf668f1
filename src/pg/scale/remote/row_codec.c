/*
 * row_codec.c: encodes rows and values for another node (row_codec.h).
 *
 * A row is its number of columns and their values. A value is its ValueForm and, unless it is null,
 * a length and the bytes.
 */
#include "row_codec.h"

#include "capture/writeset_internal.h"
#include "state/member/cluster_version.h"
#include "util/hash_table.h"
#include "util/relcache_callbacks.h"
#include "util/rights.h"
#include "util/short_header.h"

#include "access/detoast.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "utils/datum.h"
#include "utils/inval.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

typedef struct ColumnFormat
{
	int position; /* in the tuple descriptor */
	ValueType type;
	bool names_objects; /* it holds a regclass or the like */
} ColumnFormat;

typedef struct RowFormat
{
	int count;
	TextSettings settings;
	ColumnFormat columns[FLEXIBLE_ARRAY_MEMBER];
} RowFormat;

typedef struct CachedFormat
{
	Oid relid;
	const RowFormat *format;
} CachedFormat;

static MemoryContext cache_context;
static HTAB *cache;

/* ---- formats ---- */

/* The name of a function or operator is ambiguous without its argument types. */
static Oid wire_type(Oid type)
{
	switch (getBaseType(type))
	{
		case REGPROCOID:
			return REGPROCEDUREOID;
		case REGOPEROID:
			return REGOPERATOROID;
		default:
			return type;
	}
}

static void init_column(ColumnFormat *column, Oid type, MemoryContext context)
{
	value_type_init(&column->type, wire_type(type), context);
	column->names_objects = column->type.form == VALUE_TEXT && value_holds_oid_aliases(type);
}

/* Any relation may be a column's row type. Formats in use stay valid until the transaction ends. */
static void forget_formats(Datum arg, Oid relid)
{
	if (cache == NULL)
		return;
	if (TopTransactionContext != NULL && IsTransactionOrTransactionBlock())
		MemoryContextSetParent(cache_context, TopTransactionContext);
	else
		MemoryContextDelete(cache_context);
	cache = NULL;
}

static void create_cache(void)
{
	if (cache_context == NULL)
		relcache_callbacks_add(forget_formats);
	cache_context =
		AllocSetContextCreate(TopMemoryContext, "nodedb row formats", ALLOCSET_SMALL_SIZES);
	cache = hash_table_create("nodedb row formats", 16, sizeof(Oid), sizeof(CachedFormat),
							  cache_context);
}

const RowFormat *row_codec_describe(TupleDesc desc, MemoryContext context)
{
	RowFormat *format = MemoryContextAllocZero(context, offsetof(RowFormat, columns) +
															desc->natts * sizeof(ColumnFormat));

	for (int i = 0; i < desc->natts; i++)
	{
		ColumnFormat *column = &format->columns[format->count];

		if (TupleDescAttr(desc, i)->attisdropped)
			continue;
		column->position = i;
		init_column(column, TupleDescAttr(desc, i)->atttypid, context);
		format->settings = Max(format->settings, column->type.settings);
		format->count++;
	}
	return format;
}

static const RowFormat *format_of(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	HTAB *table;
	CachedFormat *entry;
	const RowFormat *format;

	if (cache == NULL)
		create_cache();
	table = cache; /* an invalidation may retire it while the format is built */
	entry = hash_search(table, &relid, HASH_FIND, NULL);
	if (entry != NULL)
		return entry->format;
	format = row_codec_describe(RelationGetDescr(rel), cache_context);
	entry = hash_search(table, &relid, HASH_ENTER, NULL);
	entry->format = format;
	return format;
}

static int begin_writing_text(TextSettings settings)
{
	return settings == TEXT_PLAIN || cluster_runs_0_7() ? 0 : value_settings_begin(settings);
}

RowCodec row_codec_begin_format(const RowFormat *format, TupleDesc desc)
{
	return (RowCodec){format, desc, begin_writing_text(format->settings)};
}

RowCodec row_codec_begin(Relation rel)
{
	return row_codec_begin_format(format_of(rel), RelationGetDescr(rel));
}

void row_codec_end(const RowCodec *codec)
{
	value_settings_end(codec->settings_level);
}

/* ---- values ---- */

static void put_bytes(StringInfo out, ValueForm form, const char *data, Size len)
{
	pq_sendbyte(out, form);
	pq_sendint32(out, len);
	appendBinaryStringInfo(out, data, (int) len);
}

static void put_value(StringInfo out, const ColumnFormat *column, Datum value)
{
	Datum scratch;
	const char *data;
	Size len;
	ValueForm form = cluster_runs_0_7() ? column->type.binary_form : column->type.form;

	if (form == VALUE_RAW && column->type.len == -1)
	{
		struct varlena *stored = (struct varlena *) DatumGetPointer(value);

		if (VARATT_IS_EXTERNAL(stored))
			stored = detoast_external_attr(stored);
		if (VARATT_IS_COMPRESSED(stored))
		{
			put_bytes(out, VALUE_COMPRESSED, (const char *) stored, VARSIZE(stored));
			return;
		}
		value = PointerGetDatum(stored);
	}
	form = value_encode((ValueType *) &column->type, value, VALUE_FOR_BRANCH, (char *) &scratch,
						&data, &len);
	put_bytes(out, form, data, len);
}

void row_codec_raise_mismatch(void)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to a concurrent schema change"),
					errdetail("The table has different columns on the node that stores it."),
					errhint("Retry the transaction.")));
}

/* A user may read a stored regclass without the privilege to look up its name. */
static Datum read_text(const ColumnFormat *column, const char *data, int len)
{
	Rights rights;
	Datum value;
	int level;

	if (column->names_objects)
	{
		AcceptInvalidationMessages(); /* no lock keeps the objects from being renamed */
		rights = rights_of_nodedb(NULL);
	}
	level = value_settings_begin(column->type.settings);
	value = value_decode((ValueType *) &column->type, VALUE_TEXT, data, len);
	value_settings_end(level);
	if (column->names_objects)
		rights_back(&rights);
	return value;
}

static Datum get_value(StringInfo in, const ColumnFormat *column, ValueForm form)
{
	const ValueType *type = &column->type;
	int len = (int) pq_getmsgint(in, 4);
	const char *data = pq_getmsgbytes(in, len);

	if (!value_form_fits(type, form) || (form == VALUE_RAW && type->len > 0 && len != type->len))
		row_codec_raise_mismatch();
	if (form == VALUE_COMPRESSED)
		return PointerGetDatum(memcpy(palloc(len), data, len));
	if (form == VALUE_TEXT)
		return read_text(column, data, len);
	return value_decode((ValueType *) type, form, data, len);
}

void row_codec_put_value(StringInfo out, Oid type, Datum value)
{
	ColumnFormat column;
	int level;

	value_type_init(&column.type, wire_type(type), CurrentMemoryContext);
	level = begin_writing_text(column.type.settings);
	put_value(out, &column, value);
	value_settings_end(level);
}

Datum row_codec_get_value(StringInfo in, Oid type)
{
	ColumnFormat column;

	init_column(&column, type, CurrentMemoryContext);
	return get_value(in, &column, (ValueForm) pq_getmsgbyte(in));
}

static bool is_of_extension(Oid type)
{
	Oid element;

	if (type < FirstUnpinnedObjectId)
		return false;
	type = getBaseType(type);
	element = get_element_type(type);
	if (OidIsValid(element))
		return is_of_extension(element);
	return type >= FirstUnpinnedObjectId && get_typtype(type) == TYPTYPE_BASE;
}

bool row_codec_preserves(Oid type, Datum value)
{
	MemoryContext scratch;
	MemoryContext caller;
	StringInfoData bytes;
	int16 len;
	bool by_value;
	bool same;

	if (cluster_runs_0_7() || !is_of_extension(type))
		return true;
	scratch =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb value check", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(scratch);
	get_typlenbyval(type, &len, &by_value);
	initStringInfo(&bytes);
	row_codec_put_value(&bytes, type, value);
	same = datum_image_eq(value, row_codec_get_value(&bytes, type), by_value, len);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	return same;
}

/* ---- rows ---- */

void row_codec_put(const RowCodec *codec, StringInfo out, TupleTableSlot *row)
{
	slot_getallattrs(row);
	row_codec_put_values(codec, out, row->tts_values, row->tts_isnull);
}

void row_codec_put_values(const RowCodec *codec, StringInfo out, const Datum *values,
						  const bool *nulls)
{
	pq_sendint16(out, codec->format->count);
	for (int i = 0; i < codec->format->count; i++)
	{
		const ColumnFormat *column = &codec->format->columns[i];

		if (nulls[column->position])
			pq_sendbyte(out, VALUE_NULL);
		else
			put_value(out, column, values[column->position]);
	}
}

void row_codec_get(const RowCodec *codec, StringInfo in, Datum *values, bool *nulls)
{
	if ((int) pq_getmsgint(in, 2) != codec->format->count)
		row_codec_raise_mismatch();
	memset(values, 0, codec->desc->natts * sizeof(Datum));
	memset(nulls, true, codec->desc->natts * sizeof(bool));
	for (int i = 0; i < codec->format->count; i++)
	{
		const ColumnFormat *column = &codec->format->columns[i];
		ValueForm form = (ValueForm) pq_getmsgbyte(in);

		nulls[column->position] = form == VALUE_NULL;
		if (form != VALUE_NULL)
			values[column->position] = short_header_restore(
				TupleDescAttr(codec->desc, column->position), get_value(in, column, form));
	}
}
