/*
 * lock_host.h: connects the node's lock service (core/locks) to backends, applier and guard.
 */
#ifndef NODEDB_LOCK_HOST_H
#define NODEDB_LOCK_HOST_H

#include "locks/shared.h"

#include "core/wire/entry.h"

extern Locks *lock_service; /* NULL until the node runs */

/* ---- lock_host.c ---- */

/* Once the node exists. Raises an error if there is no memory. */
extern void lock_host_start(void);
/* Passes on the backends' events. Call it before their proposals are taken. */
extern void lock_host_take_events(void);
/* Does what the service's callbacks have asked for. Returns true if node_work() has more to do. */
extern bool lock_host_turn(uint64 now_ms);
/* When lock_host_turn() has to be called again, or 0. */
extern uint64 lock_host_due_ms(void);
/* Passes a reply to the backend with this slot number, and wakes it. */
extern void lock_host_reply(uint32 slot, const LockReply *reply);
/* Returns all table grants. */
extern void lock_host_revoke_grants(void);

/* ---- lock_visits.c ---- */

extern void lock_visits_begin(void *ctx, const LockVisit *visit);
extern void lock_visits_leave(void *ctx, LockVisitId id, uint64_t index);
/* All other nodes have locked the table for a request of this node. */
extern void lock_visits_complete(LockOwnerId owner, uint32 number, uint64 index);
extern bool lock_visits_turn(uint64 now_ms);
/*
 * Of the appliers that are locking a table for another node, the one with the lowest process ID from
 * `first_pid` on, or 0.
 */
extern int lock_visits_awaited_applier(int first_pid);

/* ---- lock_waits.c ---- */

extern void lock_waits_collect(void *ctx);
extern void lock_waits_verdict(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict);
extern void lock_waits_show(void *ctx, const LockGraph *graph);
extern bool lock_waits_turn(void);

/* ---- lock_yield.c ---- */

/* Call it several times per second. `yields`: this node is sick, and must not hold up others. */
extern void lock_yield_set(bool yields);
extern bool lock_yield_is_on(void);
/* Acts on the cluster's waits, which have just been collected. */
extern void lock_yield_to_waiters(void);
/* The same for advisory locks, which needs the waits that have no edge too. */
extern void lock_yield_advisory_locks(const LockGraph *graph);
/* The log has refused this request because of `blocker`. Only try-locks are of interest. */
extern void lock_yield_note_refusal(const EntryHeader *request, TxnId blocker);
/* Adds the recently refused try-locks to the waits that the guard has collected. */
extern void lock_yield_add_refusals(void);

#endif
