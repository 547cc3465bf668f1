/*
 * roles.h: roles and their settings, which belong to the server and must be alike on all nodes.
 */
#ifndef NODEDB_ROLES_H
#define NODEDB_ROLES_H

#include "nodes/parsenodes.h"

/*
 * Does this command change what all databases of a server share and all nodes have alike? Roles, their
 * memberships and settings, rights to settings, and the replicated database itself.
 */
extern bool ddl_is_of_server(Node *stmt);
/* What travels instead of the command's own text; NULL: nothing else. */
extern char *ddl_server_text(Node *stmt);

/*
 * Before a command that stays on this node: send a notice if it changes a role's settings, and
 * refuse it if it also changes privileges on the replicated database.
 */
extern void ddl_roles_notice(Node *stmt);

/*
 * In another database: REASSIGN OWNED and DROP OWNED change what all databases share, too. ereports
 * when that is something of the replicated database, which they would change on this node only.
 */
extern void ddl_roles_refuse_owned(Node *stmt);
/*
 * On a replica, before DROP ROLE: a role that objects of this node depend on stays for them, without
 * any right of its own, and is taken out of the command.
 */
extern void ddl_roles_keep(DropRoleStmt *stmt);

/* Likewise before one that makes a role whose name one of this node alone has: that gets another. */
extern void ddl_roles_make_room(Node *stmt);

/* At the origin, before a replicated command runs: has every node the roles that it needs? */
extern void ddl_roles_check(Node *stmt);
/* After it ran: what the other nodes will have, too. */
extern void ddl_roles_note(Node *stmt);

/* The same in steps, for a command that runs in another database (role_relay.c). */
typedef struct RoleNames
{
	List *needed;	  /* String nodes: roles that the command uses */
	const char *made; /* the name that it gives to a role, or NULL */
	List *lost;		  /* String nodes: names that it drops or replaces */
} RoleNames;

/* In the session, before the command runs. */
extern RoleNames ddl_roles_names(Node *stmt);
/* In the replicated database: the query for ddl_roles_read(), or "" if nodes publish no roles. */
extern const char *ddl_roles_query(void);
/* In the session, after the command has run: nodedb.own_roles as an array's text, or "". */
extern const char *ddl_roles_read(const char *query);
/* In the replicated database. all_roles is from ddl_roles_read(), or NULL to read the view. */
extern void ddl_roles_check_names(const RoleNames *names);
extern void ddl_roles_note_names(const RoleNames *names, const char *all_roles);

/* Tell the other nodes which roles this one has; a chore of the lease worker. */
extern bool ddl_publish_roles(void);

#endif
