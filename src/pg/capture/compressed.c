/*
 * compressed.c: replicates a compressed value as it is stored (compressed.h).
 *
 * Compression costs far more than decompression, and PostgreSQL 15 to 18 store the same two formats.
 *
 * Invariants:
 * 1. A node stores a compressed value only after it has decompressed it successfully.
 * 2. Every node can apply both methods. A server that was built without lz4 expands such a value
 *    here and uses pglz, so the origin need not know how present or future members were built.
 * 3. Otherwise, an index receives a value in the same form on all nodes, and heap stores it so.
 */
#include "compressed.h"

#include "state/replica/row_storage.h"

#include "access/detoast.h"
#include "access/heapam.h"
#include "access/heaptoast.h"
#include "access/htup_details.h"
#include "access/toast_compression.h"
#include "access/toast_internals.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/array.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"

/* Heap rarely compresses a shorter value, and little would be saved. */
#define CANDIDATE_BYTES_MIN 1024
/* Neither method achieves a higher ratio. */
#define RATIO_MAX 256
#define LZ4_MATCH_BYTES_MIN 4
#define LZ4_LENGTH_CONTINUES 15

StaticAssertDecl(TOAST_PGLZ_COMPRESSION_ID == 0 && TOAST_LZ4_COMPRESSION_ID == 1,
				 "the methods' numbers are on the wire");

#ifdef USE_LZ4
bool compressed_has_lz4 = true;
#else
bool compressed_has_lz4 = false;
#endif

/* ---- at the origin ---- */

static bool is_known_method(uint32 method)
{
	return method == TOAST_PGLZ_COMPRESSION_ID || method == TOAST_LZ4_COMPRESSION_ID;
}

static bool is_compressed(struct varlena *value)
{
	return is_known_method(toast_get_compression_id(value));
}

/* Heap compresses a copy of the row, so the caller's values are still the raw ones. */
static struct varlena *fetch_stored_value(StoredRow *row, AttrNumber attnum)
{
	bool isnull;
	Datum value;

	if (row->version == NULL)
	{
		HeapTupleData tuple = {.t_self = row->tid};
		Buffer buffer;

		if (row_storage_is_remote(row->rel) ||
			!heap_fetch(row->rel, SnapshotAny, &tuple, &buffer, false))
			return NULL;
		row->version = heap_copytuple(&tuple);
		ReleaseBuffer(buffer);
	}
	value = heap_getattr(row->version, attnum, RelationGetDescr(row->rel), &isnull);
	return isnull ? NULL : (struct varlena *) DatumGetPointer(value);
}

bool compressed_encode(StoredRow *row, AttrNumber attnum, bool indexed, Datum value, StringInfo out)
{
	struct varlena *stored = (struct varlena *) DatumGetPointer(value);
	uint32 raw_len;

	/* Heap expands an out-of-line value for such a column. A branch receives it inline. */
	if (VARATT_IS_EXTERNAL(stored) && !indexed && !row_storage_is_remote(row->rel) &&
		TupleDescAttr(RelationGetDescr(row->rel), attnum - 1)->attstorage == TYPSTORAGE_PLAIN)
		return false;
	/* Reading a TOAST table needs a snapshot. */
	if (!indexed && !is_compressed(stored) && ItemPointerIsValid(&row->tid) &&
		ActiveSnapshotSet() && toast_raw_datum_size(value) >= CANDIDATE_BYTES_MIN)
		stored = fetch_stored_value(row, attnum);
	if (stored == NULL || !is_compressed(stored))
		return false;
	if (VARATT_IS_EXTERNAL(stored))
		stored = detoast_external_attr(stored);
	initStringInfo(out);
	appendStringInfoChar(out, (char) VARDATA_COMPRESSED_GET_COMPRESS_METHOD(stored));
	for (raw_len = VARDATA_COMPRESSED_GET_EXTSIZE(stored); raw_len >= 0x80; raw_len >>= 7)
		appendStringInfoChar(out, (char) (raw_len | 0x80));
	appendStringInfoChar(out, (char) raw_len);
	appendBinaryStringInfo(out, (char *) stored + VARHDRSZ_COMPRESSED,
						   (int) (VARSIZE(stored) - VARHDRSZ_COMPRESSED));
	return true;
}

static WireMethod find_method(Oid base_type, Datum value);

static WireMethod find_field_method(Datum value)
{
	HeapTupleHeader header = DatumGetHeapTupleHeader(value);
	HeapTupleData tuple = {.t_len = HeapTupleHeaderGetDatumLength(header), .t_data = header};
	TupleDesc desc =
		lookup_rowtype_tupdesc(HeapTupleHeaderGetTypeId(header), HeapTupleHeaderGetTypMod(header));
	WireMethod method = WIRE_METHOD_NONE;

	for (int i = 0; i < desc->natts && method == WIRE_METHOD_NONE; i++)
	{
		Form_pg_attribute att = TupleDescAttr(desc, i);
		bool isnull;
		Datum field;

		if (att->attisdropped || att->attlen != -1)
			continue;
		field = heap_getattr(&tuple, i + 1, desc, &isnull);
		if (!isnull)
			method = find_method(getBaseType(att->atttypid), field);
	}
	ReleaseTupleDesc(desc);
	return method;
}

/* The fields of a composite value stay compressed, also within an array. */
static WireMethod find_method(Oid base_type, Datum value)
{
	ToastCompressionId id = toast_get_compression_id((struct varlena *) DatumGetPointer(value));
	WireMethod method = WIRE_METHOD_NONE;
	Oid element_type;
	ArrayIterator elements;
	Datum element;
	bool isnull;

	check_stack_depth();
	if (is_known_method(id))
		return id == TOAST_LZ4_COMPRESSION_ID ? WIRE_METHOD_LZ4 : WIRE_METHOD_PGLZ;
	if (type_is_rowtype(base_type))
		return find_field_method(value);
	element_type = get_element_type(base_type);
	if (!OidIsValid(element_type) || !type_is_rowtype(element_type))
		return WIRE_METHOD_NONE;
	elements = array_create_iterator(DatumGetArrayTypeP(value), 0, NULL);
	while (method == WIRE_METHOD_NONE && array_iterate(elements, &element, &isnull))
		if (!isnull)
			method = find_field_method(element);
	array_free_iterator(elements);
	return method;
}

WireMethod compressed_text_method(Oid base_type, Datum value, Size text_len)
{
	/* A short value is not worth a search through its fields. */
	if (text_len <= TOAST_INDEX_TARGET && !is_compressed((struct varlena *) DatumGetPointer(value)))
		return WIRE_METHOD_NONE;
	return find_method(base_type, value);
}

WireMethod compressed_default_method(void)
{
	return default_toast_compression == TOAST_LZ4_COMPRESSION ? WIRE_METHOD_LZ4 : WIRE_METHOD_PGLZ;
}

/* ---- at a replica ---- */

static bool means_lz4(WireMethod method)
{
	return method == WIRE_METHOD_LZ4 && compressed_has_lz4;
}

int compressed_use_default_method(WireMethod method)
{
	int level;

	if (method == WIRE_METHOD_NONE || method == compressed_default_method())
		return 0;
	level = NewGUCNestLevel();
	(void) set_config_option("default_toast_compression", means_lz4(method) ? "lz4" : "pglz",
							 PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	return level;
}

Datum compressed_again(Form_pg_attribute column, Datum value, WireMethod method)
{
	Datum compressed;

	if (method == WIRE_METHOD_NONE || column->attlen != -1 || !TypeIsToastable(column->atttypid))
		return value;
	compressed =
		toast_compress_datum(PointerGetDatum(PG_DETOAST_DATUM(value)),
							 means_lz4(method) ? TOAST_LZ4_COMPRESSION : TOAST_PGLZ_COMPRESSION);
	return DatumGetPointer(compressed) != NULL ? compressed : value;
}

pg_noreturn static void raise_malformed(void)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("replicated changes are malformed: invalid compressed value")));
}

static Size read_lz4_length(NdReader *in, Size len)
{
	uint8 more = len == LZ4_LENGTH_CONTINUES ? UINT8_MAX : 0;

	while (more == UINT8_MAX)
	{
		more = nd_read_u8(in); /* 0 at the end of the input */
		len += more;
	}
	return len;
}

/* An LZ4 block alternates literal bytes with matches in the output, and ends with literals. */
static struct varlena *expand_lz4(NdReader *in, Size raw_len)
{
	struct varlena *raw = palloc(raw_len + VARHDRSZ);
	char *out = VARDATA(raw);
	Size done = 0;

	SET_VARSIZE(raw, raw_len + VARHDRSZ);
	for (;;)
	{
		uint8 token = nd_read_u8(in);
		Size len = read_lz4_length(in, token >> 4);
		Size distance;

		if (in->failed || len > nd_reader_left(in) || len > raw_len - done)
			raise_malformed();
		memcpy(out + done, nd_read_bytes(in, len), len);
		done += len;
		if (nd_reader_left(in) == 0)
			break;
		distance = nd_read_u8(in);
		distance |= (Size) nd_read_u8(in) << 8;
		len = read_lz4_length(in, token & 0x0f) + LZ4_MATCH_BYTES_MIN;
		if (in->failed || distance == 0 || distance > done || len > raw_len - done)
			raise_malformed();
		/* A match may overlap its own output. */
		for (; len > 0; len--, done++)
			out[done] = out[done - distance];
	}
	if (done != raw_len)
		raise_malformed();
	return raw;
}

Datum compressed_decode(Form_pg_attribute column, const char *data, Size len)
{
	NdReader in;
	uint8 method;
	uint64 raw_len;
	struct varlena *stored;
	struct varlena *raw;

	nd_reader_init(&in, data, len);
	method = nd_read_u8(&in);
	raw_len = nd_read_varint(&in);
	len = nd_reader_left(&in);
	if (in.failed || column->attlen != -1 || !is_known_method(method) || raw_len == 0 ||
		raw_len > MaxAllocSize - VARHDRSZ || raw_len > (uint64) len * RATIO_MAX)
		raise_malformed();
	if (method == TOAST_LZ4_COMPRESSION_ID && !compressed_has_lz4)
		return compressed_again(column, PointerGetDatum(expand_lz4(&in, raw_len)),
								WIRE_METHOD_PGLZ);

	stored = palloc(len + VARHDRSZ_COMPRESSED);
	SET_VARSIZE_COMPRESSED(stored, len + VARHDRSZ_COMPRESSED);
	TOAST_COMPRESS_SET_SIZE_AND_COMPRESS_METHOD(stored, raw_len, (uint32) method);
	memcpy((char *) stored + VARHDRSZ_COMPRESSED, nd_read_bytes(&in, len), len);
	raw = detoast_attr(stored); /* invariant 1 */
	if (VARSIZE(raw) != raw_len + VARHDRSZ)
		raise_malformed();
	/* STORAGE PLAIN alone is no reason, because the raw value may not fit in a page. */
	if (column->attstorage == TYPSTORAGE_PLAIN && !TypeIsToastable(column->atttypid))
		return PointerGetDatum(raw);
	pfree(raw);
	return PointerGetDatum(stored);
}
