/*
 * hash_support.h: locks the tables whose keys change with a type's hash functions.
 */
#ifndef NODEDB_DDL_HASH_SUPPORT_H
#define NODEDB_DDL_HASH_SUPPORT_H

#include "ddl_internal.h"

/* The rows of pg_amproc by which hash operator families use the function. */
extern List *hash_support_members_of(Oid function);
/* The running command has created or replaced this object, or is about to drop it. */
extern void hash_support_lock_tables(const DdlCommand *command, Oid catalog, Oid object);

#endif
