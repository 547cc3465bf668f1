/*
 * split.h: divides a finished plan between the coordinator and the replicas.
 */
#ifndef NODEDB_PUSHDOWN_SPLIT_H
#define NODEDB_PUSHDOWN_SPLIT_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/*
 * Turn the largest possible parts of the plan into fragments (fragment.h). Returns false if a scan
 * that only a replica can run had to stay with the coordinator. The plan is useless then.
 */
extern bool split_plan(PlannedStmt *statement, bool is_cursor);

#endif
