/*
 * row_type_keys.h: protects the indexes and partition keys that compare values of a row type.
 *
 * PostgreSQL lets a command add or drop a field of such a type, and leaves the index in its old
 * order. An applier would then miss a row or change another one.
 */
#ifndef NODEDB_ROW_TYPE_KEYS_H
#define NODEDB_ROW_TYPE_KEYS_H

#include "ddl_internal.h"

/* Raises 0A000 for such a command. Call this after it has run, because it may drop the index too. */
extern void row_type_keys_check(const DdlCommand *command);

#endif
