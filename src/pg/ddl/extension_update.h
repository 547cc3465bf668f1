/*
 * extension_update.h: ALTER EXTENSION nodedb UPDATE covers all replicated databases.
 */
#ifndef NODEDB_DDL_EXTENSION_UPDATE_H
#define NODEDB_DDL_EXTENSION_UPDATE_H

#include "hooks.h"

#include "nodes/nodes.h"

/*
 * If the statement is that command, update every database that the statement itself would not.
 * Call this before anything is reserved. After an error some databases may have been updated.
 */
extern void ddl_extension_update_others(Node *stmt, bool toplevel);

/* Gives the objects that CREATE or ALTER EXTENSION nodedb makes to the bootstrap superuser. */
extern UtilityHook extension_owner_utility;

#endif
