/*
 * renames.h: finds and locks the relations that are affected when a schema or an index is renamed.
 *
 * Log entries, certification keys and the rows of nodedb.sequences contain those names, but
 * PostgreSQL renames them without locking any table or sequence. The origin takes cluster-wide locks
 * instead, which a node can miss or lose.
 *
 * Invariant: no transaction that has used an old name is still open on a node when that node commits
 * the rename. Its base would cover the rename, so the certifier would accept it.
 */
#ifndef NODEDB_DDL_RENAMES_H
#define NODEDB_DDL_RENAMES_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* These return the OIDs of the replicated ones. */
extern List *renames_tables_of_schema(Oid schema);
extern List *renames_sequences_of_schema(Oid schema);

extern void renames_lock_for_replay(const RenameStmt *stmt);

#endif
