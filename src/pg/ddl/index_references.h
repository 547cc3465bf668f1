/*
 * index_references.h: keeps REINDEX CONCURRENTLY away from indexes that replicated rows refer to.
 *
 * The command gives an index a new OID, outside the commit order. A stored regclass would then name
 * nothing on this node and still name the index on others, so the nodes would not find each other's
 * rows.
 *
 * Invariants:
 * 1. The command is refused if a row or a definition on this node refers to one of its indexes.
 * 2. Neither is added while it runs. It holds value_objects_index_lock(), so a client's write
 *    fails, and an applier has the command canceled.
 */
#ifndef NODEDB_DDL_INDEX_REFERENCES_H
#define NODEDB_DDL_INDEX_REFERENCES_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Call these around a REINDEX CONCURRENTLY that bypasses the utility hook. An abort unlocks too. */
extern void index_references_lock(const ReindexStmt *stmt);
extern void index_references_unlock(void);
/* Invariant 2 for the transaction's definitions, on each node before it commits. */
extern void index_references_check_definitions(void);

#endif
