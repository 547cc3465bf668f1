/*
 * mailbox.c: the boxes in shared memory, and a process's call to another node (mailbox.h).
 */
#include "mailbox.h"

#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "storage/ipc.h"

#define LARGE_BOXES 8
#define CLAIM_POLL_MS 5
#define GIVE_UP_POLL_MS 100

typedef struct GiveUp
{
	bool (*is_due)(void *arg); /* or NULL */
	void *arg;
} GiveUp;

/* Shared memory has the boxes, one bit for each that has changed, and then their bytes. */
static Box *boxes = NULL;
static pg_atomic_uint32 *changed = NULL;

static NdBuf buffer; /* this process's request, and then the reply */

uint32 mailbox_slot_count(void)
{
	return (uint32) MaxBackends + LARGE_BOXES;
}

Box *mailbox_box(uint32 slot)
{
	return &boxes[slot];
}

static uint32 changed_words(void)
{
	return mailbox_slot_count() / 32 + 1;
}

Size mailbox_shmem_size(void)
{
	return (mailbox_slot_count() + 1) * sizeof(Box) + changed_words() * sizeof(*changed) +
		   (Size) MaxBackends * MAILBOX_SMALL_BYTES +
		   (Size) (LARGE_BOXES + 1) * MAILBOX_LARGE_BYTES;
}

void mailbox_shmem_init(void *at, bool found)
{
	uint8 *bytes;

	boxes = at;
	changed = (pg_atomic_uint32 *) (boxes + mailbox_slot_count() + 1);
	if (found)
		return;
	for (uint32 i = 0; i < changed_words(); i++)
		pg_atomic_init_u32(&changed[i], 0);
	bytes = (uint8 *) (changed + changed_words());
	for (uint32 i = 0; i <= mailbox_slot_count(); i++)
	{
		boxes[i] = (Box){.capacity = i < MaxBackends ? MAILBOX_SMALL_BYTES : MAILBOX_LARGE_BYTES,
						 .bytes = bytes};
		LWLockInitialize(&boxes[i].lock, GetNamedLWLockTranche(MAILBOX_LOCK)->lock.tranche);
		bytes += boxes[i].capacity;
	}
}

/* ---- callers ---- */

NdBuf *mailbox_begin(void)
{
	nd_buf_reset(&buffer);
	return &buffer;
}

static void notify_raft_worker(uint32 slot)
{
	pg_atomic_fetch_or_u32(&changed[slot / 32], UINT32_C(1) << (slot % 32));
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* Returns false if the box is a large one that another process is using. */
static bool post_request(uint32 slot, NodeCall call)
{
	Box *box = &boxes[slot];
	bool is_mine;

	LWLockAcquire(&box->lock, LW_EXCLUSIVE);
	is_mine = slot < MaxBackends || box->state == BOX_FREE;
	if (is_mine)
	{
		box->state = BOX_POSTED;
		box->latch = &MyProc->procLatch;
		box->call = call;
		box->len = buffer.len;
		if (buffer.len > 0)
			memcpy(box->bytes, buffer.data, buffer.len);
	}
	LWLockRelease(&box->lock);
	if (is_mine)
		notify_raft_worker(slot);
	return is_mine;
}

void mailbox_send(NodeCall call)
{
	if (!buffer.failed && buffer.len <= MAILBOX_SMALL_BYTES)
		(void) post_request(pg_procno(MyProc), call);
}

/* Returns false if the deadline has passed. */
static bool sleep_until(uint64 deadline_ms, uint64 sleep_ms_max)
{
	uint64 now_ms = monotonic_ms();

	if (now_ms >= deadline_ms)
		return false;
	latch_sleep((long) Min(deadline_ms - now_ms, sleep_ms_max), PG_WAIT_EXTENSION);
	return true;
}

/* Free the box if its call has ended or the caller gives up. Otherwise return CALL_LATER. */
static CallStatus take_reply(uint32 slot, bool gives_up)
{
	Box *box = &boxes[slot];
	CallStatus status = gives_up ? CALL_TIMED_OUT : CALL_LATER;

	LWLockAcquire(&box->lock, LW_EXCLUSIVE);
	if (box->state == BOX_DONE)
	{
		nd_buf_bytes(mailbox_begin(), box->bytes, box->len);
		status = buffer.failed ? CALL_FAILED : box->status;
	}
	if (status != CALL_LATER)
		box->state = BOX_FREE;
	LWLockRelease(&box->lock);
	if (status == CALL_TIMED_OUT)
		notify_raft_worker(slot);
	return status;
}

static void give_up(int code, Datum slot)
{
	(void) take_reply(DatumGetUInt32(slot), true);
}

static CallStatus poll_reply(uint32 slot, uint64 deadline_ms, GiveUp early)
{
	uint64 sleep_ms_max = early.is_due != NULL ? GIVE_UP_POLL_MS : PG_INT32_MAX;
	CallStatus status = take_reply(slot, !sleep_until(deadline_ms, sleep_ms_max));

	if (status == CALL_LATER && early.is_due != NULL && early.is_due(early.arg))
		return take_reply(slot, true);
	return status;
}

/* The deadline holds even if the raft worker is stalled or does not run. */
static CallStatus await_reply(uint32 slot, uint64 deadline_ms, GiveUp early)
{
	volatile CallStatus status = CALL_LATER;

	PG_ENSURE_ERROR_CLEANUP(give_up, UInt32GetDatum(slot));
	while (status == CALL_LATER)
		status = poll_reply(slot, deadline_ms, early);
	PG_END_ENSURE_ERROR_CLEANUP(give_up, UInt32GetDatum(slot));
	return status;
}

static CallStatus make_call(NodeCall call, bool is_large, GiveUp early)
{
	uint64 deadline_ms = monotonic_ms() + call.timeout_ms;
	uint32 first = is_large ? MaxBackends : pg_procno(MyProc);

	if (buffer.failed || buffer.len > boxes[first].capacity)
		return CALL_FAILED;
	do
		for (uint32 slot = first; slot < mailbox_slot_count(); slot++)
			if (post_request(slot, call))
				return await_reply(slot, deadline_ms, early);
	while (sleep_until(deadline_ms, CLAIM_POLL_MS));
	return CALL_TIMED_OUT;
}

static const char *read_outcome(NodeCall call, CallStatus status, NdReader *reply)
{
	static const char *const reasons[CALL_LATER] = {
		[CALL_DISCONNECTED] = "The node is not connected to this node.",
		[CALL_RESTARTED] = "The node restarted before it answered.",
		[CALL_UNSUPPORTED] = "The node runs a version that does not support the request.",
		[CALL_NO_WORKER] = "All of the node's max_worker_processes slots are in use.",
		[CALL_FAILED] = "The request failed or ran out of memory. See the node's server log."};

	nd_reader_init(reply, buffer.data, buffer.len);
	if (status == CALL_TIMED_OUT)
		return psprintf("The node did not answer within %u ms.", call.timeout_ms);
	return reasons[status];
}

const char *mailbox_call(NodeCall call, bool is_large, NdReader *reply)
{
	return read_outcome(call, make_call(call, is_large, (GiveUp){0}), reply);
}

const char *mailbox_call_until(NodeCall call, bool (*gives_up)(void *arg), void *arg,
							   NdReader *reply)
{
	return read_outcome(call, make_call(call, false, (GiveUp){gives_up, arg}), reply);
}

/* ---- workers ---- */

void mailbox_collect(void (*visit)(uint32 slot))
{
	for (uint32 word = 0; word < changed_words(); word++)
	{
		uint32 bits =
			pg_atomic_read_u32(&changed[word]) != 0 ? pg_atomic_exchange_u32(&changed[word], 0) : 0;

		for (; bits != 0; bits &= bits - 1)
			visit(word * 32 + pg_rightmost_one_pos32(bits));
	}
}

bool mailbox_finish(Box *box, CallStatus status, const uint8 *reply, Size len)
{
	bool is_awaited;

	LWLockAcquire(&box->lock, LW_EXCLUSIVE);
	is_awaited = box->state == BOX_TAKEN;
	if (is_awaited)
	{
		box->state = BOX_DONE;
		box->status = len <= box->capacity ? status : CALL_FAILED;
		box->len = box->status == CALL_OK ? len : 0;
		if (box->len > 0)
			memcpy(box->bytes, reply, len);
	}
	LWLockRelease(&box->lock);
	return is_awaited;
}
