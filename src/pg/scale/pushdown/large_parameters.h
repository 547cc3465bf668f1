/*
 * large_parameters.h: keeps a large parameter from being copied for each shard.
 */
#ifndef NODEDB_PUSHDOWN_LARGE_PARAMETERS_H
#define NODEDB_PUSHDOWN_LARGE_PARAMETERS_H

#include "nodedb.h"

#include "nodes/params.h"
#include "nodes/plannodes.h"

/* `plan` is finished, and was made for these values, which may be NULL. */
extern void large_parameters_restore(PlannedStmt *plan, ParamListInfo params);

#endif
