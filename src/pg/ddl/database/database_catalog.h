/*
 * database_catalog.h: changes rows of pg_database in ways that ALTER DATABASE does not allow.
 *
 * PostgreSQL refuses to rename a database that has any process. A replica cannot refuse, and a
 * rename does no harm to such a process, because it knows its database by OID.
 */
#ifndef NODEDB_DATABASE_CATALOG_H
#define NODEDB_DATABASE_CATALOG_H

#include "compat.h"

#include "catalog/pg_database.h"

/* Copy the fixed-size columns of a database's row. Returns false if there is no such database. */
extern bool database_read_row(Oid database, FormData_pg_database *form);
/* Write the name and the connection and template flags of `form` to its row. */
extern void database_write_row(const FormData_pg_database *form);
/* The same for a new hidden database, which also gets the owner in `form`. */
extern void database_publish(const FormData_pg_database *form);
extern void database_rename(Oid database, const char *name);
/* On a replica: rename the node-local database that has this name, if there is one. */
extern void database_make_room(const char *name);
/* Turn a database into a hidden one (database_cleanup.h) without an owner or privileges. */
extern void database_hide(Oid database);

#endif
