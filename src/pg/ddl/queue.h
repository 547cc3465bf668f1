/*
 * queue.h: waits on this node that precede a reservation. ddl_internal.h has those of a schema change.
 */
#ifndef NODEDB_DDL_QUEUE_H
#define NODEDB_DDL_QUEUE_H

#include "nodes/pg_list.h"

/* Wait for this node's earlier writers of the tables that the command has not locked on all nodes. */
extern void ddl_wait_for_earlier(Node *stmt, List *relids);

#endif
