/*
 * index_await.h: makes a schema change wait for the concurrent index builds on its tables.
 */
#ifndef NODEDB_DDL_INDEX_AWAIT_H
#define NODEDB_DDL_INDEX_AWAIT_H

#include "ddl_internal.h"

/* Call this before the command locks anything. Returns true if it must be classified again. */
extern bool index_await_builds(DdlCommand *c);
/* Call this once the command has its locks, in case it has gone before a build. */
extern void index_await_refuse_drop(const Node *stmt);

#endif
