/*
 * value_codec.c: takes values apart and rebuilds them (value_codec.h).
 *
 * Invariants:
 * 1. Decoding calls no function of a type: no input, receive, comparison or canonical function, and
 *    no domain check. It depends only on the bytes and on what value_names.h certifies.
 * 2. The bytes are the same on every node that has the value, whatever its OIDs, its dropped
 *    columns, its major version and the compression of the value.
 * 3. Nothing is cached here. Each value is described by PostgreSQL's type cache, so a change to a
 *    row type takes effect at once.
 */
#include "value_codec.h"

#include "value_names.h"
#include "value_objects.h"
#include "value_version.h"
#include "writeset_internal.h"

#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/arrayaccess.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/multirangetypes.h"
#include "utils/rangetypes.h"
#include "utils/typcache.h"

#define LEVEL_STACK_KB 4 /* at least twice what the decoding of one container needs */
#define RANGE_FLAGS (RANGE_EMPTY | RANGE_LB_INC | RANGE_UB_INC | RANGE_LB_INF | RANGE_UB_INF)

StaticAssertDecl(RANGE_FLAGS == 0x1f, "the flags of a range are on the wire");

typedef enum TypeKind
{
	KIND_RAW,
	KIND_ENUM,
	KIND_OBJECT,
	KIND_ACLITEM,
	KIND_ARRAY,
	KIND_RANGE,
	KIND_MULTIRANGE,
	KIND_COMPOSITE,
	KIND_RECORD,
	KIND_UNSUPPORTED
} TypeKind;

typedef struct Shape
{
	TypeKind kind;
	TypeCacheEntry *type; /* never a domain */
} Shape;

static void put_value(ValueEncoder *encoder, Shape shape, Datum value);
static Datum get_value(ValueDecoder *decoder, Shape shape);

/* ---- types ---- */

/* Only the OIDs below FirstGenbkiObjectId are the same in all major versions. */
static TypeKind container_kind(const TypeCacheEntry *type, Oid inner, TypeKind kind)
{
	return type->type_id < FirstGenbkiObjectId && value_codec_is_raw(inner) ? KIND_RAW : kind;
}

static TypeKind find_kind(const TypeCacheEntry *type)
{
	Oid id = type->type_id;

	if (OidIsValid(type->typelem) && type->typsubscript == F_ARRAY_SUBSCRIPT_HANDLER)
		return container_kind(type, type->typelem, KIND_ARRAY);
	switch (type->typtype)
	{
		case TYPTYPE_BASE:
			if (id == ACLITEMOID)
				return KIND_ACLITEM;
			return value_objects_catalog_of_type(id) != NULL ? KIND_OBJECT : KIND_RAW;
		case TYPTYPE_ENUM:
			return KIND_ENUM;
		case TYPTYPE_COMPOSITE:
			return KIND_COMPOSITE;
		case TYPTYPE_RANGE:
			return container_kind(type, type->rngelemtype->type_id, KIND_RANGE);
		case TYPTYPE_MULTIRANGE:
			return container_kind(type, type->rngtype->type_id, KIND_MULTIRANGE);
		default:
			if (id == RECORDOID)
				return KIND_RECORD;
			return type->typlen == -2 || id == VOIDOID ? KIND_RAW : KIND_UNSUPPORTED;
	}
}

static Shape shape_of(Oid type_id)
{
	TypeCacheEntry *type = lookup_type_cache(
		type_id, TYPECACHE_DOMAIN_BASE_INFO | TYPECACHE_RANGE_INFO | TYPECACHE_MULTIRANGE_INFO);

	if (type->typtype == TYPTYPE_DOMAIN)
		return shape_of(type->domainBaseType);
	return (Shape){find_kind(type), type};
}

bool value_codec_is_raw(Oid type)
{
	return shape_of(type).kind == KIND_RAW;
}

static int count_fields(TupleDesc desc)
{
	int count = 0;

	for (int i = 0; i < desc->natts; i++)
		count += !TupleDescAttr(desc, i)->attisdropped;
	return count;
}

pg_noreturn static void raise_unsupported(Shape shape)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot send a value of type %s to another node",
						   format_type_be(shape.type->type_id)),
					errdetail("The type does not describe how its values are stored."),
					errhint("Cast the value to a type that a table column can have.")));
}

/* ---- stored bytes ---- */

void value_codec_view_raw(int16 type_len, bool by_value, Datum value, char *scratch,
						  const char **data, Size *len)
{
	if (by_value)
	{
		Datum aligned;

		store_att_byval(&aligned, value, type_len);
		*data = memcpy(scratch, &aligned, type_len);
		*len = type_len;
	}
	else if (type_len == -1)
	{
		struct varlena *flat = PG_DETOAST_DATUM_PACKED(value);

		*data = VARDATA_ANY(flat);
		*len = VARSIZE_ANY_EXHDR(flat);
	}
	else
	{
		*data = DatumGetPointer(value);
		*len = type_len > 0 ? (Size) type_len : strlen(*data);
	}
}

Datum value_codec_raw_datum(int16 type_len, bool by_value, const char *data, Size len)
{
	Datum aligned;
	char *copy;

	if (by_value)
		return fetch_att(memcpy(&aligned, data, type_len), true, type_len);
	if (type_len == -2)
		return CStringGetDatum(pnstrdup(data, len));
	if (type_len > 0)
		return PointerGetDatum(memcpy(palloc(len), data, len));
	copy = palloc(len + VARHDRSZ);
	SET_VARSIZE(copy, len + VARHDRSZ);
	memcpy(VARDATA(copy), data, len);
	return PointerGetDatum(copy);
}

/* ---- encoding ---- */

void value_codec__put_varint(ValueEncoder *encoder, uint64 number)
{
	for (; number >= 0x80; number >>= 7)
		appendStringInfoCharMacro(&encoder->out, (char) (number | 0x80));
	appendStringInfoCharMacro(&encoder->out, (char) number);
}

void value_codec__put_string(ValueEncoder *encoder, const char *string)
{
	value_codec__put_varint(encoder, strlen(string));
	appendStringInfoString(&encoder->out, string);
}

static void put_raw(ValueEncoder *encoder, const TypeCacheEntry *type, Datum value)
{
	char scratch[8];
	const char *data;
	Size len;

	if (encoder->use >= VALUE_FOR_KEY)
	{
		Oid output;
		bool is_varlena;

		getTypeOutputInfo(type->type_id, &output, &is_varlena);
		value_codec__put_string(encoder, OidOutputFunctionCall(output, value));
		return;
	}
	value_codec_view_raw(type->typlen, type->typbyval, value, scratch, &data, &len);
	if (type->typlen < 0)
		value_codec__put_varint(encoder, len);
	appendBinaryStringInfo(&encoder->out, data, (int) len);
}

static void put_nullable(ValueEncoder *encoder, Shape shape, Datum value, bool is_null)
{
	value_codec__put_varint(encoder, !is_null);
	if (!is_null)
		put_value(encoder, shape, value);
}

/* PostgreSQL 16 widened the privileges, and moved the grant options to other bits. */
static void put_aclitem(ValueEncoder *encoder, Datum value)
{
	AclItem item;

	memcpy(&item, DatumGetPointer(value), sizeof(item));
	value_objects_put(encoder, REGROLEOID, item.ai_grantee);
	value_objects_put(encoder, REGROLEOID, item.ai_grantor);
	value_codec__put_varint(encoder, ACLITEM_GET_PRIVS(item));
	value_codec__put_varint(encoder, ACLITEM_GET_GOPTIONS(item));
}

static void put_array(ValueEncoder *encoder, const TypeCacheEntry *type, Datum value)
{
	Shape element = shape_of(type->typelem);
	ArrayType *array = DatumGetArrayTypeP(value);
	int count = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	array_iter elements;

	value_codec__put_varint(encoder, ARR_NDIM(array));
	for (int i = 0; i < ARR_NDIM(array); i++)
	{
		value_codec__put_varint(encoder, ARR_DIMS(array)[i]);
		value_codec__put_varint(encoder, (uint32) ARR_LBOUND(array)[i]);
	}
	array_iter_setup(&elements, (AnyArrayType *) array);
	for (int i = 0; i < count; i++)
	{
		bool is_null;
		Datum item = array_iter_next(&elements, &is_null, i, element.type->typlen,
									 element.type->typbyval, element.type->typalign);

		CHECK_FOR_INTERRUPTS();
		put_nullable(encoder, element, item, is_null);
	}
}

static void put_range(ValueEncoder *encoder, TypeCacheEntry *type, const RangeType *range)
{
	Shape subtype = shape_of(type->rngelemtype->type_id);
	RangeBound lower;
	RangeBound upper;
	bool is_empty;

	range_deserialize(type, range, &lower, &upper, &is_empty);
	if (encoder->use == VALUE_FOR_ROW && !is_empty && !(lower.infinite && upper.infinite) &&
		subtype.kind != KIND_RAW && value_holds_oid_aliases(subtype.type->type_id))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate a range of type %s", format_type_be(type->type_id)),
				 errdetail("Its bounds are ordered by OIDs, which differ between nodes."),
				 errhint("Store the bounds in separate columns.")));
	value_codec__put_varint(encoder, range_get_flags(range) & RANGE_FLAGS);
	if (!is_empty && !lower.infinite)
		put_value(encoder, subtype, lower.val);
	if (!is_empty && !upper.infinite)
		put_value(encoder, subtype, upper.val);
}

static void put_multirange(ValueEncoder *encoder, TypeCacheEntry *type, Datum value)
{
	RangeType **ranges;
	int32 count;

	multirange_deserialize(type->rngtype, DatumGetMultirangeTypeP(value), &count, &ranges);
	value_codec__put_varint(encoder, count);
	for (int i = 0; i < count; i++)
		put_range(encoder, type->rngtype, ranges[i]);
}

static void put_record_type(ValueEncoder *encoder, TupleDesc desc)
{
	value_objects_put(encoder, REGTYPEOID, desc->tdtypeid);
	if (desc->tdtypeid != RECORDOID)
		return;
	value_codec__put_varint(encoder, count_fields(desc));
	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute field = TupleDescAttr(desc, i);

		if (field->attisdropped)
			continue;
		value_codec__put_string(encoder, NameStr(field->attname));
		value_objects_put(encoder, REGTYPEOID, field->atttypid);
		value_codec__put_varint(encoder, (uint32) field->atttypmod);
		value_objects_put(encoder, REGCOLLATIONOID, field->attcollation);
	}
}

/* A function can return a record that it has not labeled with the declared type. */
static void check_same_fields(TupleDesc actual, TupleDesc declared)
{
	bool same = count_fields(actual) == count_fields(declared);

	for (int i = 0, at = 0; same && i < actual->natts; i++)
	{
		if (TupleDescAttr(actual, i)->attisdropped)
			continue;
		while (TupleDescAttr(declared, at)->attisdropped)
			at++;
		same = TupleDescAttr(actual, i)->atttypid == TupleDescAttr(declared, at++)->atttypid;
	}
	if (!same)
		ereport(ERROR, (errcode(ERRCODE_DATATYPE_MISMATCH),
						errmsg("record does not have the fields of type %s",
							   format_type_be(declared->tdtypeid))));
}

static void put_record(ValueEncoder *encoder, Shape shape, Datum value)
{
	HeapTupleHeader header = DatumGetHeapTupleHeader(value);
	HeapTupleData tuple = {.t_len = HeapTupleHeaderGetDatumLength(header), .t_data = header};
	TupleDesc desc =
		lookup_rowtype_tupdesc(HeapTupleHeaderGetTypeId(header), HeapTupleHeaderGetTypMod(header));
	TupleDesc declared = desc;
	Datum *values = palloc(desc->natts * (sizeof(Datum) + sizeof(bool)));
	bool *nulls = (bool *) (values + desc->natts);

	if (shape.kind == KIND_RECORD)
		put_record_type(encoder, desc);
	else if (desc->tdtypeid != shape.type->type_id)
	{
		declared = lookup_rowtype_tupdesc_copy(shape.type->type_id, -1);
		check_same_fields(desc, declared);
	}
	if (value_use_is_in_log(encoder->use) && declared->tdtypeid != RECORDOID)
		value_names_use_row_type(declared);
	heap_deform_tuple(&tuple, desc, values, nulls);
	value_codec__put_varint(encoder, count_fields(desc));
	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped)
			put_nullable(encoder, shape_of(TupleDescAttr(desc, i)->atttypid), values[i], nulls[i]);
	pfree(values);
	ReleaseTupleDesc(desc);
}

/* Decoding needs more stack than encoding, so check_stack_depth() does not protect the appliers. */
static void check_depth(const ValueEncoder *encoder)
{
	int limit = max_stack_depth / LEVEL_STACK_KB;

	check_stack_depth();
	if (encoder->depth > limit && value_use_is_in_log(encoder->use))
		ereport(ERROR,
				(errcode(ERRCODE_STATEMENT_TOO_COMPLEX),
				 errmsg("value is nested too deeply to be replicated"),
				 errdetail("The limit is %d levels of composite, array and range types.", limit),
				 errhint("Use fewer levels, or increase max_stack_depth on all nodes.")));
}

static void put_value(ValueEncoder *encoder, Shape shape, Datum value)
{
	check_depth(encoder);
	if (encoder->use == VALUE_FOR_ROW)
		value_version_check(shape.type->type_id, value);
	encoder->depth++;
	switch (shape.kind)
	{
		case KIND_RAW:
			put_raw(encoder, shape.type, value);
			break;
		case KIND_ENUM:
			value_objects_put_label(encoder, DatumGetObjectId(value));
			break;
		case KIND_OBJECT:
			value_objects_put(encoder, shape.type->type_id, DatumGetObjectId(value));
			break;
		case KIND_ACLITEM:
			put_aclitem(encoder, value);
			break;
		case KIND_ARRAY:
			put_array(encoder, shape.type, value);
			break;
		case KIND_RANGE:
			put_range(encoder, shape.type, DatumGetRangeTypeP(value));
			break;
		case KIND_MULTIRANGE:
			put_multirange(encoder, shape.type, value);
			break;
		case KIND_COMPOSITE:
		case KIND_RECORD:
			put_record(encoder, shape, value);
			break;
		case KIND_UNSUPPORTED:
			raise_unsupported(shape);
	}
	encoder->depth--;
}

ValueEncoder value_codec_encode(Oid type, Datum value, ValueUse use)
{
	ValueEncoder encoder = {.use = use};

	initStringInfo(&encoder.out);
	put_value(&encoder, shape_of(type), value);
	return encoder;
}

/* ---- decoding ---- */

pg_noreturn static void raise_malformed(const ValueDecoder *decoder)
{
	ereport(ERROR,
			(errcode(ERRCODE_DATA_CORRUPTED),
			 errmsg("replicated value of type %s is malformed", format_type_be(decoder->type))));
}

/* An entry is certified against this. A request of a transaction may have crossed the change. */
pg_noreturn static void raise_other_definition(Oid type)
{
	if (apply_active)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("replicated value does not fit this node's definition of type %s",
							   format_type_be(type))));
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to a concurrent schema change"),
			 errdetail("Type %s has a different definition on another node.", format_type_be(type)),
			 errhint("Retry the transaction.")));
}

uint64 value_codec__get_varint(ValueDecoder *decoder, uint64 max)
{
	uint64 number = nd_read_varint(&decoder->in);

	if (decoder->in.failed || number > max)
		raise_malformed(decoder);
	return number;
}

static const char *get_bytes(ValueDecoder *decoder, Size len)
{
	const char *data = (const char *) nd_read_bytes(&decoder->in, len);

	if (decoder->in.failed)
		raise_malformed(decoder);
	return data;
}

char *value_codec__get_name(ValueDecoder *decoder)
{
	Size len = value_codec__get_varint(decoder, NAMEDATALEN - 1);

	return pnstrdup(get_bytes(decoder, len), len);
}

/* Each item takes at least one byte, so bad input cannot cause a large allocation. */
static int get_count(ValueDecoder *decoder, Size max)
{
	return (int) value_codec__get_varint(decoder, Min(nd_reader_left(&decoder->in), max));
}

static Datum get_raw(ValueDecoder *decoder, const TypeCacheEntry *type)
{
	Size len = type->typlen > 0 ? type->typlen : get_count(decoder, MaxAllocSize);

	return value_codec_raw_datum(type->typlen, type->typbyval, get_bytes(decoder, len), len);
}

static Datum get_nullable(ValueDecoder *decoder, Shape shape, bool *is_null)
{
	*is_null = value_codec__get_varint(decoder, 1) == 0;
	return *is_null ? (Datum) 0 : get_value(decoder, shape);
}

static Datum get_enum(ValueDecoder *decoder, Oid type)
{
	Oid label = value_objects_get_label(decoder, type);

	if (!OidIsValid(label))
		raise_other_definition(type);
	return ObjectIdGetDatum(label);
}

static Datum get_aclitem(ValueDecoder *decoder)
{
	AclItem *item = palloc0(sizeof(AclItem));
	AclMode privileges;
	AclMode grant_options;

	item->ai_grantee = value_objects_get(decoder, REGROLEOID);
	item->ai_grantor = value_objects_get(decoder, REGROLEOID);
	privileges = (AclMode) value_codec__get_varint(decoder, ACLITEM_ALL_PRIV_BITS);
	grant_options = (AclMode) value_codec__get_varint(decoder, ACLITEM_ALL_PRIV_BITS);
	ACLITEM_SET_PRIVS_GOPTIONS(*item, privileges, grant_options);
	return PointerGetDatum(item);
}

static Datum get_array(ValueDecoder *decoder, const TypeCacheEntry *type)
{
	Shape element = shape_of(type->typelem);
	int dimensions = (int) value_codec__get_varint(decoder, MAXDIM);
	int lengths[MAXDIM] = {0};
	int lower_bounds[MAXDIM] = {0};
	int count;
	Datum *values;
	bool *nulls;

	for (int i = 0; i < dimensions; i++)
	{
		lengths[i] = (int) value_codec__get_varint(decoder, PG_INT32_MAX);
		lower_bounds[i] = (int) (uint32) value_codec__get_varint(decoder, PG_UINT32_MAX);
	}
	count = ArrayGetNItems(dimensions, lengths);
	if ((Size) count > nd_reader_left(&decoder->in))
		raise_malformed(decoder);
	values = palloc(count * sizeof(Datum));
	nulls = palloc(count * sizeof(bool));
	for (int i = 0; i < count; i++)
	{
		CHECK_FOR_INTERRUPTS();
		values[i] = get_nullable(decoder, element, &nulls[i]);
	}
	return PointerGetDatum(construct_md_array(values, nulls, dimensions, lengths, lower_bounds,
											  type->typelem, element.type->typlen,
											  element.type->typbyval, element.type->typalign));
}

static Datum compare_as_less(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT32(-1);
}

/*
 * PostgreSQL's constructors compare bounds in order to check, sort and merge them. The origin has
 * done that. With this description of the type they accept the bounds in the order given.
 */
static TypeCacheEntry without_comparisons(const TypeCacheEntry *range_type)
{
	TypeCacheEntry type = *range_type;

	type.rng_cmp_proc_finfo = (FmgrInfo){.fn_addr = compare_as_less, .fn_nargs = 2};
	type.rng_canonical_finfo.fn_oid = InvalidOid;
	return type;
}

static RangeType *get_range(ValueDecoder *decoder, const TypeCacheEntry *range_type)
{
	TypeCacheEntry type = without_comparisons(range_type);
	Shape subtype = shape_of(type.rngelemtype->type_id);
	uint64 flags = value_codec__get_varint(decoder, RANGE_FLAGS);
	bool is_empty = (flags & RANGE_EMPTY) != 0;
	RangeBound lower = {.infinite = (flags & RANGE_LB_INF) != 0,
						.inclusive = (flags & RANGE_LB_INC) != 0,
						.lower = true};
	RangeBound upper = {.infinite = (flags & RANGE_UB_INF) != 0,
						.inclusive = (flags & RANGE_UB_INC) != 0};

	if (!is_empty && !lower.infinite)
		lower.val = get_value(decoder, subtype);
	if (!is_empty && !upper.infinite)
		upper.val = get_value(decoder, subtype);
	return pg_range_serialize(&type, &lower, &upper, is_empty);
}

static Datum get_multirange(ValueDecoder *decoder, const TypeCacheEntry *type)
{
	TypeCacheEntry range_type = without_comparisons(type->rngtype);
	int count = get_count(decoder, MaxAllocSize / sizeof(RangeType *));
	RangeType **ranges = palloc(count * sizeof(RangeType *));

	for (int i = 0; i < count; i++)
		ranges[i] = get_range(decoder, type->rngtype);
	return PointerGetDatum(make_multirange(type->type_id, &range_type, count, ranges));
}

static TupleDesc get_record_type(ValueDecoder *decoder)
{
	Oid type = value_objects_get(decoder, REGTYPEOID);
	TupleDesc desc;

	if (type != RECORDOID)
		return lookup_rowtype_tupdesc(type, -1);
	desc = CreateTemplateTupleDesc(get_count(decoder, MaxTupleAttributeNumber));
	for (int i = 1; i <= desc->natts; i++)
	{
		char *name = value_codec__get_name(decoder);
		Oid field_type = value_objects_get(decoder, REGTYPEOID);
		int32 modifier = (int32) (uint32) value_codec__get_varint(decoder, PG_UINT32_MAX);

		TupleDescInitEntry(desc, (AttrNumber) i, name, field_type, modifier, 0);
		TupleDescInitEntryCollation(desc, (AttrNumber) i,
									value_objects_get(decoder, REGCOLLATIONOID));
	}
	return BlessTupleDesc(desc);
}

static Datum get_record(ValueDecoder *decoder, Shape shape)
{
	TupleDesc desc = shape.kind == KIND_RECORD ? get_record_type(decoder)
											   : lookup_rowtype_tupdesc(shape.type->type_id, -1);
	Datum *values = palloc0(desc->natts * (sizeof(Datum) + sizeof(bool)));
	bool *nulls = (bool *) (values + desc->natts);
	HeapTuple tuple;

	if (get_count(decoder, MaxTupleAttributeNumber) != count_fields(desc))
		raise_other_definition(desc->tdtypeid);
	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute field = TupleDescAttr(desc, i);

		nulls[i] = true;
		if (!field->attisdropped)
			values[i] = get_nullable(decoder, shape_of(field->atttypid), &nulls[i]);
	}
	tuple = heap_form_tuple(desc, values, nulls);
	pfree(values);
	ReleaseTupleDesc(desc);
	return PointerGetDatum(tuple->t_data);
}

static Datum get_value(ValueDecoder *decoder, Shape shape)
{
	check_stack_depth();
	switch (shape.kind)
	{
		case KIND_RAW:
			return get_raw(decoder, shape.type);
		case KIND_ENUM:
			return get_enum(decoder, shape.type->type_id);
		case KIND_OBJECT:
			return ObjectIdGetDatum(value_objects_get(decoder, shape.type->type_id));
		case KIND_ACLITEM:
			return get_aclitem(decoder);
		case KIND_ARRAY:
			return get_array(decoder, shape.type);
		case KIND_RANGE:
			return PointerGetDatum(get_range(decoder, shape.type));
		case KIND_MULTIRANGE:
			return get_multirange(decoder, shape.type);
		case KIND_COMPOSITE:
		case KIND_RECORD:
			return get_record(decoder, shape);
		case KIND_UNSUPPORTED:
			break;
	}
	raise_unsupported(shape);
}

Datum value_codec_decode(Oid type, const char *data, Size len, bool accepts_missing)
{
	ValueDecoder decoder = {.type = type, .accepts_missing = accepts_missing};
	Datum value;

	nd_reader_init(&decoder.in, data, len);
	value = get_value(&decoder, shape_of(type));
	if (nd_reader_left(&decoder.in) != 0)
		raise_malformed(&decoder);
	return value;
}
