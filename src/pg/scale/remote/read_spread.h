/*
 * read_spread.h: sends reads to a group's followers when its leader gets more than its share.
 *
 * The leaders are spread evenly, so an even load stays with them. A leader needs the fewest messages
 * for a strong read, and waits least for its log. But a hot group would then use only one node. Each
 * node therefore counts the branches that it has lately opened on every other node.
 *
 * Invariant: the counts only choose among equally suitable replicas, so they need not be exact.
 */
#ifndef NODEDB_READ_SPREAD_H
#define NODEDB_READ_SPREAD_H

#include "nodedb.h"

#include "executor/execdesc.h"

extern Size read_spread_shmem_size(void);
extern void read_spread_shmem_init(void *at, bool found);

/* Call this before a query chooses its replicas. `is_plain`: it reads only its plan's tables. */
extern void read_spread_before_query(const QueryDesc *query, bool is_plain);

extern void read_spread_count_branch(NdNodeId node);

/* The replica with the lowest result should serve the current query. 0 if the leader should. */
extern uint32 read_spread_weigh(NdNodeId node, bool is_leader);

#endif
