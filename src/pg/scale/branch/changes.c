/*
 * changes.c: stores a coordinator's changes and row locks in this node's heap.
 *
 * The branch maintains this node's indexes, which may differ from the coordinator's while one is
 * being built. It never raises a constraint violation, but reports where there may be one.
 */
#include "failover.h"
#include "request.h"

#include "capture/lock_chain.h"
#include "state/member/damage.h"
#include "state/applier/index_aside.h"
#include "locks/holders.h"
#include "scale/remote/sent_values.h"
#include "util/rights.h"
#include "util/setting_save.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/toast_compression.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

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
	/* An index without sent values is evaluated as in an applier (apply/apply_rights.c). */
	rows->rights = rights_of_role(superuser() ? rel->rd_rel->relowner : GetUserId(),
								  path[0] != '\0' ? path : NULL);
	if (compression != default_toast_compression)
		setting_save("default_toast_compression",
					 compression == TOAST_LZ4_COMPRESSION ? "lz4" : "pglz");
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

/* Returns the unique indexes in which the row may have a duplicate. */
static List *index_row(NewRows *rows, int row, bool only_summaries)
{
	if (!rows->rel->rd_rel->relhasindex)
		return NIL;
	if (rows->estate == NULL)
		open_indexes(rows);
	ResetPerTupleExprContext(rows->estate);
	rows->current = rows->sent[row];
	return pg_index_entries_unchecked(rows->target, rows->slots[row], rows->estate, only_summaries);
}

static void put_new_version(StringInfo reply, TupleTableSlot *slot, const List *conflicts)
{
	ListCell *cell;

	branch_failover_note_version(slot, conflicts);
	storage_put_version(reply, slot);
	pq_sendint16(reply, list_length(conflicts));
	foreach (cell, conflicts)
		protocol_put_string(reply, get_rel_name(lfirst_oid(cell)));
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
		if (speculative)
			heap->tuple_insert_speculative(
				rel, slot, command, 0, NULL,
				SpeculativeInsertionLockAcquire(GetCurrentTransactionId()));
		else
			heap->tuple_insert(rel, slot, command, 0, NULL);
		put_new_version(reply, slot, index_row(&rows, i, false));
	}
	end_new_rows(&rows);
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
	if (!is_outdated)
		result = GetHeapamTableAmRoutine()->tuple_update(rel, &tid, rows.slots[0], command,
														 InvalidSnapshot, crosscheck, wait,
														 &failure, &mode, &indexes);
	put_result(reply, rel, result, &failure);
	pq_sendbyte(reply, mode);
	pq_sendbyte(reply, indexes);
	if (result == TM_Ok)
		put_new_version(
			reply, rows.slots[0],
			pg_changed_indexes(indexes) ? index_row(&rows, 0, pg_changed_summaries(indexes)) : NIL);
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
	if (is_outdated && mode == LockTupleKeyShare && branch_failover_key_is_intact(rel))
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
		default:
			elog(ERROR, "unknown storage request %d to a branch", op);
	}
}
