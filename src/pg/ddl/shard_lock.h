/*
 * shard_lock.h: takes this node's locks for sharding a table.
 */
#ifndef NODEDB_DDL_SHARD_LOCK_H
#define NODEDB_DDL_SHARD_LOCK_H

#include "nodedb.h"

/* Lock the table, its shards, and the tables that foreign keys connect it with. */
extern void ddl_shards_lock(Oid relid);
/* A replica empties the old shards before it reads the command, so it calls this for the first. */
extern void ddl_shards_lock_before_emptying(Oid relid);

#endif
