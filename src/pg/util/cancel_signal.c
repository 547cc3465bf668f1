/*
 * cancel_signal.c: keeps a cancel that has arrived during a commit for the work that follows it.
 *
 * Invariant: the statement that the commit has ended never reports the cancel, because the client
 * would conclude that it had no effect.
 */
#include "cancel_signal.h"

#include "next_message.h"

#include "access/xact.h"
#include "tcop/pquery.h"

/* The start time of the canceled query string, or 0. */
static TimestampTz canceled_query;
/* The client had sent another statement already, beginning with Parse or Bind. */
static bool is_in_pipeline;

void cancel_signal_after_commit(void)
{
	/* A procedure that has committed is still running. */
	if (!QueryCancelPending || ActivePortal != NULL)
		return;
	QueryCancelPending = false;
	if (MyBackendType != B_BACKEND)
		return;
	canceled_query = GetCurrentStatementStartTimestamp();
	is_in_pipeline = next_message_type() == 'P' || next_message_type() == 'B';
}

void cancel_signal_forget(void)
{
	is_in_pipeline = false;
}

void cancel_signal_before_statement(void)
{
	if (canceled_query == 0 || ActivePortal == NULL)
		return;
	if (canceled_query == GetCurrentStatementStartTimestamp() || is_in_pipeline)
		QueryCancelPending = InterruptPending = true;
	canceled_query = 0;
	CHECK_FOR_INTERRUPTS();
}
