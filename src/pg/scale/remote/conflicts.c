/*
 * conflicts.c: keeps a branch's reports of possible duplicates until they are checked (conflicts.h).
 */
#include "conflicts.h"

#include "protocol.h"

#include "transaction_end.h"

#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

static List *unchecked; /* of RowConflict, in TopTransactionContext */

RowConflict *conflicts_read(StringInfo reply, HeapTuple version, int row, List **list,
							MemoryContext context)
{
	int header = (int) pq_getmsgint(reply, 2);
	int count = header & ~CONFLICTS_WITHHELD;
	MemoryContext caller;
	RowConflict *conflict;

	if (count == 0)
		return NULL;
	caller = MemoryContextSwitchTo(context);
	conflict = palloc0(offsetof(RowConflict, indexes) + count * sizeof(IndexConflict));
	*list = lappend(*list, conflict);
	MemoryContextSwitchTo(caller);
	conflict->relid = version->t_tableOid;
	conflict->tid = version->t_self;
	conflict->row = row;
	conflict->subtransaction = GetCurrentSubTransactionId();
	conflict->index_count = count;
	for (int i = 0; i < count; i++)
	{
		bool is_withheld;

		namestrcpy(&conflict->indexes[i].name, pq_getmsgrawstring(reply));
		is_withheld = (header & CONFLICTS_WITHHELD) && pq_getmsgbyte(reply);
		conflict->indexes[i].entry = is_withheld ? ENTRY_WITHHELD : ENTRY_DOUBTFUL;
	}
	return conflict;
}

/* Returns -1 if the report does not name the index. */
static int find_index(const RowConflict *conflict, Relation index)
{
	for (int i = 0; i < conflict->index_count; i++)
		if (strcmp(NameStr(conflict->indexes[i].name), RelationGetRelationName(index)) == 0)
			return i;
	return -1;
}

EntryState conflicts_entry_of(const RowConflict *conflict, Relation index)
{
	int position = find_index(conflict, index);

	return position < 0 ? ENTRY_UNIQUE : conflict->indexes[position].entry;
}

bool conflicts_expect_check(StringInfo reply, HeapTuple version, bool is_speculative)
{
	RowConflict *conflict = conflicts_read(reply, version, 0, &unchecked, TopTransactionContext);

	if (conflict != NULL)
		conflict->is_speculative = is_speculative;
	return conflict != NULL;
}

EntryState conflicts_take(Relation index, ItemPointer tid, bool *is_speculative)
{
	ListCell *cell;

	foreach (cell, unchecked)
	{
		RowConflict *conflict = lfirst(cell);
		EntryState entry;
		int position;

		if (conflict->relid != index->rd_index->indrelid || !ItemPointerEquals(&conflict->tid, tid))
			continue;
		position = find_index(conflict, index);
		if (position < 0)
			continue;
		entry = conflict->indexes[position].entry;
		*is_speculative = conflict->is_speculative;
		conflict->indexes[position] = conflict->indexes[--conflict->index_count];
		if (conflict->index_count == 0)
		{
			unchecked = list_delete_cell(unchecked, cell);
			pfree(conflict);
		}
		return entry;
	}
	return ENTRY_UNIQUE;
}

/* C code can store a row without inserting its index entries. */
static void refuse_withheld_entries(const RowConflict *conflict)
{
	for (int i = 0; i < conflict->index_count; i++)
		if (conflict->indexes[i].entry == ENTRY_WITHHELD)
			ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
							errmsg("duplicate key value violates unique constraint \"%s\"",
								   NameStr(conflict->indexes[i].name))));
}

void conflicts_at_xact(XactEvent event)
{
	ListCell *cell;

	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		unchecked = NIL;
	foreach (cell, unchecked)
		refuse_withheld_entries(lfirst(cell));
}

void conflicts_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	while (event == SUBXACT_EVENT_ABORT_SUB && unchecked != NIL &&
		   ((RowConflict *) llast(unchecked))->subtransaction >= mine)
	{
		pfree(llast(unchecked));
		unchecked = list_delete_last(unchecked);
	}
}
