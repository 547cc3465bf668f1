/*
 * subplans.h: makes a subquery run as often on a sharded table as on a plain one.
 *
 * PostgreSQL's plans for partitioned tables differ in four ways that can change a result:
 * 1. When it removes the Append of a single partition, it moves the InitPlans to the partition's plan,
 *    but not the parameters that they depend on. A correlated one then keeps its first result.
 * 2. Each partition builds its own hash table for IN or NOT IN, and runs the subquery again for it.
 *    One that is volatile or has SKIP LOCKED then gives each partition other rows.
 * 3. If that subquery refers to an outer row, the first partition that rebuilds its hash table hides
 *    the change from the others, which keep the old rows. Only recent minor versions correct this.
 * 4. Each of several min() and max() gets its own scans, which choose between the hashed and the plain
 *    form of an EXISTS. If they choose differently, the planner discards both, and the query fails.
 */
#ifndef NODEDB_PUSHDOWN_SUBPLANS_H
#define NODEDB_PUSHDOWN_SUBPLANS_H

#include "nodedb.h"

#include "executor/execdesc.h"

/* Call this on every new plan, before anything copies or wraps its nodes. */
extern void subplans_correct(PlannedStmt *statement);
/* Call this after standard_ExecutorStart(), if the hooks are bypassed. */
extern void subplans_after_start(QueryDesc *query);

#endif
