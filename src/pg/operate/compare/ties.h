/*
 * ties.h: a table is *tied* if two of its replicas are known to differ, and no other can decide.
 * A new replica would be a copy of one, and its vote would settle the difference by chance.
 */
#ifndef NODEDB_COMPARE_TIES_H
#define NODEDB_COMPARE_TIES_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/*
 * Returns the OIDs of such tables in this database. Unless `party` is 0, it returns only those with a
 * replica on that node. Call this in a transaction.
 */
extern List *ties_list_tables(NdNodeId party);
/* Raises 55000 if one of these tables is tied. Call this before copying them from a replica. */
extern void ties_refuse_tables(const List *relids);
/* The same for this node's rows of one table, which it also refuses while it is suspected. */
extern void ties_refuse_source(Oid relid);

#endif
