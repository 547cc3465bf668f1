/*
 * restore_point.h: a restore point that is consistent across all data groups and is written to the
 * WAL of every node. admin/restore_point.c has the SQL function.
 *
 * A restore point is a transaction with a part in every data group, which inserts a row into
 * nodedb.restore_points. The same entries of every group precede it on all nodes. Each node writes
 * PostgreSQL's own restore point when that transaction reaches the turnstile, so its WAL then
 * contains all earlier commits and no later ones. Recovery to the name therefore gives the same
 * rows from any node's WAL.
 *
 * Invariant: the restore point precedes the commit of its own row, and no other ticket commits
 * between the two.
 */
#ifndef NODEDB_RESTORE_POINT_H
#define NODEDB_RESTORE_POINT_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "utils/rel.h"

/* Make the current transaction write a restore point when it reaches the turnstile. */
extern void restore_point_set(const char *name);
/* The applier calls this for each row that it inserts. It is cheap for other tables. */
extern void restore_point_row_applied(Relation rel, TupleTableSlot *slot);

#endif
