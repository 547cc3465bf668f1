/*
 * constraint_order.h: makes ALTER COLUMN TYPE recreate constraints in the same order on all nodes.
 */
#ifndef NODEDB_DDL_CONSTRAINT_ORDER_H
#define NODEDB_DDL_CONSTRAINT_ORDER_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Every node calls this before it runs the command. */
extern void constraint_order_prepare(AlterTableStmt *stmt);

#endif
