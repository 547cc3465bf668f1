/*
 * partitioned.h: shards a table that the application has partitioned by range or list.
 */
#ifndef NODEDB_SHARDS_PARTITIONED_H
#define NODEDB_SHARDS_PARTITIONED_H

#include "shards.h"

#include "hooks.h"

/* Whether the table is partitioned by range or list. */
extern bool partitioned_by_application(Oid relid);
/* Fill in the column and groups that a new partition would get. Returns false if not sharded. */
extern bool partitioned_read_layout(Oid root, Sharding *layout);
/*
 * The partitions that must change if the table is to be sharded like this, each of them checked.
 * A partition that is sharded by that column already keeps its shards.
 */
extern List *partitioned_find_pending(const Sharding *root);
/* After they have changed: change those that were added meanwhile, and set or remove the label. */
extern void partitioned_finish(const Sharding *root);

extern UtilityHook partitioned_utility;

/* From request.c: whether copying the table under a lock would take too long. */
extern bool shard_request_is_large(Oid relid);

#endif
