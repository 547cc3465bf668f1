/*
 * split_plan.h: chooses the tables that nodedb.split_group() gives to the new group.
 */
#ifndef NODEDB_MOVES_SPLIT_PLAN_H
#define NODEDB_MOVES_SPLIT_PLAN_H

#include "nodedb.h"

#include "nodes/pg_list.h"

typedef struct SplitPlan
{
	List *tables; /* the OIDs of all tables of the group in this database, ascending */
	List *moved;  /* those that go to the new group */
	List *moved_schemas;
	uint64 kept_bytes;
	uint64 moved_bytes;
} SplitPlan;

/* Raises an error if the group's tables cannot be divided. Keeps no lock. */
extern SplitPlan split_plan_make(NdGroupId group);
/* Whether the group still has exactly the plan's tables. */
extern bool split_plan_is_current(const SplitPlan *plan, NdGroupId group);

#endif
