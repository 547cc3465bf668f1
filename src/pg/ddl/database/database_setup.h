/*
 * database_setup.h: gives a database what it needs before it is marked as replicated.
 */
#ifndef NODEDB_DATABASE_SETUP_H
#define NODEDB_DATABASE_SETUP_H

#include "compat.h"

/* The version of extension nodedb in the current database, or NULL if it is not installed. */
extern char *database_extension_version(void);
/*
 * Install the extension in the current database, unless it is there. A NULL version means the
 * default. This changes only this node.
 */
extern void database_install_extension(const char *version);
/* In a copy of a replicated database: delete the rows that describe only the original. */
extern void database_forget_template(void);
/* Make new tables of a database replicated by default. Call this in a replicated database. */
extern void database_set_defaults(Oid database);

#endif
