/*
 * cancel_signal.h: handles cancel signals that arrive too late.
 */
#ifndef NODEDB_CANCEL_SIGNAL_H
#define NODEDB_CANCEL_SIGNAL_H

#include "compat.h"

#include "miscadmin.h"
#include "utils/timeout.h"

/* These pass a cancel that a commit has held on to the next statement of its query or pipeline. */
extern void cancel_signal_after_commit(void);
extern void cancel_signal_before_statement(void);
/* Call this before a transaction ends, because the pipeline may end with it. */
extern void cancel_signal_forget(void);

/* For a worker's signal, whose kill() has returned. An expired statement_timeout still applies. */
static inline void cancel_signal_discard(void)
{
	pg_usleep(1); /* a system call delivers the signal */
	QueryCancelPending = false;
	if (get_timeout_indicator(STATEMENT_TIMEOUT, false))
		QueryCancelPending = InterruptPending = true;
}

#endif
