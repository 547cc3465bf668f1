/*
 * kick.h: aborts a session's transaction because it blocks other processes.
 */
#ifndef NODEDB_KICK_H
#define NODEDB_KICK_H

#include "nodedb.h"

#include "storage/proc.h"

/*
 * Abort the process's transaction with 40001 and this detail, which must be shorter than
 * NAMEDATALEN. With `terminate`, terminate the session instead. Repeat the call until the
 * transaction is gone. Returns false, and does nothing, if the transaction is committing.
 */
extern bool kick_out(PGPROC *proc, const char *detail, bool terminate);
/* Wake an idle session, which ignores SIGINT, after marking its transaction as doomed. */
extern void kick_wake_idle(const PGPROC *proc);

#endif
