/*
 * shutdown_signal.h: keeps pg_terminate_backend() from ending the raft worker.
 *
 * Its exit restarts the server, and administrators terminate all rows of pg_stat_activity to get rid
 * of clients. PostgreSQL's own essential processes cannot be ended in that way either.
 *
 * Invariant: SIGTERM from the postmaster still ends the worker. So does one from another OS user,
 * or from a process outside the server that is still running.
 */
#ifndef NODEDB_SHUTDOWN_SIGNAL_H
#define NODEDB_SHUTDOWN_SIGNAL_H

#include "compat.h"

extern void shutdown_signal_install(void);
/* Call this in the main loop. */
extern void shutdown_signal_check(void);

#endif
