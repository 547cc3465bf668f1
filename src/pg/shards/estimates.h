/*
 * estimates.h: derives the planner statistics of new shards from those of their table.
 *
 * Autovacuum needs a minute or more to analyze the shards. Queries on a large table would meanwhile
 * choose indexes and joins blindly, and take a remote shard for almost empty.
 */
#ifndef NODEDB_SHARDS_ESTIMATES_H
#define NODEDB_SHARDS_ESTIMATES_H

#include "shards.h"

typedef struct Estimates Estimates;

/* Call these before and after the table gets its new layout, while it is locked exclusively. */
extern Estimates *estimates_save(Oid relid);
extern void estimates_restore(const Estimates *saved, const Sharding *layout);

#endif
