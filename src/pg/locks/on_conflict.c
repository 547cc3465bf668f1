/*
 * on_conflict.c: intercepts ON CONFLICT's search for an existing row (on_conflict.h).
 *
 * Waiting in tuple_insert_speculative() is too late: if another node inserts the row during that
 * wait, a second unique index raises 23505. Waiting in index_fetch_tuple() is impossible, because
 * B-tree calls it with a page locked. PostgreSQL searches with an index scan under a dirty
 * snapshot, so the amrescan callback in this backend's copy of the index's routines is wrapped.
 */
#include "on_conflict.h"

#include "acquire.h"
#include "rows.h"

#include "capture/writeset_internal.h"
#include "scale/remote/insert_batch.h"
#include "scale/remote/storage.h"
#include "scale/remote/storage_internal.h"

#include "access/nbtree.h"
#include "storage/proc.h"

#define MANY_ROWS 16 /* an upsert of so many remote rows asks for table grants at once */

/* The last transaction that has started a statement with ON CONFLICT. */
static LocalTransactionId watching_lxid = InvalidLocalTransactionId;
static LocalTransactionId skipping_lxid = InvalidLocalTransactionId; /* with DO NOTHING */

static void note_action(const Plan *plan)
{
	const ModifyTable *modify = (const ModifyTable *) plan;

	if (plan == NULL || !IsA(plan, ModifyTable) || modify->onConflictAction == ONCONFLICT_NONE)
		return;
	watching_lxid = pg_lxid(MyProc);
	if (modify->onConflictAction == ONCONFLICT_NOTHING)
		skipping_lxid = watching_lxid;
}

void on_conflict_note_plan(const PlannedStmt *plan)
{
	ListCell *cell;

	note_action(plan->planTree);
	foreach (cell, plan->subplans)
		note_action(lfirst(cell));
}

static void lock_searched_value(IndexScanDesc scan, ScanKey keys, int key_count)
{
	KeyIndex *index =
		relation_find_key_index(scan->heapRelation, RelationGetRelid(scan->indexRelation));
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
	uint64 value;

	if (keys == NULL || IndexRelationGetNumberOfKeyAttributes(scan->indexRelation) != key_count)
		return;
	for (int i = 0; i < key_count; i++)
	{
		values[i] = keys[i].sk_argument;
		nulls[i] = (keys[i].sk_flags & SK_ISNULL) != 0;
	}
	if (index == NULL)
	{
		row_locks_before_range_search(scan->heapRelation, scan->indexRelation, values, nulls);
		return;
	}
	if (insert_batch_rows_ahead() >= MANY_ROWS)
		lock_acquire_expect_many();
	value = keys_value_or_null(index, values, nulls);
	if (skipping_lxid == watching_lxid)
		row_locks_before_skipping(scan->heapRelation, index->indexoid, values, nulls, value);
	row_locks_before_value_search(scan->heapRelation, index->indexoid, values, nulls, value);
}

/* Only DO NOTHING can use an exclusion constraint. */
static bool may_be_arbiter(Relation index)
{
	if (index->rd_index->indisexclusion)
		return skipping_lxid == watching_lxid;
	return index->rd_index->indisunique && index->rd_rel->relam == BTREE_AM_OID;
}

static void before_dirty_scan(IndexScanDesc scan, ScanKey keys, int key_count)
{
	if (watching_lxid == pg_lxid(MyProc) && scan->heapRelation != NULL &&
		may_be_arbiter(scan->indexRelation))
		lock_searched_value(scan, keys, key_count);
}

static void rescan_arbiter(IndexScanDesc scan, ScanKey keys, int key_count, ScanKey orderbys,
						   int orderby_count)
{
	if (scan->xs_snapshot->snapshot_type == SNAPSHOT_DIRTY)
		before_dirty_scan(scan, keys, key_count);
	index_original_routine(scan->indexRelation)
		->amrescan(scan, keys, key_count, orderbys, orderby_count);
}

void on_conflict_watch_indexes(Relation rel)
{
	List *indexes;
	ListCell *cell;

	if (watching_lxid != pg_lxid(MyProc) || !nodedb_is_distributed(rel))
		return;
	remote_before_dirty_scan = before_dirty_scan;
	indexes = RelationGetIndexList(rel);
	foreach (cell, indexes)
	{
		Relation index = RelationIdGetRelation(lfirst_oid(cell));

		if (!RelationIsValid(index))
			continue;
		if (may_be_arbiter(index) &&
			index->rd_indam->amrescan == index_original_routine(index)->amrescan)
			index->rd_indam->amrescan = rescan_arbiter;
		RelationClose(index);
	}
	list_free(indexes);
}
