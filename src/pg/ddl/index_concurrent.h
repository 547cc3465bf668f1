/*
 * index_concurrent.h: REINDEX CONCURRENTLY on all nodes. ddl_internal.h declares the rest of
 * index_concurrent.c.
 */
#ifndef NODEDB_DDL_INDEX_CONCURRENT_H
#define NODEDB_DDL_INDEX_CONCURRENT_H

#include "postgres.h"

/*
 * Make each node's builder rebuild the index, and then call `conclude`, which must run a schema change
 * for the nodes that were left out. This commits, and returns in a new transaction without a snapshot.
 */
extern void index_concurrent_rebuild(Oid index, void (*conclude)(void *arg), void *arg);
/* During that schema change: whether this node's builder has rebuilt the index. */
extern bool index_concurrent_is_rebuilt(Oid index);

#endif
