/*
 * access_method.h: switches a table between the access methods heap and nodedb, in place.
 *
 * Both use the same files, so only catalog rows change. Nothing here is written to the replicated
 * log. The caller must make sure that all nodes end up with the same table.
 */
#ifndef NODEDB_ACCESS_METHOD_H
#define NODEDB_ACCESS_METHOD_H

#include "nodedb.h"

/*
 * Give a table or a materialized view the access method nodedb, or heap if `replicated` is false.
 * A switch to heap also removes the table's data group and the marks of its indexes. The table's
 * sequences follow it. Partitions and inheritance children do not.
 *
 * The caller must hold at least ExclusiveLock on the table. Concurrent readers are safe, because
 * both access methods use heap's scan state.
 */
extern void ddl_switch_access_method(Oid relid, bool replicated);

/*
 * Mark the valid indexes of a replicated table as present on all nodes (index_named.c). Use this
 * only if every node gets the table from a copy of this one.
 */
extern void ddl_name_indexes(Oid relid);

#endif
