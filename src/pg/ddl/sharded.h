/*
 * sharded.h: gives sharded tables two features that PostgreSQL's partitioned tables lack.
 */
#ifndef NODEDB_DDL_SHARDED_H
#define NODEDB_DDL_SHARDED_H

#include "nodedb.h"

#include "nodes/parsenodes.h"
#include "storage/lockdefs.h"

/* ---- sharded.c ---- */

/*
 * The partitions of a table that is partitioned by hash into replicated tables of its own schema.
 * Returns NIL for any other relation. Takes no lock.
 */
extern List *sharded_shards(Oid relid);
/* Lock a table and any shards on all nodes, without making other sessions queue meanwhile. */
extern void sharded_lock_politely(Oid relid, LOCKMODE mode);
/* The name of a distribution column that an analyzed index lacks, or NULL. */
extern const char *sharded_missing_column(Oid relid, const IndexStmt *stmt);
/* Raise PostgreSQL's error if a unique index would lack a column of the partition key. */
extern void sharded_check_unique_index(Oid relid, const IndexStmt *stmt);

/* ---- not_valid.c: foreign keys that are NOT VALID ---- */

/* Whether the command adds one to a sharded table, which needs the next two functions. */
extern bool not_valid_is_added(const Node *stmt);
/* Before such a command, on every node. Changes the statement, and returns the keys' names. */
extern List *not_valid_begin(Node *stmt);
extern void not_valid_finish(const Node *stmt, const List *names);
/* After any command, at the origin: carry out its VALIDATE CONSTRAINT on the shards. */
extern void not_valid_validate(const Node *stmt);
/* Mark the shards' parts of a foreign key like the key itself. Ignores other constraints. */
extern void not_valid_propagate(Oid constraint);
/* The constraints that PostgreSQL has derived from this one for partitions on either side. */
extern List *not_valid_find_parts(Oid constraint);
/* Whether all members can have such a key on a sharded table. */
extern bool not_valid_is_supported(void);
/* Sets convalidated of one constraint of any kind, and checks no row. */
extern void not_valid_mark(Oid constraint, bool valid);

#endif
