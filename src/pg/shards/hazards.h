/*
 * hazards.h: finds what would break an application or its subscribers once a table is sharded.
 *
 * The plan of "nodedb shard" passes ERROR, and leaves such a table alone.
 */
#ifndef NODEDB_SHARDS_HAZARDS_H
#define NODEDB_SHARDS_HAZARDS_H

#include "shards.h"

extern void shard_hazards_report(const Sharding *wanted, int level);
extern void shard_hazards_report_publications(Oid relid, int level);
/* Refuse to replace shards if that would silently end the changes that a subscriber gets. */
extern void shard_hazards_protect_subscribers(const Sharding *wanted);
/* Warn if its present shards have constraints or triggers that the table itself lacks. */
extern void shard_hazards_report_dropped_objects(Oid relid);

#endif
