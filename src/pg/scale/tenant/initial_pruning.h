/*
 * initial_pruning.h: tells which partitions remain when PostgreSQL's executor starts a plan.
 */
#ifndef NODEDB_TENANT_INITIAL_PRUNING_H
#define NODEDB_TENANT_INITIAL_PRUNING_H

#include "nodedb.h"

#include "executor/execdesc.h"

/* The range table indexes that the plan would use if it started now. NULL if it may use all. */
extern Bitmapset *initial_pruning_predict(const QueryDesc *query);
/* Whether a query that has started scans every partition that it would scan if it started now. */
extern bool initial_pruning_still_holds(const QueryDesc *query);

#endif
