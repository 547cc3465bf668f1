/*
 * background.h: transactions of nodedb's own, in a process without a client.
 */
#ifndef NODEDB_BACKGROUND_H
#define NODEDB_BACKGROUND_H

#include "compat.h"

#include "postmaster/bgworker.h"

/*
 * Start a process of this library with a database connection, once. False: no place is free, and
 * *handle is NULL. The handle lives as long as this process; nobody may want it.
 */
extern bool background_start(const char *name, const char *function,
							 BackgroundWorkerHandle **handle);
/* The same, with at most BGW_EXTRALEN bytes for its bgw_extra. The caller can wait for its end. */
extern bool background_start_with(const char *name, const char *function, const void *extra,
								  Size size, BackgroundWorkerHandle **handle);
/*
 * A process that runs from the server's start on, and again a second after its end. For _PG_init().
 * connects: to a database.
 */
extern void background_register(const char *name, const char *library, const char *function,
								bool connects);
/* Connect a worker to a database, or to none if that is NULL, with a safe search_path. */
extern void background_connect(const char *database);
/* Once for each process: what sessions may have otherwise. No lock is waited for longer than a moment. */
extern void background_settings(void);
extern void background_begin(void);
extern void background_commit(void);
/* Until the latch is set, or so long; interrupts and a new configuration are served. */
extern void background_sleep(long ms);

/*
 * Run something that begins and commits transactions, and return to context. False after an error,
 * which is logged unless it is a lost conflict: try again later.
 */
extern bool background_try(bool (*what)(void *arg), void *arg, MemoryContext context);
/* The same for one transaction, in which `run` is called as by session_internal(). */
extern bool background_try_queries(void (*run)(void *arg), void *arg, MemoryContext context);

#endif
