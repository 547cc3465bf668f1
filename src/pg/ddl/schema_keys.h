/*
 * schema_keys.h: the keys that order a schema change against the others.
 */
#ifndef NODEDB_SCHEMA_KEYS_H
#define NODEDB_SCHEMA_KEYS_H

#include "nodedb.h"

#include "core/wire/entry.h"
#include "nodes/pg_list.h"

/* Every schema change has ddl_global_key() in one of these modes, and no other transaction does. */
#define GLOBAL_KEY_SHARED KEY_REL_SHARE
#define GLOBAL_KEY_ALONE KEY_REL_EXCLUSIVE

static inline bool schema_keys_is_global_mode(uint8 mode)
{
	return mode == GLOBAL_KEY_SHARED || mode == GLOBAL_KEY_ALONE;
}

/* The key of the current database's schema lock. */
extern uint64 schema_keys_database(void);
/* Whether the command needs that key. One that changes only shared catalogs usually does not. */
extern bool schema_keys_need_database(Node *stmt);

/*
 * These return a List of EntryKey. A command's keys depend on the catalogs, so compute them again
 * after they have been reserved. A NULL command stands for any change of this database's objects.
 */
extern List *schema_keys_of_command(Node *stmt);
/* The key that excludes all other schema changes. */
extern List *schema_keys_of_cluster(void);
/* The key that keeps all roles and databases unchanged, for code that may read any of them. */
extern List *schema_keys_of_shared_query(void);
/* The key of a resource that schema changes use one at a time. */
extern List *schema_keys_of_resource(const char *name);

/* Whether every key of `wanted` is also in `keys`, with the same mode. */
extern bool schema_keys_contain(const List *keys, const List *wanted);

#endif
