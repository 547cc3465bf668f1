/*
 * range_code.h: maps the values of a B-tree column to strings of digits that sort like them.
 *
 * Invariants:
 * 1. If the index takes a <= b, then code(a) <= code(b). Different values may share a code.
 * 2. No value's code is a proper prefix of another value's code.
 * 3. Codes are part of the log's format: every node and every release computes the same ones.
 */
#ifndef NODEDB_RANGE_CODE_H
#define NODEDB_RANGE_CODE_H

#include "compat.h"

#include "utils/rel.h"

#define RANGE_STRING_BYTES 16 /* longer strings are told apart only by this prefix */
#define RANGE_DIGITS_MAX (1 + 2 * RANGE_STRING_BYTES)

typedef enum RangeKind
{
	RANGE_UNORDERED, /* the column has no codes */
	RANGE_INTEGER,
	RANGE_FLOAT,
	RANGE_UUID,
	RANGE_STRING
} RangeKind;

typedef struct RangeOrder
{
	RangeKind kind;
	Oid type;
	bool nulls_are_low;
} RangeOrder;

/* As a bound, a code includes or excludes all codes that begin with it. All zero is no bound. */
typedef struct RangeCode
{
	uint8 len;
	bool is_excluded;
	uint8 digits[RANGE_DIGITS_MAX];
} RangeCode;

extern RangeOrder range_code_order(Relation index, int column);
/* The greatest digit that a code can have at this position. */
extern int range_code_digit_max(const RangeOrder *order, int position);
extern RangeCode range_code_of(const RangeOrder *order, Datum value, bool is_null);
/* The bound that excludes only nulls. */
extern RangeCode range_code_not_null(const RangeOrder *order, bool is_upper);
/* A bound that includes at least the values that pass a comparison with a value of `type`. */
extern RangeCode range_code_bound(const RangeOrder *order, Datum value, Oid type, bool is_upper,
								  bool is_strict);
/* Like memcmp(). Returns 0 if one code is a prefix of the other. */
extern int range_code_compare(const RangeCode *a, const RangeCode *b);

#endif
