/*
 * rights.h: selects the role with which nodedb runs SQL and evaluates expressions. No other code in
 * src/pg changes the user, and test/lint checks that.
 *
 * Code that a user wrote (defaults, index expressions, commands) runs as a user, and never with
 * more privileges than PostgreSQL would give it. It runs as a security-restricted operation, so it
 * can neither switch roles nor leave state in the session. nodedb's own SQL runs as the bootstrap
 * superuser and calls no user code. To guarantee that:
 * - Relations, types and functions are schema-qualified.
 * - pg_temp comes last in search_path. If it were not listed it would come first, and any user's
 *   temporary view or domain could shadow a catalog or a type.
 * - Operators and implicitly called functions come from pg_catalog, because the path has no other
 *   schema and PostgreSQL never looks for them in pg_temp.
 *
 * A switch lasts until rights_back(), which also undoes all settings changed meanwhile. After an
 * error, aborting the (sub)transaction does the same, so code that catches an error must abort it.
 */
#ifndef NODEDB_RIGHTS_H
#define NODEDB_RIGHTS_H

#include "compat.h"

/* The search_path of nodedb's own statements. */
#define RIGHTS_OWN_PATH "pg_catalog, pg_temp"

/* The state that rights_back() restores. */
typedef struct Rights
{
	Oid role;
	int security;
	int guc_level;
} Rights;

/*
 * Switch to the bootstrap superuser for nodedb's own statements. A NULL search_path means
 * RIGHTS_OWN_PATH. Pass a path from rights_search_path() for fully qualified commands that make
 * PostgreSQL evaluate user code: it does so as the table's owner, but with the current path.
 */
extern Rights rights_of_nodedb(const char *search_path);
/* Switch to a role in order to run user code. A NULL search_path keeps the current one. */
extern Rights rights_of_role(Oid role, const char *search_path);
extern void rights_back(const Rights *before);

/*
 * Run a command from another session with that session's roles. Code that the command calls cannot
 * switch roles, unless `role` is a superuser. `restriction` is a security flag from miscadmin.h, or
 * 0 for a command that evaluates nothing. The roles are restored after an error too, because
 * aborting a transaction does not restore the session user.
 */
extern void rights_in_session(Oid session_role, Oid role, int restriction, void (*run)(void *arg),
							  void *arg);

/* Change a worker's session user until the next call. Its current role stays the superuser. */
extern void rights_set_session_user(Oid role);

/*
 * Name the owner of the object that a worker is about to process, and InvalidOid afterwards. A
 * support function of a type or an index then runs as that role. This costs nothing unless such a
 * function is called. Expressions need rights_of_role().
 */
extern void rights_work_for(Oid owner);

/* Whether one of the functions above, or PostgreSQL itself, has chosen the current role. */
extern bool rights_are_switched(void);
/* Whether nodedb's own statements are running, under rights_of_nodedb(NULL). */
extern bool rights_are_nodedbs(void);

/* Return the effective search_path with names resolved, because "$user" depends on the role. */
extern char *rights_search_path(void);

#endif
