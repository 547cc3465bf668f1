/*
 * shard_scans.h: starts the scans of a statement's remote shards together.
 *
 * A statement that changes or locks rows has no fragments, so an Append would ask for one shard after
 * another. Instead, the first batches of all its remote scans travel in one bundle for each branch.
 */
#ifndef NODEDB_REMOTE_SHARD_SCANS_H
#define NODEDB_REMOTE_SHARD_SCANS_H

#include "nodedb.h"

#include "nodes/execnodes.h"

/*
 * Call this when the executor has started a plan that only runs forward. The transaction must not be
 * SERIALIZABLE, because only the plan nodes can record which keys they read.
 */
extern void shard_scans_watch(PlanState *plan);

#endif
