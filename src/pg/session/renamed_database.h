/*
 * renamed_database.h: ends a session whose database no longer has the name that it logged in with.
 *
 * ALTER DATABASE RENAME does not see a session that connects later, for example to a lagging node.
 *
 * Invariant: no entry of such a session commits after the rename. The check finds a rename up to the
 * entry's base, and the key conflicts with a later one.
 */
#ifndef NODEDB_RENAMED_DATABASE_H
#define NODEDB_RENAMED_DATABASE_H

#include "compat.h"

/* Whether a rename can affect this session. */
extern bool renamed_database_is_possible(void);
/* Call this before the parts of a writing transaction are made. */
extern void renamed_database_take_key(void);
/* Raise FATAL with 57P01 if this node has applied a rename. */
extern void renamed_database_check(void);

#endif
