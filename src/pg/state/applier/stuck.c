/*
 * stuck.c: the shared state of a node whose applier keeps failing (stuck.h).
 */
#include "stuck.h"

#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "util/latch_sleep.h"
#include "util/lock_tags.h"
#include "state/commit/voided.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/timestamp.h"

#define POLL_MS 100

void stuck_shmem_init(StuckShared *shared)
{
	pg_atomic_init_u64(&shared->ticket, 0);
	pg_atomic_init_u64(&shared->since_ms, 0);
	pg_atomic_init_u64(&shared->standing_ticket, 0);
	pg_atomic_init_u32(&shared->request.is_open, 0);
}

/* ---- the state ---- */

static void copy_text(char *to, size_t size, const char *text)
{
	strlcpy(to, text, pg_mbcliplen(text, (int) strlen(text), (int) size - 1) + 1);
}

void stuck_publish(uint64 ticket, const StuckEntry *entry, const char *description,
				   const char *remedy)
{
	StuckShared *s = &voided_shared->stuck;

	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	if (pg_atomic_read_u64(&s->ticket) != ticket)
		pg_atomic_write_u64(&s->since_ms, serving_clock_ms());
	s->entry = *entry;
	copy_text(voided_shared->stands_at, sizeof(voided_shared->stands_at), description);
	copy_text(voided_shared->remedy, sizeof(voided_shared->remedy), remedy);
	pg_write_barrier();
	pg_atomic_write_u64(&s->ticket, ticket);
	LWLockRelease(nodedb_shared->status_lock);
}

void stuck_forget_if_passed(void)
{
	if (pg_atomic_read_u64(&voided_shared->stuck.ticket) == 0 || stuck_now())
		return;
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	pg_atomic_write_u64(&voided_shared->stuck.ticket, 0);
	voided_shared->stands_at[0] = voided_shared->remedy[0] = '\0';
	LWLockRelease(nodedb_shared->status_lock);
	ereport(LOG, (errmsg("nodedb: this node is applying the replicated log again")));
}

bool stuck_now(void)
{
	uint64 ticket = voided_shared == NULL ? 0 : pg_atomic_read_u64(&voided_shared->stuck.ticket);

	return ticket != 0 && ticket == pg_atomic_read_u64(&nodedb_shared->turn);
}

bool stuck_for(uint64 duration_ms)
{
	if (!stuck_now())
		return false;
	pg_read_barrier();
	return serving_clock_ms() >= pg_atomic_read_u64(&voided_shared->stuck.since_ms) + duration_ms;
}

bool stuck_entry_stands(void)
{
	return stuck_now() && pg_atomic_read_u64(&voided_shared->stuck.standing_ticket) ==
							  pg_atomic_read_u64(&voided_shared->stuck.ticket);
}

bool stuck_needs_copy(void)
{
	return stuck_now() && voided_shared->stuck.entry.needs_copy;
}

bool stuck_in_code(void)
{
	return stuck_now() && voided_shared->stuck.entry.code_has_failed;
}

bool stuck_or_quarantined_as_diverged(void)
{
	return pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED ||
		   (stuck_now() && voided_shared->stuck.entry.has_diverged);
}

/* A commit would otherwise wait for its turn without a limit, and its locks would block a repair. */
void stuck_check_wait(void)
{
	if (stuck_for(nodedb_commit_timeout) && MyBackendType == B_BACKEND &&
		TimestampDifferenceExceeds(GetCurrentStatementStartTimestamp(), GetCurrentTimestamp(),
								   nodedb_commit_timeout))
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("this node has not caught up with the cluster within %d ms",
							   nodedb_commit_timeout),
						errdetail("The node cannot apply a committed transaction."),
						errhint("Use another node. See nodedb.status() for the remedy.")));
}

bool stuck_get_subject(StuckSubject *subject)
{
	const NodedbTicket *ticket;

	if (!stuck_now())
		return false;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	subject->ticket = pg_atomic_read_u64(&voided_shared->stuck.ticket);
	subject->entry = voided_shared->stuck.entry;
	LWLockRelease(nodedb_shared->status_lock);
	if (subject->ticket != pg_atomic_read_u64(&nodedb_shared->turn) ||
		subject->entry.txn.counter == 0)
		return false;
	/* With a replication factor, the nodes have different parts. All have group 1's. */
	subject->alone = replicas_are_partial() && !subject->entry.is_schema_change;
	if (replicas_are_partial())
	{
		subject->n_parts = 1;
		subject->parts[0] = subject->entry.part;
		return true;
	}
	ticket = &nodedb_tickets[subject->ticket % TICKETS];
	subject->n_parts = ticket->n_parts;
	for (uint32 i = 0; i < ticket->n_parts; i++)
		subject->parts[i] =
			(DisputePart){ticket_part(ticket, i)->group, ticket_part(ticket, i)->index};
	return true;
}

/* ---- the stuck lock ---- */

static LOCKTAG stuck_lock_tag(void)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, InvalidOid, SUBOBJECT_STUCK);
	return tag;
}

static bool acquire_lock(LOCKMODE mode, bool dont_wait)
{
	LOCKTAG tag = stuck_lock_tag();

	return LockAcquire(&tag, mode, false, dont_wait) != LOCKACQUIRE_NOT_AVAIL;
}

bool stuck_try_lock(void)
{
	return acquire_lock(ExclusiveLock, true);
}

void stuck_lock(void)
{
	(void) acquire_lock(ExclusiveLock, false);
}

void stuck_unlock(void)
{
	LOCKTAG tag = stuck_lock_tag();

	(void) LockRelease(&tag, ExclusiveLock, false);
}

bool stuck_begin_repair(void)
{
	if (MyBackendType != B_BACKEND || !stuck_now())
		return false;
	(void) acquire_lock(ShareLock, false);
	return stuck_now(); /* the attempt that held the lock may have succeeded */
}

/* ---- requests to the raft worker ---- */

/* Also called before a request, because an earlier holder of the lock may have been canceled. */
static StuckRequest *await_closed_request(void)
{
	StuckRequest *request = &voided_shared->stuck.request;

	while (pg_atomic_read_u32(&request->is_open) != 0)
	{
		CHECK_FOR_INTERRUPTS();
		latch_wait(POLL_MS, PG_WAIT_EXTENSION);
	}
	pg_memory_barrier();
	return request;
}

static void run_request(StuckRequest *request, StuckRequestKind kind)
{
	request->kind = kind;
	request->latch = MyLatch;
	pg_write_barrier();
	pg_atomic_write_u32(&request->is_open, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
	(void) await_closed_request();
}

void stuck_find_positions(NdGroupId group, StuckPosition *positions, uint32 count)
{
	StuckRequest *request = await_closed_request();

	Assert(count <= STUCK_POSITIONS_MAX);
	request->group = group;
	request->count = count;
	memcpy(request->positions, positions, count * sizeof(StuckPosition));
	run_request(request, STUCK_FIND_POSITIONS);
	memcpy(positions, request->positions, count * sizeof(StuckPosition));
}

NodeDiscard stuck_request_discard(StuckRequestKind kind)
{
	StuckRequest *request = await_closed_request();

	run_request(request, kind);
	return request->answer;
}
