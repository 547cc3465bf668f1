/*
 * locked_row.c: remembers the last row that was locked for an update (locked_row.h).
 */
#include "locked_row.h"

#include "places.h"
#include "row_cache.h"

#include "util/planted_bugs.h"

#include "access/htup_details.h"
#include "access/relscan.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "catalog/pg_opfamily.h"

static struct
{
	Oid relid;
	ItemPointerData tid;
	CommandId command;
	TimestampTz message;
} last;

void locked_row_note(Relation rel, ItemPointer tid, LockTupleMode mode)
{
	if (mode < LockTupleNoKeyExclusive)
		return;
	last.relid = RelationGetRelid(rel);
	last.tid = *tid;
	last.command = GetCurrentCommandId(false);
	last.message = GetCurrentStatementStartTimestamp();
}

/* The queries of a rule have different commands but one snapshot. A cursor outlasts its message. */
static bool follows_lock(Snapshot snapshot)
{
	return snapshot->snapshot_type == SNAPSHOT_MVCC && !IsolationUsesXactSnapshot() &&
		   ((snapshot->curcid > last.command &&
			 GetCurrentStatementStartTimestamp() != last.message) ||
			remote_bug == REMOTE_BUG_STALE_PROBE);
}

/* A value of another type could equal several keys, unless both are integers. */
static bool matches_column(IndexScanDesc scan, HeapTuple row, int column)
{
	Relation index = scan->indexRelation;
	ScanKey key = &scan->keyData[column];
	AttrNumber number = index->rd_index->indkey.values[column];
	Datum value;
	bool isnull;

	if (number == InvalidAttrNumber || key->sk_attno != column + 1 || key->sk_flags != 0 ||
		key->sk_strategy != BTEqualStrategyNumber ||
		(key->sk_subtype != index->rd_opcintype[column] &&
		 index->rd_opfamily[column] != INTEGER_BTREE_FAM_OID))
		return false;
	value = heap_getattr(row, number, RelationGetDescr(scan->heapRelation), &isnull);
	return !isnull && DatumGetBool(FunctionCall2Coll(&key->sk_func, key->sk_collation, value,
													 key->sk_argument));
}

HeapTuple locked_row_find(IndexScanDesc scan)
{
	Relation rel = scan->heapRelation;
	Relation index = scan->indexRelation;
	HeapTuple row;

	if (RelationGetRelid(rel) != last.relid || !follows_lock(scan->xs_snapshot) ||
		remote_shows_tids() ||
		!row_cache_is_locked(rel, &last.tid, LockTupleNoKeyExclusive, scan->xs_snapshot->curcid))
		return NULL;
	if (index->rd_rel->relam != BTREE_AM_OID || !index->rd_index->indisunique ||
		!index->rd_index->indimmediate || scan->numberOfKeys != index->rd_index->indnkeyatts ||
		!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL))
		return NULL;
	row = row_cache_find(rel, &last.tid);
	for (int i = 0; i < scan->numberOfKeys; i++)
		if (!matches_column(scan, row, i))
			return NULL;
	return row;
}
