/*
 * contents.h: finds out what a part of a finished plan reads, and whether a replica can run it.
 */
#ifndef NODEDB_PUSHDOWN_CONTENTS_H
#define NODEDB_PUSHDOWN_CONTENTS_H

#include "fragment.h"
#include "portable.h"

#define NO_TABLE 0
#define NOT_ONE_GROUP (-1)

/* The statement to which the part belongs. */
typedef struct PlanScope
{
	const List *range_table;
	const List *subplans; /* as the planner has made them */
	InputContext inputs;
} PlanScope;

/* The remote group of all tables in the tree without its subplans, NO_TABLE or NOT_ONE_GROUP. */
extern int contents_group(const List *range_table, Plan *plan);
/* The InitPlans of the top node are not checked. */
extern bool contents_are_portable(Plan *plan, InputContext inputs);
/* Whether the node is a scan of a reference table that a replica may run. */
extern bool contents_is_reference_scan(const PlanScope *scope, Plan *plan);
/* Whether the node's set of rows is the same for any order in which a replica stores its input. */
extern bool contents_node_is_repeatable(Plan *plan);

/*
 * If the tree can be a compound fragment (fragment.h), set the fragment's group, references and
 * subplans. The caller has set has_init_plans. `is_member` says that the tree is below an Append,
 * whose other members may get the same subplans.
 */
extern bool contents_make_compound(const PlanScope *scope, Plan *plan, bool is_member,
								   Fragment *fragment);

#endif
