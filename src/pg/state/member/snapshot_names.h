/*
 * snapshot_names.h: keeps an exported snapshot from being imported on another node.
 *
 * PostgreSQL names a snapshot after a backend's number and counter, so two nodes can export the same
 * name at the same time. A tool such as pg_dump -j, whose connections reach both, would then silently
 * read under an unrelated snapshot. A member therefore appends its node ID to each name that it gives
 * to a client, and removes it at the import.
 */
#ifndef NODEDB_SNAPSHOT_NAMES_H
#define NODEDB_SNAPSHOT_NAMES_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/* The name under which clients know a snapshot that PostgreSQL has exported. */
extern const char *snapshot_names_qualify(const char *name);

/*
 * For SET TRANSACTION SNAPSHOT, return a copy with PostgreSQL's own name, or raise an error if the
 * snapshot is another node's. Any other command, or one that names no node, is returned unchanged.
 */
extern VariableSetStmt *snapshot_names_resolve(VariableSetStmt *stmt);

#endif
