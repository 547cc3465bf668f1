/*
 * lost_index.h: marks a table that has lost a replicated index in the repair of a stuck node.
 *
 * SERIALIZABLE readers on other nodes still rely on that index's keys, which this node can no longer
 * compute. Its writers therefore list the key that stands for all values of the table.
 *
 * Invariant: the mark commits with the drop, and lasts until the table is dropped or the node is
 * rebuilt.
 */
#ifndef NODEDB_LOST_INDEX_H
#define NODEDB_LOST_INDEX_H

#include "compat.h"

#include "catalog/pg_depend.h"

/* The caller is about to drop one of the table's indexes. */
extern void lost_index_mark(Oid table);
extern bool lost_index_is_marked(Oid table);
/* Other nodes do not have such a row. */
extern bool lost_index_is_mark(Form_pg_depend row);

#endif
