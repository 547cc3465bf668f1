/*
 * planner.h: lets pushdown plan the scans that only a replica can run (planner.c).
 */
#ifndef NODEDB_REMOTE_PLANNER_H
#define NODEDB_REMOTE_PLANNER_H

#include "nodedb.h"

/*
 * As multiples of cpu_tuple_cost. In test/bench/analytics.py, a request takes about 500 us of CPU time
 * on all nodes together, a received row 2 us, and a row of a sequential scan 0.1 us.
 */
#define REMOTE_REQUEST_COST 5000
#define REMOTE_ROW_COST 20

/*
 * While this is set, a remote table may get bitmap, index-only and nearest-neighbor scans. The caller
 * must not let such a scan run on this node.
 */
extern bool remote_planner_allows_all_scans;

/* Set while such a plan is initialized for EXPLAIN. None of its scans will return a row. */
extern bool remote_scans_are_only_explained;

/* Whether remote tables count as empty now (storage.h). */
extern bool remote_is_empty(void);

#endif
