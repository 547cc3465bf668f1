/*
 * backend_messages.c: the raft worker's part in requests about sessions (backend_messages.h).
 *
 * Invariants:
 * 1. Nothing here waits, reads a catalog or raises an error.
 * 2. A request that has been queued for nodedb.commit_timeout is dropped, so that a signal does not
 *    take effect long after its sender gave up. A request is also dropped if the queue is full.
 */
#include "worker.h"

#include "backend_messages.h"

#include "activity/mailbox.h"
#include "state/worker/workers.h"
#include "node/messages.h"

#include "utils/timestamp.h"

#define START_INTERVAL_MS 100 /* between attempts to start the worker */
#define NO_WORKER_MS 2000	  /* how long a request waits for a free worker slot */

static bool watching; /* a call or a queued request is outstanding */
static BackgroundWorkerHandle *worker;
static TimestampTz start_tried_at;

static bool send_message(NdNodeId to, const uint8 *bytes, size_t len)
{
	return node_message_send(rw.node, to, WIRE_SERVICE_BACKENDS, bytes, len);
}

static void queue_request(NdNodeId from, uint64 id, const uint8 *bytes, size_t len)
{
	MailboxRequest *request = &mailbox->queue[mailbox->queue_end % MAILBOX_QUEUE_LENGTH];

	if (mailbox->queue_end - mailbox->queue_begin == MAILBOX_QUEUE_LENGTH)
		return;
	*request =
		(MailboxRequest){.node = from, .id = id, .received_at = GetCurrentTimestamp(), .len = len};
	memcpy(request->bytes, bytes, len);
	mailbox->queue_end++;
	watching = true;
}

static void store_reply(NdNodeId from, uint64 id, const uint8 *bytes, size_t len)
{
	for (MailboxCall *call = mailbox->calls; call < mailbox->calls + MAILBOX_CALLS; call++)
		if (call->state == CALL_SENT && call->request.node == from && call->request.id == id)
		{
			call->reply.len = len;
			memcpy(call->reply.bytes, bytes, len);
			call->state = CALL_ANSWERED;
		}
}

/* Decoding also checks that the message fits its place in the mailbox. */
static void receive_message(void *ctx, NdNodeId from, const uint8_t *bytes, size_t len)
{
	WireBackendsMessage message;

	if (wire_backends_decode(bytes, len, &message) != ND_OK)
		return;
	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	if (wire_backends_is_request(message.kind))
		queue_request(from, message.id, bytes, len);
	else
		store_reply(from, message.id, bytes, len);
	LWLockRelease(mailbox->lock);
	ConditionVariableBroadcast(&mailbox->cv);
}

void backend_messages_start(void)
{
	node_message_set_handler(rw.node, WIRE_SERVICE_BACKENDS, receive_message, NULL);
}

/* Returns true if the call has failed just now. */
static bool advance_call(MailboxCall *call)
{
	const MailboxRequest *request = &call->request;
	bool connected;

	if (call->state == CALL_REQUESTED)
		connected = send_message(request->node, request->bytes, request->len);
	else if (call->state == CALL_SENT)
		connected = rw.transport->ops->connected(rw.transport, request->node);
	else
		return false;
	call->state = connected ? CALL_SENT : CALL_DISCONNECTED;
	watching |= connected;
	return !connected;
}

/* Drop the requests that have been queued for too long, and tell their senders if `refuse`. */
static void expire_requests(int age_ms, bool refuse)
{
	while (mailbox->queue_begin < mailbox->queue_end)
	{
		MailboxRequest *request = &mailbox->queue[mailbox->queue_begin % MAILBOX_QUEUE_LENGTH];
		NdBuf buf;

		if (!TimestampDifferenceExceeds(request->received_at, GetCurrentTimestamp(), age_ms))
			return;
		mailbox->queue_begin++;
		if (!refuse)
			continue;
		nd_buf_init(&buf);
		wire_backends_put(
			&buf, &(WireBackendsMessage){.kind = WIRE_BACKENDS_NO_WORKER, .id = request->id});
		if (!buf.failed)
			(void) send_message(request->node, buf.data, buf.len);
		nd_buf_free(&buf);
	}
}

/* Returns false if an attempt to start the worker has just failed. */
static bool ensure_worker(void)
{
	TimestampTz now = GetCurrentTimestamp();

	if (worker_is_running(&worker) ||
		(now >= start_tried_at &&
		 !TimestampDifferenceExceeds(start_tried_at, now, START_INTERVAL_MS)))
		return true;
	start_tried_at = now;
	return worker_start(WORKER_SESSIONS, InvalidOid, &worker);
}

void backend_messages_turn(void)
{
	bool wakes = false;
	bool queued;

	if (!watching && pg_atomic_read_u32(&mailbox->changed) == 0)
		return;
	pg_atomic_write_u32(&mailbox->changed, 0);
	watching = false;

	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	for (int i = 0; i < MAILBOX_CALLS; i++)
		wakes |= advance_call(&mailbox->calls[i]);
	if (mailbox->reply_to != 0)
	{
		(void) send_message(mailbox->reply_to, mailbox->reply.bytes, mailbox->reply.len);
		mailbox->reply_to = 0;
		wakes = true;
	}
	expire_requests(nodedb_commit_timeout, false);
	queued = mailbox->queue_begin < mailbox->queue_end;
	LWLockRelease(mailbox->lock);

	if (wakes)
		ConditionVariableBroadcast(&mailbox->cv);
	watching |= queued;
	if (queued && !ensure_worker())
	{
		LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
		expire_requests(NO_WORKER_MS, true);
		LWLockRelease(mailbox->lock);
	}
}
