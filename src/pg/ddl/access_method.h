/*
 * access_method.h: determines the access method of a new table, and switches an existing table
 * between heap and nodedb, in place.
 *
 * Both use the same files, so only catalog rows change. Nothing here is written to the replicated
 * log. The caller must make sure that all nodes end up with the same table.
 */
#ifndef NODEDB_ACCESS_METHOD_H
#define NODEDB_ACCESS_METHOD_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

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
 * Return the access method that CREATE TABLE names or inherits, or NULL if it uses the default.
 * Since PostgreSQL 17, a partition inherits the access method of its parent, if that has one.
 */
extern const char *ddl_new_table_method(const CreateStmt *stmt);

/*
 * Mark the valid indexes of a replicated table as present on all nodes (index_named.c). Use this
 * only if every node gets the table from a copy of this one.
 */
extern void ddl_name_indexes(Oid relid);

#endif
