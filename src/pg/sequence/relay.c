/*
 * relay.c: passes each backend's request for the holder to the raft worker, and the reply back.
 *
 * A backend has one request at a time, and posts it again until it is answered. That covers lost
 * messages and leader changes, so the requester's raft worker keeps no state.
 *
 * Invariants:
 * 1. The numbers of a mailbox's requests increase, even when another backend takes over the slot.
 * 2. A backend accepts at most one reply to a request, and none to an earlier request.
 */
#include "sequence_internal.h"

#include "shmem.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "utils/wait_event.h"

typedef struct Mailbox
{
	slock_t lock;		   /* protects the other fields */
	uint64 number;		   /* backend */
	HolderRequest request; /* backend */
	bool posted;		   /* set by the backend, cleared by the raft worker */
	bool answered;		   /* set by the raft worker, cleared by the backend */
	HolderReply reply;	   /* raft worker */
} Mailbox;

/* One bit for each mailbox that may be posted, followed by the mailboxes. */
static pg_atomic_uint32 *pending = NULL;
static Mailbox *mailboxes = NULL;

static uint32 pending_words(void)
{
	return ((uint32) MaxBackends + 31) / 32;
}

Size relay_shmem_size(void)
{
	return add_size(MAXALIGN(pending_words() * sizeof(pg_atomic_uint32)),
					mul_size(MaxBackends, sizeof(Mailbox)));
}

void relay_shmem_init(void *at, bool found)
{
	pending = at;
	mailboxes = (Mailbox *) ((char *) at + MAXALIGN(pending_words() * sizeof(pg_atomic_uint32)));
	if (found)
		return;
	memset(at, 0, relay_shmem_size());
	for (uint32 i = 0; i < pending_words(); i++)
		pg_atomic_init_u32(&pending[i], 0);
	for (int i = 0; i < MaxBackends; i++)
		SpinLockInit(&mailboxes[i].lock);
}

/* ---- backends ---- */

static uint32 my_slot(void)
{
	return (uint32) (nodedb_my_slot() - nodedb_slots);
}

/* Post a new request, or the current one again if `request` is NULL. */
static void post_request(const HolderRequest *request)
{
	uint32 slot = my_slot();
	Mailbox *box = &mailboxes[slot];

	SpinLockAcquire(&box->lock);
	if (request != NULL)
	{
		box->number++;
		box->request = *request;
		box->answered = false;
	}
	box->posted = !box->answered;
	SpinLockRelease(&box->lock);
	pg_atomic_fetch_or_u32(&pending[slot / 32], UINT32_C(1) << (slot % 32));
	nodedb_wake(&nodedb_shared->raft_latch);
}

static bool take_reply(HolderReply *reply)
{
	Mailbox *box = &mailboxes[my_slot()];
	bool answered;

	SpinLockAcquire(&box->lock);
	answered = box->answered;
	if (answered)
		*reply = box->reply;
	SpinLockRelease(&box->lock);
	return answered;
}

/* Returns true if this node is the holder and could answer at once. */
static bool serve_or_post(const HolderRequest *request, HolderReply *reply)
{
	uint64 awaited = 0;

	if (holder_serve(request, &awaited, reply) == HOLDER_ANSWERED)
		return true;
	post_request(request);
	return false;
}

void relay_send(const HolderRequest *request)
{
	HolderReply reply;

	(void) serve_or_post(request, &reply);
}

bool relay_call(const HolderRequest *request, HolderReply *reply)
{
	TimestampTz began;
	TimestampTz posted;

	if (serve_or_post(request, reply))
		return true;
	began = posted = GetCurrentTimestamp();
	while (!take_reply(reply))
	{
		TimestampTz now = GetCurrentTimestamp();

		if (TimestampDifferenceExceeds(began, now, nodedb_commit_timeout))
			return false;
		if (TimestampDifferenceExceeds(posted, now, HOLDER_RESEND_MS))
		{
			post_request(NULL);
			posted = now;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, HOLDER_RESEND_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}

/* ---- the raft worker ---- */

static void collect_request(uint32 slot, RelayVisitor visit)
{
	Mailbox *box = &mailboxes[slot];
	HolderRequest request;
	uint64 number;
	bool posted;

	SpinLockAcquire(&box->lock);
	posted = box->posted;
	number = box->number;
	request = box->request;
	box->posted = false;
	SpinLockRelease(&box->lock);
	if (posted)
		visit(slot, number, &request);
}

void relay_collect(RelayVisitor visit)
{
	for (uint32 word = 0; word < pending_words(); word++)
	{
		uint32 bits =
			pg_atomic_read_u32(&pending[word]) != 0 ? pg_atomic_exchange_u32(&pending[word], 0) : 0;

		for (; bits != 0; bits &= bits - 1)
			collect_request(word * 32 + pg_rightmost_one_pos32(bits), visit);
	}
}

void relay_deliver(uint32 slot, uint64 number, const HolderReply *reply)
{
	Mailbox *box;
	bool awaited;

	if (slot >= (uint32) MaxBackends)
		return;
	box = &mailboxes[slot];
	SpinLockAcquire(&box->lock);
	awaited = box->number == number && !box->answered;
	if (awaited)
	{
		box->reply = *reply;
		box->answered = true;
	}
	SpinLockRelease(&box->lock);
	if (awaited)
		SetLatch(&ProcGlobal->allProcs[nodedb_slots[slot].pgprocno].procLatch);
}
