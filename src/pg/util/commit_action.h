/*
 * commit_action.h: what a transaction of this session does when it is its turn: behind all commits of this
 * node that stand before it in the log, and before its own and all later ones.
 *
 * Everybody's commits on this node wait for it: it takes a moment. It may not fail, for the transaction
 * is certified.
 */
#ifndef NODEDB_COMMIT_ACTION_H
#define NODEDB_COMMIT_ACTION_H

#include "compat.h"

/*
 * arg must live until the transaction's end. awaited: COMMIT returns when the connected nodes have had
 * the same turn, or after nodedb.schema_wait.
 */
extern void commit_action_set(void (*what)(void *arg), void *arg, bool awaited);

/* commit.c. The answer: awaited. */
extern bool commit_action_run(void);
extern void commit_action_forget(void); /* at the transaction's end */

#endif
