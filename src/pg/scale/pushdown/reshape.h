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

#endif
