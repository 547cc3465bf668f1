/*
 * array.c: nodedb.create_array() and nodedb.compact_array().
 *
 * create_array() shards a table so that each tile stays in one shard (arrays/arrays.h), and sorts
 * the rows by tile. compact_array() restores that order.
 *
 * Both run the sharding command of shards.c, with a new key or with the existing one. Each node
 * rewrites the rows concurrently with writes, and all nodes switch files at the same log position.
 * An interrupted call leaves the table unchanged, and can be repeated at any time.
 */
#include "layout.h"

#include "access/table.h"
#include "catalog/pg_type.h"
#include "parser/scansup.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

PG_FUNCTION_INFO_V1(nodedb_create_array);
PG_FUNCTION_INFO_V1(nodedb_compact_array);

/* ---- parsing the arguments ---- */

static char **texts_of(ArrayType *array, const char *what, int *n)
{
	Datum *values;
	bool *nulls;
	char **texts;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &values, &nulls, n);
	texts = palloc(Max(*n, 1) * sizeof(char *));
	for (int i = 0; i < *n; i++)
	{
		if (nulls[i])
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("%s must not contain nulls", what)));
		texts[i] = TextDatumGetCString(values[i]);
	}
	return texts;
}

/* Look up the name as written, and then as an unquoted SQL identifier. */
static AttrNumber lookup_column(Oid relid, const char *name)
{
	AttrNumber column = get_attnum(relid, name);

	if (column == InvalidAttrNumber)
		column = get_attnum(relid, downcase_identifier(name, (int) strlen(name), false, false));
	if (column <= 0)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_COLUMN),
				 errmsg("column \"%s\" of table \"%s\" does not exist", name, get_rel_name(relid)),
				 errhint("The dimensions of an array must be columns of its table.")));
	return column;
}

static Dimension parse_dimension(Oid relid, const char *name, const char *extent)
{
	Dimension d = {.column = lookup_column(relid, name)};
	Oid type = getBaseType(get_atttype(relid, d.column));

	d.tiled = tile_has_type(type);
	if (d.tiled)
		d.extent = tile_extent_typed(type, extent);
	else if (strcmp(extent, "1") != 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("invalid tile extent \"%s\" for a dimension of type %s", extent,
					format_type_be(type)),
			 errdetail("A tile can span a range only of numbers, dates or timestamps."),
			 errhint("Specify 1 for column \"%s\", so that each of its values has its own tiles.",
					 get_attname(relid, d.column, false))));
	return d;
}

static char *parse_key(Oid relid, char **names, int n, char **extents)
{
	Relation rel = ddl_shards_open(relid);
	Dimensions d = {.n = n};
	char *key;

	for (int i = 0; i < n; i++)
	{
		d.at[i] = parse_dimension(relid, names[i], extents[i]);
		for (int j = 0; j < i; j++)
			if (d.at[j].column == d.at[i].column)
				ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
								errmsg("dimension \"%s\" is specified more than once", names[i])));
	}
	if (!dimensions_have_tiles(&d))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("an array needs at least one dimension of numbers, dates or timestamps"),
				 errhint("Use nodedb.create_distributed_table() for other tables.")));
	key = dimensions_text(&d, RelationGetDescr(rel));
	table_close(rel, NoLock);
	return key;
}

/* ---- the commands ---- */

static void plan_create_array(void *arg)
{
	Sharding *p = &((ShardsAsked *) arg)->p;
	FunctionCallInfo fcinfo = ((ShardsAsked *) arg)->fcinfo;
	int n;
	int n_extents;
	char **names = texts_of(PG_GETARG_ARRAYTYPE_P(1), "dimensions", &n);
	char **extents = texts_of(PG_GETARG_ARRAYTYPE_P(2), "tile", &n_extents);

	p->relid = PG_GETARG_OID(0);
	if (!PG_ARGISNULL(3))
		ddl_shards_check_count(PG_GETARG_INT32(3));
	if (n < 1 || n > DIMENSIONS_MAX)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("an array must have between 1 and %d dimensions", DIMENSIONS_MAX)));
	if (n != n_extents)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a tile needs one extent for each dimension"),
						errdetail("There are %d dimensions and %d extents.", n, n_extents)));
	p->column = parse_key(p->relid, names, n, extents);
	ddl_shards_choose_groups(p, PG_ARGISNULL(3) ? 0 : PG_GETARG_INT32(3));
	ddl_shards_check(p);
	if (!dimensions_have_tiles(&p->key))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a column has the same name as the array's key: %s", p->column)));
}

Datum nodedb_create_array(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("table, dimensions and tile must not be null")));
	ddl_shards_ask(fcinfo, plan_create_array);
	PG_RETURN_VOID();
}

static void plan_compact_array(void *arg)
{
	Sharding *p = &((ShardsAsked *) arg)->p;
	FunctionCallInfo fcinfo = ((ShardsAsked *) arg)->fcinfo;

	p->relid = PG_GETARG_OID(0);
	ddl_shards_check(p);
	*p = layout_of_table(p->relid);
	ddl_shards_check(p);
	if (!dimensions_have_tiles(&p->key))
		ereport(
			ERROR,
			(errcode(ERRCODE_WRONG_OBJECT_TYPE),
			 errmsg("table \"%s\" is not an array", get_rel_name(p->relid)),
			 errhint(
				 "Use nodedb.create_array() to convert the table to an array and sort its rows.")));
}

Datum nodedb_compact_array(PG_FUNCTION_ARGS)
{
	ddl_shards_ask(fcinfo, plan_compact_array);
	PG_RETURN_VOID();
}
