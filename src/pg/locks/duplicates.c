/*
 * duplicates.c: finds a duplicate ahead of the index insertion (duplicates.h).
 *
 * PostgreSQL inserts into one index after another, so it never waits for a later index if an earlier
 * one has a duplicate. The cluster's value locks all come before the first insertion.
 *
 * Invariant: it raises only the error that the insertion into that index would raise at once.
 */
#include "duplicates.h"

#include "rows.h"

#include "scale/remote/storage_internal.h"
#include "state/replica/row_storage.h"

#include "access/genam.h"
#include "access/tableam.h"
#include "catalog/index.h"
#include "executor/executor.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

/* The sessions of one node share a value's lock, unless the table is remote. */
static bool may_be_removed(Relation rel, TupleTableSlot *existing)
{
	SnapshotData dirty;

	InitDirtySnapshot(dirty);
	return !row_storage_is_remote(rel) && (!table_tuple_satisfies_snapshot(rel, existing, &dirty) ||
										   TransactionIdIsValid(dirty.xmax));
}

void duplicates_check(Relation rel, Oid index_oid, TupleTableSlot *row)
{
	Relation index = index_open(index_oid, AccessShareLock);
	TupleTableSlot *existing = table_slot_create(rel, NULL);
	EState *estate = CreateExecutorState();
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	GetPerTupleExprContext(estate)->ecxt_scantuple = row;
	FormIndexDatum(BuildIndexInfo(index), row, estate, values, nulls);
	if (index->rd_index->indisvalid &&
		index_fetch_by_value(rel, index_oid, values, nulls, existing) &&
		!may_be_removed(rel, existing))
		index_raise_duplicate(rel, index, values, nulls);
	FreeExecutorState(estate);
	ExecDropSingleTupleTableSlot(existing);
	index_close(index, NoLock);
}

bool duplicates_exist(Relation rel, Oid index_oid, const Datum *values, const bool *nulls)
{
	TupleTableSlot *existing = table_slot_create(rel, NULL);
	bool exists = get_index_isvalid(index_oid) &&
				  index_fetch_by_value(rel, index_oid, values, nulls, existing) &&
				  !row_locks_is_own_version(rel, &existing->tts_tid);

	ExecDropSingleTupleTableSlot(existing);
	return exists;
}
