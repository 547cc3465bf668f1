/*
 * roles.h: roles and their settings, which are server-wide and must match on all nodes.
 */
#ifndef NODEDB_ROLES_H
#define NODEDB_ROLES_H

#include "nodes/parsenodes.h"

/*
 * Does the command change server-wide state that is replicated? That covers roles, their
 * memberships and settings, privileges on settings, and the replicated database itself.
 */
extern bool ddl_is_of_server(Node *stmt);
/* The name of the role, or NULL for PUBLIC and for no role. */
extern char *ddl_role_name(const RoleSpec *spec);
/* String nodes: the roles that the command names, except those that it creates or drops. */
extern List *ddl_roles_named(Node *stmt);
/* The text to replicate instead of the command's own text, or NULL. */
extern char *ddl_server_text(Node *stmt);

/*
 * Before a command that stays on this node: send a notice if it changes a role's settings, and
 * refuse it if it also changes privileges on the replicated database.
 */
extern void ddl_roles_notice(Node *stmt);

/*
 * In another database: raise an error if REASSIGN OWNED or DROP OWNED would change replicated
 * server-wide state, because it would do so on this node only.
 */
extern void ddl_roles_refuse_owned(Node *stmt);
/*
 * On a replica, before DROP ROLE: if node-local objects depend on a role, remove the role from the
 * command, and strip its attributes and memberships instead.
 */
extern void ddl_roles_keep(DropRoleStmt *stmt);

/* On a replica, before a role is created or renamed: rename a node-local role of that name. */
extern void ddl_roles_make_room(Node *stmt);

/* At the origin, before a command runs: raise an error if a node's roles would make it fail. */
extern void ddl_roles_check(Node *stmt);
/* After the command has run: record its effect in nodedb.node_roles for all nodes. */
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
/*
 * Mark the roles that other nodes lack, such as those that are older than the cluster. Call this in
 * the home database before a second database is replicated (role_local.c).
 */
extern void ddl_roles_mark_local(void);
/* In the home database: the query for ddl_roles_read(), or "" if nodes publish no roles. */
extern const char *ddl_roles_query(void);
/* In the session, after the command has run: nodedb.own_roles as an array's text, or "". */
extern const char *ddl_roles_read(const char *query);
/* In the replicated database. all_roles is from ddl_roles_read(), or NULL to read the view. */
extern void ddl_roles_check_names(const RoleNames *names);
extern void ddl_roles_note_names(const RoleNames *names, const char *all_roles);

/* Publish this node's roles in nodedb.node_roles. The lease worker calls this periodically. */
extern bool ddl_publish_roles(void);
/* On every node, after any command: publish them soon if it changed roles. */
extern void ddl_roles_republish(Node *stmt);

#endif
