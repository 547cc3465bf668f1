/*
 * group_sizes.h: measures the data groups, for rebalancing and for splits.
 */
#ifndef NODEDB_REMOTE_GROUP_SIZES_H
#define NODEDB_REMOTE_GROUP_SIZES_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

/* The total size of each of these tables of a group on one replica, or 0 if it has been dropped. */
extern uint64 *group_sizes_of_tables(NdGroupId group, const List *relids);
/* The branch's handler of REMOTE_SERVICE_SIZES. */
extern void group_sizes_serve(StringInfo request, StringInfo reply);

/*
 * Measure all groups in all databases, and wait until this node's placement reflects their sizes.
 * This does nothing without a replication factor, or while a member runs release 0.6.
 */
extern void group_sizes_record(void);
/* The same if this node leads group 0, so that one node does the periodic work. */
extern void group_sizes_record_if_leader(void *unused);

#endif
