/*
 * background.h: starts nodedb's background workers and runs their transactions.
 */
#ifndef NODEDB_BACKGROUND_H
#define NODEDB_BACKGROUND_H

#include "compat.h"

#include "postmaster/bgworker.h"

/*
 * Start a worker from this library, with a database connection and without automatic restart.
 * Returns false, with *handle set to NULL, if no worker slot is free. The handle lives as long as
 * this process. Pass NULL if you do not need it.
 */
extern bool background_start(const char *name, const char *function,
							 BackgroundWorkerHandle **handle);
/* The same, with at most BGW_EXTRALEN bytes for its bgw_extra. The caller can wait for its end. */
extern bool background_start_with(const char *name, const char *function, const void *extra,
								  Size size, BackgroundWorkerHandle **handle);
/* The same, with an argument for its main function. */
extern bool background_start_for(Datum arg, const char *name, const char *function,
								 const void *extra, Size size, BackgroundWorkerHandle **handle);
/*
 * Register a worker that starts with the server, and restarts one second after it exits. Call this
 * from _PG_init(). `connects` is true if the worker connects to a database.
 */
extern void background_register(const char *name, const char *library, const char *function,
								bool connects);
/* Connect a worker to a database, or to none if that is NULL, with a safe search_path. */
extern void background_connect(const char *database);
/* The same by OID, even if the database does not allow connections. */
extern void background_connect_by_oid(Oid database);
/*
 * Override the settings that a role or database could have changed, and set a short lock_timeout.
 * Call this once per process.
 */
extern void background_settings(void);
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
