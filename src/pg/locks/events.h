/*
 * events.h: a backend's end of its connection to the raft worker's lock service.
 */
#ifndef NODEDB_LOCKS_EVENTS_H
#define NODEDB_LOCKS_EVENTS_H

#include "shared.h"

extern LockSlot *lock_events_slot(void);
/*
 * Queues the event without waking the raft worker. It raises no error and serves no interrupt, so
 * abort callbacks may call it. The event is dropped if the raft worker has exited.
 */
extern void lock_events_push(const LockEvent *event);
/*
 * Queues a LOCK_EVENT_NOTE if a table grant covers its lock, and returns whether one does. *index
 * is the entry that the node has to apply before the lock is used.
 */
extern bool lock_events_push_granted(const LockEvent *event, uint64 *index);
/* A hint, read without a lock: the node has a grant for this table and mode. */
extern bool lock_events_has_grant(uint64 table, uint8 mode);
extern void lock_events_wake_worker(void);
/* Copies the reply to this request. Returns false if there is none yet. */
extern bool lock_events_reply(LockOwnerId owner, uint32 number, LockReply *reply);
/* A token for LOCK_EVENT_RELEASE. */
extern uint64 lock_events_new_token(void);
/* Waits briefly until `count` releases with the token are confirmed. Raises no error. */
extern void lock_events_await_released(uint64 token, uint32 count);

#endif
