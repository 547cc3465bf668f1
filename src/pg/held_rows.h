/*
 * held_rows.h: whether this node stores the rows of a table.
 *
 * This differs from replicas_table_is_remote() only while a group is COPYING. Sessions then still
 * use another node, but appliers already maintain the tables that have been loaded.
 */
#ifndef NODEDB_HELD_ROWS_H
#define NODEDB_HELD_ROWS_H

#include "nodedb.h"

/*
 * Whether appliers must change this table's local rows. If not, they skip its records and treat it
 * as empty. The caller has locked the table. True for anything that is not a replicated table.
 */
extern bool held_rows_exist(Relation rel);

#endif
