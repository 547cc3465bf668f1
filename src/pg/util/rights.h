/*
 * rights.h: as whom nodedb runs SQL and evaluates expressions. Nothing else in src/pg changes the
 * user; test/lint sees to it.
 *
 * What a user has written (defaults, expressions of indexes, commands) runs as a user, never with
 * more rights than PostgreSQL would have run it with, and restricted as there: it cannot become
 * somebody else, nor leave anything behind in the session. What nodedb has written runs as the
 * superuser that initdb made, and calls nothing of a user's. There
 *   - relations, types and functions are named by their schema;
 *   - pg_temp stands last in search_path. Where a path does not name it, it comes first, and
 *     anybody's temporary view or domain would take the place of a catalog or a type;
 *   - operators, and what SQL calls by itself, are those of pg_catalog: the path has no other
 *     schema, and in pg_temp they are never looked for.
 *
 * A state lasts until rights_back(), which undoes all settings that were made meanwhile, too. After
 * an error the end of the (sub)transaction does the same: whoever catches one ends it.
 */
#ifndef NODEDB_RIGHTS_H
#define NODEDB_RIGHTS_H

#include "compat.h"

/* What nodedb's own statements look names up in. */
#define RIGHTS_OWN_PATH "pg_catalog, pg_temp"

/* What was before. */
typedef struct Rights
{
	Oid role;
	int security;
	int guc_level;
} Rights;

/*
 * For statements of nodedb's own. search_path NULL: RIGHTS_OWN_PATH. Another one, from
 * rights_search_path(), is for commands that name everything by its schema and make PostgreSQL
 * evaluate what a user has written: PostgreSQL does that as the table's owner, but under the path
 * that it finds.
 */
extern Rights rights_of_nodedb(const char *search_path);
/* For what a user has written. search_path NULL: the present one. */
extern Rights rights_of_role(Oid role, const char *search_path);
extern void rights_back(const Rights *before);

/*
 * A command of another session. What it calls cannot become another role, unless the command's own
 * one is a superuser. restriction: one of miscadmin.h; 0 for a command that evaluates nothing. Ends
 * the state after errors, too, for the session's role belongs to no transaction.
 */
extern void rights_in_session(Oid session_role, Oid role, int restriction, void (*run)(void *arg),
							  void *arg);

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
/* Install the hooks that enforce these rules (rights_check.c). For _PG_init(). */
extern void rights_check_init(void);

/* The schemas that are looked through now, by name; "$user" means somebody else elsewhere. */
extern char *rights_search_path(void);

#endif
