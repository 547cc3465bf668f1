/*
 * unique_search.c: searches a unique index for one value, under a dirty snapshot (unique_search.h).
 */
#include "unique_search.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "executor/tuptable.h"
#include "storage/lmgr.h"

/*
 * On a busy node, some transaction ends during every scan of a value with many dead entries. A miss
 * in all these scans costs only a serialization failure, because the B-tree checks each insertion.
 */
#define REPEATS_MAX 5

/* A scan learns of a transaction's end under ProcArrayLock, under which this has been counted. */
static uint64 count_ended_transactions(void)
{
	pg_read_barrier();
	return *(volatile uint64 *) &TransamVariables->xactCompletionCount;
}

UniqueSearch unique_search_begin(void)
{
	return (UniqueSearch){.ended_count = count_ended_transactions()};
}

bool unique_search_must_repeat(UniqueSearch *search)
{
	uint64 before = search->ended_count;

	search->ended_count = count_ended_transactions();
	return search->ended_count != before && search->repeats++ < REPEATS_MAX;
}

static bool has_no_deleter(TupleTableSlot *version)
{
	uint16 flags = ExecFetchSlotHeapTuple(version, false, NULL)->t_data->t_infomask;

	return (flags & HEAP_XMAX_INVALID) != 0 || HEAP_XMAX_IS_LOCKED_ONLY(flags);
}

static void note_version(ValueVersions *versions, TupleTableSlot *version,
						 const SnapshotData *dirty)
{
	bool is_new = TransactionIdIsValid(dirty->xmin);

	if (!is_new && !TransactionIdIsValid(dirty->xmax))
	{
		versions->has_settled = true;
		return;
	}
	versions->has_removed |= !is_new;
	versions->has_added |= is_new && has_no_deleter(version);
	versions->busy_tid = version->tts_tid;
	versions->busy = *dirty;
}

ValueVersions unique_search_versions(Relation rel, Relation index, ScanKey keys, int count)
{
	TupleTableSlot *version = table_slot_create(rel, NULL);
	SnapshotData dirty = {.snapshot_type = SNAPSHOT_DIRTY};
	IndexScanDesc scan = pg_index_beginscan(rel, index, &dirty, count);
	UniqueSearch search = unique_search_begin();
	ValueVersions versions = {0};

	do
	{
		index_rescan(scan, keys, count, NULL, 0);
		while (index_getnext_slot(scan, ForwardScanDirection, version))
			note_version(&versions, version, &dirty);
	} while (!versions.has_settled && !ItemPointerIsValid(&versions.busy_tid) &&
			 unique_search_must_repeat(&search));
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(version);
	return versions;
}

bool unique_search_await_writer(Relation rel, ItemPointer tid, const SnapshotData *dirty)
{
	TransactionId writer = TransactionIdIsValid(dirty->xmin) ? dirty->xmin : dirty->xmax;

	if (!TransactionIdIsValid(writer))
		return false;
	if (dirty->speculativeToken != 0)
		SpeculativeInsertionWait(dirty->xmin, dirty->speculativeToken);
	else
		XactLockTableWait(writer, rel, tid, XLTW_InsertIndexUnique);
	return true;
}
