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
#include "nodes/pg_list.h"
#include "storage/lock.h"

#define DATABASE_PREFIX_NEW "nodedb_new_"
#define DATABASE_PREFIX_DROPPED "nodedb_dropped_"

/* The OIDs of new databases. A server's own counter rarely gets here. */
#define DATABASE_FIRST_OID 0x60000000U
#define DATABASE_OID_COUNT 0x10000000U

/* The modes of database_cleanup_lock(). Both keep the cleanup worker away. */
#define DATABASE_LOCK_KEEP AccessShareLock
#define DATABASE_LOCK_BUILD ExclusiveLock /* also excludes others that build or publish it */

extern char *database_hidden_name(const char *prefix, Oid database);
/* Whether the database is hidden. Its contents are then of no value. */
extern bool database_is_leftover(Form_pg_database database);

/* The lock on a hidden database's OID. */
extern LOCKTAG database_cleanup_lock(Oid database);
/* Remove the files that a crash during a copy has left without a catalog row. */
extern void database_cleanup_remove_orphaned_files(Oid database);
/*
 * Delete the rows of pg_shdepend by which dropped databases depend on these roles, a list of
 * RoleSpec. Call this before DROP ROLE looks for dependencies.
 */
extern void database_cleanup_release_roles(const List *roles);
/* Start the cleanup worker if it has work. A task of housekeeping.c. */
extern bool database_cleanup_start(void);
/* Start the cleanup worker when the current transaction commits. */
extern void database_cleanup_at_commit(void);

#endif
