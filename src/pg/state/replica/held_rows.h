/*
 * held_rows.h: whether this node stores the rows of a table.
 *
 * This differs from replicas_table_is_remote() only while a group is being loaded (../../scale/moves/README.md).
 * Sessions then still use another node, but appliers maintain the tables that have a *mark*. A mark
 * is a security label in the table's database that names the group and the attempt to load it.
 *
 * Invariants:
 * 1. A mark commits with the table's rows, while the mover holds the table's hand-over lock and the
 *    schema gate exclusively.
 * 2. A transaction that has skipped a table shares its hand-over lock until it ends.
 * 3. A schema change shares the schema gate from before it looks at marks or phases until it ends.
 * 4. The files of a table that is not held may contain outdated rows. Nothing may read them.
 */
#ifndef NODEDB_HELD_ROWS_H
#define NODEDB_HELD_ROWS_H

#include "nodedb.h"

#include "storage/lock.h"

/*
 * Whether appliers and index builds must use this table's local rows. If not, they skip its records
 * and treat it as empty. The caller has locked the table. True for anything that is not a
 * replicated table.
 */
extern bool held_rows_exist(Relation rel);
/* Set while a branch runs a schema change: a table that counts as remote is then never held. */
extern bool held_rows_ignore_marks;

/* An applier calls this before it replays a command, and the origin before its commit. */
extern void held_rows_begin_schema_change(void);
/* Remove the marks of the tables whose local rows the schema change may have outdated. */
extern void held_rows_end_schema_change(bool at_origin);

/* ---- for the mover ---- */

/* The table that this process is loading, which it holds although it has no mark yet. */
extern Oid held_rows_loading;

extern LOCKTAG held_rows_schema_gate(void);
extern LOCKTAG held_rows_hand_over_lock(Oid relid);

/* Whether the table has a mark of the group's current attempt. */
extern bool held_rows_is_marked(Oid relid, NdGroupId group);
extern void held_rows_mark(Oid relid, NdGroupId group, uint64 attempt);
/* Remove the group's marks of all attempts from the current database. */
extern void held_rows_unmark_group(NdGroupId group);

#endif
