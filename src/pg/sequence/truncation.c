/*
 * truncation.c: the sequences that the running TRUNCATE commands restart (truncation.h).
 */
#include "truncation.h"

#include "catalog/dependency.h"
#include "utils/memutils.h"

typedef struct Restart
{
	Oid sequence;
	Oid old_file; /* PostgreSQL's restart gives the sequence another one */
	bool has_happened;
	int64 old_generation; /* of its row. A trigger's subtransaction can roll back to it. */
} Restart;

static List *restarts; /* in TopTransactionContext */

static Oid file_of(Oid sequence)
{
	FormData_pg_class form;

	return nodedb_pg_class(sequence, &form) ? form.relfilenode : InvalidOid;
}

void truncation_note_table(Oid table)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	ListCell *cell;

	foreach (cell, getOwnedSequences(table))
	{
		Restart *restart = palloc(sizeof(Restart));

		*restart = (Restart){lfirst_oid(cell), file_of(lfirst_oid(cell))};
		restarts = lappend(restarts, restart);
	}
	MemoryContextSwitchTo(caller);
}

/* Returns -1 if the sequence has no row. */
static int64 generation_of(const SequenceInfo *info)
{
	SequencePosition position;
	int64 generation = -1;

	(void) row_position(info->schema, info->name, &position, &generation);
	return generation;
}

static void follow(Restart *restart, bool is_last_chance)
{
	const SequenceInfo *info = info_get(restart->sequence);

	if (info == NULL || !info->replicated || file_of(info->oid) == restart->old_file ||
		(restart->has_happened && generation_of(info) != restart->old_generation))
		return;
	if (!is_last_chance)
		restart->old_generation = generation_of(info);
	restart->has_happened = true;
	row_place_at_local(info);
}

void truncation_before_use(Oid sequence)
{
	ListCell *cell;

	foreach (cell, restarts)
		if (((Restart *) lfirst(cell))->sequence == sequence)
			follow(lfirst(cell), false);
}

int truncation_count(void)
{
	return list_length(restarts);
}

void truncation_finish(int outer_count)
{
	for (int i = outer_count; i < list_length(restarts); i++)
		follow(list_nth(restarts, i), true);
}

void truncation_forget(int outer_count)
{
	restarts = list_truncate(restarts, outer_count);
}
