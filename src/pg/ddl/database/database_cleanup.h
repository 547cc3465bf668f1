/*
 * database_cleanup.h: the hidden databases of CREATE DATABASE and DROP DATABASE, and their removal.
 *
 * A database is hidden while it is being created, and from DROP DATABASE until its files are
 * removed. It is not marked as replicated, allows no connections, and has its OID in its name.
 */
#ifndef NODEDB_DATABASE_CLEANUP_H
#define NODEDB_DATABASE_CLEANUP_H

#include "compat.h"

#include "catalog/pg_database.h"
#include "storage/lockdefs.h"

#define DATABASE_PREFIX_NEW "nodedb_new_"
#define DATABASE_PREFIX_DROPPED "nodedb_dropped_"

extern char *database_hidden_name(const char *prefix, Oid database);
/* Whether the database is hidden. Its contents are then of no value. */
extern bool database_is_leftover(Form_pg_database database);

/* Keep the cleanup worker away from a new hidden database until this transaction ends. */
extern void database_cleanup_exclude(Oid database);
/* Start the cleanup worker if there are hidden databases. A task of housekeeping.c. */
extern bool database_cleanup_start(void);
/* Start the cleanup worker when the current transaction commits. */
extern void database_cleanup_at_commit(void);

#endif
