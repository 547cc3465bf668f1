/*
 * voided.c: shared memory about voided transactions (voided.h).
 */
#include "voided.h"

#include "state/replica/move_state.h"

#include "utils/timestamp.h"

#define RECENT_MS (24 * 3600 * 1000)

VoidedShared *voided_shared = NULL;

Size voided_shmem_size(void)
{
	return MAXALIGN(sizeof(VoidedShared));
}

void voided_shmem_init(void *at, bool found)
{
	voided_shared = at;
	if (found)
		return;
	memset(voided_shared, 0, sizeof(*voided_shared));
	pg_atomic_init_u32(&voided_shared->n, 0);
	pg_atomic_init_u32(&voided_shared->honoured, 0);
	stuck_shmem_init(&voided_shared->stuck);
}

static bool was_skipped(const DisputePart *part)
{
	for (uint32 i = 0; i < voided_shared->n_loaded; i++)
		if (voided_shared->loaded[i].group == part->group &&
			voided_shared->loaded[i].index == part->index)
			return true;
	return false;
}

void voided_add(const Dispute *d)
{
	uint32 n = voided_count();

	for (uint32 i = 0; i < d->n_parts && n < DISPUTE_STRIKES_MAX; i++, n++)
	{
		voided_shared->strikes[n] = (Strike){.group = d->parts[i].group,
											 .number = d->strike,
											 .index = d->parts[i].index,
											 .alone = d->only_group != 0};
		voided_shared->passed[n] = was_skipped(&d->parts[i]);
	}
	pg_write_barrier();
	pg_atomic_write_u32(&voided_shared->n, n);
	if (d->only_group == 0)
		return;
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	voided_shared->part_count++;
	voided_shared->last_part = (VoidedPart){d->txn, d->only_group};
	LWLockRelease(nodedb_shared->status_lock);
}

bool voided_cover(NdGroupId group, uint64 index, uint64 base, uint32 honours)
{
	uint32 n = voided_count();

	pg_read_barrier();
	return n > 0 && strike_covers(voided_shared->strikes, n, group, index, base, honours);
}

bool voided_cover_whole(NdGroupId group, uint64 index, uint64 base, uint32 honours)
{
	uint32 n = voided_count();

	pg_read_barrier();
	for (const Strike *s = voided_shared->strikes; s < voided_shared->strikes + n; s++)
		if (!s->alone && strike_covers(s, 1, group, index, base, honours))
			return true;
	return false;
}

bool voided_any_alone(void)
{
	uint32 n = voided_count();

	pg_read_barrier();
	for (uint32 i = 0; i < n; i++)
		if (voided_shared->strikes[i].alone)
			return true;
	return false;
}

bool voided_name_ticket(uint64 ticket)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

	/* UINT32_MAX matches only the entry itself, not the entries that depend on it. */
	for (uint32 i = 0; voided_count() > 0 && i < t->n_parts; i++)
		if (voided_cover(ticket_part(t, i)->group, ticket_part(t, i)->index, 0, PG_UINT32_MAX))
			return true;
	return false;
}

bool voided_held(DisputePart *part)
{
	uint32 n = voided_count();

	pg_read_barrier();
	for (uint32 i = 0; i < n; i++)
	{
		const Strike *s = &voided_shared->strikes[i];

		if (voided_shared->passed[i] || nodedb_watermark(s->group) < s->index)
			continue;
		/* The watermark of a group that is not ready also passes entries that were never applied. */
		if (move_phase(s->group) != MOVE_READY)
			continue;
		/* The applier sets `passed` before it advances the watermark, so check it again. */
		pg_read_barrier();
		if (((volatile bool *) voided_shared->passed)[i])
			continue;
		*part = (DisputePart){.group = s->group, .index = s->index};
		return true;
	}
	return false;
}

uint32 voided_begin_skipping(void)
{
	DisputePart held;
	uint32 n;

	/* Invariant 3. The raft worker is about to quarantine this node. */
	if (voided_held(&held))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("this node has applied a voided transaction")));
	n = voided_count();
	pg_read_barrier();
	return n > 0 ? voided_shared->strikes[n - 1].number : 0;
}

void voided_report_part(TxnId txn, NdGroupId group)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	voided_shared->skipped = (VoidedPart){txn, group};
	voided_shared->skipped_at = now;
	LWLockRelease(nodedb_shared->status_lock);
	ereport(WARNING, (errmsg("nodedb: the part of transaction %u.%u." UINT64_FORMAT
							 " in data group %u has no effect",
							 txn.node, txn.incarnation, txn.counter, group),
					  errdetail("That part, or an entry that it depends on, has been discarded. "
								"The transaction's other data groups apply their parts."),
					  errhint("The lost changes are saved in \"%s\" in the data directory.",
							  VOIDED_DIRECTORY)));
}

bool voided_part_is_recent(void)
{
	return voided_shared->skipped_at != 0 &&
		   !TimestampDifferenceExceeds(voided_shared->skipped_at, GetCurrentTimestamp(), RECENT_MS);
}

void voided_raise_partly_applied(TxnId txn, NdGroupId group)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("transaction %u.%u." UINT64_FORMAT
						   " is committed, but its part in data group %u has no effect",
						   txn.node, txn.incarnation, txn.counter, group),
					errdetail("That part has been discarded. The transaction's other "
							  "data groups apply theirs."),
					errhint("See nodedb.status() on a replica of the group.")));
}

void voided_check_parts(uint64 ticket, TxnId txn)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

	for (uint32 i = 0; voided_count() > 0 && i < t->n_parts; i++)
	{
		const NodedbPart *part = ticket_part(t, i);

		if (part->entry != part->index &&
			voided_cover(part->group, part->index, 0, PG_UINT32_MAX) &&
			!voided_cover_whole(part->group, part->index, 0, PG_UINT32_MAX))
			voided_raise_partly_applied(txn, part->group);
	}
}

void voided_pass_part(DisputePart part, uint32 honoured)
{
	uint32 n = voided_count();

	for (uint32 i = 0; i < n; i++)
		if (voided_shared->strikes[i].group == part.group &&
			voided_shared->strikes[i].index == part.index)
			voided_shared->passed[i] = true;
	if (honoured > voided_honoured())
		pg_atomic_write_u32(&voided_shared->honoured, honoured);
	pg_write_barrier();
}

void voided_pass(uint64 ticket, uint32 honoured)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

	for (uint32 p = 0; p < t->n_parts; p++)
		voided_pass_part((DisputePart){ticket_part(t, p)->group, ticket_part(t, p)->index},
						 honoured);
}

bool voided_schema_change_fails(void)
{
	return stuck_now() && voided_shared->stuck.entry.is_schema_change;
}
