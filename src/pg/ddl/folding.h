/*
 * folding.h: keeps a replayed command from failing where PostgreSQL folds a call of user code.
 */
#ifndef NODEDB_DDL_FOLDING_H
#define NODEDB_DDL_FOLDING_H

#include "ddl_internal.h"

/* At the origin, before a command: add RESULT_FOLDS_UNUSED if that is true of it. */
extern void folding_describe(DdlCommand *c);

/* Call `run`, which replays a command that has that result, or indexes an empty table. */
extern void folding_run(void (*run)(void *arg), void *arg);
/* Whether the applier is repeating a committed entry because one of its commands has failed. */
extern bool folding_has_failed_before(void);

/* Whether this is a replayed CREATE TABLE whose partition key needs the next two functions. */
extern bool folding_affects_key(const Node *stmt);
/* Before a statement, which must be the caller's own copy. Returns what the next one needs. */
extern List *folding_protect_key(Node *stmt);
extern void folding_restore_key(const Node *stmt, const List *protected);

#endif
