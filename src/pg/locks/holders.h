/*
 * holders.h: waits for a transaction of this node that has locked a row.
 */
#ifndef NODEDB_LOCKS_HOLDERS_H
#define NODEDB_LOCKS_HOLDERS_H

#include "shared.h"

#include "storage/itemptr.h"

/*
 * Waits for one running transaction whose lock on this version conflicts with the mode. Returns
 * false if there is none.
 *
 * The leader would make the backend wait for it anyway. Waiting as heap does lets pg_locks,
 * pg_blocking_pids() and PostgreSQL's deadlock detector see the wait.
 */
extern bool lock_holders_wait(Relation rel, ItemPointer tid, uint8 mode);

/*
 * Call this before a NOWAIT or SKIP LOCKED request to heap. A branch rolls back a moment after its
 * coordinator has released the cluster lock, so this waits briefly for branches that hold the row.
 */
extern void lock_holders_await_branches(Relation rel, ItemPointer tid, uint8 mode);

/*
 * Like lock_holders_wait(), for a remote row, whose holder the leader has named in this reply. The wait ends with
 * that transaction, or when the leader sends another reply. Returns false if the reply still stands.
 */
extern bool lock_holders_wait_for_owner(const LockReply *reply);
/*
 * For the guard: end that wait if the process has a new reply. Returns false if the process is not
 * in PostgreSQL's lock queue yet, so that the call must be repeated soon.
 */
extern bool lock_holders_end_wait(PGPROC *proc);

#endif
