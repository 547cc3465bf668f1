/*
 * restore_point.h: one moment in all data groups, marked in the WAL of every node
 * (admin/restore_point.c has the function).
 *
 * The mark is a transaction with a part in every data group: a row of nodedb.restore_points. All
 * nodes have the same entries of every group before it, and each writes PostgreSQL's own restore
 * point when it is that transaction's turn: what was committed before is in its WAL, and nothing
 * behind it is. So recovery to the name leads to the same rows, whichever node's WAL it reads.
 *
 * Invariant: the restore point comes before the commit of its own row, and no other ticket's commit
 * stands between the two.
 */
#ifndef NODEDB_RESTORE_POINT_H
#define NODEDB_RESTORE_POINT_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "utils/rel.h"

/* The running transaction marks its turn. */
extern void restore_point_set(const char *name);
/* The applier inserts a row of `rel`. Cheap for other tables. */
extern void restore_point_row_applied(Relation rel, TupleTableSlot *slot);

#endif
