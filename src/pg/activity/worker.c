/*
 * worker.c: the background worker "nodedb sessions", which answers other nodes' requests.
 *
 * The raft worker cannot answer them, because it must not read catalogs. This worker connects to no
 * database, and reads only the shared catalogs. The raft worker starts it whenever a request is
 * queued and it is not running, so it can exit at any time.
 */
#include "local.h"
#include "mailbox.h"

#include "state/worker/background.h"

#include "miscadmin.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define IDLE_MS 1000

/* A request is taken only when the previous reply has been sent. */
static bool take_request(MailboxRequest *request)
{
	bool taken;

	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	taken = mailbox->reply_to == 0 && mailbox->queue_begin < mailbox->queue_end;
	if (taken)
		*request = mailbox->queue[mailbox->queue_begin++ % MAILBOX_QUEUE_LENGTH];
	LWLockRelease(mailbox->lock);
	return taken;
}

/* Encode as many sessions as fit in one reply. */
static void encode_reply(NdBuf *buf, uint64 id, List *backends)
{
	WireBackendsMessage header = {.kind = WIRE_BACKENDS_LAST_PAGE, .id = id};
	ListCell *cell;

	wire_backends_put(buf, &header);
	foreach (cell, backends)
	{
		size_t len = buf->len;

		if (((WireBackend *) lfirst(cell))->pid != MyProcPid)
			wire_backends_put_backend(buf, lfirst(cell));
		if (buf->len > WIRE_BACKENDS_REPLY_BYTES_MAX)
		{
			header.kind = WIRE_BACKENDS_PAGE;
			buf->len = 0;
			wire_backends_put(buf, &header);
			buf->len = len;
			break;
		}
	}
	if (buf->failed)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

static void answer_request(const MailboxRequest *request)
{
	WireBackendsMessage message;
	NdBuf buf;

	if (wire_backends_decode(request->bytes, request->len, &message) != ND_OK)
		elog(ERROR, "nodedb: invalid request about sessions");
	nd_buf_init(&buf);
	background_begin();
	encode_reply(&buf, message.id, backends_execute_locally(&message));
	background_commit();

	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	mailbox->reply_to = request->node;
	mailbox->reply.len = buf.len;
	memcpy(mailbox->reply.bytes, buf.data, buf.len);
	LWLockRelease(mailbox->lock);
	nd_buf_free(&buf);
	mailbox_wake_raft_worker();
}

void nodedb_sessions_main(Oid database, MemoryContext context)
{
	MailboxRequest request;

	for (TimestampTz busy_at = GetCurrentTimestamp();
		 !TimestampDifferenceExceeds(busy_at, GetCurrentTimestamp(), IDLE_MS);)
	{
		if (take_request(&request))
		{
			answer_request(&request);
			busy_at = GetCurrentTimestamp();
		}
		else
			(void) ConditionVariableTimedSleep(&mailbox->cv, IDLE_MS, PG_WAIT_EXTENSION);
	}
	ConditionVariableCancelSleep();
}
