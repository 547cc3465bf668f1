/*
 * greeting.c: intercepts the first messages that a backend sends to its client (greeting.h).
 *
 * libpq tries its next host after SQLSTATE 57P03 only if the error arrives before AuthenticationOk
 * (its state CONNECTION_AWAITING_RESPONSE). PostgreSQL sends that message before it reads the
 * settings of ALTER ROLE and ALTER DATABASE, and has no hook after it has read them. So this file
 * holds the messages back until the first ParameterStatus, which follows those settings.
 *
 * Invariants:
 * 1. The held messages reach the client in their order, unless the session is refused with 57P03.
 * 2. After the second ReadyForQuery, the client knows the true default_transaction_read_only, and
 *    nothing is intercepted any more.
 */
#include "greeting.h"

/* As in start.c, avoid the need for Kerberos headers. */
#undef ENABLE_GSS
#include "access/xact.h"
#include "lib/stringinfo.h"
#include "libpq/libpq.h"
#include "nodes/pg_list.h"
#include "utils/memutils.h"

#define MESSAGE_ERROR 'E'
#define MESSAGE_PARAMETER_STATUS 'S'
#define MESSAGE_READY_FOR_QUERY 'Z'

static const PQcommMethods *original;
static PQcommMethods intercepting;
static void (*pending_check)(void);
/* Of StringInfo: the message type, then the body. In TopMemoryContext, to survive a commit. */
static List *held = NIL;

static void report_read_only(bool read_only)
{
	static const char on[] = "default_transaction_read_only\0on";
	static const char off[] = "default_transaction_read_only\0off";

	(void) original->putmessage(MESSAGE_PARAMETER_STATUS, read_only ? on : off,
								read_only ? sizeof(on) : sizeof(off));
}

/* The client has chosen this server, and a pooler would otherwise pass the wrong value on. */
static int put_until_first_answer(char type, const char *body, size_t len)
{
	if (type == MESSAGE_READY_FOR_QUERY)
	{
		report_read_only(DefaultXactReadOnly);
		intercepting.putmessage = original->putmessage;
	}
	return original->putmessage(type, body, len);
}

static int put_until_ready(char type, const char *body, size_t len)
{
	if (type == MESSAGE_READY_FOR_QUERY)
	{
		report_read_only(true);
		intercepting.putmessage = put_until_first_answer;
	}
	return original->putmessage(type, body, len);
}

static void hold_message(char type, const char *body, size_t len)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	StringInfo message = makeStringInfo();

	appendStringInfoChar(message, type);
	appendBinaryStringInfo(message, body, (int) len);
	held = lappend(held, message);
	MemoryContextSwitchTo(old);
}

static void release_messages(void)
{
	ListCell *cell;

	foreach (cell, held)
	{
		StringInfo message = lfirst(cell);

		(void) original->putmessage(message->data[0], message->data + 1, message->len - 1);
		pfree(message->data);
	}
	list_free_deep(held);
	held = NIL;
}

static int put_until_settings(char type, const char *body, size_t len)
{
	if (type != MESSAGE_PARAMETER_STATUS && type != MESSAGE_ERROR)
	{
		hold_message(type, body, len);
		return 0;
	}
	/* An error of the check must bypass the held messages. */
	intercepting.putmessage = original->putmessage;
	if (type == MESSAGE_PARAMETER_STATUS)
	{
		pending_check();
		intercepting.putmessage = put_until_ready;
	}
	if (type != MESSAGE_ERROR || geterrcode() != ERRCODE_CANNOT_CONNECT_NOW)
		release_messages();
	return original->putmessage(type, body, len);
}

void greeting_intercept(void (*check)(void))
{
	pending_check = check;
	original = PqCommMethods;
	intercepting = *original;
	intercepting.putmessage = put_until_settings;
	PqCommMethods = &intercepting;
}
