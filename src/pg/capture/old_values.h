/*
 * old_values.h: the unique values of a row version that a statement deletes or replaces.
 *
 * PostgreSQL evaluates no index for such a version, so a function that fails for it, or that the role
 * may not execute, must not make the statement fail.
 */
#ifndef NODEDB_OLD_VALUES_H
#define NODEDB_OLD_VALUES_H

#include "writeset_internal.h"

typedef enum OldValue
{
	OLD_VALUE_NONE, /* the version has no value that could conflict with another row's */
	OLD_VALUE_HASHED,
	OLD_VALUE_UNKNOWN
} OldValue;

/* Like keys_unique(), but it raises no error of the index's functions. */
extern OldValue old_values_hash(Relation rel, KeyIndex *key, Datum *values, bool *nulls,
								uint64 *hash);
/* Whether an update changes one of these columns, offset by FirstLowInvalidHeapAttributeNumber. */
extern bool old_values_differ(Relation rel, Bitmapset *columns, Datum *old_values, bool *old_nulls,
							  Datum *values, bool *nulls);

#endif
