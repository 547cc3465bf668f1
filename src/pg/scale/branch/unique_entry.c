/*
 * unique_entry.c: inserts a row into a unique index, unless its value is taken (unique_entry.h).
 */
#include "unique_entry.h"

#include "unique_search.h"

#include "scale/remote/storage_internal.h"
#include "state/replica/row_storage.h"
#include "util/rethrow.h"

#include "catalog/index.h"
#include "executor/executor.h"
#include "miscadmin.h"

/* The B-tree and a scan disagree if the row is removed in between, or always in a damaged index. */
#define EMPTY_SCANS_MAX 20

static bool is_violation_of(Relation index)
{
	ErrorData *error = CopyErrorData();
	bool matches = error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION &&
				   error->constraint_name != NULL &&
				   strcmp(error->constraint_name, RelationGetRelationName(index)) == 0;

	FreeErrorData(error);
	return matches;
}

/*
 * Only the B-tree's error keeps it from storing the entry. It releases its buffers before it raises
 * that, so no subtransaction is needed.
 */
static bool try_insert(ResultRelInfo *target, TupleTableSlot *row, EState *estate)
{
	MemoryContext caller = CurrentMemoryContext;
	volatile bool is_stored = true;

	row_storage_hides_writers = true;
	PG_TRY();
	{
		(void) pg_index_entries(target, row, estate, false, false);
	}
	PG_CATCH();
	{
		row_storage_hides_writers = false;
		MemoryContextSwitchTo(caller);
		if (!is_violation_of(target->ri_IndexRelationDescs[0]))
			rethrow_error();
		FlushErrorState();
		is_stored = false;
	}
	PG_END_TRY();
	row_storage_hides_writers = false;
	return is_stored;
}

static ValueVersions find_versions(ResultRelInfo *target, TupleTableSlot *row, EState *estate)
{
	Relation index = target->ri_IndexRelationDescs[0];
	int width = IndexRelationGetNumberOfKeyAttributes(index);
	ScanKeyData keys[INDEX_MAX_KEYS];
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	FormIndexDatum(target->ri_IndexRelationInfo[0], row, estate, values, nulls);
	for (int i = 0; i < width; i++)
		index_init_equality_key(&keys[i], index, i, values[i], nulls[i]);
	return unique_search_versions(target->ri_RelationDesc, index, keys, width);
}

bool unique_entry_insert(ResultRelInfo *target, TupleTableSlot *row, EState *estate)
{
	int empty_scans = 0;

	while (!try_insert(target, row, estate))
	{
		ValueVersions found = find_versions(target, row, estate);

		/* Do not wait for a writer that keeps the value. It may need the coordinator's lock next. */
		if (found.has_settled || (found.has_removed && found.has_added))
			return false;
		if (!unique_search_await_writer(target->ri_RelationDesc, &found.busy_tid, &found.busy) &&
			++empty_scans == EMPTY_SCANS_MAX)
			return false;
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}
