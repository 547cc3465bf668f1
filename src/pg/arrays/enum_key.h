/*
 * enum_key.h: an enum as the distribution column.
 */
#ifndef NODEDB_ARRAYS_ENUM_KEY_H
#define NODEDB_ARRAYS_ENUM_KEY_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* The operator class for an enum. Returns InvalidOid for other types, and before version 0.7. */
extern Oid enum_key_class(Oid type);
/* Refuse to rename a value that decides in which shard rows are. */
extern void enum_key_check_command(const AlterEnumStmt *stmt);

#endif
