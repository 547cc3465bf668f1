/*
 * waiting.h: a backend's waits for locks of the cluster, as the guard and the client see them.
 */
#ifndef NODEDB_LOCKS_WAITING_H
#define NODEDB_LOCKS_WAITING_H

#include "shared.h"

#include "datatype/timestamp.h"
#include "storage/proc.h"

/*
 * Shows the deadlock detector and nodedb.locks that this backend waits. Only kind, number, alias,
 * mode, table, key, LOCKS_YIELDING and LOCKS_PREFERRED are used. Nothing changes if it is waiting
 * already.
 */
extern void lock_waiting_begin(LockWait wait);
/* Likewise, for a wait that no lock represents. As in PostgreSQL, a new blocker begins a new wait. */
extern void lock_waiting_for_process(LockWait wait, NdNodeId node, uint32 pid);
/*
 * Tells the deadlock detector that this backend waits for that process, or for none if `pid` is 0.
 * Call it in each turn of a polling loop. It raises 40P01 if the previous wait was part of a cycle,
 * and it ignores lock_timeout.
 */
extern void lock_waiting_through(NdNodeId node, uint32 pid);
/* The same for a wait until a node is drained. That node reports which sessions are blocking it. */
extern void lock_waiting_for_drain(NdNodeId node);

/* How many waits this process has begun. */
extern uint64 lock_waiting_count(void);
/* The wait continues with a new request to the leader. */
extern void lock_waiting_set_number(uint32 number);
/* Also called when a transaction aborts. */
extern void lock_waiting_end(void);
/* Ends the wait unless it began outside this subtransaction. */
extern void lock_waiting_abort_subtransaction(SubTransactionId id);
/*
 * Call it whenever a waiting backend wakes. It raises 40P01 for a deadlock's victim and 55P03 after
 * lock_timeout, and obeys log_lock_waits. Returns how many milliseconds the backend may sleep.
 */
extern long lock_waiting_check(void);
/* Returns true, once, if the deadlock detector has sent this wait the verdict. */
extern bool lock_waiting_take_verdict(LockVerdict verdict);
/* The milliseconds since lock_waiting_begin(). */
extern long lock_waiting_elapsed_ms(void);
/* Tells the guard this session's deadlock_timeout, for waits in PostgreSQL's lock manager. */
extern void lock_waiting_note_timeout(void);
/* While this is set, the backend is the victim of every deadlock that it is in. */
extern void lock_waiting_set_yielding(bool yields);
/* In a yielding backend, raises 40P01 if a concurrent index command waits for its transaction. */
extern void lock_waiting_yield_if_awaited(void);
/* Names the row for nodedb.locks, in case heap makes this backend wait for it. An index builder names its table in a table mode. */
extern void lock_waiting_note_row(const LockSpec *spec);
/* Adds a detail to the 40P01 of a victim that was waiting in PostgreSQL's lock manager. */
extern void lock_waiting_explain(ErrorData *edata);
/* For this transaction's 40P01: whether the cycle has a wait for a reservation or the schema lock. */
extern bool lock_waiting_cycle_has_reservation(const ErrorData *edata);

/*
 * For other processes: gives a verdict to the wait with this id, if it still exists. For LOCKS_VICTIM
 * and LOCKS_RESTART, a process that sleeps in PostgreSQL's lock manager is taken out of the
 * queue and raises 40P01, exactly as after a local deadlock.
 */
extern void lock_waiting_interrupt(PGPROC *proc, uint64 wait_id, LockVerdict verdict);

#endif
