/*
 * init_plans.h: corrects plans in which a correlated subquery would keep its first result.
 *
 * When PostgreSQL removes the Append of a single partition, it moves the InitPlans to the partition's
 * plan, but not the parameters that they depend on. The executor then does not run them again when
 * those change. A plain table has no Append, so sharding it would change the results of queries.
 */
#ifndef NODEDB_PUSHDOWN_INIT_PLANS_H
#define NODEDB_PUSHDOWN_INIT_PLANS_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* Call this on every new plan, before anything copies or wraps its nodes. */
extern void init_plans_restore_params(PlannedStmt *statement);

#endif
