/*
 * database_hook.h: the utility hook for commands on databases.
 */
#ifndef NODEDB_DATABASE_HOOK_H
#define NODEDB_DATABASE_HOOK_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Whether this is ALTER DATABASE SET TABLESPACE, which affects one node only. */
extern bool database_moves_files(const AlterDatabaseStmt *stmt);

#endif
