/*
 * scan_keys.c: encodes the conditions of an index scan for a branch (protocol.h).
 */
#include "index_limits.h"
#include "object_name.h"
#include "protocol.h"
#include "row_codec.h"

#include "state/member/cluster_version.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/multirangetypes.h"
#include "utils/rangetypes.h"

/* ---- the type of a key's argument ---- */

static Oid array_type_of(Datum array)
{
	return get_array_type(ARR_ELEMTYPE(DatumGetArrayTypeP(array)));
}

static Oid argument_type(Relation index, ScanKey key)
{
	int column = key->sk_attno - 1;
	Oid declared = OidIsValid(key->sk_subtype) ? key->sk_subtype : index->rd_opcintype[column];
	Oid type;

	if (key->sk_flags & SK_SEARCHARRAY)
		return array_type_of(key->sk_argument);
	switch (declared)
	{
		case ANYARRAYOID:
			return array_type_of(key->sk_argument);
		case ANYRANGEOID:
			return RangeTypeGetOid(DatumGetRangeTypeP(key->sk_argument));
		case ANYMULTIRANGEOID:
			return MultirangeTypeGetOid(DatumGetMultirangeTypeP(key->sk_argument));
		case ANYENUMOID:
			return index_limits_column_type(index, column);
		case RECORDOID:
			type = HeapTupleHeaderGetTypeId(DatumGetHeapTupleHeader(key->sk_argument));
			/* Release 0.6 can read a ROW() only as the column's type, which may round it. */
			return type != RECORDOID || cluster_runs_0_7()
					   ? type
					   : index_limits_column_type(index, column);
		case ANYELEMENTOID:
			type = getBaseType(index_limits_column_type(index, column));
			if (type_is_multirange(type))
				type = get_multirange_range(type);
			return type_is_range(type) ? get_range_subtype(type) : type;
		case OIDOID: /* also for regclass and the like, which must be sent by name */
			return index->rd_opcintype[column] == OIDOID ? index_limits_column_type(index, column)
														 : declared;
		default:
			return declared;
	}
}

/* ---- keys ---- */

bool protocol_preserves_key(Relation index, ScanKey key)
{
	if (!(key->sk_flags & SK_ROW_HEADER))
		return (key->sk_flags & SK_ISNULL) ||
			   row_codec_preserves(argument_type(index, key), key->sk_argument);
	for (ScanKey member = (ScanKey) DatumGetPointer(key->sk_argument);; member++)
	{
		if (!protocol_preserves_key(index, member))
			return false;
		if (member->sk_flags & SK_ROW_END)
			return true;
	}
}

static void put_key(StringInfo out, Relation index, ScanKey key)
{
	pq_sendint32(out, key->sk_flags);
	pq_sendint16(out, key->sk_attno);
	pq_sendint16(out, key->sk_strategy);
	object_name_put_type(out, key->sk_subtype);
	object_name_put_collation(out, key->sk_collation);
	object_name_put_function(out, key->sk_func.fn_oid);
	if (key->sk_flags & SK_ROW_HEADER)
	{
		ScanKey members = (ScanKey) DatumGetPointer(key->sk_argument);
		int count = 1;

		while (!(members[count - 1].sk_flags & SK_ROW_END))
			count++;
		protocol_put_keys(out, index, members, count);
	}
	else if (!(key->sk_flags & SK_ISNULL))
	{
		Oid type = argument_type(index, key);

		object_name_put_type(out, type);
		row_codec_put_value(out, type, key->sk_argument);
	}
}

static void get_key(StringInfo in, ScanKey key)
{
	Oid function;
	int count;

	key->sk_flags = (int) pq_getmsgint(in, 4);
	key->sk_attno = (AttrNumber) pq_getmsgint(in, 2);
	key->sk_strategy = pq_getmsgint(in, 2);
	key->sk_subtype = object_name_get_type(in, NULL);
	key->sk_collation = object_name_get_collation(in, NULL);
	function = object_name_get_function(in, NULL);
	if (OidIsValid(function))
		fmgr_info(function, &key->sk_func);
	if (key->sk_flags & SK_ROW_HEADER)
		key->sk_argument = PointerGetDatum(protocol_get_keys(in, &count));
	else if (!(key->sk_flags & SK_ISNULL))
		key->sk_argument = row_codec_get_value(in, object_name_get_type(in, NULL));
}

void protocol_put_keys(StringInfo out, Relation index, ScanKey keys, int count)
{
	pq_sendint32(out, count);
	for (int i = 0; i < count; i++)
		put_key(out, index, &keys[i]);
}

ScanKey protocol_get_keys(StringInfo in, int *count)
{
	ScanKey keys;

	*count = (int) pq_getmsgint(in, 4);
	keys = palloc0(*count * sizeof(ScanKeyData));
	for (int i = 0; i < *count; i++)
		get_key(in, &keys[i]);
	return keys;
}
