/*
 * read_tids.c: refuses a ctid that may come from another copy of a table's rows.
 *
 * Each replica stores the rows in its own places, and a ctid does not say which replica it came from.
 * A statement *shows* a ctid if it returns or stores it, and *brings* one that it is given, such as a
 * constant (tid_flow.h).
 *
 * Invariants:
 * 1. A statement may bring ctids that its transaction has read (tid_seen.h). A trigger may also
 *    bring those of the rows that its transaction has changed.
 * 2. It may bring any other value only if clients have used no other copy (tid_marks.h). This
 *    includes page bounds such as (100,0), and values that are not known at its start.
 * 3. Numbered ctids (shard_tid.h) identify the rows of a sharded table, but a statement must not
 *    assume their offsets. Without them, the shards have the same ctids. A statement that reads several
 *    must then name tableoid too, or else be known to be safe (tid_flow.h).
 * 4. A batch by page range must not belong to a loop that ends too early (tid_pages.h).
 */
#include "read_internal.h"

#include "tid_flow.h"
#include "tid_marks.h"
#include "tid_pages.h"
#include "tid_seen.h"

#include "placement.h"
#include "scale/remote/remote.h"
#include "shard_tid.h"
#include "shard_tree.h"
#include "state/replica/replicas.h"
#include "state/worker/workers.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"
#include "util/node_wrapper.h"
#include "util/rights.h"

#include "access/parallel.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "storage/bufmgr.h"
#include "storage/lock.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#include <math.h>

/* The replicated tables whose ctids a started plan uses. */
typedef struct TidUse
{
	const List *range_table;
	List *named_roots; /* of all tables whose ctid it names */
	List *tables;	/* the replicated tables and partitions among these that it reads or writes */
	List *roots;	/* of those */
	List *numbered; /* the shards among the tables whose ctids are numbered */
	bool has_shifted_pages; /* numbering changes the block numbers of one of them */
	bool has_remote_table;
} TidUse;

/* ---- the plan ---- */

static bool names_column(const pg_wanted_rights *table, AttrNumber column)
{
	return bms_is_member(column - FirstLowInvalidHeapAttributeNumber, table->selectedCols);
}

static List *list_named_roots(const PlannedStmt *plan)
{
	List *roots = NIL;
	ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (table->relid >= FirstNormalObjectId &&
			names_column(table, SelfItemPointerAttributeNumber))
			roots = list_append_unique_oid(roots, shard_tree_root(table->relid));
	}
	return roots;
}

static void add_table(TidUse *use, Oid relid)
{
	ShardIdentity shard = shard_tree_identify(relid);

	if (!tid_marks_apply_to(relid) || !list_member_oid(use->named_roots, shard_tree_root(relid)))
		return;
	use->tables = list_append_unique_oid(use->tables, relid);
	use->roots = list_append_unique_oid(use->roots, shard_tree_root(relid));
	if (replicas_group_is_remote(placement_group(relid)))
	{
		use->has_remote_table = true;
		remote_require_stored_tids(placement_group(relid));
	}
	if (OidIsValid(shard.table) && shard_tid_is_enabled())
	{
		use->numbered = list_append_unique_oid(use->numbered, relid);
		use->has_shifted_pages |= shard.remainder >= SHARD_TID_SHARDS_PER_PAGE;
	}
}

static bool scans_heap(const Plan *plan)
{
	return IsA(plan, SeqScan) || IsA(plan, SampleScan) || IsA(plan, IndexScan) ||
		   IsA(plan, BitmapHeapScan) || IsA(plan, TidScan) || IsA(plan, TidRangeScan);
}

static bool examine_node(PlanState *node, TidUse *use)
{
	const Plan *plan = node->plan;

	if (scans_heap(plan))
		add_table(use, rt_fetch(((const Scan *) plan)->scanrelid, use->range_table)->relid);
	return planstate_tree_walker(node, examine_node, use);
}

/* Rows can be routed to partitions that the plan does not scan. */
static void add_written_tables(TidUse *use, const PlannedStmt *plan)
{
	ListCell *result;
	ListCell *cell;

	foreach (result, plan->resultRelations)
		foreach (cell, find_all_inheritors(rt_fetch(lfirst_int(result), plan->rtable)->relid,
										   NoLock, NULL))
			add_table(use, lfirst_oid(cell));
}

/* Whether the list has two shards of the table itself, or of one of its partitions. */
static bool has_several_shards(const List *tables, Oid relid)
{
	bool is_hashed = !get_rel_relispartition(relid) && hash_partition_column(relid) >= 0;
	List *parents = NIL;
	const ListCell *cell;

	foreach (cell, tables)
	{
		List *ancestors = get_partition_ancestors(lfirst_oid(cell));
		Oid parent;

		if (!list_member_oid(ancestors, relid))
			continue;
		parent = is_hashed ? relid : linitial_oid(ancestors);
		if (!list_member_oid(parents, parent))
			parents = lappend_oid(parents, parent);
		else if (is_hashed || shard_tree_is_sharded(parent))
			return true;
	}
	return false;
}

/* Invariant 3. The privileges of a plan list every use of a column, also in views and functions. */
static void check_shards(const TidUse *use, const PlannedStmt *plan, const TidFlow *flow)
{
	/* A number such as page * 1000 + offset is not unique across shards. */
	const List *tables =
		flow->reads_offset ? use->tables : list_difference_oid(use->tables, use->numbered);
	const ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (!names_column(table, SelfItemPointerAttributeNumber) ||
			(names_column(table, TableOidAttributeNumber) && flow->may_use_table_oid))
			continue;
		if (!flow->is_safe_across_shards && list_length(tables) > 1 &&
			has_several_shards(tables, table->relid))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot identify rows of sharded table \"%s\" by ctid alone",
							get_rel_name(table->relid)),
					 errdetail("Each shard has its own ctids, so the statement could confuse rows "
							   "of different shards."),
					 errhint("Identify the rows by a key, or by the pair (tableoid, ctid). For "
							 "batches by page range, name each shard.")));
	}
}

/* ---- the values that it brings (invariant 1) ---- */

static bool is_in_trigger(void)
{
	return DatumGetInt32(pg_trigger_depth(NULL)) > 0;
}

static bool has_own_xid(TupleTableSlot *row, AttrNumber column)
{
	bool is_null;

	return TransactionIdIsCurrentTransactionId(
		DatumGetTransactionId(slot_getsysattr(row, column, &is_null)));
}

static bool is_changed_row(Oid relid, ItemPointerData tid)
{
	Relation table = table_open(relid, NoLock);
	TupleTableSlot *row = table_slot_create(table, NULL);
	bool is_changed = !tid_is_page_bound(&tid) && !shard_tid_is_numbered(&tid) &&
					  (replicas_group_is_remote(placement_group(relid)) ||
					   ItemPointerGetBlockNumber(&tid) < RelationGetNumberOfBlocks(table)) &&
					  table_tuple_fetch_row_version(table, &tid, SnapshotAny, row) &&
					  (has_own_xid(row, MinTransactionIdAttributeNumber) ||
					   has_own_xid(row, MaxTransactionIdAttributeNumber));

	ExecDropSingleTupleTableSlot(row);
	table_close(table, NoLock);
	return is_changed;
}

static bool is_own_tid(const TidUse *use, ItemPointer tid, bool is_from_table)
{
	const ListCell *cell;

	if (tid_seen_has(use->roots, tid, is_from_table))
		return true;
	if (is_in_trigger())
		foreach (cell, use->tables)
			if (is_changed_row(lfirst_oid(cell), shard_tid_stored(lfirst_oid(cell), *tid)))
				return true;
	return false;
}

/* (0,0) precedes all rows of every copy. */
static bool are_own_tids(const TidUse *use, const List *tids, bool is_from_table)
{
	const ListCell *cell;

	foreach (cell, tids)
	{
		ItemPointer tid = lfirst(cell);

		if ((tid->ip_posid != 0 || ItemPointerGetBlockNumberNoCheck(tid) != 0) &&
			!is_own_tid(use, tid, is_from_table))
			return false;
	}
	return true;
}

typedef bool TidTest(const TidUse *use, const List *tids);

static bool has_foreign_tid(const TidUse *use, const List *tids)
{
	return !are_own_tids(use, tids, true);
}

static bool has_guessed_tid(const TidUse *use, const List *tids)
{
	return tid_pages_has_guess(use->tables, tids);
}

/* Whether the test is true for some value in a column of a temporary table. */
static bool search_column(const TidUse *use, const Var *column, Snapshot snapshot, TidTest *test)
{
	Relation table = table_open((Oid) column->varno, NoLock);
	TupleTableSlot *row = table_slot_create(table, NULL);
	TableScanDesc scan = table_beginscan(table, snapshot, 0, NULL);
	bool is_found = false;

	while (!is_found && table_scan_getnextslot(scan, ForwardScanDirection, row))
	{
		NullableDatum value;

		CHECK_FOR_INTERRUPTS();
		value.value = slot_getattr(row, column->varattno, &value.isnull);
		is_found = test(use, tid_list_values(value, column->vartype));
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(row);
	table_close(table, NoLock);
	return is_found;
}

static bool brings_only_own_tids(const TidUse *use, const TidFlow *flow, Snapshot snapshot)
{
	const ListCell *cell;

	if (flow->converts || flow->brings_unknown ||
		!(are_own_tids(use, flow->known, false) || tid_seen_is_list(use->roots, flow->known)))
		return false;
	foreach (cell, flow->temporary_columns)
		if (search_column(use, lfirst(cell), snapshot, has_foreign_tid))
			return false;
	return true;
}

static bool may_be_batch(const TidUse *use, const TidFlow *flow, Snapshot snapshot)
{
	const ListCell *cell;

	if (flow->may_have_bounds || flow->converts || has_guessed_tid(use, flow->known))
		return true;
	foreach (cell, flow->temporary_columns)
		if (search_column(use, lfirst(cell), snapshot, has_guessed_tid))
			return true;
	return false;
}

/* Whether a value would select other rows than in an unsharded table, because it has no number. */
static bool has_unnumbered_tid(const TidUse *use, const List *tids)
{
	const ListCell *cell;

	foreach (cell, tids)
	{
		ItemPointer tid = lfirst(cell);
		bool is_start = tid->ip_posid == 0 && ItemPointerGetBlockNumberNoCheck(tid) == 0;
		bool is_page_edge = tid->ip_posid == 0 || tid->ip_posid == PG_UINT16_MAX;

		if (is_page_edge ? use->has_shifted_pages && !is_start : !shard_tid_is_numbered(tid))
			return true;
	}
	return false;
}

static bool may_invent_tids(const TidUse *use, const TidFlow *flow, Snapshot snapshot)
{
	const ListCell *cell;

	/* The values can belong to a table or a partition without shards. */
	if (!flow->may_have_bounds && (list_length(use->numbered) < list_length(use->tables) ||
								   list_length(use->named_roots) > 1))
		return false;
	foreach (cell, flow->temporary_columns)
		if (search_column(use, lfirst(cell), snapshot, has_unnumbered_tid))
			return true;
	return has_unnumbered_tid(use, flow->known) ||
		   (flow->may_have_bounds && flow->brings_unknown) ||
		   (flow->converts && use->has_shifted_pages);
}

static void check_numbered_tids(const TidUse *use, const TidFlow *flow, Snapshot snapshot)
{
	if (may_invent_tids(use, flow, snapshot))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot select rows of sharded table \"%s\" by a constructed ctid",
						shard_tree_application_name(linitial_oid(use->numbered))),
				 errdetail("Its ctids include the number of the row's shard."),
				 errhint("Use ctids that a query has returned. To use the stored positions, set "
						 "nodedb.show_shards and name each shard.")));
}

/* ---- pg_class.relpages (invariant 4) ---- */

static bool names_relpages(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (table->relid == RelationRelationId &&
			(names_column(table, Anum_pg_class_relpages) || names_column(table, InvalidAttrNumber)))
			return true;
	}
	return false;
}

static void correct_relpages(TupleTableSlot *class_row)
{
	bool is_null;
	int32 stored = DatumGetInt32(slot_getattr(class_row, Anum_pg_class_relpages, &is_null));
	int32 pages = tid_pages_correct_relpages(
		DatumGetObjectId(slot_getattr(class_row, Anum_pg_class_oid, &is_null)), stored);
	Form_pg_class form;

	if (pages == stored)
		return;
	/* Materializing gives the slot a private copy of the row. */
	form = (Form_pg_class) GETSTRUCT(ExecFetchSlotHeapTuple(class_row, true, NULL));
	form->relpages = pages;
	/* Clients estimate the number of rows from the rows per page, as the planner does. */
	if (stored > 0 && form->reltuples > 0)
		form->reltuples = (float4) rint((double) form->reltuples * pages / stored);
	slot_getallattrs(class_row);
	class_row->tts_values[Anum_pg_class_reltuples - 1] = Float4GetDatum(form->reltuples);
	class_row->tts_values[Anum_pg_class_relpages - 1] = Int32GetDatum(pages);
}

static Datum correct_and_evaluate(ExprState *wrapper, ExprContext *context, bool *is_null)
{
	ExprState *expression = wrapper->evalfunc_private;

	correct_relpages(context->ecxt_scantuple);
	return expression->evalfunc(expression, context, is_null);
}

/* An expression's steps point into it, so it must stay in its place. */
static ExprState wrap_expression(ExprState *expression)
{
	ExprState wrapper = *expression;

	wrapper.evalfunc = correct_and_evaluate;
	wrapper.evalfunc_private = expression;
	return wrapper;
}

static bool filters_by_relpages(const Scan *scan)
{
	Bitmapset *columns = NULL;

	pull_varattnos((Node *) scan->plan.qual, scan->scanrelid, &columns);
	return bms_is_member(Anum_pg_class_relpages - FirstLowInvalidHeapAttributeNumber, columns) ||
		   bms_is_member(InvalidAttrNumber - FirstLowInvalidHeapAttributeNumber, columns);
}

/* A scan evaluates its filter and its result before it returns the row. */
static void wrap_scan_expressions(PlanState *node)
{
	MemoryContext caller = MemoryContextSwitchTo(node->state->es_query_cxt);
	ExprState *filter = node->qual;
	ProjectionInfo *result = node->ps_ProjInfo;

	if (filters_by_relpages((Scan *) node->plan))
	{
		node->qual = makeNode(ExprState);
		*node->qual = wrap_expression(filter);
	}
	if (result != NULL)
	{
		node->ps_ProjInfo = makeNode(ProjectionInfo);
		node->ps_ProjInfo->pi_state = wrap_expression(&result->pi_state);
		node->ps_ProjInfo->pi_exprContext = result->pi_exprContext;
	}
	MemoryContextSwitchTo(caller);
}

static TupleTableSlot *run_and_note_relpages(NodeWrapper *wrapper)
{
	PlanState *node = wrapper->node;
	TupleTableSlot *class_row = ((ScanState *) node)->ss_ScanTupleSlot;
	TupleTableSlot *row = node_wrapper_read(wrapper);
	MemoryContext caller;
	bool is_null;

	if (TupIsNull(row))
		return row;
	caller = MemoryContextSwitchTo(node->ps_ExprContext->ecxt_per_tuple_memory);
	if (node->ps_ProjInfo == NULL)
		correct_relpages(class_row);
	tid_pages_estimated(DatumGetObjectId(slot_getattr(class_row, Anum_pg_class_oid, &is_null)),
						DatumGetUInt32(slot_getattr(class_row, Anum_pg_class_relpages, &is_null)));
	MemoryContextSwitchTo(caller);
	return row;
}

static bool watch_class_scans(PlanState *node, void *arg)
{
	if (scans_heap(node->plan) &&
		RelationGetRelid(((ScanState *) node)->ss_currentRelation) == RelationRelationId)
	{
		wrap_scan_expressions(node);
		(void) node_wrapper_add(node, run_and_note_relpages, NULL);
	}
	return planstate_tree_walker(node, watch_class_scans, arg);
}

void read_tids_watch_relpages(QueryDesc *query)
{
	if (names_relpages(query->plannedstmt) && !rights_are_nodedbs())
		(void) watch_class_scans(query->planstate, NULL);
}

static ResTarget *make_target(Node *field)
{
	ResTarget *target = makeNode(ResTarget);
	ColumnRef *column = makeNode(ColumnRef);

	column->fields = list_make1(field);
	column->location = target->location = -1;
	target->val = (Node *) column;
	return target;
}

PlannedStmt *read_tids_rewrite_copy(PlannedStmt *plan)
{
	CopyStmt *copy = (CopyStmt *) plan->utilityStmt;
	SelectStmt *query;
	const ListCell *name;

	if (copy->is_from || copy->relation == NULL || rights_are_nodedbs() ||
		(copy->attlist != NIL && !list_member(copy->attlist, makeString("relpages"))) ||
		RangeVarGetRelid(copy->relation, NoLock, true) != RelationRelationId)
		return plan;
	plan = copyObject(plan);
	copy = (CopyStmt *) plan->utilityStmt;
	query = makeNode(SelectStmt);
	query->fromClause = list_make1(copy->relation);
	if (copy->attlist == NIL)
		query->targetList = list_make1(make_target((Node *) makeNode(A_Star)));
	foreach (name, copy->attlist)
		query->targetList = lappend(query->targetList, make_target(lfirst(name)));
	copy->query = (Node *) query;
	copy->relation = NULL;
	copy->attlist = NIL;
	return plan;
}

/* ---- statements ---- */

/* nodedb's own workers keep no ctid. */
static bool is_checked(void)
{
	return remote_tables_empty == 0 && worker_own_kind() == WORKER_NONE;
}

static void watch_shown_tids(TidUse *use, const TidFlow *flow, QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	const ListCell *cell;

	if (plan->hasReturning || plan->hasModifyingCTE)
		add_written_tables(use, plan);
	if (use->tables == NIL)
		return;
	tid_marks_set(use->tables);
	/* A ctid can be a loop's bound, which must outlast a reset of the marks. */
	foreach (cell, use->tables)
		tid_pages_reported(lfirst_oid(cell), 0);
	tid_seen_watch(query, use->roots, use->has_remote_table, flow->prints);
}

static bool may_update(const PlannedStmt *plan)
{
	return plan->commandType == CMD_UPDATE || plan->commandType == CMD_MERGE ||
		   plan->hasModifyingCTE;
}

pg_noreturn static void refuse_parallel_worker(Oid relid)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot select rows of table \"%s\" by ctid in a parallel worker's function",
					get_rel_name(relid)),
			 errdetail("Only the session can check that the ctid comes from this node."),
			 errhint("Declare the function PARALLEL RESTRICTED.")));
}

void read_tids_started(QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	TidUse use = {.range_table = plan->rtable, .named_roots = list_named_roots(plan)};
	TidFlow flow;

	if (use.named_roots == NIL || !is_checked())
		return;
	flow = tid_flow_of(plan, query->params);
	(void) examine_node(query->planstate, &use);
	check_shards(&use, plan, &flow);
	if (use.numbered != NIL)
		check_numbered_tids(&use, &flow, query->snapshot);
	if (use.tables != NIL && !brings_only_own_tids(&use, &flow, query->snapshot))
	{
		if (IsParallelWorker())
			refuse_parallel_worker(linitial_oid(use.tables));
		tid_marks_claim(use.tables);
		if (may_be_batch(&use, &flow, query->snapshot))
			tid_pages_check(use.tables, may_update(plan));
	}
	if (flow.shows && !IsParallelWorker())
		watch_shown_tids(&use, &flow, query);
}

/* The trigger's table is not known here, so this takes all that the transaction is writing. */
void read_tids_planning(Query *query)
{
	List *tables = NIL;
	SysScanDesc scan;
	HeapTuple row;

	if (!is_in_trigger() || !is_checked() || !tid_flow_has_parameter(query) ||
		!session_in_replicated_database())
		return;
	scan = catalog_scan_all(TriggerRelationId);
	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_trigger *trigger = (Form_pg_trigger) GETSTRUCT(row);
		LOCKTAG tag;

		SET_LOCKTAG_RELATION(tag, MyDatabaseId, trigger->tgrelid);
		if (!trigger->tgisinternal && pg_holds_lock(&tag, RowExclusiveLock) &&
			nodedb_relid_is_distributed(trigger->tgrelid))
			tables = list_append_unique_oid(tables, trigger->tgrelid);
	}
	catalog_scan_end(scan);
	tid_marks_set(tables);
}
