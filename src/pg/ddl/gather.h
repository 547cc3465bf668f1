/*
 * gather.h: tables whose rows a transaction keeps on its own node until it commits.
 *
 * All functions do nothing unless the cluster is partial.
 */
#ifndef NODEDB_DDL_GATHER_H
#define NODEDB_DDL_GATHER_H

#include "ddl_internal.h"

#include "executor/execdesc.h"

extern bool gather_has_table(Oid relid);
/* Keep using this node's file, which has all of the table's rows, whatever its group becomes. */
extern void gather_keep(Oid relid);
/* Copy the rows of those tables that are remote into their files on this node, and keep them. */
extern void gather_rows(const List *relids);
/* Refuse a query whose snapshot may need rows that were outdated when they were copied. */
extern void gather_check_query(const QueryDesc *query);

/* Whether changing the table's shards or data group has to send its rows through the log. */
extern bool gather_must_ship(Oid relid);
/*
 * Before the record of a command that places or shards a table. Returns the table if its rows must
 * follow the command, which gather_end_move() then does. Otherwise returns InvalidOid.
 */
extern Oid gather_begin_move(const DdlCommand *c);
extern void gather_end_move(Oid relid);
/* On a replica, before a command: whether it places a table whose rows stay even if they are remote. */
extern bool gather_keeps_replayed_table(Node *stmt);
/* On a replica, after such a command: drop the rows of the table and shards that are now remote. */
extern void gather_drop_remote_rows(Oid relid);

#endif
