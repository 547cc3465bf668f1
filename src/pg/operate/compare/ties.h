/*
 * ties.h: tables that are known to differ between their only two replicas. A third replica would be
 * a copy of one, and its vote would settle the difference by chance.
 */
#ifndef NODEDB_COMPARE_TIES_H
#define NODEDB_COMPARE_TIES_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/* Their OIDs. Unless `party` is 0, that node has one of the replicas. This needs a transaction. */
extern List *ties_list_tables(NdNodeId party);
/* For a command that would copy these tables from one of their replicas. */
extern void ties_refuse_tables(const List *relids);

#endif
