/*
 * commit_action.h: an action that a transaction runs when it reaches the turnstile. That is after
 * this node has committed everything that precedes it in the log, and before its own commit.
 *
 * The action must be quick, because all commits on this node wait for it. It must not fail, because
 * the transaction is already certified.
 */
#ifndef NODEDB_COMMIT_ACTION_H
#define NODEDB_COMMIT_ACTION_H

#include "compat.h"

/*
 * Set the action. `arg` must live until the transaction ends. If `awaited` is set, COMMIT returns
 * only when the connected nodes have applied the transaction, or after nodedb.schema_wait.
 */
extern void commit_action_set(void (*what)(void *arg), void *arg, bool awaited);

extern bool commit_action_is_set(void);

/* Run the action, if any, and return its `awaited` flag. Called from session/commit.c. */
extern bool commit_action_run(void);
extern void commit_action_forget(void); /* at the transaction's end */

#endif
