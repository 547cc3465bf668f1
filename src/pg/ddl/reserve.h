/*
 * reserve.h: reserves the keys of a schema change. ddl.h has the calls for other modules.
 */
#ifndef NODEDB_RESERVE_H
#define NODEDB_RESERVE_H

#include "ddl_internal.h"

/*
 * Classify the command on up-to-date catalogs, and reserve its schema keys (schema_keys.h) and all
 * relations that it locks.
 */
extern void ddl_classify_and_reserve(DdlCommand *c);
/* Reserve only the schema keys of a statement, and add them to the write set. */
extern void ddl_reserve_statement(Node *stmt);
/* Wait for all schema changes of all databases, and exclude them until the transaction ends. */
extern void ddl_reserve_cluster(void);
/* Reserve a list from schema_keys.h. The second call returns false instead of waiting. */
extern void ddl_reserve_keys(const List *keys);
extern bool ddl_try_reserve_keys(const List *keys);
/*
 * At pre-commit: reserve these keys, and those of the tables whose rows a schema change has written
 * or locked. Its entry cannot be proposed again, so it must not meet a conflict on them.
 */
extern void ddl_reserve_for_commit(const List *keys);

/*
 * Add a command's schema keys to the write set, which makes the transaction a schema change. With
 * NULL, only the global key is added, and the caller must have reserved what it needs.
 */
extern void ddl_add_schema_keys(Node *stmt);
/* Whether the write set has a schema change. */
extern bool ddl_changes_schema(void);
/* Whether the transaction has yet to take the database's schema lock for this command. */
extern bool ddl_lacks_schema_lock(Node *stmt);
/* The log index of the transaction's last reservation in this group, or 0. */
extern uint64 ddl_reserved_index(NdGroupId group);

#endif
