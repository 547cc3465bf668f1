/*
 * tid_seen.c: keeps the ctids that a transaction has read as one bitmap for each page (tid_seen.h).
 */
#include "tid_seen.h"

#include "tid_flow.h"

#include "state/replica/replicas.h"
#include "util/hash_table.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "storage/proc.h"
#include "utils/memutils.h"

typedef struct SeenPage
{
	BlockNumber block;
	bits8 offsets[MaxHeapTuplesPerPage / BITS_PER_BYTE + 1];
} SeenPage;

static MemoryContext seen_context; /* outlives the transaction (invariant 2) */

static struct
{
	HTAB *pages;
	List *roots;
	bool has_remote_table;
	LocalTransactionId transaction;
	TimestampTz statement; /* the last one that has used the values */
	uint64 replica_changes;
} seen;

static void forget_ended_values(void)
{
	bool continues =
		seen.transaction == pg_lxid(MyProc) ||
		(seen.statement == GetCurrentStatementStartTimestamp() && !seen.has_remote_table);

	if (seen_context == NULL)
		seen_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb ctids", ALLOCSET_SMALL_SIZES);
	if (!continues || seen.replica_changes != replicas_change_count())
	{
		memset(&seen, 0, sizeof(seen));
		MemoryContextReset(seen_context);
		seen.replica_changes = replicas_change_count();
	}
	seen.transaction = pg_lxid(MyProc);
	seen.statement = GetCurrentStatementStartTimestamp();
}

static void remember_tid(const ItemPointerData *tid)
{
	BlockNumber block = ItemPointerGetBlockNumberNoCheck(tid);
	SeenPage *page;
	bool found;

	if (tid_is_page_bound(tid))
		return;
	if (seen.pages == NULL)
		seen.pages = hash_table_create("nodedb ctids", 16, sizeof(BlockNumber), sizeof(SeenPage),
									   seen_context);
	page = hash_search(seen.pages, &block, HASH_ENTER, &found);
	if (!found)
		memset(page->offsets, 0, sizeof(page->offsets));
	page->offsets[tid->ip_posid / BITS_PER_BYTE] |= 1 << (tid->ip_posid % BITS_PER_BYTE);
}

static TupleTableSlot *run_node(PlanState *node)
{
	TupleTableSlot *result;

	if (node->instrument != NULL)
		InstrStartNode(node->instrument);
	result = node->ExecProcNodeReal(node);
	if (node->instrument != NULL)
		InstrStopNode(node->instrument, TupIsNull(result) ? 0 : 1);
	return result;
}

static TupleTableSlot *run_and_remember_result(PlanState *node)
{
	TupleTableSlot *result = run_node(node);
	const ListCell *entry;
	ListCell *cell;

	if (TupIsNull(result))
		return result;
	foreach (entry, node->plan->targetlist)
	{
		const TargetEntry *column = lfirst(entry);
		Oid type = TupleDescAttr(result->tts_tupleDescriptor, column->resno - 1)->atttypid;
		NullableDatum value;
		List *tids;

		if (column->resjunk || !tid_is_type(type))
			continue;
		value.value = slot_getattr(result, column->resno, &value.isnull);
		tids = tid_list_values(value, type);
		foreach (cell, tids)
			remember_tid(lfirst(cell));
		list_free(tids);
	}
	return result;
}

static TupleTableSlot *run_and_remember_row(PlanState *node)
{
	TupleTableSlot *result = run_node(node);
	const TupleTableSlot *row;

	if (TupIsNull(result))
		return result;
	row = IsA(node, ModifyTableState) ? node->ps_ExprContext->ecxt_scantuple
									  : ((ScanState *) node)->ss_ScanTupleSlot;
	/* DELETE has cleared the slot. */
	if (!TupIsNull(row))
		remember_tid(&row->tts_tid);
	return result;
}

void tid_seen_expect(const List *roots, bool has_remote_table)
{
	MemoryContext caller;

	forget_ended_values();
	caller = MemoryContextSwitchTo(seen_context);
	seen.roots = list_concat_unique_oid(seen.roots, roots);
	MemoryContextSwitchTo(caller);
	seen.has_remote_table |= has_remote_table;
}

void tid_seen_watch_result(PlanState *node)
{
	node->ExecProcNode = run_and_remember_result;
}

void tid_seen_watch_rows(PlanState *node)
{
	node->ExecProcNode = run_and_remember_row;
}

bool tid_seen_has_tables(const List *roots)
{
	forget_ended_values();
	return list_difference_oid(roots, seen.roots) == NIL;
}

bool tid_seen_has(const ItemPointerData *tid)
{
	BlockNumber block = ItemPointerGetBlockNumberNoCheck(tid);
	const SeenPage *page;

	if (seen.pages == NULL || tid_is_page_bound(tid))
		return false;
	page = hash_search(seen.pages, &block, HASH_FIND, NULL);
	return page != NULL &&
		   (page->offsets[tid->ip_posid / BITS_PER_BYTE] & 1 << (tid->ip_posid % BITS_PER_BYTE));
}
