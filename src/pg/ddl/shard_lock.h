/*
 * shard_lock.h: takes this node's locks for sharding a table.
 */
#ifndef NODEDB_DDL_SHARD_LOCK_H
#define NODEDB_DDL_SHARD_LOCK_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/*
 * The ancestors through which other transactions can reach the table, nearest first. They cannot see
 * what this transaction has attached, so sharding that partition need not block the parent's readers.
 */
extern List *ddl_shards_visible_ancestors(Oid relid);
/* The table, its shards and those ancestors. Sharding excludes their readers. */
extern List *ddl_shards_own_tables(Oid relid);
/* Whether it also excludes the readers of the tables that foreign keys connect the table with. */
extern bool ddl_shards_drops_foreign_keys(Oid relid);
/* Lock the table, its shards, and the tables that foreign keys connect it with. */
extern void ddl_shards_lock(Oid relid);
/* A replica empties the old shards before it reads the command, so it calls this for the first. */
extern void ddl_shards_lock_before_emptying(Oid relid);

#endif
