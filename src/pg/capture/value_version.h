/*
 * value_version.h: refuses the values that nodes with an older PostgreSQL major version lack.
 *
 * pg_upgrade relies on a newer version reading all stored values of an older one. During a rolling
 * upgrade, values also travel in the other direction.
 */
#ifndef NODEDB_VALUE_VERSION_H
#define NODEDB_VALUE_VERSION_H

#include "compat.h"

/* For a value that a log entry stores. The type is not a domain. */
extern void value_version_check(Oid type, Datum value);

#endif
