/*
 * dimensions.c: converts a partition key between its text, its columns and extents, its hash
 * functions and its operator classes.
 *
 * The first array that needs a given type and extent creates the operator class. It does so in the
 * schema change that creates the shards, so every node has the class from that log position on. The
 * class is in schema nodedb but is not a member of the extension, so that pg_dump dumps it. It
 * remains after its last table is dropped.
 *
 * The classes have only the extended (seeded) hash function, which partitioning needs. Without the
 * standard hash function, PostgreSQL never uses them for hash joins or GROUP BY, where all cells of
 * a tile would fall into one bucket.
 */
#include "arrays.h"
#include "enum_key.h"

#include "catalog/pg_am.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_type.h"
#include "access/hash.h"
#include "commands/defrem.h"
#include "nodes/makefuncs.h"
#include "nodes/value.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* ---- text ---- */

static AttrNumber column_named(TupleDesc desc, const char *name)
{
	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped &&
			strcmp(NameStr(TupleDescAttr(desc, i)->attname), name) == 0)
			return (AttrNumber) (i + 1);
	return InvalidAttrNumber;
}

static Oid type_of(TupleDesc desc, AttrNumber column)
{
	return getBaseType(TupleDescAttr(desc, column - 1)->atttypid);
}

const char *dimensions_read(const char *key, TupleDesc desc, Dimensions *d)
{
	ArrayType *pairs;
	Datum *texts;
	int n;

	d->n = 1;
	d->at[0] = (Dimension){.column = column_named(desc, key)};
	if (d->at[0].column != InvalidAttrNumber)
		return NULL;
	if (strncmp(key, "{{", 2) != 0)
		return key;
	pairs = DatumGetArrayTypeP(OidInputFunctionCall(F_ARRAY_IN, pstrdup(key), TEXTOID, -1));
	if (ARR_NDIM(pairs) != 2 || ARR_DIMS(pairs)[1] != 2 || ARR_DIMS(pairs)[0] > DIMENSIONS_MAX ||
		ARR_HASNULL(pairs))
		return key;
	deconstruct_array(pairs, TEXTOID, -1, false, TYPALIGN_INT, &texts, NULL, &n);
	d->n = n / 2;
	for (int i = 0; i < d->n; i++)
	{
		char *name = TextDatumGetCString(texts[2 * i]);
		char *extent = TextDatumGetCString(texts[2 * i + 1]);
		Dimension *at = &d->at[i];

		*at = (Dimension){.column = column_named(desc, name), .tiled = extent[0] != '\0'};
		if (at->column == InvalidAttrNumber)
			return name;
		if (at->tiled)
			at->extent = tile_extent_read(type_of(desc, at->column), extent);
	}
	return NULL;
}

char *dimensions_text(const Dimensions *d, TupleDesc desc)
{
	Datum texts[2 * DIMENSIONS_MAX];
	int dims[] = {d->n, 2};
	int lower[] = {1, 1};

	for (int i = 0; i < d->n; i++)
	{
		const Dimension *at = &d->at[i];

		texts[2 * i] = CStringGetTextDatum(NameStr(TupleDescAttr(desc, at->column - 1)->attname));
		texts[2 * i + 1] = CStringGetTextDatum(at->tiled ? tile_extent_text(&at->extent) : "");
	}
	return OidOutputFunctionCall(
		F_ARRAY_OUT, PointerGetDatum(construct_md_array(texts, NULL, 2, dims, lower, TEXTOID, -1,
														false, TYPALIGN_INT)));
}

char *dimensions_of_partitions(PartitionKey key, TupleDesc desc)
{
	Dimensions d = {.n = key->partnatts};

	if (key->strategy != PARTITION_STRATEGY_HASH || d.n > DIMENSIONS_MAX)
		return NULL;
	for (int i = 0; i < d.n; i++)
	{
		if (key->partattrs[i] <= 0)
			return NULL;
		d.at[i].column = key->partattrs[i];
		d.at[i].tiled = tile_extent_of_function(key->partsupfunc[i].fn_oid, &d.at[i].extent);
	}
	if (d.n == 1 && !d.at[0].tiled)
		return pstrdup(NameStr(TupleDescAttr(desc, d.at[0].column - 1)->attname));
	return dimensions_text(&d, desc);
}

bool dimensions_have_tiles(const Dimensions *d)
{
	for (int i = 0; i < d->n; i++)
		if (d->at[i].tiled)
			return true;
	return false;
}

/* ---- functions ---- */

static Oid default_class(TupleDesc desc, AttrNumber column)
{
	Oid type = TupleDescAttr(desc, column - 1)->atttypid;
	Oid opclass = enum_key_class(type);

	if (!OidIsValid(opclass))
		opclass = GetDefaultOpClass(type, HASH_AM_OID);
	if (!OidIsValid(opclass))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the type of column \"%s\" has no hash function",
							   NameStr(TupleDescAttr(desc, column - 1)->attname))));
	return opclass;
}

void dimensions_hash(const Dimensions *d, TupleDesc desc, FmgrInfo *hash, Oid *collations)
{
	for (int i = 0; i < d->n; i++)
	{
		const Dimension *at = &d->at[i];
		Oid opclass;
		Oid type;

		collations[i] = TupleDescAttr(desc, at->column - 1)->attcollation;
		if (at->tiled)
		{
			tile_hash_function(&at->extent, &hash[i]);
			continue;
		}
		opclass = default_class(desc, at->column);
		type = get_opclass_input_type(opclass);
		fmgr_info(get_opfamily_proc(get_opclass_family(opclass), type, type, HASHEXTENDED_PROC),
				  &hash[i]);
	}
}

/* ---- operator classes ---- */

static char *type_name(Oid type)
{
	HeapTuple tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(type));
	char *name;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for type %u", type);
	name = pstrdup(NameStr(((Form_pg_type) GETSTRUCT(tuple))->typname));
	ReleaseSysCache(tuple);
	return name;
}

static char *class_name(const TileExtent *e)
{
	return psprintf("tile_%s_%s", type_name(e->type), tile_extent_text(e));
}

static Oid class_of(const TileExtent *e, bool missing_ok)
{
	return get_opclass_oid(HASH_AM_OID, list_make2(makeString("nodedb"), makeString(class_name(e))),
						   missing_ok);
}

List *dimensions_commands(const Dimensions *d)
{
	List *commands = NIL;

	for (int i = 0; i < d->n; i++)
	{
		const TileExtent *e = &d->at[i].extent;
		const char *name;
		const char *type;
		bool is_new = d->at[i].tiled && !OidIsValid(class_of(e, true));

		for (int j = 0; j < i && is_new; j++)
			is_new = !d->at[j].tiled || strcmp(class_name(&d->at[j].extent), class_name(e)) != 0;
		if (!is_new)
			continue;
		name = quote_identifier(class_name(e));
		type = type_name(e->type);
		commands = lappend(
			commands,
			psprintf(
				"CREATE OR REPLACE FUNCTION nodedb.%s(\"%s\" pg_catalog.%s, seed pg_catalog.int8)"
				" RETURNS pg_catalog.int8 LANGUAGE c IMMUTABLE STRICT PARALLEL SAFE"
				" AS '$libdir/nodedb', 'nodedb_tile_hash'",
				name, tile_extent_text(e), type));
		commands = lappend(
			commands,
			psprintf(
				"CREATE OPERATOR CLASS nodedb.%s FOR TYPE pg_catalog.%s USING hash AS"
				" OPERATOR 1 pg_catalog.=, FUNCTION 2 nodedb.%s(pg_catalog.%s, pg_catalog.int8)",
				name, type, name, type));
	}
	return commands;
}

void dimensions_classes(const Dimensions *d, TupleDesc desc, Oid *classes)
{
	for (int i = 0; i < d->n; i++)
		classes[i] = d->at[i].tiled ? class_of(&d->at[i].extent, false)
									: default_class(desc, d->at[i].column);
}
