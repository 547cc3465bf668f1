/*
 * costs.h: tells the planner what it costs to bring the rows of remote tables to the coordinator.
 */
#ifndef NODEDB_PUSHDOWN_COSTS_H
#define NODEDB_PUSHDOWN_COSTS_H

#include "nodedb.h"

#include "nodes/pathnodes.h"
#include "nodes/plannodes.h"

/* With more groups for each row, a second aggregation costs more than it saves. */
#define GROUPS_PER_ROW_MAX 0.5

/* Whether the running planner assumes that joins with reference tables run on the replicas. */
typedef enum CostsAssumption
{
	ASSUMPTION_FORBIDDEN,
	ASSUMPTION_ALLOWED,
	ASSUMPTION_MADE /* so the plan's cost lacks its traffic */
} CostsAssumption;

extern CostsAssumption costs_assumption;

extern bool costs_has_remote_table(const PlannerInfo *root, Relids relids);
/* The cost of one request that returns this many rows. */
extern Cost costs_of_fragment(double rows);
/* The cost of a finished plan's requests and received rows, without those of its subplans. */
extern Cost costs_of_traffic(const List *range_table, Plan *plan);

#endif
