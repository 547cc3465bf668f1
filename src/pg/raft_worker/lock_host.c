/*
 * lock_host.c: the backends' lock events and replies, and table grants in shared memory.
 *
 * Invariants:
 * 1. A grant is returned only after every ring has been emptied under its spinlock (shared.h).
 * 2. A grant that one statement asked for stays for a few round trips even if it is recalled, so
 *    that the statement advances in batches while other nodes write the same table. The longer the
 *    transaction has been locking, the larger its batches get.
 */
#include "lock_host.h"

#include "worker.h"

#include "locks/drawn.h"
#include "node/lock_service.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"

#define CROWDED_LOCKS 500000 /* about 100 MB on this node and on the leader together */
#define HOLD_ROUND_TRIPS 4
#define HOLD_MS_MIN 3
#define HOLD_MS_MAX 50

Locks *lock_service = NULL;

/* What only this process knows of the shared grant with the same position. */
typedef struct GrantState
{
	bool used;
	bool revoked;
	LockOwnerId batch_owner; /* 0: it can be returned at once */
	uint64 hold_until_ms;
} GrantState;

static GrantState grant_states[LOCK_GRANTS];
static uint32 revoked_count;
static uint32 held_count; /* grants with a batch_owner */
static uint64 due_ms;
static uint64 clock_ms; /* as of the last loop iteration */

/* The last request of a statement that takes many locks. */
static struct
{
	LockOwnerId owner;
	uint64 table;
	uint8 mode;
	uint64 asked_ms;
	uint64 began_ms; /* when the owner first asked in this way */
} batch;

static void wake_backend(uint32 slot)
{
	SetLatch(&ProcGlobal->allProcs[nodedb_slots[slot].pgprocno].procLatch);
}

/* ---- replies ---- */

void lock_host_reply(uint32 number, const LockReply *reply)
{
	LockSlot *slot = &lock_slots[number];
	bool in_lock_queue;

	SpinLockAcquire(&slot->lock);
	/* A request that its backend has given up can still be answered until its release arrives. */
	if (slot->reply.owner != reply->owner || slot->reply.number <= reply->number)
		slot->reply = *reply;
	in_lock_queue = slot->awaited_owner != 0;
	SpinLockRelease(&slot->lock);
	wake_backend(number);
	if (in_lock_queue)
		nodedb_wake(&nodedb_shared->guard_latch);
}

static void take_answer(void *ctx, const LockAnswer *answer)
{
	LockSlot *slot = &lock_slots[answer->cookie];

	if (answer->filter != NULL)
		slot->filter = *answer->filter;
	else if (answer->busy_key_count > 0)
		memcpy(slot->busy_keys, answer->busy_keys, answer->busy_key_count * sizeof(uint64));
	if (answer->result == LOCKS_GRANTED)
		applier_is_awaited();
	lock_host_reply(answer->cookie,
					&(LockReply){answer->owner, answer->number, answer->result, answer->index,
								 answer->busy_key_count, answer->blocker});
	/* An owner that got its node's table lock before the reply would lose its place in the queue. */
	if (answer->result == LOCKS_GRANTED)
		lock_visits_complete(answer->owner, answer->number, answer->index);
}

static void take_released(void *ctx, uint64_t token)
{
	uint32 number = (uint32) (token >> 32) - 1;
	LockSlot *slot;

	if (number >= nodedb_shared->n_slots)
		return;
	slot = &lock_slots[number];
	SpinLockAcquire(&slot->lock);
	slot->released_count = slot->released_token == token ? slot->released_count + 1 : 1;
	slot->released_token = token;
	SpinLockRelease(&slot->lock);
	wake_backend(number);
}

/* ---- grants ---- */

static GrantState *state_of(const LockGrant *grant)
{
	return &grant_states[grant - lock_shared->grants];
}

static LockGrant *find_grant(NdGroupId group, uint64 table, uint8 mode)
{
	LockGrant *grants = lock_shared_grants(table, mode);

	for (int i = 0; i < LOCK_GRANT_WAYS; i++)
		if (state_of(&grants[i])->used && grants[i].group == group && grants[i].table == table &&
			grants[i].mode == mode)
			return &grants[i];
	return NULL;
}

static LockGrant *claim_grant(NdGroupId group, uint64 table, uint8 mode, LockOwnerId grantee)
{
	LockGrant *grants = lock_shared_grants(table, mode);

	for (int i = 0; i < LOCK_GRANT_WAYS; i++)
	{
		GrantState *state = state_of(&grants[i]);

		if (state->used)
			continue;
		*state = (GrantState){.used = true};
		grants[i].group = group;
		grants[i].table = table;
		grants[i].mode = mode;
		grants[i].grantee = grantee;
		if (batch.owner != 0 && batch.table == table && batch.mode == mode)
		{
			uint64 hold_ms =
				Max(HOLD_ROUND_TRIPS * (clock_ms - batch.asked_ms), clock_ms - batch.began_ms);

			state->batch_owner = batch.owner;
			state->hold_until_ms = clock_ms + Min(Max(hold_ms, HOLD_MS_MIN), HOLD_MS_MAX);
			held_count++;
		}
		return &grants[i];
	}
	return NULL;
}

static bool is_empty(const LockFilter *filter)
{
	uint64 bits = 0;

	for (int i = 0; i < LOCKS_FILTER_WORDS; i++)
		bits |= filter->words[i];
	return bits == 0;
}

static bool take_grant_for(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
						   const LockFilter *filter, LockOwnerId grantee)
{
	LockGrant *grant = find_grant(group, table, mode);
	bool filtered = !is_empty(filter);

	if (grant == NULL &&
		(lock_yield_is_on() || (grant = claim_grant(group, table, mode, grantee)) == NULL))
		return false;
	pg_atomic_write_u64(&grant->index, index);
	pg_write_barrier();
	if (filtered)
		grant->filter = *filter;
	grant->filtered = filtered;
	pg_write_barrier();
	pg_atomic_write_u32(&grant->usable, 1);
	return true;
}

static bool take_grant(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
					   const LockFilter *filter)
{
	return take_grant_for(ctx, group, table, mode, index, filter, 0);
}

static void take_revoke(void *ctx, NdGroupId group, uint64_t table, uint8_t mode)
{
	LockGrant *grant = find_grant(group, table, mode);

	if (grant == NULL || state_of(grant)->revoked)
		return;
	state_of(grant)->revoked = true;
	revoked_count++;
}

void lock_host_revoke_grants(void)
{
	for (int i = 0; i < LOCK_GRANTS; i++)
	{
		const LockGrant *grant = &lock_shared->grants[i];

		if (grant_states[i].used)
			take_revoke(NULL, grant->group, grant->table, grant->mode);
	}
}

static void end_hold(GrantState *state)
{
	held_count -= state->batch_owner != 0;
	state->batch_owner = 0;
}

static void end_batches_of(LockOwnerId owner)
{
	if (batch.owner == owner)
		batch.owner = 0;
	for (int i = 0; held_count > 0 && i < LOCK_GRANTS; i++)
		if (grant_states[i].batch_owner == owner || grant_states[i].hold_until_ms <= clock_ms)
			end_hold(&grant_states[i]);
}

/* ---- events ---- */

static void request_from_leader(uint32 slot, const LockEvent *event, LockRequest *request)
{
	NdBuf note;

	nd_buf_init(&note);
	if (locks_is_table_mode(event->spec.mode))
		lock_shared_encode_note(&lock_slots[slot].note, &note);
	request->note = note.data;
	request->note_len = (uint32) note.len;
	if (event->value != 0)
	{
		if (batch.owner != event->owner)
			batch.began_ms = clock_ms;
		batch.owner = event->owner;
		batch.table = event->spec.table;
		batch.mode = event->spec.mode;
		batch.asked_ms = clock_ms;
	}
	/* Without memory the backend continues as if its lock had been lost. */
	if (note.failed || locks_ask(lock_service, request) != ND_OK)
	{
		memset(&lock_slots[slot].filter, 0, sizeof(LockFilter));
		lock_host_reply(slot, &(LockReply){event->owner, event->number, LOCKS_GRANTED});
	}
	nd_buf_free(&note);
}

static void take_event(uint32 slot, const LockEvent *event)
{
	LockRequest request = {event->group, event->owner, slot, event->number, event->spec};

	switch (event->kind)
	{
		case LOCK_EVENT_ASK:
			request_from_leader(slot, event, &request);
			break;
		case LOCK_EVENT_NOTE:
			(void) locks_note(lock_service, &request);
			break;
		case LOCK_EVENT_ATTACHED:
			(void) locks_note_attached(lock_service, &request);
			break;
		case LOCK_EVENT_RELEASE:
			if (event->last == UINT32_MAX)
				end_batches_of(event->owner);
			locks_release(lock_service, event->group, event->owner, event->number, event->last,
						  event->value);
			break;
		case LOCK_EVENT_COMMITTING:
			end_batches_of(event->owner);
			locks_committing(lock_service, event->group, event->owner, event->value);
			break;
		case LOCK_EVENT_COMMITTED:
			locks_committed(lock_service, event->group, event->owner, event->value != 0);
			break;
		case LOCK_EVENT_ABANDON:
			locks_abandon(lock_service, event->group, event->owner);
			break;
		case LOCK_EVENT_PASS:
			locks_pass(lock_service, event->group, event->owner);
			break;
	}
}

static void empty_ring(uint32 number)
{
	LockSlot *slot = &lock_slots[number];
	uint32 begin = pg_atomic_read_u32(&slot->event_begin);
	uint32 end;

	SpinLockAcquire(&slot->lock);
	end = pg_atomic_read_u32(&slot->event_end);
	SpinLockRelease(&slot->lock);
	if (begin == end)
		return;
	for (; begin != end; begin++)
		take_event(number, &slot->events[begin % LOCK_EVENTS]);
	pg_memory_barrier();
	pg_atomic_write_u32(&slot->event_begin, end);
}

void lock_host_take_events(void)
{
	if (lock_service == NULL)
		return;
	for (uint32 word = 0; word * 32 < nodedb_shared->n_slots; word++)
	{
		uint32 bits = pg_atomic_read_u32(&lock_shared->pending[word]) != 0
						  ? pg_atomic_exchange_u32(&lock_shared->pending[word], 0)
						  : 0;

		for (; bits != 0; bits &= bits - 1)
			empty_ring(word * 32 + pg_rightmost_one_pos32(bits));
	}
}

/* ---- work in each loop iteration ---- */

static bool return_grants(void)
{
	bool returned[LOCK_GRANTS] = {0};
	bool any = false;

	for (int i = 0; i < LOCK_GRANTS; i++)
	{
		GrantState *state = &grant_states[i];

		if (!state->revoked)
			continue;
		if (state->batch_owner != 0 && clock_ms < state->hold_until_ms)
			due_ms = due_ms == 0 ? state->hold_until_ms : Min(due_ms, state->hold_until_ms);
		else
		{
			pg_atomic_write_u32(&lock_shared->grants[i].usable, 0);
			any = returned[i] = true;
		}
	}
	if (!any)
		return false;
	pg_atomic_fetch_add_u32(&lock_shared->revocations, 1);
	for (uint32 slot = 0; slot < nodedb_shared->n_slots; slot++)
		empty_ring(slot);
	for (int i = 0; i < LOCK_GRANTS; i++)
	{
		const LockGrant *grant = &lock_shared->grants[i];

		if (!returned[i])
			continue;
		end_hold(&grant_states[i]);
		grant_states[i] = (GrantState){0};
		revoked_count--;
		locks_revoked(lock_service, grant->group, grant->table, grant->mode);
	}
	SetLatch(MyLatch); /* a call may be waiting for its anchor (locks/drawn.c) */
	return true;
}

bool lock_host_turn(uint64 now_ms)
{
	bool crowded = locks_count(lock_service) > CROWDED_LOCKS;
	bool more;

	clock_ms = now_ms;
	due_ms = 0;
	if (crowded != (pg_atomic_read_u32(&lock_shared->crowded) != 0))
		pg_atomic_write_u32(&lock_shared->crowded, crowded);
	more = revoked_count > 0 && return_grants();
	more |= lock_visits_turn(now_ms);
	return lock_waits_turn() || more;
}

uint64 lock_host_due_ms(void)
{
	return due_ms;
}

void lock_host_start(void)
{
	LockHost host = {.answer = take_answer,
					 .released = take_released,
					 .grant = take_grant,
					 .grant_remote = take_grant_for,
					 .revoke = take_revoke,
					 .visit = lock_visits_begin,
					 .leave = lock_visits_leave,
					 .collect = lock_waits_collect,
					 .verdict = lock_waits_verdict,
					 .show = lock_waits_show};

	if (node_start_locks(rw.node, &host, &lock_service) != ND_OK)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	drawn_locks_service = lock_service;
}
