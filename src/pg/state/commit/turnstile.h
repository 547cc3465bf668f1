/*
 * turnstile.h: waiting for a ticket's turn, and handing the turn to the next holder.
 *
 * shmem.h describes the tickets and their order. A holder is the backend or applier that commits
 * one or more consecutive tickets. Every holder waits with turnstile_wait(), commits, and calls
 * nodedb_advance() from its COMMIT callback.
 */
#ifndef NODEDB_TURNSTILE_H
#define NODEDB_TURNSTILE_H

#include "nodedb.h"

/* How a holder that was queued behind another one got its turn. */
typedef enum TurnstileHandover
{
	TURNSTILE_SPUN,	 /* it was spinning on an idle core */
	TURNSTILE_SLEPT, /* it had to be woken */
	TURNSTILE_HANDOVERS
} TurnstileHandover;

extern Size turnstile_shmem_size(void);
extern void turnstile_shmem_init(void *at, bool found);

/*
 * Wait once for the turn of the `count` tickets from `first` on. Call it when only the commit is
 * left to do, and also if the turn has already come.
 *
 * Returns true if it is the caller's turn. Otherwise the latch was set or the timeout has passed,
 * and the latch is reset: the caller checks for interrupts and for its own reasons to give up, and
 * calls again. Raises no error.
 */
extern bool turnstile_wait(uint64 first, uint32 count, long timeout_ms, uint32 wait_event);

/* For nodedb_advance(), just before and after it moves the turnstile from `first` to `next`. */
extern void turnstile_leave(uint64 first, uint64 next);
extern void turnstile_hand_over(uint64 next);

/* The number of such handovers, and the time from each to the end of the new holder's turn. */
extern uint64 turnstile_handover_count(TurnstileHandover kind);
extern uint64 turnstile_handover_us(TurnstileHandover kind);

#endif
