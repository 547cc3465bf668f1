/*
 * unlogged.h: UNLOGGED tables and sequences in a replicated database.
 */
#ifndef NODEDB_UNLOGGED_H
#define NODEDB_UNLOGGED_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* Whether this session creates logged, replicated relations where UNLOGGED is specified. */
extern bool unlogged_is_replicated(void);

/*
 * If the command would make a replicated relation unlogged, replace *pstmt and *source with copies
 * that keep it logged, and send a notice. If the command creates a relation that stays node-local
 * only because it is unlogged, send a warning.
 */
extern void unlogged_adapt(PlannedStmt **pstmt, const char **source, bool is_restoring);

#endif
