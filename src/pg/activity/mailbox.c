/*
 * mailbox.c: initializes the mailbox, and makes a backend's call to another node (mailbox.h).
 */
#include "mailbox.h"

#include "storage/ipc.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

Mailbox *mailbox = NULL;

Size mailbox_shmem_size(void)
{
	return sizeof(Mailbox);
}

void mailbox_shmem_init(void *at, bool found)
{
	mailbox = at;
	if (found)
		return;
	mailbox->lock = &GetNamedLWLockTranche(MAILBOX_LOCK)->lock;
	pg_atomic_init_u32(&mailbox->changed, 0);
	pg_atomic_init_u64(&mailbox->call_count, 0);
	ConditionVariableInit(&mailbox->cv);
}

void mailbox_wake_raft_worker(void)
{
	pg_atomic_write_u32(&mailbox->changed, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

static MailboxRequest encode_request(NdNodeId node, WireBackendsMessage message)
{
	MailboxRequest request = {.node = node};
	NdBuf buf;

	/* The incarnation keeps a reply from before a restart from matching a new request. */
	request.id = message.id = ((uint64) nodedb_shared->incarnation << 48) ^
							  pg_atomic_fetch_add_u64(&mailbox->call_count, 1);
	nd_buf_init(&buf);
	wire_backends_put(&buf, &message);
	if (!buf.failed && buf.len <= sizeof(request.bytes))
	{
		request.len = buf.len;
		memcpy(request.bytes, buf.data, buf.len);
	}
	nd_buf_free(&buf);
	if (request.len == 0)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	return request;
}

/* Returns false if the deadline has passed. */
static bool sleep_until(TimestampTz deadline)
{
	long remaining_ms = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline);

	if (remaining_ms > 0)
		(void) ConditionVariableTimedSleep(&mailbox->cv, remaining_ms, PG_WAIT_EXTENSION);
	return remaining_ms > 0;
}

static MailboxCall *claim_call(const MailboxRequest *request)
{
	MailboxCall *call = NULL;

	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	for (int i = 0; i < MAILBOX_CALLS && call == NULL; i++)
		if (mailbox->calls[i].state == CALL_FREE)
		{
			call = &mailbox->calls[i];
			call->state = CALL_REQUESTED;
			call->request = *request;
		}
	LWLockRelease(mailbox->lock);
	return call;
}

static void free_call(int code, Datum arg)
{
	LWLockAcquire(mailbox->lock, LW_EXCLUSIVE);
	((MailboxCall *) DatumGetPointer(arg))->state = CALL_FREE;
	LWLockRelease(mailbox->lock);
	ConditionVariableBroadcast(&mailbox->cv);
}

static CallState call_state(const MailboxCall *call)
{
	CallState state;

	LWLockAcquire(mailbox->lock, LW_SHARED);
	state = call->state;
	LWLockRelease(mailbox->lock);
	return state;
}

static const char *timed_out(void)
{
	return psprintf("The node did not answer within %d ms.", nodedb_commit_timeout);
}

static const char *await_reply(const MailboxCall *call, TimestampTz deadline,
							   WireBackendsMessage *reply)
{
	CallState state;
	uint8 *bytes;

	mailbox_wake_raft_worker();
	while ((state = call_state(call)) == CALL_REQUESTED || state == CALL_SENT)
		if (!sleep_until(deadline))
			return timed_out();
	if (state == CALL_DISCONNECTED)
		return "The node is not connected to this node.";
	/* The raft worker has validated the reply, and no longer touches the call. */
	bytes = memcpy(palloc(call->reply.len), call->reply.bytes, call->reply.len);
	if (wire_backends_decode(bytes, call->reply.len, reply) != ND_OK)
		elog(ERROR, "nodedb: invalid reply about sessions");
	if (reply->kind == WIRE_BACKENDS_NO_WORKER)
		return "The node could not start a background worker, because all of its "
			   "max_worker_processes slots are in use.";
	return NULL;
}

const char *mailbox_call(NdNodeId node, WireBackendsMessage request, WireBackendsMessage *reply)
{
	TimestampTz deadline =
		TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);
	MailboxRequest encoded = encode_request(node, request);
	MailboxCall *volatile call;
	const char *volatile failure = NULL;

	while ((call = claim_call(&encoded)) == NULL)
		if (!sleep_until(deadline))
		{
			ConditionVariableCancelSleep();
			return timed_out();
		}
	PG_ENSURE_ERROR_CLEANUP(free_call, PointerGetDatum(call));
	failure = await_reply(call, deadline, reply);
	PG_END_ENSURE_ERROR_CLEANUP(free_call, PointerGetDatum(call));
	ConditionVariableCancelSleep();
	free_call(0, PointerGetDatum(call));
	return failure;
}
