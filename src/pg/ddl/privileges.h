/*
 * privileges.h: relations that a command locks for the sake of their owner.
 */
#ifndef NODEDB_PRIVILEGES_H
#define NODEDB_PRIVILEGES_H

#include "ddl_internal.h"

/* The replicated relations that these roles own. */
extern List *ddl_relations_of_roles(List *rolespecs);

#endif
