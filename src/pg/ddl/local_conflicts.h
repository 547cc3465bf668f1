/*
 * local_conflicts.h: what a bulk applier needs to know about the node-local objects that block a
 * schema change.
 */
#ifndef NODEDB_LOCAL_CONFLICTS_H
#define NODEDB_LOCAL_CONFLICTS_H

#include "postgres.h"

/*
 * Whether a command has failed since the last call, and another attempt may find or remove a
 * node-local object that is in its way.
 */
extern bool ddl_local_conflicts_may_yield(void);

#endif
