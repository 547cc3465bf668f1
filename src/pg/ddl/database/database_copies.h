/*
 * database_copies.h: at the origin of CREATE DATABASE, has every node's builder copy the template.
 */
#ifndef NODEDB_DATABASE_COPIES_H
#define NODEDB_DATABASE_COPIES_H

#include "compat.h"

typedef struct Copies Copies;

/* `command` is the text of the record that will be committed. This sends nothing yet. */
extern Copies *database_copies_plan(Oid database, const char *command);
/*
 * Like the above, but the other nodes' builders copy nothing. They only keep logins to an existing
 * database waiting, until database_copies_abandon() or the end of the caller's statement.
 */
extern Copies *database_copies_plan_hold(Oid database);
/*
 * Wait until this node and all ready nodes that answer have their copies. Returns false if a builder
 * has had to give way, and raises a builder's error with the name of its node.
 */
extern bool database_copies_make(Copies *copies);
/* Whether those copies are still valid. */
extern bool database_copies_confirm(Copies *copies);
/*
 * End the builders, after which the plan can be used again. This raises no error, so it can be called
 * while one is handled.
 */
extern void database_copies_abandon(Copies *copies);

#endif
