/*
 * slices.h: divides a join of sharded tables and reference tables among the data groups.
 *
 * PostgreSQL joins shard by shard only if both inputs are partitioned. A *slice* is a copy of a
 * finished join in which each Append has only the shards of one group, or only one shard.
 */
#ifndef NODEDB_PUSHDOWN_SLICES_H
#define NODEDB_PUSHDOWN_SLICES_H

#include "contents.h"

/*
 * If the plan is such a join, or sorts, hashes or aggregates one, replace the join by an Append of
 * its slices where that is cheaper. Returns the new plan.
 */
extern Plan *slices_divide(const PlanScope *scope, Plan *plan);

#endif
