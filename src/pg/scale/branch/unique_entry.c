/*
 * unique_entry.c: inserts a row into a unique index, unless its value is taken (unique_entry.h).
 */
#include "unique_entry.h"

#include "scale/remote/storage_internal.h"
#include "state/replica/row_storage.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "catalog/index.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lmgr.h"

/* A scan misses a row whose update commits meanwhile. Only a damaged index makes it miss them all. */
#define EMPTY_SCANS_MAX 20

typedef enum ValueState
{
	VALUE_FREE,
	VALUE_TAKEN,
	VALUE_AWAITED /* its writer has ended */
} ValueState;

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
			PG_RE_THROW();
		FlushErrorState();
		is_stored = false;
	}
	PG_END_TRY();
	row_storage_hides_writers = false;
	return is_stored;
}

static bool has_no_deleter(TupleTableSlot *version)
{
	uint16 flags = ExecFetchSlotHeapTuple(version, false, NULL)->t_data->t_infomask;

	return (flags & HEAP_XMAX_INVALID) != 0 || HEAP_XMAX_IS_LOCKED_ONLY(flags);
}

static IndexScanDesc begin_value_scan(ResultRelInfo *target, TupleTableSlot *row, EState *estate,
									  Snapshot snapshot)
{
	Relation index = target->ri_IndexRelationDescs[0];
	int width = IndexRelationGetNumberOfKeyAttributes(index);
	IndexScanDesc scan = pg_index_beginscan(target->ri_RelationDesc, index, snapshot, width);
	ScanKeyData keys[INDEX_MAX_KEYS];
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	FormIndexDatum(target->ri_IndexRelationInfo[0], row, estate, values, nulls);
	for (int i = 0; i < width; i++)
		index_init_equality_key(&keys[i], index, i, values[i], nulls[i]);
	index_rescan(scan, keys, width, NULL, 0);
	return scan;
}

/* This does not wait for a writer that keeps the value, and so may need the coordinator's lock on it. */
static ValueState examine_value(ResultRelInfo *target, TupleTableSlot *row, EState *estate)
{
	TupleTableSlot *version = table_slot_create(target->ri_RelationDesc, NULL);
	SnapshotData dirty = {.snapshot_type = SNAPSHOT_DIRTY};
	IndexScanDesc scan = begin_value_scan(target, row, estate, &dirty);
	TransactionId writer = InvalidTransactionId;
	uint32 speculative_token = 0;
	ItemPointerData tid;
	bool is_settled = false;
	bool is_removed = false;
	bool is_added = false;

	while (index_getnext_slot(scan, ForwardScanDirection, version))
	{
		bool is_new = TransactionIdIsValid(dirty.xmin);

		if (!is_new && !TransactionIdIsValid(dirty.xmax))
		{
			is_settled = true;
			break;
		}
		is_removed |= !is_new;
		is_added |= is_new && has_no_deleter(version);
		writer = is_new ? dirty.xmin : dirty.xmax;
		speculative_token = dirty.speculativeToken;
		tid = version->tts_tid;
	}
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(version);
	if (is_settled || (is_removed && is_added))
		return VALUE_TAKEN;
	if (!TransactionIdIsValid(writer))
		return VALUE_FREE;
	if (speculative_token != 0)
		SpeculativeInsertionWait(writer, speculative_token);
	else
		XactLockTableWait(writer, target->ri_RelationDesc, &tid, XLTW_InsertIndexUnique);
	return VALUE_AWAITED;
}

bool unique_entry_insert(ResultRelInfo *target, TupleTableSlot *row, EState *estate)
{
	int empty_scans = 0;

	while (!try_insert(target, row, estate))
	{
		ValueState state = examine_value(target, row, estate);

		if (state == VALUE_TAKEN || (state == VALUE_FREE && ++empty_scans == EMPTY_SCANS_MAX))
			return false;
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}
