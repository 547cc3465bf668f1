/*
 * cancel_signal.h: discards a cancel signal that one of nodedb's workers has sent too late.
 */
#ifndef NODEDB_CANCEL_SIGNAL_H
#define NODEDB_CANCEL_SIGNAL_H

#include "compat.h"

#include "miscadmin.h"
#include "utils/timeout.h"

/* The sender's kill() must have returned. An expired statement_timeout still takes effect. */
static inline void cancel_signal_discard(void)
{
	pg_usleep(1); /* a system call delivers the signal */
	QueryCancelPending = false;
	if (get_timeout_indicator(STATEMENT_TIMEOUT, false))
		QueryCancelPending = InterruptPending = true;
}

#endif
