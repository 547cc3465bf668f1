/*
 * shard_scans.c: opens the remote scans below an Append before their turn (shard_scans.h).
 *
 * Invariants:
 * 1. A scan is opened as its node would open it, and returns the same rows in the same order.
 * 2. Nothing is locked ahead, so the order of waits for rows stays the same.
 * 3. No scan starts that partition pruning could have skipped. If a node above an Append may stop
 *    early, only parameterized scans that cost less than a request start ahead. A MergeAppend reads
 *    from all its children anyway.
 * 4. The conditions of all scans are evaluated before any snapshot is added to a request. They can run
 *    queries, and only the first request that a branch receives may create the snapshot (view.h).
 */
#include "shard_scans.h"

#include "batch_size.h"
#include "bundle.h"
#include "storage_internal.h"

#include "state/replica/row_storage.h"
#include "util/node_wrapper.h"

#include "access/genam.h"
#include "executor/execPartition.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/memutils.h"

#define LOOKUP_COST_MAX (REMOTE_REQUEST_COST * cpu_tuple_cost)
/* This bounds the replies that are in memory at once. */
#define SCANS_AT_ONCE 64

/* ---- starting ---- */

static void open_table_scan(ScanState *node)
{
	if (node->ss_currentScanDesc == NULL)
		node->ss_currentScanDesc =
			table_beginscan(node->ss_currentRelation, node->ps.state->es_snapshot, 0, NULL);
}

static void open_index_scan(IndexScanState *node)
{
	if (node->iss_NumRuntimeKeys != 0 && !node->iss_RuntimeKeysReady)
		ExecReScan(&node->ss.ps);
	if (node->iss_ScanDesc != NULL)
		return;
	node->iss_ScanDesc = pg_index_beginscan(node->ss.ss_currentRelation, node->iss_RelationDesc,
											node->ss.ps.state->es_snapshot, node->iss_NumScanKeys);
	index_rescan(node->iss_ScanDesc, node->iss_ScanKeys, node->iss_NumScanKeys, NULL, 0);
}

static void open_scan(PlanState *node)
{
	if (node->chgParam != NULL)
		ExecReScan(node);
	if (IsA(node, SeqScanState))
		open_table_scan((ScanState *) node);
	else
		open_index_scan((IndexScanState *) node);
}

static ScanStart *describe_start(const PlanState *node)
{
	if (IsA(node, SeqScanState))
		return table_scan_describe_start(((const ScanState *) node)->ss_currentScanDesc);
	return index_scan_describe_start(
		((const IndexScanState *) node)->iss_ScanDesc,
		ScanDirectionIsBackward(((const IndexScan *) node->plan)->indexorderdir)
			? BackwardScanDirection
			: ForwardScanDirection);
}

/* Start some of the scans from position `next` on, and return the position of the rest. */
static int start_some(const List *scans, int next)
{
	List *starts = NIL;
	Size bytes = 0;

	while (next < list_length(scans) && list_length(starts) < SCANS_AT_ONCE &&
		   bytes < (Size) BUNDLE_KILOBYTES_MAX * 1024)
	{
		ScanStart *start = describe_start(list_nth(scans, next++));

		if (start == NULL)
			continue;
		starts = lappend(starts, start);
		bytes += start->request.bytes.len;
	}
	if (starts != NIL)
		cursor_start_many(starts);
	return next;
}

static void start_scans(const List *scans)
{
	MemoryContext memory =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb shard scans", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller;
	ListCell *cell;

	foreach (cell, scans)
		open_scan(lfirst(cell));
	caller = MemoryContextSwitchTo(memory);
	for (int next = 0; next < list_length(scans); MemoryContextReset(memory))
		next = start_some(scans, next);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(memory);
}

/* A rescan clears these flags. */
static bool has_begun(const PlanState *node)
{
	return IsA(node, AppendState) ? ((const AppendState *) node)->as_begun
								  : ((const MergeAppendState *) node)->ms_initialized;
}

static TupleTableSlot *next_row(NodeWrapper *append)
{
	if (!has_begun(append->node))
		start_scans(append->arg);
	return node_wrapper_read(append);
}

/* ---- choosing the scans ---- */

static bool starts_ahead(const PlanState *parent, const Plan *scan, bool is_read_whole)
{
	if (IsA(parent, MergeAppendState))
		return true;
	/* While larger scans run, the rows of the later ones would be evicted from the row cache. */
	if (scan->plan_rows > FIRST_BATCH_ROWS)
		return false;
	return is_read_whole || (scan->extParam != NULL && scan->total_cost < LOOKUP_COST_MAX);
}

static void watch_children(PlanState *parent, PlanState **children, int count,
						   const PartitionPruneState *pruning, bool is_read_whole)
{
	List *scans = NIL;

	if (pruning != NULL && pruning->do_exec_prune)
		return;
	for (int i = 0; i < count; i++)
		if ((IsA(children[i], SeqScanState) || IsA(children[i], IndexScanState)) &&
			starts_ahead(parent, children[i]->plan, is_read_whole) &&
			row_storage_is_remote(((ScanState *) children[i])->ss_currentRelation))
			scans = lappend(scans, children[i]);
	if (list_length(scans) > 1)
		(void) node_wrapper_add(parent, next_row, scans);
}

/* Whether a node that has started reads its outer input to the end. */
static bool reads_whole_input(const PlanState *node, bool is_read_whole)
{
	if (IsA(node, LockRowsState) || IsA(node, ResultState))
		return is_read_whole;
	return IsA(node, ModifyTableState) || IsA(node, SortState) || IsA(node, HashState);
}

/*
 * `read_whole` is the parent's child that is read to its end, or NULL. The top node counts as such,
 * although a cursor or SELECT INTO may stop earlier.
 */
static bool watch_node(PlanState *node, void *read_whole)
{
	const AppendState *append = (AppendState *) node;
	const MergeAppendState *merge = (MergeAppendState *) node;

	if (IsA(node, AppendState))
		watch_children(node, append->appendplans, append->as_nplans, append->as_prune_state,
					   node == read_whole);
	else if (IsA(node, MergeAppendState))
		watch_children(node, merge->mergeplans, merge->ms_nplans, merge->ms_prune_state,
					   node == read_whole);
	return planstate_tree_walker(node, watch_node,
								 reads_whole_input(node, node == read_whole) ? outerPlanState(node)
																			 : NULL);
}

void shard_scans_watch(PlanState *plan)
{
	(void) watch_node(plan, plan);
}
