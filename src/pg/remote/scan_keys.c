/*
 * scan_keys.c: encodes the conditions of an index scan for a branch (protocol.h).
 *
 * A key names types, a collation and a function. Built-in ones have the same OID on every node, and
 * the others are sent by name. Looking them up needs no privilege, because the executor has already
 * checked the statement.
 */
#include "protocol.h"
#include "row_codec.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "nodes/nodeFuncs.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/multirangetypes.h"
#include "utils/rangetypes.h"
#include "utils/syscache.h"

/* ---- references to objects ---- */

/* Returns true if the object was sent by name. */
static bool put_object(StringInfo out, Oid catalog, Oid object)
{
	int cache;
	HeapTuple tuple;
	bool isnull;
	Datum schema;
	Datum name;

	pq_sendint32(out, Min(object, FirstUnpinnedObjectId));
	if (object < FirstUnpinnedObjectId)
		return false;
	cache = get_object_catcache_oid(catalog);
	tuple = SearchSysCache1(cache, ObjectIdGetDatum(object));
	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for object %u of catalog %u", object, catalog);
	schema = SysCacheGetAttr(cache, tuple, get_object_attnum_namespace(catalog), &isnull);
	name = SysCacheGetAttr(cache, tuple, get_object_attnum_name(catalog), &isnull);
	protocol_put_string(out, get_namespace_name(DatumGetObjectId(schema)));
	protocol_put_string(out, NameStr(*DatumGetName(name)));
	ReleaseSysCache(tuple);
	return true;
}

/* Returns false, with *object set, for a built-in object. */
static bool get_name(StringInfo in, Oid *object, Datum *schema, Datum *name)
{
	*object = pq_getmsgint(in, 4);
	if (*object < FirstUnpinnedObjectId)
		return false;
	*schema = ObjectIdGetDatum(get_namespace_oid(pq_getmsgrawstring(in), false));
	*name = CStringGetDatum(pq_getmsgrawstring(in));
	return true;
}

static Oid require_object(Oid object, const char *kind, Datum name)
{
	if (!OidIsValid(object))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("%s \"%s\" does not exist on the node that stores the table", kind,
							   DatumGetCString(name)),
						errhint("Use a replicated %s in conditions on a sharded table.", kind)));
	return object;
}

static Oid get_type(StringInfo in)
{
	Oid type;
	Datum schema;
	Datum name;

	if (!get_name(in, &type, &schema, &name))
		return type;
	return require_object(GetSysCacheOid2(TYPENAMENSP, Anum_pg_type_oid, name, schema), "type",
						  name);
}

static Oid get_collation(StringInfo in)
{
	Oid collation;
	Datum schema;
	Datum name;

	if (!get_name(in, &collation, &schema, &name))
		return collation;
	collation = GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, name,
								Int32GetDatum(GetDatabaseEncoding()), schema);
	if (!OidIsValid(collation))
		collation =
			GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, name, Int32GetDatum(-1), schema);
	return require_object(collation, "collation", name);
}

static void put_function(StringInfo out, Oid function)
{
	Oid *types;
	int count;

	if (!put_object(out, ProcedureRelationId, function))
		return;
	(void) get_func_signature(function, &types, &count);
	pq_sendint16(out, count);
	for (int i = 0; i < count; i++)
		(void) put_object(out, TypeRelationId, types[i]);
}

static Oid get_function(StringInfo in)
{
	Oid function;
	Datum schema;
	Datum name;
	oidvector *types;

	if (!get_name(in, &function, &schema, &name))
		return function;
	types = buildoidvector(NULL, (int) pq_getmsgint(in, 2));
	for (int i = 0; i < types->dim1; i++)
		types->values[i] = get_type(in);
	function =
		GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, name, PointerGetDatum(types), schema);
	return require_object(function, "function", name);
}

/* ---- the type of a key's argument ---- */

/* The type of the table's column or expression, which can differ from what the index stores. */
static Oid indexed_type(Relation index, int column)
{
	AttrNumber attnum = index->rd_index->indkey.values[column];
	int expression = 0;

	if (attnum != 0)
		return get_atttype(index->rd_index->indrelid, attnum);
	for (int i = 0; i < column; i++)
		expression += index->rd_index->indkey.values[i] == 0;
	return exprType(list_nth(RelationGetIndexExpressions(index), expression));
}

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
			return indexed_type(index, column);
		case RECORDOID:
			type = HeapTupleHeaderGetTypeId(DatumGetHeapTupleHeader(key->sk_argument));
			return type != RECORDOID ? type : indexed_type(index, column);
		case ANYELEMENTOID:
			type = getBaseType(indexed_type(index, column));
			if (type_is_multirange(type))
				type = get_multirange_range(type);
			return type_is_range(type) ? get_range_subtype(type) : type;
		default:
			return declared;
	}
}

/* ---- keys ---- */

static void put_key(StringInfo out, Relation index, ScanKey key)
{
	pq_sendint32(out, key->sk_flags);
	pq_sendint16(out, key->sk_attno);
	pq_sendint16(out, key->sk_strategy);
	(void) put_object(out, TypeRelationId, key->sk_subtype);
	(void) put_object(out, CollationRelationId, key->sk_collation);
	put_function(out, key->sk_func.fn_oid);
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

		(void) put_object(out, TypeRelationId, type);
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
	key->sk_subtype = get_type(in);
	key->sk_collation = get_collation(in);
	function = get_function(in);
	if (OidIsValid(function))
		fmgr_info(function, &key->sk_func);
	if (key->sk_flags & SK_ROW_HEADER)
		key->sk_argument = PointerGetDatum(protocol_get_keys(in, &count));
	else if (!(key->sk_flags & SK_ISNULL))
		key->sk_argument = row_codec_get_value(in, get_type(in));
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
