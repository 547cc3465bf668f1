/*
 * aggregates.h: makes the planner aggregate the rows of each remote shard before they are sent.
 */
#ifndef NODEDB_PUSHDOWN_AGGREGATES_H
#define NODEDB_PUSHDOWN_AGGREGATES_H

#include "nodedb.h"

#include "nodes/pathnodes.h"

/* Call this when the planner has made the paths of `grouped`, which aggregates `input`. */
extern void aggregates_prefer_partial(PlannerInfo *root, RelOptInfo *input, RelOptInfo *grouped,
									  const GroupPathExtraData *extra);

#endif
