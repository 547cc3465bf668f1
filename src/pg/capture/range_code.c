/*
 * range_code.c: order-preserving codes of built-in types (range_code.h).
 *
 * The first digit sets nulls apart. For an integer it also gives the sign and the length, so that
 * small numbers have short codes. Each further digit holds four bits.
 */
#include "range_code.h"

#include "access/htup_details.h"
#include "access/nbtree.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_type_d.h"
#include "common/int.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/date.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"
#include "utils/uuid.h"

#include <math.h>
#ifdef __GLIBC__
#include <gnu/libc-version.h>
#endif

#define WORD_DIGITS 16
#define FIRST_DIGIT_OF_ZERO (WORD_DIGITS + 2)
#define SIGN_BIT (UINT64CONST(1) << 63)
#define PROVIDER_BUILTIN 'b'				/* since PostgreSQL 17; it sorts by bytes */
#define ZONE_OFFSET_MAX (8 * USECS_PER_DAY) /* a POSIX time zone can be a week from UTC */

/* ---- columns ---- */

static bool locale_sorts_bytes(const char *name)
{
#ifdef __GLIBC__
	if (pg_strcasecmp(name, "C.UTF-8") == 0 || pg_strcasecmp(name, "C.utf8") == 0)
		return strverscmp(gnu_get_libc_version(), "2.35") >= 0;
#endif
	return strcmp(name, "C") == 0 || strcmp(name, "POSIX") == 0;
}

/* Other collations have no codes, because their sort keys can disagree with their comparisons. */
static bool collation_sorts_bytes(Oid collation)
{
	bool is_default = collation == DEFAULT_COLLATION_OID;
	int cache = is_default ? DATABASEOID : COLLOID;
	HeapTuple row = SearchSysCache1(cache, ObjectIdGetDatum(is_default ? MyDatabaseId : collation));
	int provider;
	Datum name;
	bool is_null;
	bool result;

	if (!HeapTupleIsValid(row))
		return false;
	provider = is_default ? ((Form_pg_database) GETSTRUCT(row))->datlocprovider
						  : ((Form_pg_collation) GETSTRUCT(row))->collprovider;
	name = SysCacheGetAttr(cache, row,
						   is_default ? Anum_pg_database_datcollate : Anum_pg_collation_collcollate,
						   &is_null);
	result = provider == PROVIDER_BUILTIN || (provider == COLLPROVIDER_LIBC && !is_null &&
											  locale_sorts_bytes(TextDatumGetCString(name)));
	ReleaseSysCache(row);
	return result;
}

static RangeKind kind_of_column(Relation index, int column)
{
	if (index->rd_rel->relam != BTREE_AM_OID || index->rd_opfamily[column] >= FirstNormalObjectId ||
		index->rd_opcintype[column] >= FirstNormalObjectId)
		return RANGE_UNORDERED;
	switch (index_getprocid(index, (AttrNumber) (column + 1), BTORDER_PROC))
	{
		case F_BTBOOLCMP:
		case F_BTINT2CMP:
		case F_BTINT4CMP:
		case F_BTINT8CMP:
		case F_DATE_CMP:
		case F_TIME_CMP:
		case F_TIMESTAMP_CMP:
		case F_TIMESTAMPTZ_CMP:
			return RANGE_INTEGER;
		case F_BTFLOAT4CMP:
		case F_BTFLOAT8CMP:
		case F_NUMERIC_CMP:
			return RANGE_FLOAT;
		case F_UUID_CMP:
			return RANGE_UUID;
		case F_BYTEACMP:
		case F_BTTEXT_PATTERN_CMP:
		case F_BTBPCHAR_PATTERN_CMP:
			return RANGE_STRING;
		case F_BTTEXTCMP:
		case F_BPCHARCMP:
			return collation_sorts_bytes(index->rd_indcollation[column]) ? RANGE_STRING
																		 : RANGE_UNORDERED;
		default:
			return RANGE_UNORDERED;
	}
}

RangeOrder range_code_order(Relation index, int column)
{
	bool descends = (index->rd_indoption[column] & INDOPTION_DESC) != 0;
	bool nulls_first = (index->rd_indoption[column] & INDOPTION_NULLS_FIRST) != 0;

	return (RangeOrder){kind_of_column(index, column), index->rd_opcintype[column],
						nulls_first != descends};
}

int range_code_digit_max(const RangeOrder *order, int position)
{
	if (position == 0)
		return order->kind == RANGE_INTEGER ? FIRST_DIGIT_OF_ZERO + WORD_DIGITS + 1 : 2;
	return order->kind == RANGE_STRING ? 16 : 15;
}

/* ---- values ---- */

static RangeCode code_of_bits(int first_digit, uint64 bits, int digit_count)
{
	RangeCode code = {.len = 1, .digits = {(uint8) first_digit}};

	while (digit_count-- > 0)
		code.digits[code.len++] = (bits >> (4 * digit_count)) & 15;
	return code;
}

static RangeCode code_of_integer(int64 value)
{
	int count = 0;

	for (uint64 rest = value < 0 ? ~(uint64) value : (uint64) value; rest != 0; rest >>= 4)
		count++;
	return code_of_bits(FIRST_DIGIT_OF_ZERO + (value < 0 ? -1 - count : count), (uint64) value,
						count);
}

/* PostgreSQL sorts every NaN last, and takes both zeros as equal. */
static RangeCode code_of_float(double value)
{
	uint64 bits = 0;

	if (isnan(value))
		return code_of_bits(1, PG_UINT64_MAX, WORD_DIGITS);
	if (value != 0)
		memcpy(&bits, &value, sizeof(bits));
	return code_of_bits(1, (bits & SIGN_BIT) != 0 ? ~bits : bits | SIGN_BIT, WORD_DIGITS);
}

/* The first half contains the time of a version 7 UUID, and enough of a random one. */
static RangeCode code_of_uuid(const pg_uuid_t *uuid)
{
	uint64 bits = 0;

	for (int i = 0; i < UUID_LEN / 2; i++)
		bits = bits << 8 | uuid->data[i];
	return code_of_bits(1, bits, WORD_DIGITS);
}

/* The digit 0 ends a string that is complete. */
static RangeCode code_of_string(Datum value, bool is_padded)
{
	struct varlena *string = PG_DETOAST_DATUM_PACKED(value);
	const uint8 *bytes = (const uint8 *) VARDATA_ANY(string);
	Size len = VARSIZE_ANY_EXHDR(string);
	RangeCode code = code_of_bits(1, 0, 0);

	while (is_padded && len > 0 && bytes[len - 1] == ' ')
		len--;
	for (Size i = 0; i < Min(len, RANGE_STRING_BYTES); i++)
	{
		code.digits[code.len++] = 1 + (bytes[i] >> 4);
		code.digits[code.len++] = 1 + (bytes[i] & 15);
	}
	if (len < RANGE_STRING_BYTES)
		code.digits[code.len++] = 0;
	return code;
}

static RangeCode code_of_datum(Datum value, Oid type)
{
	switch (type)
	{
		case BOOLOID:
			return code_of_integer(DatumGetBool(value));
		case INT2OID:
			return code_of_integer(DatumGetInt16(value));
		case INT4OID:
		case DATEOID:
			return code_of_integer(DatumGetInt32(value));
		case INT8OID:
		case TIMEOID:
		case TIMESTAMPOID:
		case TIMESTAMPTZOID:
			return code_of_integer(DatumGetInt64(value));
		case FLOAT4OID:
			return code_of_float(DatumGetFloat4(value));
		case FLOAT8OID:
			return code_of_float(DatumGetFloat8(value));
		case NUMERICOID:
			return code_of_float(
				DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, value)));
		case UUIDOID:
			return code_of_uuid(DatumGetUUIDP(value));
		case BYTEAOID:
		case TEXTOID:
		case BPCHAROID:
			return code_of_string(value, type == BPCHAROID);
		default:
			elog(ERROR, "type %u has no range code", type);
	}
}

RangeCode range_code_of(const RangeOrder *order, Datum value, bool is_null)
{
	if (is_null)
		return code_of_bits(order->nulls_are_low ? 0 : range_code_digit_max(order, 0), 0, 0);
	return code_of_datum(value, order->type);
}

int range_code_compare(const RangeCode *a, const RangeCode *b)
{
	return memcmp(a->digits, b->digits, Min(a->len, b->len));
}

/* ---- bounds ---- */

RangeCode range_code_not_null(const RangeOrder *order, bool is_upper)
{
	return code_of_bits(is_upper ? range_code_digit_max(order, 0) - 1 : 1, 0, 0);
}

/* Types with the same result have comparable codes. */
static Oid widest_type(Oid type)
{
	if (type == INT2OID || type == INT4OID)
		return INT8OID;
	return type == FLOAT4OID ? FLOAT8OID : type;
}

static bool has_date(Oid type)
{
	return type == DATEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID;
}

/* The bound holds in every time zone, because a session can change its zone during a scan. */
static RangeCode bound_of_other_date_type(const RangeOrder *order, Datum value, Oid type,
										  bool is_upper, bool is_strict)
{
	int64 time = type == DATEOID ? DatumGetDateADT(value) : DatumGetInt64(value);
	RangeCode code;

	if ((type == DATEOID && pg_mul_s64_overflow(time, USECS_PER_DAY, &time)) ||
		time < MIN_TIMESTAMP + ZONE_OFFSET_MAX || time >= END_TIMESTAMP - ZONE_OFFSET_MAX)
		return range_code_not_null(order, is_upper);
	if (type == TIMESTAMPTZOID || order->type == TIMESTAMPTZOID)
		time += is_upper ? ZONE_OFFSET_MAX : -ZONE_OFFSET_MAX;
	/* Rounding in either direction keeps all whole days that the bound includes. */
	if (order->type == DATEOID)
		return code_of_integer(time / USECS_PER_DAY);
	code = code_of_integer(time);
	code.is_excluded = is_strict;
	return code;
}

RangeCode range_code_bound(const RangeOrder *order, Datum value, Oid type, bool is_upper,
						   bool is_strict)
{
	RangeCode code;
	bool is_shared;

	if (widest_type(type) != widest_type(order->type))
		return has_date(type) && has_date(order->type)
				   ? bound_of_other_date_type(order, value, type, is_upper, is_strict)
				   : range_code_not_null(order, is_upper);
	code = code_of_datum(value, type);
	is_shared = type == NUMERICOID || type == UUIDOID || code.len == RANGE_DIGITS_MAX;
	code.is_excluded = is_strict && !is_shared;
	return code;
}
