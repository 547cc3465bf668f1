/*
 * privileges.h: finds the relations that DROP OWNED and REASSIGN OWNED lock.
 */
#ifndef NODEDB_PRIVILEGES_H
#define NODEDB_PRIVILEGES_H

#include "ddl_internal.h"

/* The replicated relations that these roles own, and those that `drop` reaches unless it is NULL. */
extern List *ddl_relations_of_roles(List *rolespecs, const DropOwnedStmt *drop);

#endif
