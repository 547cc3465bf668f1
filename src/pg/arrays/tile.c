/*
 * tile.c: computes the tile that contains a value. nodedb.create_array() partitions by the hash of
 * the tile, and nodedb.regrid() lets users group by it.
 *
 * An operator class has no parameters, so there is one class for each type and extent. All of them
 * share one C function, which reads the extent from the name of its first parameter:
 *
 *   CREATE FUNCTION nodedb.tile_int4_64("64" int4, seed int8) ...
 *     AS '$libdir/nodedb', 'nodedb_tile_hash'
 *
 * That name is used because pg_dump preserves it and, unlike the function's name, it cannot be
 * changed. If the extent ever changed, queries would look for rows in the wrong shards.
 */
#include "arrays.h"

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "common/int.h"
#include "common/shortest_dec.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/date.h"
#include "utils/float.h"
#include "utils/fmgrprotos.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include <math.h>

#define TILE_FUNCTION "nodedb_tile_hash"
/* The smallest double that does not fit in an int64. */
#define INT64_END 9223372036854775808.0

PG_FUNCTION_INFO_V1(nodedb_tile_hash);
PG_FUNCTION_INFO_V1(nodedb_regrid_int);
PG_FUNCTION_INFO_V1(nodedb_regrid_bigint);
PG_FUNCTION_INFO_V1(nodedb_regrid_double);

/* ---- extents ---- */

static bool is_real(Oid type)
{
	return type == FLOAT4OID || type == FLOAT8OID;
}

static bool is_timestamp(Oid type)
{
	return type == TIMESTAMPOID || type == TIMESTAMPTZOID;
}

bool tile_has_type(Oid type)
{
	return is_real(type) || is_timestamp(type) || type == INT2OID || type == INT4OID ||
		   type == INT8OID || type == DATEOID;
}

pg_noreturn static void raise_invalid_extent(Oid type, const char *text)
{
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("invalid tile extent \"%s\" for a dimension of type %s", text,
					format_type_be(type)),
			 is_timestamp(type)
				 ? errhint("Specify an interval without months, such as '1 hour' or '7 days'.")
				 : (is_real(type) ? errhint("Specify a number greater than zero.")
								  : errhint("Specify a positive whole number%s.",
											type == DATEOID ? " of days" : ""))));
}

TileExtent tile_extent_read(Oid type, const char *text)
{
	TileExtent e = {.type = type};
	char *end;

	errno = 0;
	if (is_real(type))
		e.real_step = strtod(text, &end);
	else
		e.step = strtoll(text, &end, 10);
	while (isspace((unsigned char) *end))
		end++;
	if (!tile_has_type(type) || end == text || *end != '\0' || errno != 0 ||
		!(is_real(type) ? e.real_step > 0 && !isinf(e.real_step) : e.step > 0))
		raise_invalid_extent(type, text);
	return e;
}

TileExtent tile_extent_typed(Oid type, const char *text)
{
	TileExtent e = {.type = type};
	bool days = type == DATEOID && strspn(text, "0123456789 ") != strlen(text);
	Interval *span;

	if (!is_timestamp(type) && !days)
		return tile_extent_read(type, text);
	span = DatumGetIntervalP(DirectFunctionCall3(interval_in, CStringGetDatum(text),
												 ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
	if (span->month != 0 || pg_mul_s64_overflow(span->day, USECS_PER_DAY, &e.step) ||
		pg_add_s64_overflow(e.step, span->time, &e.step) || e.step <= 0 ||
		(days && e.step % USECS_PER_DAY != 0))
		raise_invalid_extent(type, text);
	if (days)
		e.step /= USECS_PER_DAY;
	return e;
}

char *tile_extent_text(const TileExtent *e)
{
	char buffer[DOUBLE_SHORTEST_DECIMAL_LEN];

	if (!is_real(e->type))
		return psprintf(INT64_FORMAT, e->step);
	double_to_shortest_decimal_buf(e->real_step, buffer);
	return pstrdup(buffer);
}

/* ---- tiles ---- */

/* Round toward minus infinity, so that tile -1 is as large as all other tiles. */
static int64 floor_div(int64 value, int64 step)
{
	return value / step - (value % step < 0 ? 1 : 0);
}

/* The outermost tiles take all out-of-range values. NaN sorts last, as in PostgreSQL. */
static int64 real_tile(double value, double step)
{
	double number = floor(value / step);

	if (isnan(number) || number >= INT64_END)
		return PG_INT64_MAX;
	return number < -INT64_END ? PG_INT64_MIN : (int64) number;
}

int64 tile_number(const TileExtent *e, Datum value)
{
	switch (e->type)
	{
		case INT2OID:
			return floor_div(DatumGetInt16(value), e->step);
		case INT4OID:
			return floor_div(DatumGetInt32(value), e->step);
		case INT8OID:
			return floor_div(DatumGetInt64(value), e->step);
		case DATEOID:
			return floor_div(DatumGetDateADT(value), e->step);
		case TIMESTAMPOID:
		case TIMESTAMPTZOID:
			return floor_div(DatumGetTimestampTz(value), e->step);
		case FLOAT4OID:
			return real_tile(DatumGetFloat4(value), e->real_step);
		case FLOAT8OID:
			return real_tile(DatumGetFloat8(value), e->real_step);
		default:
			elog(ERROR, "nodedb: values of type %u have no tiles", e->type);
	}
}

/* ---- the hash ---- */

bool tile_extent_of_function(Oid function, TileExtent *e)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	char **names = NULL;
	Oid *types;
	char *modes;
	bool is_null;
	Datum source;
	bool ours;

	if (!HeapTupleIsValid(tuple))
		return false;
	source = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &is_null);
	ours = ((Form_pg_proc) GETSTRUCT(tuple))->prolang == ClanguageId && !is_null &&
		   strcmp(TextDatumGetCString(source), TILE_FUNCTION) == 0 &&
		   get_func_arg_info(tuple, &types, &names, &modes) == 2 && names != NULL;
	if (ours)
		*e = tile_extent_read(types[0], names[0]);
	ReleaseSysCache(tuple);
	return ours;
}

Datum nodedb_tile_hash(PG_FUNCTION_ARGS)
{
	TileExtent *e = fcinfo->flinfo->fn_extra;

	if (e == NULL)
	{
		e = MemoryContextAlloc(fcinfo->flinfo->fn_mcxt, sizeof(TileExtent));
		if (!tile_extent_of_function(fcinfo->flinfo->fn_oid, e) || !tile_has_type(e->type))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("function %u does not specify a tile extent", fcinfo->flinfo->fn_oid)));
		fcinfo->flinfo->fn_extra = e;
	}
	return DirectFunctionCall2(hashint8extended, Int64GetDatum(tile_number(e, PG_GETARG_DATUM(0))),
							   PG_GETARG_DATUM(1));
}

void tile_hash_function(const TileExtent *e, FmgrInfo *function)
{
	memset(function, 0, sizeof(FmgrInfo));
	function->fn_addr = nodedb_tile_hash;
	/* PostgreSQL asserts that there is an OID. It is never looked up, because fn_extra is set. */
	function->fn_oid = F_HASHINT8EXTENDED;
	function->fn_nargs = 2;
	function->fn_strict = true;
	function->fn_mcxt = CurrentMemoryContext;
	function->fn_extra = memcpy(palloc(sizeof(TileExtent)), e, sizeof(TileExtent));
}

/* ---- nodedb.regrid() ---- */

static void check_step(bool valid)
{
	if (!valid)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("the step of a grid must be a number greater than zero")));
}

Datum nodedb_regrid_int(PG_FUNCTION_ARGS)
{
	int64 step = PG_GETARG_INT32(1);
	int64 start;

	check_step(step > 0);
	start = floor_div(PG_GETARG_INT32(0), step) * step;
	if (start < PG_INT32_MIN)
		ereport(ERROR,
				(errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE), errmsg("integer out of range")));
	PG_RETURN_INT32((int32) start);
}

Datum nodedb_regrid_bigint(PG_FUNCTION_ARGS)
{
	int64 step = PG_GETARG_INT64(1);
	int64 start;

	check_step(step > 0);
	if (pg_mul_s64_overflow(floor_div(PG_GETARG_INT64(0), step), step, &start))
		ereport(ERROR,
				(errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE), errmsg("bigint out of range")));
	PG_RETURN_INT64(start);
}

Datum nodedb_regrid_double(PG_FUNCTION_ARGS)
{
	double step = PG_GETARG_FLOAT8(1);

	check_step(step > 0 && !isinf(step));
	PG_RETURN_FLOAT8(floor(PG_GETARG_FLOAT8(0) / step) * step);
}
