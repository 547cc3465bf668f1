/*
 * index_outdated.h: remembers the replicated indexes whose keys may have changed since their build.
 */
#ifndef NODEDB_DDL_INDEX_OUTDATED_H
#define NODEDB_DDL_INDEX_OUTDATED_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/* The OIDs of this database's outdated indexes. They are not locked. */
extern List *index_outdated_list(void);
/* How many changes have outdated the index. */
extern int index_outdated_count_changes(Oid index);
/* Call this on every node after a replicated REINDEX INDEX. One with options keeps the mark. */
extern void index_outdated_clear(const ReindexStmt *stmt);

#endif
