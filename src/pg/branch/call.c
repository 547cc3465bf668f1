/*
 * call.c: a branch asks its origin (call.h).
 *
 * Invariants:
 * 1. The branch does nothing until it has the answer, so it proposes nothing. An origin that fails
 *    meanwhile closes the connection, and the transaction is over.
 * 2. An error that the client's SQL may catch is raised in the branch, where that SQL runs.
 */
#include "branch/call.h"

#include "branch/crossing.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/timestamp.h"

volatile sig_atomic_t call_waits = false;

static Stream *stream = NULL;
static uint64 born_at = 0;
static TimestampTz asked_at;

/* ---- branch ---- */

void call_begin(Stream *origin, uint64 born)
{
	stream = origin;
	born_at = born;
}

bool call_is_possible(void)
{
	return born_at != 0;
}

uint64 call_born(void)
{
	return born_at;
}

static bool while_waiting(void)
{
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	if (TimestampDifferenceExceeds(asked_at, GetCurrentTimestamp(), DeadlockTimeout))
		crossing_end_younger();
	return true;
}

pg_noreturn static void raise_told(StringInfo m)
{
	int code = (int) pq_getmsgint(m, 4);
	const char *message = pq_getmsgrawstring(m);
	const char *detail = pq_getmsgrawstring(m);
	const char *hint = pq_getmsgrawstring(m);

	ereport(ERROR, (errcode(code), errmsg_internal("%s", message),
					detail[0] != '\0' ? errdetail_internal("%s", detail) : 0,
					hint[0] != '\0' ? errhint("%s", hint) : 0));
}

/* An interrupt leaves the answer on its way, where it would be taken for the next request. */
static char await_answer(StringInfo answer)
{
	volatile char type = 0;

	PG_TRY();
	{
		type = stream_get(stream, answer, while_waiting, DeadlockTimeout);
	}
	PG_CATCH();
	{
		stream_give_up(stream);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return type;
}

void call_origin(char type, StringInfo request, StringInfo answer)
{
	char answered;

	call_waits = true;
	asked_at = GetCurrentTimestamp();
	stream_put(stream, type, request->data, request->len);
	(void) stream_flush(stream);
	answered = await_answer(answer);
	call_waits = false;
	if (answered == 'e')
		raise_told(answer);
	if (answered != 'a')
		proc_exit(0); /* rolls back; nobody wants to know why */
}

/* ---- origin ---- */

/* These come of a wait that has ended, and leave nothing that only a rollback would free. */
static bool is_for_the_branch(int code)
{
	return code == ERRCODE_LOCK_NOT_AVAILABLE || code == ERRCODE_T_R_DEADLOCK_DETECTED ||
		   code == ERRCODE_SEQUENCE_GENERATOR_LIMIT_EXCEEDED;
}

static void put_text(StringInfo out, const char *text)
{
	if (text != NULL)
		appendStringInfoString(out, text);
	pq_sendbyte(out, 0);
}

static void put_error(StringInfo out)
{
	ErrorData *error = CopyErrorData();

	FlushErrorState();
	LockErrorCleanup();
	resetStringInfo(out);
	pq_sendint32(out, error->sqlerrcode);
	put_text(out, error->message);
	put_text(out, error->detail);
	put_text(out, error->hint);
	FreeErrorData(error);
}

void call_answer(Link *branch, CallAnswer make, StringInfo request)
{
	MemoryContext context = CurrentMemoryContext;
	uint32 cancels_held = QueryCancelHoldoffCount; /* during COMMIT; an error takes that back */
	StringInfo answer = makeStringInfo();
	volatile char type = 'a';

	PG_TRY();
	{
		make(request, answer);
	}
	PG_CATCH();
	{
		if (!is_for_the_branch(geterrcode()))
			PG_RE_THROW();
		MemoryContextSwitchTo(context);
		put_error(answer);
		QueryCancelHoldoffCount = cancels_held;
		type = 'e';
	}
	PG_END_TRY();
	link_reply(branch, type, answer->data, answer->len);
	pfree(answer->data);
	pfree(answer);
}
