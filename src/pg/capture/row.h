/*
 * row.h: the row that a statement names by its key.
 */
#ifndef NODEDB_CAPTURE_ROW_H
#define NODEDB_CAPTURE_ROW_H

#include "nodedb.h"

#include "executor/execdesc.h"
#include "lib/stringinfo.h"

/* Whose rows does it update or delete? InvalidOid: none's, or several tables'. */
extern Oid row_wanted_table(const PlannedStmt *plan);
/*
 * Of a statement whose only table is this distributed one: the key that its conditions name, as bytes.
 * Equal bytes are the same row, which hashes do not say. False: none, or several.
 */
extern bool row_key(const QueryDesc *query, Oid relid, StringInfo image);

/* The only table of a statement that changes rows or waits for their locks, or InvalidOid. */
extern Oid row_locked_table(const PlannedStmt *plan, LockTupleMode *mode);
/* For that table: the hash of the row's key. False if the row cannot be locked in advance. */
extern bool row_key_hash(const QueryDesc *query, Relation rel, uint64 *hash);

#endif
