/*
 * costs.h: tells the planner what it costs to bring the rows of remote tables to the coordinator.
 */
#ifndef NODEDB_PUSHDOWN_COSTS_H
#define NODEDB_PUSHDOWN_COSTS_H

#include "nodedb.h"

#include "nodes/pathnodes.h"

extern bool costs_has_remote_table(const PlannerInfo *root, Relids relids);

#endif
