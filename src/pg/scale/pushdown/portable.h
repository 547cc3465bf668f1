/*
 * portable.h: decides which expressions give the same result on a replica as in this session.
 *
 * A part that does not depend on the row, such as a parameter, now() or current_setting(), need not
 * be portable. It becomes an *input*: the coordinator evaluates it and sends the value.
 */
#ifndef NODEDB_PUSHDOWN_PORTABLE_H
#define NODEDB_PUSHDOWN_PORTABLE_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* What decides whether an input may be evaluated before the plan would evaluate it. */
typedef struct InputContext
{
	const Bitmapset *subquery_params; /* reading one of these runs an InitPlan */
	bool is_gated;					  /* a one-time filter in the fragment can skip the node */
	bool is_compound;				  /* the fragment may have subplans and subquery scans */
} InputContext;

/* Whether values of this type can be sent to another node, and compare in the same way there. */
extern bool portable_type(Oid type);
extern bool portable_expression(Node *expression, InputContext context);
/* One plan node, without its children. */
extern bool portable_plan_node(Plan *plan, InputContext context);
/* Expression walkers, which ignore their context. */
extern bool portable_has_executor_parameter(Node *node, void *context);
extern bool portable_has_parameter(Node *node, void *context);
/* Whether the coordinator can evaluate the expression once, before the first row. */
extern bool portable_is_input(Node *expression);

/* Whether one node of an expression may use a setting on a replica, or as part of an input. */
extern bool portable_node_reads_settings(Node *node);

/*
 * Copy a tree of portable nodes, with external parameters in the place of its inputs. Parameter n
 * stands for the nth element of *inputs. *lazy_inputs are the positions, from 0, of those that must
 * not be evaluated until the plan needs them. `subplans` has the plans that the tree calls, by
 * their IDs and with NULL between them. Each is replaced by its copy.
 */
extern Plan *portable_copy(const Plan *plan, List *subplans, List **inputs, List **lazy_inputs);

#endif
