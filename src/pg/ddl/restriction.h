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
/*
 * Lets any role store the statement's settings of libraries that are not loaded. Pass the result to
 * the second function afterward, also after an error.
 */
extern List *ddl_allow_custom_settings(const Node *stmt);
extern void ddl_restore_custom_settings(List *placeholders);

#endif
