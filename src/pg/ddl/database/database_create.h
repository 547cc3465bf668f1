/*
 * database_create.h: CREATE DATABASE at its origin.
 */
#ifndef NODEDB_DATABASE_CREATE_H
#define NODEDB_DATABASE_CREATE_H

#include "compat.h"

#include "parser/parse_node.h"

/* Create a replicated database on all nodes. */
extern void database_create_replicated(ParseState *pstate, const CreatedbStmt *stmt);
/* The template that the command names, or PostgreSQL's default. */
extern const char *database_template_name(const CreatedbStmt *stmt);
/*
 * Raise the errors of PostgreSQL's checks of the options and privileges, and create nothing. The name
 * may be NULL.
 */
extern void database_check_options(ParseState *pstate, const CreatedbStmt *stmt);

#endif
