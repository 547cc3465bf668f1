/*
 * modify.c: inserts, updates, deletes and locks the rows of a remote table.
 *
 * The branch calls heap with the same arguments, and heap's result comes back as it is. Each reply
 * about a new version lists the unique indexes in which it may have a duplicate (conflicts.h).
 * A change whose result is known in advance is queued instead (write_queue.h).
 */
#include "conflicts.h"
#include "insert_batch.h"
#include "kept_values.h"
#include "parents.h"
#include "probe.h"
#include "row_cache.h"
#include "sent_values.h"
#include "storage_internal.h"
#include "trigger_rows.h"
#include "view.h"
#include "write_queue.h"

#include "capture/old_values.h"
#include "capture/writeset_internal.h"
#include "state/member/cluster_version.h"
#include "stop_event.h"
#include "util/copy_line.h"
#include "util/rights.h"

#include "access/htup_details.h"
#include "access/toast_compression.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/*
 * Heap stores TOAST values under the current command ID, which a trigger or a function may have
 * advanced. Unless it counts as used, the next statement gets the same ID and cannot delete them.
 */
static void begin_change(Request *request, StorageOp op, Relation rel, CommandId command)
{
	(void) GetCurrentTransactionId(); /* as heap would; reply_get_xid() needs it */
	(void) GetCurrentCommandId(true);
	request_begin(request, op, rel);
	pq_sendint32(&request->bytes, command);
}

static void begin_new_rows(Request *request, int count)
{
	bool evaluates = relation_entry_full(request->rel)->info->evaluates;

	protocol_put_string(&request->bytes, evaluates ? rights_search_path() : "");
	pq_sendbyte(&request->bytes, default_toast_compression);
	pq_sendint32(&request->bytes, count);
	remote_count_rows(count);
}

static void put_new_rows(Request *request, TupleTableSlot **slots, StringInfo *values, int count)
{
	RowCodec codec;

	begin_new_rows(request, count);
	codec = row_codec_begin(request->rel);
	for (int i = 0; i < count; i++)
	{
		sent_values_put(&request->bytes, values[i]);
		row_codec_put(&codec, &request->bytes, slots[i]);
	}
	row_codec_end(&codec);
}

/* The version is kept for AFTER triggers. Returns whether it may have a duplicate. */
static bool get_new_version(StringInfo reply, Relation rel, TupleTableSlot *slot, CommandId command,
							bool speculative)
{
	bool has_conflict;
	HeapTuple tuple;
	bool is_copy;

	tuple = ExecFetchSlotHeapTuple(slot, true, &is_copy);
	reply_get_version(reply, rel, tuple);
	slot->tts_tid = tuple->t_self;
	slot->tts_tableOid = tuple->t_tableOid;
	has_conflict = conflicts_expect_check(reply, tuple, speculative);
	if (rel->trigdesc != NULL)
		row_cache_note_written(tuple, command);
	return has_conflict;
}

static TM_Result get_result(StringInfo reply, TM_FailureData *failure)
{
	TM_Result result = (TM_Result) pq_getmsgbyte(reply);

	failure->ctid = protocol_get_tid(reply);
	failure->xmax = reply_get_xid(reply);
	failure->cmax = pq_getmsgint(reply, 4);
	failure->traversed = pq_getmsgbyte(reply);
	return result;
}

/* ---- insertions ---- */

/* A single row's request also finds its parents. Those of a batch are found when triggers fire. */
static List *put_parent_probes(Request *request, TupleTableSlot *slot)
{
	bool is_copy;
	List *probes = parents_probes_for(request->rel, ExecFetchSlotHeapTuple(slot, true, &is_copy));

	probe_put(request, probes, &remote_view_current_rows);
	return probes;
}

/* Returns whether a row may have a duplicate. */
static bool insert_rows(Relation rel, TupleTableSlot **slots, int count, CommandId command,
						bool speculative)
{
	StringInfo *values;
	ItemPointerData *tids;
	Request request;
	StringInfo reply;
	List *probes;
	bool has_conflict = false;
	int rows_end;

	if (remote_is_empty())
	{
		for (int i = 0; i < count; i++)
		{
			ItemPointerSet(&slots[i]->tts_tid, 0, FirstOffsetNumber);
			slots[i]->tts_tableOid = RelationGetRelid(rel);
		}
		index_proxies_install(rel);
		return false;
	}
	values = palloc(count * sizeof(StringInfo));
	for (int i = 0; i < count; i++)
	{
		copy_lines_select(i);
		values[i] = sent_values_for_insert(rel, slots[i]);
	}
	copy_lines_select(-1);
	begin_change(&request, STORAGE_INSERT, rel, command);
	pq_sendbyte(&request.bytes, speculative);
	put_new_rows(&request, slots, values, count);
	pfree(values);
	rows_end = request.bytes.len;
	probes = count == 1 ? put_parent_probes(&request, slots[0]) : NIL;
	tids = palloc(count * sizeof(ItemPointerData));
	reply = request_send(&request, true);
	for (int i = 0; i < count; i++)
	{
		has_conflict |= get_new_version(reply, rel, slots[i], command, speculative);
		tids[i] = slots[i]->tts_tid;
	}
	probe_get(&request, probes, reply);
	request.bytes.len = rows_end;
	redo_record(&request, TM_Ok, NULL, tids, count);
	request_end(&request);
	index_proxies_install(rel);
	return has_conflict;
}

List *modify_insert_encoded(Relation rel, CommandId command, const StringInfoData *rows, int count,
							List *tuples)
{
	HeapTupleHeaderData header = {0};
	HeapTupleData without_values = {.t_data = &header};
	List *found = NIL;
	ItemPointerData *tids;
	Request request;
	StringInfo reply;

	begin_change(&request, STORAGE_INSERT, rel, command);
	pq_sendbyte(&request.bytes, false);
	begin_new_rows(&request, count);
	appendBinaryStringInfo(&request.bytes, rows->data, rows->len);
	tids = palloc(count * sizeof(ItemPointerData));
	reply = request_send(&request, true);
	for (int i = 0; i < count; i++)
	{
		HeapTuple version = tuples != NIL ? list_nth(tuples, i) : &without_values;
		ItemPointerData placeholder = version->t_self;

		reply_get_version(reply, rel, version);
		conflicts_read(reply, version, i, &found, request.caller);
		tids[i] = version->t_self;
		if (tuples == NIL)
			continue;
		trigger_rows_set_tid(&placeholder, &tids[i]);
		row_cache_note_written(version, command);
	}
	redo_record(&request, TM_Ok, NULL, tids, count);
	request_end(&request);
	return found;
}

static void insert(Relation rel, TupleTableSlot *slot, CommandId command, int options,
				   BulkInsertState state)
{
	if (remote_is_empty() || !insert_batch_add(rel, slot, command))
		(void) insert_rows(rel, &slot, 1, command, false);
}

static void insert_many(Relation rel, TupleTableSlot **slots, int count, CommandId command,
						int options, BulkInsertState state)
{
	bool has_conflict = insert_rows(rel, slots, count, command, false);

	/* The executor must find a row that may have a duplicate by its tuple ID. */
	if (has_conflict || !trigger_rows_are_needed(rel) || insert_batch_needs_tuple_ids(rel))
		return;
	for (int i = 0; i < count; i++)
	{
		ItemPointerData placeholder = trigger_rows_add(rel, command);

		trigger_rows_set_tid(&placeholder, &slots[i]->tts_tid);
		slots[i]->tts_tid = placeholder;
	}
}

static void insert_speculative(Relation rel, TupleTableSlot *slot, CommandId command, int options,
							   BulkInsertState state, uint32 token)
{
	if (remote_is_empty() || !insert_batch_add(rel, slot, command))
		(void) insert_rows(rel, &slot, 1, command, true);
}

static void complete_speculative(Relation rel, TupleTableSlot *slot, uint32 token, bool succeeded)
{
	Request request;

	if (remote_is_empty() || trigger_rows_is_placeholder(&slot->tts_tid))
		return;
	STOP_EVENT("remote-speculative");
	begin_change(&request, STORAGE_CONFIRM, rel, InvalidCommandId);
	protocol_put_tid(&request.bytes, &slot->tts_tid);
	pq_sendbyte(&request.bytes, succeeded);
	(void) request_send(&request, true);
	redo_record(&request, TM_Ok, &slot->tts_tid, NULL, 0);
	/* Heap can reuse the tuple ID at once. */
	if (!succeeded)
		row_cache_forget();
	request_end(&request);
}

/* ---- existing rows ---- */

/* A join can return the same row to an UPDATE or a DELETE several times. */
static bool is_self_modified(Relation rel, ItemPointer tid, CommandId command,
							 TM_FailureData *failure)
{
	if (row_cache_replaced_by(rel, tid) != command)
		return false;
	*failure = (TM_FailureData){.ctid = *tid, .xmax = GetCurrentTransactionId(), .cmax = command};
	return true;
}

static void put_updated_row(Request *request, ItemPointer tid, TupleTableSlot *slot,
							StringInfo values)
{
	if (!cluster_runs_0_7())
	{
		put_new_rows(request, &slot, &values, 1);
		return;
	}
	begin_new_rows(request, 1);
	sent_values_put(&request->bytes, values);
	kept_values_put_row(&request->bytes, request->rel, slot, fetch_find_recent(request->rel, tid));
}

static bool may_change_unique_value(Relation rel, ItemPointer tid, TupleTableSlot *slot)
{
	HeapTuple old = fetch_find_recent(rel, tid);
	Datum values[MaxHeapAttributeNumber];
	bool nulls[MaxHeapAttributeNumber];
	bool changes = false;
	List *indexes;
	ListCell *cell;

	if (old == NULL)
		return true;
	heap_deform_tuple(old, RelationGetDescr(rel), values, nulls);
	slot_getallattrs(slot);
	indexes = probe_unique_indexes(rel);
	foreach (cell, indexes)
		changes |= old_values_differ(rel, ((KeyIndex *) lfirst(cell))->atts, values, nulls,
									 slot->tts_values, slot->tts_isnull);
	list_free(indexes);
	return changes;
}

/* What probes have found may no longer hold (parents.h and upsert.h). */
static void before_removing_value(void)
{
	parents_forget();
	insert_batch_stop();
}

static TM_Result update(Relation rel, ItemPointer tid, TupleTableSlot *slot, CommandId command,
						Snapshot snapshot, Snapshot crosscheck, bool wait, TM_FailureData *failure,
						LockTupleMode *mode, TU_UpdateIndexes *update_indexes)
{
	ItemPointerData old_tid = *tid; /* the pointer may be the slot's own */
	StringInfo values = sent_values_for_update(rel, slot, tid);
	Request request;
	StringInfo reply;
	TM_Result result;
	bool changes_indexes;

	*mode = LockTupleNoKeyExclusive;
	*update_indexes = (TU_UpdateIndexes) false;
	if (is_self_modified(rel, tid, command, failure))
		return TM_SelfModified;
	if (crosscheck == InvalidSnapshot && wait &&
		write_queue_update(rel, &old_tid, slot, command, values, &changes_indexes))
	{
		fetch_note_replaced(rel, &old_tid, command);
		*update_indexes = (TU_UpdateIndexes) changes_indexes;
		return TM_Ok;
	}
	if (may_change_unique_value(rel, tid, slot))
		before_removing_value();
	begin_change(&request, STORAGE_UPDATE, rel, command);
	protocol_put_tid(&request.bytes, tid);
	request_put_snapshot(&request, crosscheck);
	pq_sendbyte(&request.bytes, wait);
	put_updated_row(&request, tid, slot, values);
	reply = request_send(&request, true);
	result = get_result(reply, failure);
	*mode = (LockTupleMode) pq_getmsgbyte(reply);
	*update_indexes = (TU_UpdateIndexes) pq_getmsgbyte(reply);
	if (result == TM_Ok)
	{
		fetch_note_replaced(rel, tid, command);
		(void) get_new_version(reply, rel, slot, command, false);
	}
	redo_record(&request, result, &old_tid, &slot->tts_tid, 1);
	request_end(&request);
	index_proxies_install(rel);
	return result;
}

static TM_Result delete (Relation rel, ItemPointer tid, CommandId command, Snapshot snapshot,
						 Snapshot crosscheck, bool wait, TM_FailureData *failure, bool moves)
{
	Request request;
	TM_Result result;

	if (is_self_modified(rel, tid, command, failure))
		return TM_SelfModified;
	before_removing_value();
	if (crosscheck == InvalidSnapshot && wait && write_queue_delete(rel, tid, command, moves))
	{
		fetch_note_replaced(rel, tid, command);
		return TM_Ok;
	}
	begin_change(&request, STORAGE_DELETE, rel, command);
	protocol_put_tid(&request.bytes, tid);
	request_put_snapshot(&request, crosscheck);
	pq_sendbyte(&request.bytes, wait);
	pq_sendbyte(&request.bytes, moves);
	result = get_result(request_send(&request, true), failure);
	if (result == TM_Ok)
		fetch_note_replaced(rel, tid, command);
	redo_record(&request, result, tid, NULL, 0);
	request_end(&request);
	return result;
}

static TM_Result lock(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot,
					  CommandId command, LockTupleMode mode, LockWaitPolicy policy, uint8 flags,
					  TM_FailureData *failure)
{
	Request request;
	StringInfo reply;
	TM_Result result;

	if ((!remote_shows_tids() && row_cache_is_locked(rel, tid, mode, command)) ||
		(policy == LockWaitBlock && write_queue_lock(rel, tid, command, mode, flags)))
	{
		failure->traversed = false;
		row_cache_note_locked(rel, tid, mode);
		remote_store_row(row_cache_find(rel, tid), slot);
		return TM_Ok;
	}
	begin_change(&request, STORAGE_LOCK, rel, command);
	protocol_put_tid(&request.bytes, tid);
	pq_sendbyte(&request.bytes, mode);
	pq_sendbyte(&request.bytes, policy);
	pq_sendbyte(&request.bytes, flags);
	reply = request_send(&request, true);
	result = get_result(reply, failure);
	*tid = protocol_get_tid(reply);
	if (pq_getmsgbyte(reply))
	{
		HeapTuple row = reply_get_only_row(reply, rel);

		fetch_remember(row);
		remote_store_row(row, slot);
	}
	if (result == TM_Ok)
		row_cache_note_locked(rel, tid, mode);
	redo_record(&request, result, tid, NULL, 0);
	request_end(&request);
	return result;
}

void modify_install(TableAmRoutine *routine)
{
	routine->tuple_insert = insert;
	routine->multi_insert = insert_many;
	routine->tuple_insert_speculative = insert_speculative;
	routine->tuple_complete_speculative = complete_speculative;
	routine->tuple_update = update;
	routine->tuple_delete = delete;
	routine->tuple_lock = lock;
}
