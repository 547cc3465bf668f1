/*
 * background.h: runs the transactions of background workers.
 */
#ifndef NODEDB_BACKGROUND_H
#define NODEDB_BACKGROUND_H

#include "workers.h"

/* Read the configuration files if a reload is pending. A loop that may never sleep calls this. */
extern void background_reload_config(void);
/*
 * Report pending table statistics, which autovacuum needs. Call this between transactions in each
 * iteration of a main loop, also while the worker is idle.
 */
extern void background_report_statistics(void);
/* Process a pending reload, and start a transaction with an active snapshot. */
extern void background_begin(void);
extern void background_commit(void);
/* Sleep until the latch is set or the time is up, then process interrupts and reloads. */
extern void background_sleep(long ms);

/*
 * Call a function that runs its own transactions, then switch to `context`. Returns the function's
 * result, or false after an error, so that the caller retries later. The error is logged unless it
 * is a transaction rollback such as a serialization failure.
 */
extern bool background_try(bool (*what)(void *arg), void *arg, MemoryContext context);
/* Whether the last such call ended in a transaction rollback, which a prompt retry may avoid. */
extern bool background_had_conflict(void);
/* Like background_try(), for one transaction in which `run` is called as by session_internal(). */
extern bool background_try_queries(void (*run)(void *arg), void *arg, MemoryContext context);

#endif
