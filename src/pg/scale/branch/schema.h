/*
 * schema.h: a branch's part of its transaction's schema changes. ddl/branches.c is the other side.
 */
#ifndef NODEDB_BRANCH_SCHEMA_H
#define NODEDB_BRANCH_SCHEMA_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* The handler of REMOTE_SERVICE_SCHEMA. Replies are empty. */
extern void branch_schema_serve(StringInfo request, StringInfo reply);

#endif
