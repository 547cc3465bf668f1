/*
 * changes.c: stores a coordinator's changes and row locks in this node's heap.
 *
 * The branch maintains this node's indexes, which may differ from the coordinator's while one is
 * being built. It never raises a constraint violation, but reports where there may be one, and
 * withholds the entry of a certain duplicate (unique_entry.h).
 */
#include "failover.h"
#include "probes.h"
#include "request.h"
#include "unique_entry.h"

#include "capture/lock_chain.h"
#include "state/member/cluster_version.h"
#include "state/member/damage.h"
#include "state/applier/index_aside.h"
#include "locks/holders.h"
#include "scale/remote/kept_values.h"
#include "scale/remote/sent_values.h"
#include "scale/remote/storage_internal.h"
#include "util/rights.h"
#include "util/setting_save.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/toast_compression.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The new rows of one request, and what is needed to index them. */
typedef struct NewRows
{
	Relation rel;
	TupleTableSlot **slots;
	List **sent;   /* each row's values in expression and partial indexes */
	List *current; /* those of the row that is being indexed */
	int count;
	Rights rights;
	EState *estate; /* NULL until the first row is indexed */
	ResultRelInfo *target;
} NewRows;

static int inserted_row = -1; /* its position in the request */

static void use_settings(NewRows *rows, const char *path, int compression)
{
	/* An index without sent values is evaluated as in an applier (apply/apply_rights.c). */
	rows->rights = rights_of_role(superuser() ? rows->rel->rd_rel->relowner : GetUserId(),
								  path[0] != '\0' ? path : NULL);
	if (compression != default_toast_compression)
		setting_save("default_toast_compression",
					 compression == TOAST_LZ4_COMPRESSION ? "lz4" : "pglz");
}

static void get_new_rows(NewRows *rows, Relation rel, StringInfo request)
{
	const char *path = pq_getmsgrawstring(request);
	int compression = pq_getmsgbyte(request);
	TupleDesc desc = CreateTupleDescCopyConstr(RelationGetDescr(rel)); /* needs no pins */
	RowCodec codec;

	index_aside_check_write(rel);
	*rows = (NewRows){.rel = rel, .count = (int) pq_getmsgint(request, 4)};
	rows->slots = palloc(rows->count * sizeof(TupleTableSlot *));
	rows->sent = palloc(rows->count * sizeof(List *));
	codec = row_codec_begin(rel);
	for (int i = 0; i < rows->count; i++)
	{
		TupleTableSlot *slot = MakeSingleTupleTableSlot(desc, table_slot_callbacks(rel));

		rows->sent[i] = sent_values_get(request);
		row_codec_get(&codec, request, slot->tts_values, slot->tts_isnull);
		rows->slots[i] = ExecStoreVirtualTuple(slot);
	}
	row_codec_end(&codec);
	use_settings(rows, path, compression);
}

/* The coordinator checks exclusion constraints with scans of its own. */
static void open_indexes(NewRows *rows)
{
	List *oids = RelationGetIndexList(rows->rel);
	ResultRelInfo *target = makeNode(ResultRelInfo);
	ListCell *cell;

	rows->estate = CreateExecutorState();
	rows->target = target;
	InitResultRelInfo(target, rows->rel, 0, NULL, 0);
	target->ri_IndexRelationDescs = palloc(list_length(oids) * sizeof(Relation));
	target->ri_IndexRelationInfo = palloc(list_length(oids) * sizeof(IndexInfo *));
	foreach (cell, oids)
	{
		Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);

		target->ri_IndexRelationDescs[target->ri_NumIndices] = index;
		target->ri_IndexRelationInfo[target->ri_NumIndices++] =
			sent_values_index_info(index, &rows->current, rows->estate);
	}
}

/* The unique indexes in which a new row may have a duplicate. */
typedef struct Conflicts
{
	List *indexes;
	List *withheld; /* those of them that have no entry for the row */
} Conflicts;

/* A coordinator of release 0.6 expects every entry to be stored. */
static Conflicts index_row(NewRows *rows, int row, bool only_summaries, bool may_withhold)
{
	TupleTableSlot *slot = rows->slots[row];
	Conflicts conflicts = {NIL, NIL};
	ResultRelInfo one;

	if (!rows->rel->rd_rel->relhasindex)
		return conflicts;
	if (rows->estate == NULL)
		open_indexes(rows);
	ResetPerTupleExprContext(rows->estate);
	rows->current = rows->sent[row];
	may_withhold = may_withhold && !only_summaries && cluster_runs_0_7();
	one = *rows->target;
	one.ri_NumIndices = 1;
	for (int i = 0; i < rows->target->ri_NumIndices; i++)
	{
		Relation index = rows->target->ri_IndexRelationDescs[i];

		one.ri_IndexRelationDescs = &index;
		one.ri_IndexRelationInfo = &rows->target->ri_IndexRelationInfo[i];
		if (!may_withhold || !index_is_checked_at_once(index))
			conflicts.indexes =
				list_concat(conflicts.indexes,
							pg_index_entries_unchecked(&one, slot, rows->estate, only_summaries));
		else if (!unique_entry_insert(&one, slot, rows->estate))
		{
			conflicts.indexes = lappend_oid(conflicts.indexes, RelationGetRelid(index));
			conflicts.withheld = lappend_oid(conflicts.withheld, RelationGetRelid(index));
		}
	}
	return conflicts;
}

static void put_new_version(StringInfo reply, TupleTableSlot *slot, Conflicts conflicts)
{
	ListCell *cell;

	branch_failover_note_version(slot, conflicts.indexes);
	storage_put_version(reply, slot);
	pq_sendint16(reply, list_length(conflicts.indexes) |
							(conflicts.withheld != NIL ? CONFLICTS_WITHHELD : 0));
	foreach (cell, conflicts.indexes)
	{
		protocol_put_string(reply, get_rel_name(lfirst_oid(cell)));
		if (conflicts.withheld != NIL)
			pq_sendbyte(reply, list_member_oid(conflicts.withheld, lfirst_oid(cell)));
	}
}

static void end_new_rows(NewRows *rows)
{
	if (rows->estate != NULL)
	{
		ExecCloseIndices(rows->target);
		FreeExecutorState(rows->estate);
	}
	rights_back(&rows->rights);
}

static void put_result(StringInfo reply, Relation rel, TM_Result result,
					   const TM_FailureData *failure)
{
	pq_sendbyte(reply, result);
	branch_failover_put_tid(reply, RelationGetRelid(rel), &failure->ctid);
	storage_put_xid(reply, failure->xmax);
	pq_sendint32(reply, command_id_there(failure->cmax));
	pq_sendbyte(reply, failure->traversed);
}

static void serve_insert(Relation rel, CommandId command, StringInfo request, StringInfo reply)
{
	const TableAmRoutine *heap = GetHeapamTableAmRoutine();
	bool speculative = pq_getmsgbyte(request);
	NewRows rows;

	get_new_rows(&rows, rel, request);
	for (int i = 0; i < rows.count; i++)
	{
		TupleTableSlot *slot = rows.slots[i];

		CHECK_FOR_INTERRUPTS();
		inserted_row = i;
		if (speculative)
			heap->tuple_insert_speculative(
				rel, slot, command, 0, NULL,
				SpeculativeInsertionLockAcquire(GetCurrentTransactionId()));
		else
			heap->tuple_insert(rel, slot, command, 0, NULL);
		put_new_version(reply, slot, index_row(&rows, i, false, true));
		inserted_row = -1;
	}
	end_new_rows(&rows);
}

void changes_put_failed_row(StringInfo reply)
{
	if (inserted_row >= 0)
		pq_sendint32(reply, inserted_row);
	inserted_row = -1;
}

static void serve_confirm(Relation rel, StringInfo request)
{
	ItemPointerData tid = branch_failover_get_tid(request, rel, NULL);

	if (pq_getmsgbyte(request))
		heap_finish_speculative(rel, &tid);
	else
		heap_abort_speculative(rel, &tid);
	SpeculativeInsertionLockRelease(GetCurrentTransactionId());
}

static void serve_update(Relation rel, CommandId command, StringInfo request, StringInfo reply)
{
	bool is_outdated;
	ItemPointerData tid = branch_failover_get_tid(request, rel, &is_outdated);
	Snapshot crosscheck = storage_get_snapshot(request);
	bool wait = pq_getmsgbyte(request);
	TM_FailureData failure = {.ctid = tid};
	LockTupleMode mode = LockTupleExclusive;
	TU_UpdateIndexes indexes = 0;
	TM_Result result = TM_Updated;
	NewRows rows;

	get_new_rows(&rows, rel, request);
	kept_values_restore(request, rel, &tid, rows.slots[0]);
	if (!is_outdated)
		result = GetHeapamTableAmRoutine()->tuple_update(rel, &tid, rows.slots[0], command,
														 InvalidSnapshot, crosscheck, wait,
														 &failure, &mode, &indexes);
	put_result(reply, rel, result, &failure);
	pq_sendbyte(reply, mode);
	pq_sendbyte(reply, indexes);
	if (result == TM_Ok)
		put_new_version(reply, rows.slots[0],
						pg_changed_indexes(indexes)
							? index_row(&rows, 0, pg_changed_summaries(indexes), true)
							: (Conflicts){NIL, NIL});
	end_new_rows(&rows);
}

static void serve_delete(Relation rel, CommandId command, StringInfo request, StringInfo reply)
{
	bool is_outdated;
	ItemPointerData tid = branch_failover_get_tid(request, rel, &is_outdated);
	Snapshot crosscheck = storage_get_snapshot(request);
	bool wait = pq_getmsgbyte(request);
	bool moves = pq_getmsgbyte(request);
	TM_FailureData failure = {.ctid = tid};
	TM_Result result = TM_Updated;

	if (!is_outdated)
		result = GetHeapamTableAmRoutine()->tuple_delete(rel, &tid, command, InvalidSnapshot,
														 crosscheck, wait, &failure, moves);
	put_result(reply, rel, result, &failure);
}

static void serve_lock(Relation rel, CommandId command, StringInfo request, StringInfo reply)
{
	bool is_outdated;
	ItemPointerData tid = branch_failover_get_tid(request, rel, &is_outdated);
	LockTupleMode mode = (LockTupleMode) pq_getmsgbyte(request);
	LockWaitPolicy policy = (LockWaitPolicy) pq_getmsgbyte(request);
	uint8 flags = pq_getmsgbyte(request);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TM_FailureData failure = {.ctid = tid};
	TM_Result result = TM_Updated;

	/* KEY SHARE has allowed the updates that made the version outdated. */
	if (is_outdated && mode == LockTupleKeyShare && branch_failover_key_is_intact())
		is_outdated = false;
	if (policy != LockWaitBlock)
		lock_holders_await_branches(rel, &tid, (uint8) mode);
	if (!is_outdated || (flags & TUPLE_LOCK_FLAG_FIND_LAST_VERSION))
		result = GetHeapamTableAmRoutine()->tuple_lock(rel, &tid, InvalidSnapshot, slot, command,
													   mode, policy, flags, &failure);
	failure.traversed |= is_outdated;
	if (failure.traversed && mode != LockTupleKeyShare)
		branch_failover_note_conflict();
	if (result == TM_Ok && mode == LockTupleKeyShare && !lock_chain_complete(rel, slot))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access due to concurrent update"),
						errhint("Retry the transaction.")));
	put_result(reply, rel, result, &failure);
	branch_failover_put_tid(reply, RelationGetRelid(rel), &tid);
	pq_sendbyte(reply, !TTS_EMPTY(slot));
	if (!TTS_EMPTY(slot))
		storage_put_row(reply, rel, slot);
	ExecDropSingleTupleTableSlot(slot);
}

/* ---- queued changes, whose success the coordinator has assumed (remote/write_queue.h) ---- */

static void expect_success(Relation rel, bool has_succeeded)
{
	if (has_succeeded)
		return;
	branch_failover_note_conflict();
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to concurrent update"),
					errdetail("Another transaction has changed a row of table \"%s\" that this "
							  "transaction had locked.",
							  RelationGetRelationName(rel)),
					errhint("Retry the transaction.")));
}

/* It changes no unique value, so any duplicate is another transaction's violation. */
static void replace_version(NewRows *rows, ItemPointer tid, CommandId command)
{
	TM_FailureData failure;
	LockTupleMode mode;
	TU_UpdateIndexes indexes;
	TM_Result result = GetHeapamTableAmRoutine()->tuple_update(
		rows->rel, tid, rows->slots[0], command, InvalidSnapshot, InvalidSnapshot, true, &failure,
		&mode, &indexes);

	expect_success(rows->rel, result == TM_Ok);
	if (pg_changed_indexes(indexes))
		(void) index_row(rows, 0, pg_changed_summaries(indexes), false);
}

static void update_queued(NewRows *rows, ItemPointer old_tid, CommandId command, StringInfo request,
						  StringInfo reply)
{
	TupleTableSlot *slot = ExecClearTuple(rows->slots[0]);
	uint32 number = pq_getmsgint(request, 4);
	RowCodec codec = row_codec_begin(rows->rel);

	if (rows->estate == NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(slot->tts_mcxt);

		index_aside_check_write(rows->rel);
		open_indexes(rows);
		MemoryContextSwitchTo(caller);
	}
	rows->sent[0] = sent_values_get(request);
	row_codec_get(&codec, request, slot->tts_values, slot->tts_isnull);
	row_codec_end(&codec);
	kept_values_restore(request, rows->rel, old_tid, ExecStoreVirtualTuple(slot));
	replace_version(rows, old_tid, command);
	branch_failover_name_version(number, &slot->tts_tid);
	branch_failover_note_version(slot, NIL);
	branch_failover_put_tid(reply, slot->tts_tableOid, &slot->tts_tid);
}

static void lock_queued(NewRows *rows, ItemPointer tid, bool is_outdated, CommandId command,
						StringInfo request)
{
	LockTupleMode mode = (LockTupleMode) pq_getmsgbyte(request);
	uint8 flags = pq_getmsgbyte(request);
	bool allows_updates = mode == LockTupleKeyShare;
	TupleTableSlot *slot = ExecClearTuple(rows->slots[0]);
	TM_FailureData failure;
	TM_Result result;

	expect_success(rows->rel,
				   !is_outdated || (allows_updates && branch_failover_last_key_is_intact()));
	result = GetHeapamTableAmRoutine()->tuple_lock(rows->rel, tid, InvalidSnapshot, slot, command,
												   mode, LockWaitBlock, flags, &failure);
	expect_success(rows->rel,
				   result == TM_Ok && (!allows_updates || lock_chain_complete(rows->rel, slot)));
}

static void delete_queued(Relation rel, ItemPointer tid, CommandId command, bool moves)
{
	TM_FailureData failure;
	TM_Result result = GetHeapamTableAmRoutine()->tuple_delete(
		rel, tid, command, InvalidSnapshot, InvalidSnapshot, true, &failure, moves);

	expect_success(rel, result == TM_Ok);
}

static void serve_queued_change(NewRows *rows, StringInfo request, StringInfo reply)
{
	StorageOp op = (StorageOp) pq_getmsgbyte(request);
	CommandId command = command_id_here(pq_getmsgint(request, 4));
	bool is_outdated;
	ItemPointerData tid = branch_failover_get_tid(request, rows->rel, &is_outdated);

	expect_success(rows->rel, !is_outdated || op == STORAGE_LOCK);
	if (op == STORAGE_LOCK)
		lock_queued(rows, &tid, is_outdated, command, request);
	else if (op == STORAGE_DELETE)
		delete_queued(rows->rel, &tid, command, pq_getmsgbyte(request));
	else
		update_queued(rows, &tid, command, request, reply);
}

/* The reply has the tuple IDs of the new versions. */
static void serve_queued(Relation rel, StringInfo request, StringInfo reply)
{
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	List *sent = NIL;
	NewRows rows = {.rel = rel, .slots = &slot, .sent = &sent, .count = 1};
	MemoryContext row_context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb row", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller;

	use_settings(&rows, "", pq_getmsgbyte(request));
	caller = MemoryContextSwitchTo(row_context);
	while (request->cursor < request->len)
	{
		CHECK_FOR_INTERRUPTS();
		serve_queued_change(&rows, request, reply);
		MemoryContextReset(row_context);
	}
	MemoryContextSwitchTo(caller);
	ExecDropSingleTupleTableSlot(slot);
	end_new_rows(&rows);
}

void changes_serve(StorageOp op, Relation rel, StringInfo request, StringInfo reply)
{
	CommandId command = command_id_here(pq_getmsgint(request, 4));

	damage_check_access(rel);
	/* Heap stores and deletes TOAST values under this process's command ID, not the given one. */
	command_ids_before(branch_request.command);
	switch (op)
	{
		case STORAGE_INSERT:
			serve_insert(rel, command, request, reply);
			probes_serve(request, reply);
			break;
		case STORAGE_CONFIRM:
			serve_confirm(rel, request);
			break;
		case STORAGE_UPDATE:
			serve_update(rel, command, request, reply);
			break;
		case STORAGE_DELETE:
			serve_delete(rel, command, request, reply);
			break;
		case STORAGE_LOCK:
			serve_lock(rel, command, request, reply);
			break;
		case STORAGE_QUEUED:
			serve_queued(rel, request, reply);
			break;
		default:
			elog(ERROR, "unknown storage request %d to a branch", op);
	}
}
