/*
 * row.h: identifies the single row that a statement selects by its key.
 */
#ifndef NODEDB_CAPTURE_ROW_H
#define NODEDB_CAPTURE_ROW_H

#include "nodedb.h"

#include "executor/execdesc.h"
#include "lib/stringinfo.h"

/*
 * The replicated table that the statement updates or deletes from, if there is exactly one.
 * Otherwise InvalidOid.
 */
extern Oid row_wanted_table(const PlannedStmt *plan);
/*
 * For a statement that uses only this replicated table: serialize the key that its conditions
 * select into *image. Unlike equal hashes, equal images prove that the row is the same. Returns
 * false unless the conditions select a single key.
 */
extern bool row_key(const QueryDesc *query, Oid relid, StringInfo image);

/* The only table of a statement that changes rows or waits for their locks, or InvalidOid. */
extern Oid row_locked_table(const PlannedStmt *plan, LockTupleMode *mode);
/* For that table: the hash of the row's key. False if the row cannot be locked in advance. */
extern bool row_key_hash(const QueryDesc *query, Relation rel, uint64 *hash);

/* The value of a constant or of a client's parameter. False for anything else, and for a null. */
extern bool row_constant_value(Node *node, ParamListInfo params, Datum *value);

#endif
