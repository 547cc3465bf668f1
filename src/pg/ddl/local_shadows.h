/*
 * local_shadows.h: hides the node-local objects that would capture the names in a replayed command.
 */
#ifndef NODEDB_DDL_LOCAL_SHADOWS_H
#define NODEDB_DDL_LOCAL_SHADOWS_H

#include "compat.h"

#include "nodes/parsenodes.h"

/*
 * Call this with the command's role and search path. Pass the result to local_shadows_restore()
 * after the command. After an error, the transaction's abort restores the objects.
 */
extern List *local_shadows_hide(const Node *stmt, const char *text);
/* Raises a unique violation in a catalog if the command has taken one of the names. */
extern void local_shadows_restore(const List *hidden);

#endif
