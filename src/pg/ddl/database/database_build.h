/*
 * database_build.h: builds the hidden database of CREATE DATABASE on this node.
 */
#ifndef NODEDB_DATABASE_BUILD_H
#define NODEDB_DATABASE_BUILD_H

#include "compat.h"

/* Whether a builder has a valid copy for this command, which is the text of a command record. */
extern bool database_build_is_ready(Oid database, const char *command);
/*
 * At the entry's turn: take over the builder's copy, or else build one now. It then equals the
 * template, belongs to the bootstrap superuser, and is safe from removal until the transaction ends.
 */
extern void database_build_obtain(Oid database, const char *command, bool at_origin);

#endif
