/*
 * split.h: divides a finished plan between the coordinator and the replicas.
 */
#ifndef NODEDB_PUSHDOWN_SPLIT_H
#define NODEDB_PUSHDOWN_SPLIT_H

#include "nodedb.h"

#include "nodes/plannodes.h"

typedef enum SplitResult
{
	SPLIT_FAILED, /* a scan that only a replica can run had to stay here, so the plan is useless */
	SPLIT_JOINS_HERE, /* the coordinator joins remote rows */
	SPLIT_COMPLETE
} SplitResult;

/*
 * Turn the largest possible parts of the plan into fragments (fragment.h). `may_slice` must be false
 * if the executor may prune shards when it starts.
 */
extern SplitResult split_plan(PlannedStmt *statement, bool is_cursor, bool may_slice);
/* A copy of a compound fragment's outer plan, with simple fragments in it. */
extern Plan *split_compound(const PlannedStmt *statement, const CustomScan *wrapper);

#endif
