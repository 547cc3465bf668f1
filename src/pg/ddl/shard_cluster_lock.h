/*
 * shard_cluster_lock.h: takes the cluster's table locks for sharding a table.
 */
#ifndef NODEDB_DDL_SHARD_CLUSTER_LOCK_H
#define NODEDB_DDL_SHARD_CLUSTER_LOCK_H

#include "ddl_internal.h"

/* For a sharding call. Returns true if it has taken a lock. */
extern bool shard_cluster_lock(const DdlCommand *c);

#endif
