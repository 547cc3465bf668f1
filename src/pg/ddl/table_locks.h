/*
 * table_locks.h: which relations a utility command locks on all nodes, and in which modes.
 */
#ifndef NODEDB_DDL_TABLE_LOCKS_H
#define NODEDB_DDL_TABLE_LOCKS_H

#include "ddl_internal.h"

/* The mode of the command's lock on this relation. */
extern LOCKMODE ddl_relation_lock_mode(const DdlCommand *c, Oid relid);
/* The mode of the relation's key, in the command's reservation and in its entry. */
extern LOCKMODE ddl_relation_key_mode(const DdlCommand *c, Oid relid);
/* Whether ddl_lock_relations() has anything to do. */
extern bool ddl_locks_relations(const DdlCommand *c);
/* Before a schema change reserves its relations. Returns true if it has taken a new lock. */
extern bool ddl_lock_relations(const DdlCommand *c);
/* While it runs: it is about to drop or truncate this object, which belongs to the relation. */
extern void ddl_lock_touched(const DdlCommand *c, Oid classid, Oid relid);
/* After it has run: PostgreSQL may have taken stronger locks than expected. */
extern void ddl_lock_as_taken(const DdlCommand *c);

/* Before and after LOCK TABLE runs on this node. The second also locks remote tables in branches. */
extern void ddl_lock_named_tables(const LockStmt *stmt, bool toplevel);
extern void ddl_lock_tables_of_views(const LockStmt *stmt);

#endif
