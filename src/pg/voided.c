/*
 * voided.c: shared memory about voided transactions, which most nodes cannot apply (voided.h).
 */
#include "voided.h"

#include "move_state.h"

VoidedShared *voided_shared = NULL;
int nodedb_mend_wait = 60000;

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
	pg_atomic_init_u32(&voided_shared->question, VOIDED_NO_QUESTION);
	pg_atomic_init_u32(&voided_shared->waits_for_mending, 0);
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
		voided_shared->strikes[n] =
			(Strike){.group = d->parts[i].group, .number = d->strike, .index = d->parts[i].index};
		voided_shared->passed[n] = was_skipped(&d->parts[i]);
	}
	pg_write_barrier();
	pg_atomic_write_u32(&voided_shared->n, n);
}

bool voided_cover(NdGroupId group, uint64 index, uint64 base, uint32 honours)
{
	uint32 n = voided_count();

	pg_read_barrier();
	return n > 0 && strike_covers(voided_shared->strikes, n, group, index, base, honours);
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

void voided_pass(uint64 ticket, uint32 honoured)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	uint32 n = voided_count();

	for (uint32 i = 0; i < n; i++)
		for (uint32 p = 0; p < t->n_parts; p++)
			if (voided_shared->strikes[i].group == ticket_part(t, p)->group &&
				voided_shared->strikes[i].index == ticket_part(t, p)->index)
				voided_shared->passed[i] = true;
	if (honoured > voided_honoured())
		pg_atomic_write_u32(&voided_shared->honoured, honoured);
	pg_write_barrier();
}
