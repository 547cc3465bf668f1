/*
 * advisory_internal.h: declarations shared by the files of advisory/.
 */
#ifndef NODEDB_ADVISORY_INTERNAL_H
#define NODEDB_ADVISORY_INTERNAL_H

#include "advisory/advisory.h"

#include "storage/lock.h"

/* ---- cluster.c: this session's requests to the log ---- */

/* Whether new locks are cluster-wide. Raises an error if the node cannot decide that yet. */
extern bool cluster_is_meant(void);
/*
 * Acquire a lock. `others` says that the session holds other cluster-wide locks. On success, *token
 * is the index of the log entry that granted the lock.
 *
 * Returns false if another session holds the lock and `wait` is false. Any other failure raises an
 * error, after which the session does not hold the lock.
 */
extern bool cluster_take(EntryKey lock, bool wait, bool others, uint64 *token);

/* lock_sessions_key() in the current database. */
extern uint64 cluster_lock_key(EntryKey lock);
/*
 * Wait while this node is sick. Raises 57P03 after nodedb.commit_timeout or lock_timeout, or at once
 * without `wait`.
 */
extern void cluster_await_recovery(bool wait);
extern void cluster_raise_sick(void);

typedef enum Release
{
	RELEASE_DONE,	 /* the session has held the locks until now */
	RELEASE_LOST,	 /* the other nodes had already released them */
	RELEASE_PENDING, /* it is not in the log yet, so either may be true */
} Release;

/*
 * Release locks. `others` says that the session keeps some locks. With `wait`, this returns once
 * other nodes can acquire the locks. Without it, this never raises an error.
 */
extern Release cluster_give_back(EntryKey *locks, uint32 n, bool others, bool wait);
/* Record that a transaction's log entry has released all of the session's locks. */
extern void cluster_has_none(void);
/* Get the lock session and its last request number. Returns false if it holds no lock. */
extern bool cluster_session(TxnId *session, uint64 *number);

/* ---- held.c: the locks that this session holds, counted as in PostgreSQL ---- */

extern LOCKTAG held_tag(EntryKey lock);
extern LOCKMODE held_mode(EntryKey lock);
extern bool held_lock(EntryKey lock, bool of_session, bool wait);
extern bool held_unlock(EntryKey lock);
extern void held_unlock_all(void);
/* The lock's fencing token, or 0 if this session does not hold it as a cluster-wide lock. */
extern uint64 held_token(EntryKey lock);

#endif
