/*
 * plan_walk.h: knows the plan and expression nodes that a fragment may contain.
 *
 * Both the decision to send a plan and the translation of its OIDs use these functions. A node type
 * that is missing here is therefore never sent, and one that is listed has all its OIDs translated.
 */
#ifndef NODEDB_PUSHDOWN_PLAN_WALK_H
#define NODEDB_PUSHDOWN_PLAN_WALK_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* The numbers are on the wire. */
typedef enum ObjectKind
{
	OBJECT_KIND_TYPE = 0,
	OBJECT_KIND_COLLATION = 1,
	OBJECT_KIND_FUNCTION = 2,
	OBJECT_KIND_OPERATOR = 3,
	OBJECT_KIND_FAMILY = 4, /* of operators */
	OBJECT_KIND_INDEX = 5
} ObjectKind;

/* The callbacks may change what they are given. */
typedef struct PlanVisitor
{
	void (*object)(struct PlanVisitor *visitor, ObjectKind kind, Oid *oid);
	void (*expression)(struct PlanVisitor *visitor, Node **expression);
} PlanVisitor;

extern void plan_walk_ignore_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid);

/* Visit the fields of one node, but not its children. Returns false for an unknown node type. */
extern bool plan_walk_plan_node(Plan *plan, PlanVisitor *visitor);
extern bool plan_walk_expression_node(Node *node, PlanVisitor *visitor);

/* The addresses (Plan **) of the children of any plan node, without its subplans. */
extern List *plan_walk_children(Plan *plan);
/* The children of an Append or a MergeAppend, and otherwise NIL. */
extern List *plan_walk_members(const Plan *plan);
extern bool plan_walk_prunes_at_run_time(const Plan *plan);
/* Whether the node is one of the table scans that a fragment may contain. */
extern bool plan_walk_is_table_scan(const Plan *plan);
extern bool plan_walk_is_join(const Plan *plan);
/* The OIDs of the indexes that a table scan uses, and the conditions by which it searches them. */
extern List *plan_walk_indexes(Plan *scan);
extern List *plan_walk_index_conditions(const Plan *scan);
/* An operator's argument, without a binary-compatible cast. */
extern Expr *plan_walk_operand(const OpExpr *call, int position);
/* Whether it is a built-in aggregate that takes its input in any order and in parts. */
extern bool plan_walk_is_basic_aggregate(const Aggref *call);

/* A query keeps one copy of such a value, however many shards it is compared in. */
extern bool plan_walk_is_large_constant(const Node *node);
/* Like copyObject(), but large constants point to the values of the original. */
extern Plan *plan_walk_copy(const Plan *plan);

/* A target list that passes on all columns of `plan`. */
extern List *plan_walk_refer_to_columns(const Plan *plan, int varno, bool keeps_constants);
/* The entry for this expression, which is appended if the list lacks it. */
extern TargetEntry *plan_walk_add_column(List **target_list, Expr *expression);

#endif
