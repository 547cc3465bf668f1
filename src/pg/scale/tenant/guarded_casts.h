/*
 * guarded_casts.h: keeps pruning from evaluating a cast that the query has guarded.
 */
#ifndef NODEDB_TENANT_GUARDED_CASTS_H
#define NODEDB_TENANT_GUARDED_CASTS_H

#include "nodedb.h"

#include "nodes/pathnodes.h"

/* Returns the expression with each of its casts evaluated only if all guards hold, or else NULL. */
extern Expr *guarded_casts_apply(Expr *expression, List *guards);
/* Adapts the conditions by which PostgreSQL prunes this table's shards at run time. */
extern void guarded_casts_pathlist(PlannerInfo *root, RelOptInfo *rel, const RangeTblEntry *entry);

#endif
