/*
 * lock_attempts.h: the timeouts of a command that waits for its locks in short attempts, and releases
 * them in between, so that it neither blocks other transactions for long nor deadlocks with them.
 *
 * Invariant: the session's lock_timeout limits all attempts together, and does not replace them.
 */
#ifndef NODEDB_LOCK_ATTEMPTS_H
#define NODEDB_LOCK_ATTEMPTS_H

#include "compat.h"

#include "storage/proc.h"
#include "utils/timestamp.h"

typedef struct LockAttempts
{
	int timeout_ms; /* the session's lock_timeout */
	TimestampTz began;
} LockAttempts;

/* An attempt of this length ends well before a deadlock check. */
static inline int lock_attempt_ms(void)
{
	return Max(1, DeadlockTimeout / 4);
}

static inline LockAttempts lock_attempts_begin(void)
{
	return (LockAttempts){LockTimeout, GetCurrentTimestamp()};
}

/* Limits the next waits, until lock_attempts_restore(). */
static inline void lock_attempts_limit(const LockAttempts *attempts, int wait_ms)
{
	long left_ms = attempts->timeout_ms -
				   TimestampDifferenceMilliseconds(attempts->began, GetCurrentTimestamp());

	LockTimeout = attempts->timeout_ms > 0 ? (int) Max(1, Min(left_ms, wait_ms)) : wait_ms;
}

/* Call this after an error too. */
static inline void lock_attempts_restore(const LockAttempts *attempts)
{
	LockTimeout = attempts->timeout_ms;
}

/* Whether the error is a timeout that ends only the attempt. */
static inline bool lock_attempts_may_retry(const LockAttempts *attempts, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE &&
		   (attempts->timeout_ms == 0 ||
			!TimestampDifferenceExceeds(attempts->began, GetCurrentTimestamp(),
										attempts->timeout_ms));
}

#endif
