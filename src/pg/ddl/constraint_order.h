/*
 * constraint_order.h: makes all nodes copy and recreate constraints in the same order.
 */
#ifndef NODEDB_DDL_CONSTRAINT_ORDER_H
#define NODEDB_DDL_CONSTRAINT_ORDER_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Every node calls this before it runs the command. */
extern void constraint_order_prepare(Node *stmt);
/* For partitions that are created without a command. The caller has locked the parent. */
extern void constraint_order_before_partition(Oid parent);

#endif
