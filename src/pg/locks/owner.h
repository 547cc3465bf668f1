/*
 * owner.h: the cluster locks of this backend's transaction.
 */
#ifndef NODEDB_LOCKS_OWNER_H
#define NODEDB_LOCKS_OWNER_H

#include "shared.h"

#include "access/xact.h"

typedef enum LockPolicy
{
	LOCK_POLICY_NONE,	   /* the cluster has no locks yet, or a test skips them */
	LOCK_POLICY_AT_COMMIT, /* nodedb.row_locks is off: row locks are only tried, at commit */
	LOCK_POLICY_WAIT
} LockPolicy;

extern LockPolicy lock_owner_policy(void);
/* This transaction waits for row locks, whatever nodedb.row_locks says. */
extern void lock_owner_insist(void);

/* ---- single locks; a lock is named by its number, and 0 is none ---- */

/* Whether the transaction has this lock, or a stronger row lock on the key, or has asked for it. */
extern bool lock_owner_has(const LockSpec *spec);
extern uint32 lock_owner_count(void);
/* The number that the next lock will get. */
extern uint32 lock_owner_next_number(void);
extern LockOwnerId lock_owner_id(void);

/* Takes the lock under a table grant. Returns 0 if there is none; see lock_events_push_granted(). */
extern uint32 lock_owner_take_granted(NdGroupId group, const LockSpec *spec, uint64 *index);
/*
 * Asks the leader, without waking the raft worker. Only the newest request gets a reply. With
 * `keeps_grant`, a table grant that comes with the lock is kept briefly even if it is recalled.
 */
extern uint32 lock_owner_ask(NdGroupId group, const LockSpec *spec, bool keeps_grant);
/* Takes a lock that the leader has attached to an earlier one (core/locks/attach.h). */
extern void lock_owner_take_attached(NdGroupId group, const LockSpec *spec);
/* Only lists the lock, for lock_owner_each_deferred(). */
extern uint32 lock_owner_defer(NdGroupId group, const LockSpec *spec, Oid relid);
extern void lock_owner_each_deferred(void (*visit)(NdGroupId, const LockSpec *, Oid relid));
/* Releases the locks and requests with these numbers, without waiting for the leader. */
extern void lock_owner_release(uint32 first, uint32 last);
/* Whether a lock with this number is still listed. */
extern bool lock_owner_lists(uint32 number);
/* Tells the leader of the group that coarse locks no longer make this transaction wait. */
extern void lock_owner_pass(NdGroupId group);

/* ---- the end of the transaction ---- */

/* Before a proposal: its commit releases the locks. Counter 0: it was refused, and they stay. */
extern void lock_owner_committing(uint64 counter);

/*
 * Call this while a transaction without changes commits, and begin another one at once. The locks
 * then last until that one ends. They are no longer listed, so lock_owner_has() does not find them.
 */
extern void lock_owner_pass_to_next_transaction(void);

typedef enum LockEnd
{
	LOCK_END_NOTHING_PROPOSED, /* nothing of the transaction commits through the log */
	LOCK_END_COMMITTED,
	LOCK_END_UNKNOWN /* its proposal may still commit */
} LockEnd;

/* Neither function raises an error. Both wait briefly until the leader has released the locks. */
extern void lock_owner_end(LockEnd how);
extern void lock_owner_abort_subtransaction(SubTransactionId id);

#endif
