/*
 * current_of.c: skips the shards that a cursor does not read (current_of.h).
 *
 * PostgreSQL asks the cursor for its row in each shard, and fails at one that the cursor has pruned.
 * It also cannot find the row below a MergeAppend, which sorts the index scans of several shards.
 *
 * Invariant: a shard is skipped only if the cursor has another shard of the same table. An unsuitable
 * cursor therefore still causes PostgreSQL's error.
 */
#include "current_of.h"

#include "shard_tree.h"

#include "access/tableam.h"
#include "catalog/partition.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "lib/binaryheap.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/portal.h"
#include "utils/rel.h"

static ExecProcNodeMtd run_tid_scan; /* PostgreSQL's function, which is not exported */

static Portal find_portal(const CurrentOfExpr *condition, ParamListInfo params)
{
	int id = condition->cursor_param;
	ParamExternData workspace;
	const ParamExternData *name;

	if (condition->cursor_name != NULL)
		return GetPortalByName(condition->cursor_name);
	if (params == NULL || id < 1 || id > params->numParams)
		return NULL;
	name = params->paramFetch != NULL ? params->paramFetch(params, id, false, &workspace)
									  : &params->params[id - 1];
	if (name->ptype != REFCURSOROID || name->isnull)
		return NULL;
	return GetPortalByName(TextDatumGetCString(name->value));
}

/* Returns NULL unless the scan's cursor is running a query. */
static Portal find_cursor(const TidScanState *scan)
{
	Portal cursor = find_portal(linitial(((TidScan *) scan->ss.ps.plan)->tidquals),
								scan->ss.ps.state->es_param_list_info);

	return cursor != NULL && cursor->queryDesc != NULL && cursor->queryDesc->estate != NULL &&
				   cursor->status != PORTAL_FAILED
			   ? cursor
			   : NULL;
}

/* ---- a cursor that merges shards ---- */

/* Returns the index scan that has produced the node's last row, if a MergeAppend has passed it on. */
static ScanState *find_merged_scan(PlanState *node, bool is_merged)
{
	const MergeAppendState *merge = (MergeAppendState *) node;
	const AppendState *append = (AppendState *) node;

	switch (node != NULL ? nodeTag(node) : T_Invalid)
	{
		case T_LimitState:
		case T_ResultState:
			return find_merged_scan(outerPlanState(node), is_merged);
		case T_SubqueryScanState:
			return find_merged_scan(((SubqueryScanState *) node)->subplan, is_merged);
		case T_AppendState:
			if (append->as_whichplan < 0 || append->as_nasyncplans > 0)
				return NULL;
			return find_merged_scan(append->appendplans[append->as_whichplan], is_merged);
		case T_MergeAppendState:
			if (!merge->ms_initialized || binaryheap_empty(merge->ms_heap))
				return NULL;
			return find_merged_scan(
				merge->mergeplans[DatumGetInt32(binaryheap_first(merge->ms_heap))], true);
		case T_IndexScanState:
		case T_IndexOnlyScanState:
			return is_merged ? (ScanState *) node : NULL;
		default:
			return NULL;
	}
}

/* With FOR UPDATE, the plan's top node is LockRows, and PostgreSQL finds the row itself. */
static ScanState *find_merged_row(Portal cursor)
{
	return cursor != NULL && !cursor->atStart && !cursor->atEnd
			   ? find_merged_scan(cursor->queryDesc->planstate, false)
			   : NULL;
}

/* This takes the place of TidListEval(), also after a rescan. */
static TupleTableSlot *scan_merged_row(PlanState *node)
{
	TidScanState *scan = (TidScanState *) node;
	Relation shard = scan->ss.ss_currentRelation;
	const ScanState *source = scan->tss_TidList == NULL ? find_merged_row(find_cursor(scan)) : NULL;

	if (source != NULL)
	{
		if (scan->ss.ss_currentScanDesc == NULL)
			scan->ss.ss_currentScanDesc = table_beginscan_tid(shard, node->state->es_snapshot);
		scan->tss_TidList = palloc(sizeof(ItemPointerData));
		*scan->tss_TidList = IsA(source, IndexOnlyScanState)
								 ? ((IndexOnlyScanState *) source)->ioss_ScanDesc->xs_heaptid
								 : source->ss_ScanTupleSlot->tts_tid;
		scan->tss_NumTids = RelationGetRelid(source->ss_currentRelation) == RelationGetRelid(shard);
		scan->tss_TidPtr = -1;
	}
	return run_tid_scan(node);
}

/* ---- a cursor that lacks shards ---- */

/* Returns NULL if the cursor's current row cannot be in this entry of its range table. */
static Relation get_candidate(const EState *cursor, Index position)
{
	const ExecRowMark *mark;

	if (cursor->es_rowmarks == NULL)
		return cursor->es_relations[position];
	mark = cursor->es_rowmarks[position];
	return mark != NULL && RowMarkRequiresRowShareLock(mark->markType) ? mark->relation : NULL;
}

static bool has_only_other_shards(const EState *cursor, Oid shard)
{
	Oid table = get_partition_parent(shard, true);
	bool has_other = false;

	for (Index i = 0; i < cursor->es_range_table_size; i++)
	{
		Relation rel = get_candidate(cursor, i);

		if (rel == NULL || !rel->rd_rel->relispartition)
			continue;
		if (RelationGetRelid(rel) == shard)
			return false;
		has_other = has_other || get_partition_parent(RelationGetRelid(rel), true) == table;
	}
	return has_other;
}

static void adapt_scan(TidScanState *scan)
{
	Relation rel = scan->ss.ss_currentRelation;
	const ScanState *source;
	Portal cursor;

	if (!rel->rd_rel->relispartition || !nodedb_is_distributed(rel))
		return;
	cursor = find_cursor(scan);
	source = find_merged_row(cursor);
	if (source != NULL && scan->ss.ps.ExecProcNodeReal != scan_merged_row &&
		shard_tree_root(RelationGetRelid(source->ss_currentRelation)) ==
			shard_tree_root(RelationGetRelid(rel)))
	{
		run_tid_scan = scan->ss.ps.ExecProcNodeReal;
		ExecSetExecProcNode(&scan->ss.ps, scan_merged_row);
	}
	else if (cursor != NULL &&
			 has_only_other_shards(cursor->queryDesc->estate, RelationGetRelid(rel)))
		scan->tss_tidexprs = NIL;
}

static bool visit_scans(PlanState *node, void *context)
{
	if (IsA(node, TidScanState) && ((TidScanState *) node)->tss_isCurrentOf)
		adapt_scan((TidScanState *) node);
	return planstate_tree_walker(node, visit_scans, context);
}

void current_of_skip_other_shards(const QueryDesc *query)
{
	if (query->plannedstmt->resultRelations != NIL && query->plannedstmt->appendRelations != NIL &&
		query->planstate != NULL)
		(void) visit_scans(query->planstate, NULL);
}
