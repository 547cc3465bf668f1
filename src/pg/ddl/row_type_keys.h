/*
 * row_type_keys.h: protects the indexes and partition keys that compare values of a row type.
 *
 * PostgreSQL lets a command add or drop a field of such a type, and leaves the index in its old
 * order. An applier would then miss a row or change another one. The keys of row locks change too,
 * so another node could lock a row that is locked already.
 */
#ifndef NODEDB_ROW_TYPE_KEYS_H
#define NODEDB_ROW_TYPE_KEYS_H

#include "ddl_internal.h"

/*
 * Raises 0A000 for such a command, or waits for those locks. Call this after the command has run,
 * because it may drop the index too.
 */
extern void row_type_keys_check(const DdlCommand *command);
/* The other replicated tables whose keys of row locks can contain this relation's row type. */
extern List *row_type_keys_users(Oid relid);

#endif
