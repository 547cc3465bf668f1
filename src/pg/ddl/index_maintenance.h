/*
 * index_maintenance.h: replicates the effects of REINDEX and CLUSTER that concern all nodes.
 */
#ifndef NODEDB_DDL_INDEX_MAINTENANCE_H
#define NODEDB_DDL_INDEX_MAINTENANCE_H

#include "nodedb.h"
#include "hooks.h"

#include "nodes/parsenodes.h"

/*
 * Call this before a client's command. It ignores all commands but REINDEX and CLUSTER. If the
 * command is a transaction of its own, this may commit and begin another one.
 * Returns true if it has done all of the command's work.
 */
extern bool index_maintenance_replicate(const Node *stmt, bool is_top_level);
/* Rebuilds the tables' outdated indexes on all nodes. The caller checks the privileges. */
extern void index_maintenance_before_rewrite(const List *tables, bool may_commit);
/* Whether this is the REINDEX INDEX that a function above runs as a schema change. */
extern bool index_maintenance_is_replicated(const ReindexStmt *stmt);
extern bool index_maintenance_is_concurrent(const ReindexStmt *stmt);
/* Whether the command names the index or something that contains it, regardless of privileges. */
extern bool index_maintenance_includes(const ReindexStmt *stmt, Oid index);
/* Runs a node-local REINDEX through `run`. */
extern void index_maintenance_reindex(UtilityCall *call, void (*run)(UtilityCall *call));
/* Commits the transaction of a command that is not in a transaction block, and begins another. */
extern void index_maintenance_commit(void);

#endif
