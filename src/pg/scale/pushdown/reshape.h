/*
 * reshape.h: changes to a finished plan that keep its result and make its fragments send less.
 */
#ifndef NODEDB_PUSHDOWN_RESHAPE_H
#define NODEDB_PUSHDOWN_RESHAPE_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* Below a join or an aggregate, a scan returns whole rows. Make the unused columns null. */
extern void reshape_drop_unused_columns(Plan *parent, Plan *scan);

/* Replace a Sort of an Append by a MergeAppend of Sorts. */
extern Plan *reshape_sort_each_member(Sort *sort);

/* An Append without members that can take the place of `plan`. It takes over the InitPlans. */
extern Append *reshape_append_like(Plan *plan);
/* This turns off run-time pruning. */
extern void reshape_set_members(Append *append, List *members);

extern bool reshape_can_aggregate_members(const Agg *aggregate);
/*
 * Make the aggregate combine a partial aggregate of each member. Its input is an Append, or a Sort
 * of one if it needs sorted input. Neither has InitPlans.
 */
extern void reshape_aggregate_each_member(Agg *aggregate);

#endif
