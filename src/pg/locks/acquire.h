/*
 * acquire.h: gets one row, value or range lock of the cluster, and waits for it.
 */
#ifndef NODEDB_LOCKS_ACQUIRE_H
#define NODEDB_LOCKS_ACQUIRE_H

#include "owner.h"

#include "nodes/lockoptions.h"
#include "storage/itemptr.h"

typedef struct LockWanted
{
	Relation rel;
	NdGroupId group;
	LockSpec spec;
	LockWaitPolicy policy;
	ItemPointer tid; /* the version of the row, or NULL for a value */
} LockWanted;

/*
 * Returns false if the lock is busy and the policy forbids waiting. Otherwise the transaction has
 * the lock, and its next read of the row shows what earlier holders committed. *number is that of the
 * new lock, or 0 if none had to be added.
 */
extern bool lock_acquire(const LockWanted *wanted, uint32 *number);
/* Whether lock_acquire() ignores values, because the transaction has too many locks. */
extern bool lock_acquire_skips_values(void);
/* Waits for the lock and releases it, however many locks the transaction has. */
extern void lock_acquire_briefly(const LockWanted *wanted);
/* Locks all rows of the table, and then takes a table lock that has no note (removals.c). */
extern void lock_acquire_announced(const LockWanted *rows, const LockSpec *announcement);
/* Starts a request without waiting, and returns its number or 0. */
extern uint32 lock_acquire_begin(const LockWanted *wanted);
/* Completes it like lock_acquire(). No other lock may have been asked for since. */
extern void lock_acquire_finish(const LockWanted *wanted, uint32 *number);
/* For the rest of the client's statement, each request for a remote lock asks for a table grant. */
extern void lock_acquire_expect_many(void);
/* Waits for a new lock's index in a local group. If the node lags, it returns false soon. */
extern bool lock_acquire_await_index(NdGroupId group, uint64 index);
/* Locks the gate of a table's global keys, however many locks the transaction has (scale/keys). */
extern void lock_acquire_gate(uint64 gate, bool is_exclusive);
/* An index of group 1 that covers the earlier holders of its locks on gates and global keys. */
extern uint64 lock_acquire_global_index(void);
/* Before the proposal, for nodedb.row_locks = off. Raises 40001 if another node has a lock. */
extern void lock_acquire_deferred(void);
/* At the end of the transaction. */
extern void lock_acquire_forget(void);

/* Raises 57P03 if no leader has answered for nodedb.commit_timeout since then. */
extern void lock_acquire_check_leader(TimestampTz since);

#endif
