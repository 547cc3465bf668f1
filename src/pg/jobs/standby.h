/*
 * standby.h: makes a worker of PostgreSQL or pg_cron wait until its node is the runner.
 */
#ifndef NODEDB_STANDBY_H
#define NODEDB_STANDBY_H

#include "compat.h"

/* Whether this process is a background worker with that main function. */
extern bool standby_is_worker(const char *function);

/*
 * Call `step` as by session_internal(), in one transaction after another, until a transaction
 * commits in which it has returned true. Errors are logged. Call this only from the first pre-commit
 * callback of the process, and be prepared for the callbacks of these transactions.
 */
extern void standby_wait(bool (*step)(void));

/* Like session_internal(), for a pre-commit callback, which has no snapshot. */
extern void standby_run_queries(void (*run)(void *arg), void *arg);

/* Roll back and exit, so that the worker starts again. An error could disable a subscription. */
pg_noreturn extern void standby_restart(const char *reason);

#endif
