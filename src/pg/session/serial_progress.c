/*
 * serial_progress.c: finds an index scan's position from its current row (serial_progress.h).
 *
 * A plan node has no room for an extension's state. The state is therefore the argument of a
 * callback in the node's expression context, which PostgreSQL runs and removes at a rescan.
 */
#include "serial_progress.h"

#include "capture/index_values.h"
#include "state/replica/row_storage.h"

#include "executor/executor.h"

struct ScanProgress
{
	ScanState *node;
	RangeRead *range;
	AttrNumber attnum;	   /* of the range's column in the node's scan slot, or 0 */
	ExprState *expression; /* computes the column if attnum is 0 */
};

static void end_progress(Datum progress)
{
	pfree(DatumGetPointer(progress));
}

/* Before PostgreSQL 17, a scan with an array can pass through its range once for each element. */
static bool has_array(const RangeScan *scan)
{
	for (int i = 0; i < scan->key_count; i++)
		if (scan->keys[i].sk_flags & SK_SEARCHARRAY)
			return true;
	return false;
}

static Expr *expression_of(Relation index, int column)
{
	int number = 0;

	for (int i = 0; i < column; i++)
		number += index->rd_index->indkey.values[i] == 0;
	return list_nth(RelationGetIndexExpressions(index), number);
}

bool serial_progress_start(ScanState *node, Relation index, const RangeScan *scan, RangeRead *range)
{
	int column = scan->prefix_count;
	ScanProgress progress = {node, range};
	ScanProgress *kept;
	ScanDirection direction;

	if (range->order.kind == RANGE_UNORDERED || has_array(scan) ||
		!ScanDirectionIsForward(node->ps.state->es_direction))
		return false;
	if (IsA(node, IndexScanState))
	{
		direction = ((IndexScan *) node->ps.plan)->indexorderdir;
		progress.attnum = index->rd_index->indkey.values[column];
	}
	/* An index-only scan of a remote table returns nulls. */
	else if (IsA(node, IndexOnlyScanState) && !row_storage_is_remote(scan->rel))
	{
		direction = ((IndexOnlyScan *) node->ps.plan)->indexorderdir;
		progress.attnum = (AttrNumber) (column + 1);
	}
	else
		return false;
	if (progress.attnum == 0)
	{
		/* A user's function might fail here, or return another value than the index has. */
		if (!index_values_are_reproducible(index))
			return false;
		progress.expression = ExecPrepareExpr(expression_of(index, column), node->ps.state);
	}
	range->descends =
		ScanDirectionIsBackward(direction) != ((index->rd_indoption[column] & INDOPTION_DESC) != 0);
	kept = MemoryContextAlloc(node->ps.state->es_query_cxt, sizeof(ScanProgress));
	*kept = progress;
	RegisterExprContextCallback(node->ps.ps_ExprContext, end_progress, PointerGetDatum(kept));
	serial_progress_advance(kept);
	return true;
}

ScanProgress *serial_progress_suspend(ScanState *node)
{
	const ExprContext_CB *callback = node->ps.ps_ExprContext->ecxt_callbacks;
	ScanProgress *progress;

	while (callback->function != end_progress)
		callback = callback->next;
	progress = (ScanProgress *) DatumGetPointer(callback->arg);
	if (!progress->range->is_partial)
		return NULL;
	progress->range->is_partial = false;
	return ScanDirectionIsForward(node->ps.state->es_direction) ? progress : NULL;
}

void serial_progress_advance(ScanProgress *progress)
{
	ExprContext *context = progress->node->ps.ps_ExprContext;
	MemoryContext caller = MemoryContextSwitchTo(context->ecxt_per_tuple_memory);
	RangeRead *range = progress->range;
	RangeCode code;
	Datum value;
	bool is_null;
	int order;

	context->ecxt_scantuple = progress->node->ss_ScanTupleSlot;
	value = progress->attnum != 0
				? slot_getattr(context->ecxt_scantuple, progress->attnum, &is_null)
				: ExecEvalExpr(progress->expression, context, &is_null);
	code = range_code_of(&range->order, value, is_null);
	MemoryContextSwitchTo(caller);
	/* A merge join can return to an earlier row. */
	order = range_code_compare(&code, &range->reached);
	if (range->descends ? order <= 0 : order >= 0)
		range->reached = code;
	range->is_partial = true;
}
