/*
 * modify.c: row changes: heap does them, then they are written down.
 *
 * Invariants:
 * 1. The cluster lock comes first (locks/rows.h), then heap: only what heap reported as done enters the write set. An error in between aborts the (sub)transaction, which cuts both.
 * 2. A speculative insertion is written down when it is confirmed.
 * 3. The key of an updated row gets the lock mode that heap found, since that is what the other sessions of this node compete with.
 */
#include "direct_heap.h"
#include "tableam.h"
#include "capture/transition_rows.h"

#include "access/parallel.h"
#include "catalog/pg_class.h"
#include "commands/extension.h"
#include "state/member/damage.h"
#include "state/member/disk_space.h"
#include "ddl/ddl.h"
#include "ddl/extension_rows.h"
#include "locks/rows.h"
#include "scale/keys/keys.h"
#include "session/copy_order.h"
#include "session/read.h"
#include "session/session.h"
#include "storage/bufmgr.h"
#include "util/copy_line.h"
#include "util/own_table.h"
#include "replayed_code.h"
#include "util/process_mode.h"
#include "capture/writeset.h"

bool tableam_captures(Relation rel)
{
	/* The script of an extension runs on every node. */
	if (creating_extension && !extension_rows_note(rel, true))
		return false;
	if (rel->rd_rel->relpersistence != RELPERSISTENCE_PERMANENT || rel->rd_rel->relkind != RELKIND_RELATION || is_transient_table(rel))
		return false;
	if (apply_active)
	{
		replayed_code_check_write(rel);
		return false;
	}
	/* The write set is memory of the leader. PostgreSQL plans no such writes; a function wrongly marked parallel safe could. */
	if (IsParallelWorker())
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_STATE),
						errmsg("cannot write to replicated table \"%s\" in a parallel worker", RelationGetRelationName(rel))));
	damage_check_access(rel);
	session_before_write(rel);
	if (unlikely(ddl_rewriting != NIL))
		ddl_rewrite_check(RelationGetRelid(rel));
	return true;
}

/* Like tableam_captures(), for a change that needs disk space. */
static bool captures_new_version(Relation rel)
{
	if (!tableam_captures(rel))
		return false;
	disk_space_check_write(rel);
	return true;
}

/*
 * The version that this transaction has just replaced or deleted. It cannot be pruned before the transaction ends; the pin keeps it in place.
 */
static HeapTuple fetch_old(Relation rel, ItemPointer tid, HeapTuple tuple, Buffer *buffer)
{
	HeapTuple	old = tuple;

	tuple->t_self = *tid;
	*buffer = InvalidBuffer;
	if (row_storage_is_remote(rel))
		old = remote_row_version(rel, tid);
	else if (!heap_fetch(rel, SnapshotAny, tuple, buffer, false))
		old = NULL;
	if (old == NULL)
		elog(ERROR, "old version (%u,%u) of a row of \"%s\" vanished", ItemPointerGetBlockNumber(tid), ItemPointerGetOffsetNumber(tid),
			 RelationGetRelationName(rel));
	return old;
}

static void release_old(HeapTuple old, Buffer buffer)
{
	if (BufferIsValid(buffer))
		ReleaseBuffer(buffer);
	else
		heap_freetuple(old);
}

static void lock_new_rows(Relation rel, TupleTableSlot **slots, int n_slots, bool duplicate_fails)
{
	for (int i = 0; i < n_slots; i++)
	{
		copy_lines_select(i);
		row_locks_before_insert(rel, slots[i], duplicate_fails);
		row_locks_after(TM_Ok);
	}
}

static void capture_insert(Relation rel, TupleTableSlot *slot)
{
	writeset_insert(rel, slot);
	claims_note_change(rel, NULL, slot);
	transition_rows_after_insert(rel, slot);
}

void tableam_tuple_insert(Relation rel, TupleTableSlot *slot, CommandId cid, int options, BulkInsertState bistate)
{
	bool		captures = captures_new_version(rel);

	if (captures)
		lock_new_rows(rel, &slot, 1, true);
	row_storage_of(rel)->tuple_insert(rel, slot, cid, options, bistate);
	direct_heap_note(rel, 1);
	if (captures)
		capture_insert(rel, slot);
}

void tableam_tuple_insert_speculative(Relation rel, TupleTableSlot *slot, CommandId cid, int options, BulkInsertState bistate,
									  uint32 token)
{
	arbiters_before_insert(rel, cid);
	if (captures_new_version(rel))
		row_locks_before_insert(rel, slot, false);
	row_storage_of(rel)->tuple_insert_speculative(rel, slot, cid, options, bistate, token);
	direct_heap_note(rel, 1);
}

void tableam_tuple_complete_speculative(Relation rel, TupleTableSlot *slot, uint32 token, bool succeeded)
{
	row_storage_of(rel)->tuple_complete_speculative(rel, slot, token, succeeded);
	if (!succeeded)
		direct_heap_note(rel, 1);		/* heap has deleted it */
	if (!tableam_captures(rel))
		return;
	row_locks_after(succeeded ? TM_Ok : TM_Deleted);
	if (succeeded)
		capture_insert(rel, slot);
}

void tableam_multi_insert(Relation rel, TupleTableSlot **slots, int n_slots, CommandId cid, int options, BulkInsertState bistate)
{
	bool		captures = captures_new_version(rel);
	CopyLines	lines;

	copy_lines_begin(&lines, slots, n_slots, bistate);
	if (captures)
		lock_new_rows(rel, slots, n_slots, false);	/* an earlier row can have a duplicate too */
	copy_lines_select(-1);
	row_storage_of(rel)->multi_insert(rel, slots, n_slots, cid, options, bistate);
	direct_heap_note(rel, n_slots);
	for (int i = 0; captures && i < n_slots; i++)
	{
		copy_lines_select(i);
		capture_insert(rel, slots[i]);
	}
	copy_lines_end(&lines);
	if (captures && n_slots > 0)
		copy_order_note_buffer(rel, &lines);
}

TM_Result tableam_tuple_delete(Relation rel, ItemPointer tid, CommandId cid, Snapshot snapshot, Snapshot crosscheck, bool wait,
							   TM_FailureData *tmfd, bool changing_part)
{
	bool		captures = tableam_captures(rel);
	TM_Result	result;

	copy_order_before_removal(rel);
	if (captures)
		row_locks_before_delete(rel, tid);
	result = row_storage_of(rel)->tuple_delete(rel, tid, cid, snapshot, crosscheck, wait, tmfd, changing_part);
	if (captures)
		row_locks_after(result);
	if (result == TM_Ok)
		direct_heap_note(rel, 1);
	if (captures && result == TM_Ok)
	{
		HeapTupleData stored;
		Buffer		buffer;
		HeapTuple	old = fetch_old(rel, tid, &stored, &buffer);

		(changing_part ? writeset_move : writeset_delete) (rel, old);
		read_cascade_note_change(rel);
		if (changing_part)
			moved_rows_note_removal(rel);
		claims_note_change(rel, old, NULL);
		release_old(old, buffer);
	}
	return result;
}

TM_Result tableam_tuple_update(Relation rel, ItemPointer otid, TupleTableSlot *slot, CommandId cid, Snapshot snapshot,
							   Snapshot crosscheck, bool wait, TM_FailureData *tmfd, LockTupleMode *lockmode, TU_UpdateIndexes *update_indexes)
{
	bool		captures = captures_new_version(rel);
	ItemPointerData old_tid = *otid;	/* the caller's pointer may be the slot's own, which heap moves to the new version */
	List	   *new_values;
	TM_Result	result;

	copy_order_before_removal(rel);
	new_values = captures ? row_locks_before_update(rel, otid, slot) : NIL;
	result = row_storage_of(rel)->tuple_update(rel, otid, slot, cid, snapshot, crosscheck, wait, tmfd, lockmode, update_indexes);
	if (captures)
		row_locks_after_update(rel, result, new_values);
	if (result == TM_Ok)
		direct_heap_note(rel, 1);
	if (captures && result == TM_Ok)
	{
		HeapTupleData stored;
		Buffer		buffer;
		HeapTuple	old = fetch_old(rel, &old_tid, &stored, &buffer);

		writeset_update(rel, old, slot, *lockmode, !pg_changed_indexes(*update_indexes) || pg_changed_summaries(*update_indexes));
		claims_note_change(rel, old, slot);
		read_cascade_note_change(rel);
		release_old(old, buffer);
	}
	return result;
}
