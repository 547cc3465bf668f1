/*
 * restriction.h: restricts the functions that a replayed command calls.
 */
#ifndef NODEDB_RESTRICTION_H
#define NODEDB_RESTRICTION_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Return the security context flags to pass to rights_in_session(). */
extern int ddl_restriction(const Node *stmt);
/*
 * PostgreSQL refuses to store the setting "role" in a restricted operation. If stmt is a CREATE
 * FUNCTION that sets it or one that the role may not store here, remove all SET clauses and return
 * them as an ALTER FUNCTION to run afterward, unrestricted. Otherwise return NULL.
 */
extern AlterFunctionStmt *ddl_take_settings(Node *stmt, Oid role);
/* At the origin, before the command: the results (DdlResult *) of its RESET ALL. */
extern List *ddl_describe_resets(const Node *stmt);
/*
 * Lets any role store the statement's settings of libraries that are not loaded, and makes RESET ALL
 * follow the record's results. Pass the returned list to the second function afterward, also after
 * an error.
 */
extern List *ddl_allow_custom_settings(const Node *stmt, const List *results);
extern void ddl_restore_custom_settings(List *saved);

#endif
